"""Starts the servers and programs that store and open a data set, and talks to them."""
from __future__ import annotations

import http.client
import json
import os
import pwd
import random
import shutil
import signal
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO, TypeVar, final
from urllib.parse import urlsplit

T = TypeVar("T")
Body = dict[str, Any] | bytes | None
Headers = dict[str, str] | None
Migration = Callable[["Lab", list[str]], None]
Response = tuple[int, http.client.HTTPMessage, bytes]

HERE = Path(__file__).resolve().parent
FIXTURES = HERE / "fixtures"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or HERE.parent / "target")
TOOLS = HERE.parent / "target" / "tools"
NODES = (1, 2, 3)
# A Raft log stores the addresses of its members, so these data sets need the ports that they were made with.
RAFT_SETS = ("orders-cluster", "three-nodes", "mini-cloud", "file-store")
RAFT_PORTS = range(25_100, 26_100)
RAFT_PORTS_PER_SET = 40
CONCURRENT_CHECKS = 8  # they mostly wait
TIMEOUT = 90  # seconds, enough for a busy machine
KEEPER_CONFIG = """
config = { retention = "7300d" }
http = { drain_delay = "0s" }
[nats]
inactive_threshold = "7300d"
events = { max_age = "7300d" }
dead = { max_age = "7300d" }
"""

# Below the range that outgoing connections use. Each port is handed out once, because data sets are opened concurrently.
unused_ports = [port for port in random.sample(range(10_000, 32_000), 1000) if port not in RAFT_PORTS]


class Broken(Exception):
    """A check failed."""


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Broken(f"{what}: found {str(found)[:300]}, expected {str(wanted)[:300]}")


def tool(variable: str, name: str) -> str:
    """Finds a server where the tests do: through `variable`, in target/tools, on PATH, or where Debian installs it."""
    if named := os.environ.get(variable):
        candidates = [Path(named, name), Path(named)]
    else:
        folders: list[str | Path] = [TOOLS, *os.get_exec_path(), "/usr/sbin", *sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)]
        candidates = [Path(folder, name) for folder in folders]
    for candidate in candidates:
        if candidate.is_file():
            return os.path.abspath(candidate)
    raise Broken(f"{name} was not found; run scripts/get-servers.sh or set {variable}")


def program(name: str) -> str:
    path = Path(os.environ.get("BIN_DIR") or TARGET / "debug", name)
    if not path.is_file():
        raise Broken(f"{path} was not found; `make compat` builds it")
    return os.path.abspath(path)


def postgres_tool(name: str) -> str:
    return str(Path(tool("POSTGRES_BIN", "postgres")).resolve().with_name(name))


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port() -> int:
    while listens(port := unused_ports.pop()):
        pass
    return port


def first_port(data_set: Path) -> int | None:
    """Where the fixed ports of a Raft data set begin. The sets that record none share the first ones."""
    return int(json.loads(data_set.read_text()).get("first_port", RAFT_PORTS.start)) if data_set.stem in RAFT_SETS else None


def call(port: int, method: str, path: str, body: Body = None, headers: Headers = None) -> Response:
    """Sends an HTTP request, and follows redirects to the leader."""
    headers = dict(headers or {})
    if isinstance(body, dict):
        body, headers["content-type"] = json.dumps(body).encode(), "application/json"
    for _ in range(3):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        try:
            connection.request(method, path, body, headers)
            answer = connection.getresponse()
            content = answer.read()
        finally:
            connection.close()
        if answer.status != 307:
            break
        port = urlsplit(answer.headers["location"]).port or port
    return answer.status, answer.headers, content


def redis(port: int, *words: object) -> Any:
    """Sends one command to Redis, and returns the reply."""
    def read(lines: BinaryIO) -> Any:
        kind, rest = (line := lines.readline())[:1], line[1:-2]
        if kind == b"-":
            raise Broken(f"redis: {rest.decode()}")
        if kind == b"*":
            return [read(lines) for _ in range(int(rest))]
        if kind == b"$":
            return None if rest == b"-1" else lines.read(int(rest) + 2)[:-2]
        return int(rest) if kind == b":" else rest

    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    with socket.create_connection(("127.0.0.1", port), 30) as link:
        link.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts))
        return read(link.makefile("rb"))


@final
class Lab:
    """A temporary folder and the processes that run in it. The subfolder `data` is the data set."""

    def __init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="convoke-compat-"))
        self.root.chmod(0o755)
        self.data = self.root / "data"
        self.data.mkdir()
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.ports: dict[str, int] = {}
        self.nats_url = f"nats://{self.address('nats')}"
        self.redis_url = f"redis://{self.address('redis')}"
        self.postgres_url = f"postgres://compat@{self.address('postgres')}/postgres"
        self.namespace = "convoke"
        # Converts data in format 1 before the nodes start. It gets the arguments of `convoke migrate`.
        self.migration: Migration | None = None

    def __enter__(self) -> Lab:
        return self

    def __exit__(self, *_: object) -> None:
        for name in reversed(list(self.running)):
            self.stop(name, kill=name != "postgres")
        if os.environ.get("COMPAT_KEEP"):
            print(f"     kept {self.root}")
        else:
            shutil.rmtree(self.root)

    def extract(self, data_set: Path) -> None:
        """Unpacks the data set whose responses are in this file."""
        with tarfile.open(data_set.with_suffix(".tar.gz")) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.4 and later
            archive.extractall(self.root)
        self.namespace = json.loads(data_set.read_text()).get("namespace", self.namespace)
        if first := first_port(data_set):
            self.fix_ports(first)

    def fix_ports(self, first: int) -> None:
        """Gives the nodes of a Raft cluster the ports that follow `first`."""
        self.ports |= {f"{kind}{n}": first + offset + n for kind, offset in (("http", 10), ("raft", 30)) for n in NODES}

    def port(self, name: str) -> int:
        """The port of a listener. A new listener gets a free port."""
        if name not in self.ports:
            self.ports[name] = free_port()
        return self.ports[name]

    def http(self, n: int) -> int:
        return self.port(f"http{n}")

    def raft(self, n: int) -> int:
        return self.port(f"raft{n}")

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.port(name)}"

    def start(self, name: str, port: int, *command: object, user: int | None = None, env: dict[str, str] | None = None) -> None:
        if listens(port):
            raise Broken(f"port {port} is in use")
        with open(self.root / f"{name}.log", "w") as log:
            self.running[name] = subprocess.Popen(
                [str(word) for word in command], cwd=self.root, user=user, stdin=subprocess.DEVNULL, stdout=log,
                stderr=log, env={"PATH": os.environ["PATH"], "NO_COLOR": "1", **(env or {})})

    def stop(self, *names: str, kill: bool = False) -> None:
        processes = [self.running.pop(name) for name in names]
        for process in processes:
            process.send_signal(signal.SIGKILL if kill else signal.SIGTERM)
        for process in processes:
            try:
                process.wait(30)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def until(self, what: str, look: Callable[[], T]) -> T:
        """Polls `look` until it returns a true value. Fails immediately if a process has exited."""
        end, last = time.monotonic() + TIMEOUT, ""
        while time.monotonic() < end:
            for name, process in self.running.items():
                if process.poll() is not None:
                    last_line = (self.root / f"{name}.log").read_text(errors="replace").strip().splitlines()[-1:]
                    raise Broken(f"{name} exited with status {process.returncode}: {''.join(last_line)}")
            try:
                if found := look():
                    return found
            except (OSError, http.client.HTTPException, Broken) as error:
                last = f" ({error})"
            time.sleep(0.1)
        raise Broken(f"timed out after {TIMEOUT} s waiting for {what}{last}")

    def ask(self, n: int, method: str, path: str, body: Body = None, headers: Headers = None) -> Response:
        """Sends a request to node `n`, and retries until the node is up and has a leader."""
        def look() -> Response:
            answer = call(self.http(n), method, path, body, headers)
            if answer[0] == 503:
                raise Broken(answer[2][:300].decode(errors="replace"))
            return answer
        return self.until(f"{method} {path} at node {n}", look)

    def json(self, n: int, method: str, path: str, body: Body = None, headers: Headers = None) -> Any:
        status, _, content = self.ask(n, method, path, body, headers)
        if status >= 300:
            raise Broken(f"{method} {path} at node {n}: {status} {content[:300].decode(errors='replace')}")
        return json.loads(content) if content else None

    def nats(self) -> None:
        self.start("nats", self.port("nats"), tool("NATS_SERVER", "nats-server"), "-js", "-sd", "data/nats", "-a", "127.0.0.1", "-p", self.port("nats"))
        self.until("NATS", lambda: "Server is ready" in (self.root / "nats.log").read_text())

    def redis(self) -> None:
        self.start("redis", self.port("redis"), tool("REDIS_SERVER", "redis-server"), "--bind", "127.0.0.1", "--port", self.port("redis"),
                   "--dir", "data", "--dbfilename", "redis.rdb", "--save", "")
        self.until("Redis", lambda: redis(self.port("redis"), "PING"))

    def postgres(self) -> None:
        user = pwd.getpwnam("nobody").pw_uid if os.getuid() == 0 else None  # Postgres does not run as root
        (self.root / "pg").mkdir(0o700)
        if user:
            os.chown(self.root / "pg", user, -1)
        subprocess.run([postgres_tool("initdb"), "-D", "pg", "-U", "compat", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"],
                       cwd=self.root, user=user, check=True, capture_output=True)
        self.start("postgres", self.port("postgres"), postgres_tool("postgres"), "-D", "pg", "-h", "127.0.0.1", "-p", self.port("postgres"), "-k", "", user=user)
        self.until("Postgres", lambda: self.psql("-c", "SELECT 1"))
        if (self.data / "postgres.sql").exists():
            self.psql("-f", "data/postgres.sql")

    def psql(self, *arguments: str) -> str:
        return self.output(postgres_tool("psql"), "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", self.postgres_url, *arguments)

    def output(self, *command: str, **variables: str) -> str:
        ran = subprocess.run(command, cwd=self.root, capture_output=True, text=True, timeout=TIMEOUT, check=False,
                             env={"PATH": os.environ["PATH"], **variables})
        if ran.returncode:
            raise Broken(f"{Path(command[0]).name} exited with status {ran.returncode}: {ran.stderr.strip()[-300:]}")
        return ran.stdout

    def servers(self, store: str) -> None:
        if store == "sqlite":
            return
        self.nats()
        if store in ("redis", "postgres"):
            {"redis": self.redis, "postgres": self.postgres}[store]()
        self.migrate("--nats", self.nats_url, *(["--redis", self.redis_url] if store == "redis" else []))

    def migrate(self, *arguments: str) -> None:
        if self.migration:
            self.migration(self, [*arguments, "--namespace", self.namespace])

    def convoke(self, *arguments: str) -> Any:
        """Runs the `convoke` command with the keeper's configuration."""
        arguments += ("--namespace", self.namespace, "--output", "json")
        return json.loads(self.output(program("convoke"), *arguments, NATS_URL=self.nats_url, CONVOKE_CONFIG="keeper.toml"))

    def keeper(self, n: int, store: str, **variables: str) -> None:
        variables |= {"redis": {"REDIS_URL": self.redis_url}, "postgres": {"KEEPER_DATABASE": self.postgres_url}}.get(store, {})
        self.node(n, "compat-keeper", KEEPER_CONFIG, NATS_URL=self.nats_url, **variables)

    def bank(self, store: str, version: str) -> None:
        """Starts the bank as node 1. On SQLite it has no broker."""
        variables = {"redis": {"REDIS_URL": self.redis_url}, "nats": {}}.get(store, {"DATABASE_URL": self.database_url(store)})
        if store == "sqlite":
            self.node(1, "compat-bank", KEEPER_CONFIG.partition("[nats]")[0], BANK_VERSION=version, **variables)
        else:
            self.node(1, "compat-bank", KEEPER_CONFIG, BANK_VERSION=version, NATS_URL=self.nats_url, **variables)

    def node(self, n: int, name: str, config: str, **variables: str) -> None:
        (self.root / "keeper.toml").write_text(config)
        variables |= {"CONVOKE_CONFIG": "keeper.toml", "CONVOKE_NODE": f"k{n}", "CONVOKE_NAMESPACE": self.namespace}
        variables["CONVOKE_LISTEN"] = f"127.0.0.1:{self.http(n)}"
        self.start(f"k{n}", self.http(n), program(name), env=variables)
        self.ask(n, "GET", "/readyz")

    def database_url(self, store: str) -> str:
        return "sqlite://data/sqlite.db" if store == "sqlite" else self.postgres_url

    def projections(self, store: str) -> dict[str, Any]:
        """Returns the stored state of the bank's projections, by name."""
        arguments = "projection", "list", "--service", "bank", "--database", self.database_url(store), "--output", "json"
        fields = "events", "epoch", "position", "applied", "skipped", "has_caught_up", "error"
        listed = json.loads(self.output(program("convoke"), *arguments))["projections"]
        return {projection["name"]: {field: projection[field] for field in fields} for projection in listed}

    def job(self, name: str, state: str) -> Any:
        """Waits until the bank's job `TENANT/KEY` has this state, and returns the job."""
        def look() -> Any:
            job = self.json(1, "GET", f"/job/{name}")
            expect("its state", job["state"], state)
            return job
        return self.until(f"the job {name}", look)

    def runs(self, n: int, beginning: str) -> list[str]:
        """Lists the handler calls that the keeper or the bank on node `n` has recorded since it started."""
        return [run for run in self.json(n, "GET", "/runs") if run.startswith(beginning)]

    def orders(self, store: str) -> list[str]:
        """Starts the order system, and returns the names of its processes."""
        orders, nodes = program("orders"), NODES if store == "cluster" else (1,)
        if store == "sqlite":
            self.start("n1", self.http(1), orders, "demo", "--data", "data/sqlite.db", "--port", self.http(1))
        else:
            peers = ",".join(f"n{n}=127.0.0.1:{self.raft(n)}:{self.http(n)}" for n in NODES)
            flags = {
                "nats": ["--nats", self.nats_url],
                "redis": ["--nats", self.nats_url, "--redis", self.redis_url],
                "postgres": ["--nats", self.nats_url, "--database", self.postgres_url],
                "cluster": ["--cluster", "--peers", peers, "--raft-state", "data/raft", "--cluster-preset", "wan"],
            }[store]
            if store != "cluster":
                self.servers(store)
            for n in nodes:
                if store == "cluster":
                    self.migrate("--raft", f"data/raft/n{n}")
                self.start(f"n{n}", self.http(n), orders, "node", "--node", f"n{n}", "--listen", f"127.0.0.1:{self.http(n)}", "--drain-delay", "0s", *flags)
        for n in nodes:
            self.ask(n, "GET", "/readyz")
        return [f"n{n}" for n in nodes]

    def three_nodes(self) -> None:
        members = ", ".join(f'{{ id = {n}, address = "127.0.0.1:{self.raft(n)}", role = 1, status = 2 }}' for n in NODES)
        for n in NODES:
            self.migrate("--raft", f"data/n{n}")
            (self.root / f"n{n}.toml").write_text(
                f'[cluster]\nnode_id = {n}\nlisten_address = "127.0.0.1:{self.raft(n)}"\ninitial_cluster = [{members}]\n'
                'preset = "wan"\nsnapshot_every = 40\n')
            self.start(f"n{n}", self.http(n), program("three-nodes-embedded"), "--config-path", f"n{n}.toml", "--port", self.http(n),
                       "--health-port", self.port(f"health{n}"), "--data-dir", f"data/n{n}", "--drain-delay", "0s")

    def mini_cloud(self) -> None:
        for n in NODES:
            how = "bootstrap: true" if n == 1 else f"join_url: http://{self.address('http1')}"
            (self.root / f"n{n}.yaml").write_text(
                f"node_id: n{n}\nlisten_addr: 127.0.0.1:{self.http(n)}\nraft_addr: 127.0.0.1:{self.raft(n)}\ndata_dir: data/n{n}\n{how}\n")
            self.start(f"n{n}", self.http(n), program("node"), "-config", f"n{n}.yaml")

    def file_store(self) -> None:
        peers = ",".join(f"127.0.0.1:{self.http(n)}" for n in NODES)
        for n in NODES:
            self.start(f"n{n}", self.http(n), program("file-store"), "--listen", f"127.0.0.1:{self.http(n)}", "--peers", peers, "--root", f"data/n{n}")
