"""A small NATS client, and a proxy that shows each command that a client sends to NATS or Redis."""
from __future__ import annotations

import base64
import json
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, BinaryIO, final

from lab import TIMEOUT, Broken

Command = list[bytes]


@final
class Nats:
    """A connection that sends requests, one at a time."""

    def __init__(self, port: int) -> None:
        self.link = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.lines = self.link.makefile("rb")
        self.inbox = f"_INBOX.lab{self.link.getsockname()[1]}"
        self.link.sendall(b'CONNECT {"headers":true,"no_responders":true,"verbose":false}\r\n' + f"SUB {self.inbox} 1\r\n".encode())

    def __enter__(self) -> Nats:
        return self

    def __exit__(self, *_: object) -> None:
        self.lines.close()
        self.link.close()

    def subscribe(self, subject: str) -> None:
        self.link.sendall(f"SUB {subject} 2\r\n".encode())
        self.api("INFO")  # the server has the subscription when it replies

    def request(self, subject: str, payload: bytes, headers: bytes = b"") -> tuple[str, bytes]:
        """Returns the reply subject and the payload of the reply."""
        sizes = f"{len(headers)} {len(headers + payload)}" if headers else len(payload)
        self.link.sendall(f"{'HPUB' if headers else 'PUB'} {subject} {self.inbox} {sizes}\r\n".encode() + headers + payload + b"\r\n")
        for line in self.lines:
            words = line.split()
            if words[0] == b"PING":
                self.link.sendall(b"PONG\r\n")
            elif words[0] in (b"MSG", b"HMSG"):
                content = self.lines.read(int(words[-1]) + 2)[:-2]
                if words[2] == b"1":
                    return words[3].decode(), content[int(words[-2]):] if words[0] == b"HMSG" else content
        raise Broken("NATS closed the connection")

    def api(self, verb: str, **body: object) -> Any:
        return json.loads(self.request(f"$JS.API.{verb}", json.dumps(body).encode())[1])

    def messages(self, stream: str) -> Iterator[dict[str, Any]]:
        """Lists a stream's messages, with `hdrs` and `data` decoded."""
        sequence = 1
        while message := self.api(f"STREAM.MSG.GET.{stream}", seq=sequence, next_by_subj=">").get("message"):
            sequence = message["seq"] + 1
            yield message | {part: base64.b64decode(message.get(part, "")) for part in ("hdrs", "data")}


def commands(lines: BinaryIO) -> Iterator[tuple[Command, bytes]]:
    """Splits what a client sends into commands. Returns the words and the bytes of each."""
    for line in lines:
        words, whole = line.split(), line
        if line.startswith(b"*"):  # Redis
            words = []
            for _ in range(int(line[1:])):
                size = lines.readline()
                word = lines.read(int(size[1:]) + 2)
                words.append(word[:-2])
                whole += size + word
        elif line.startswith((b"PUB ", b"HPUB ")):
            whole += lines.read(int(words[-1]) + 2)
        yield words, whole


@final
class Proxy:
    """Passes each command of a client to `relay`, with a function that sends it on to the server."""

    def __init__(self, server: int, relay: Callable[[Command, Callable[[], None]], None]) -> None:
        self.server, self.relay = server, relay
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def __enter__(self) -> Proxy:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=self.listener.accept()[:1], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        def reply() -> None:
            with suppress(OSError):
                while content := server.recv(65536):
                    with suppress(OSError):  # the client may be gone before the server has read its last command
                        client.sendall(content)
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

        with suppress(OSError, ValueError), client, socket.create_connection(("127.0.0.1", self.server)) as server:
            for link in (client, server):
                link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=reply, daemon=True)
            replies.start()
            with suppress(OSError, ValueError), client.makefile("rb") as lines:
                for words, whole in commands(lines):
                    self.relay(words, partial(server.sendall, whole))
            server.shutdown(socket.SHUT_WR)
            replies.join(TIMEOUT)
