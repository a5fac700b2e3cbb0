"""Starts `compat-desk` on one of its setups, and sends it messages.

A message is written as the program reports it: `TENANT/USER/ROLES TICKET TEXT`.
"""
import json
from typing import Any, final

from lab import KEEPER_CONFIG, Lab, expect, program
from wire import Nats

ANN, BOB, OTHER_ANN = "acme/ann/admin,agent", "acme/bob/agent", "globex/ann/agent"
# A setup is named after its store. `-alone` has no NATS, and `-moving` gets NATS when its data is opened.
SETUPS = ("nats", "redis", "postgres", "postgres-alone", "sqlite-alone", "sqlite-moving")
PAUSED = ("mail", "remind")


@final
class Desk:
    """The desk's servers, and its only node. Version 1 stores a data set, and version 2 opens it."""

    def __init__(self, lab: Lab, setup: str, version: int) -> None:
        self.lab, self.version = lab, version
        self.store, _, broker = setup.partition("-")
        self.has_nats = not broker or (broker == "moving" and version == 2)
        self.urls = {"nats": {}, "redis": {"REDIS_URL": lab.redis_url}}.get(self.store, {"DATABASE_URL": lab.database_url(self.store)})
        self.config = KEEPER_CONFIG if self.has_nats else KEEPER_CONFIG.partition("[nats]")[0]
        if self.has_nats:
            self.urls["NATS_URL"] = lab.nats_url
            lab.nats()
        if self.store in ("redis", "postgres"):
            {"redis": lab.redis, "postgres": lab.postgres}[self.store]()

    def start(self, has_edition: bool) -> None:
        # Version 2 lacks the setting, because a group must keep the ranges that it started with.
        ranges = "group_ranges = 2\n" if self.has_nats and self.version == 1 and not has_edition else ""
        edition = {"DESK_EDITION": "2027"} if has_edition else {}
        self.lab.node(1, "compat-desk", self.config + ranges, DESK_VERSION=str(self.version), **edition, **self.urls)

    def convoke(self, *arguments: str) -> Any:
        (self.lab.root / "cli.toml").write_text(self.config)
        return json.loads(self.lab.output(program("convoke"), *arguments, "--output", "json", CONVOKE_CONFIG="cli.toml", **self.urls))

    def send(self, path: str, message: str, key: str | None = None) -> tuple[int, Any]:
        """Returns the status and the body of the response."""
        caller, ticket, text = message.split()
        headers = {"x-caller": caller} | ({"idempotency-key": key} if key else {})
        status, _, content = self.lab.ask(1, "POST", path, {"ticket": ticket, "text": text}, headers)
        return status, json.loads(content) if content else None

    def post(self, path: str, message: str, key: str | None = None) -> Any:
        status, body = self.send(path, message, key)
        expect(f"{path} accepts {message} ({status} {body})", status < 300, True)
        return body

    def get(self, path: str) -> Any:
        return self.lab.json(1, "GET", path, headers={"x-caller": ANN})

    def runs(self, handler: str) -> list[str]:
        return [run.partition(" ")[2] for run in self.lab.runs(1, f"{handler} ")]

    def wait_for(self, handler: str, messages: list[str]) -> None:
        def look() -> bool:
            expect("missing messages", set(messages) - set(self.runs(handler)), set())
            return True
        self.lab.until(f"the handler {handler}", look)

    def erase(self, ticket: str) -> None:
        expect(f"the erasure of {ticket} is complete", self.convoke("erase", "--key", ticket, "--tenant", "acme", "--yes")["complete"], True)

    def letters(self) -> list[Any]:
        fields = "name", "handler", "message_id", "errors"
        return [{field: letter[field] for field in fields} for letter in self.convoke("dead", "list", "--handler", "audit")["letters"]]

    def ranges(self) -> list[str]:
        """Lists the ranges of all groups as `SERVICE__group__GROUP=RANGE`."""
        with Nats(self.lab.port("nats")) as nats:
            names = nats.api("CONSUMER.NAMES.CONVOKE_EVENTS")["consumers"]
        return sorted({name.rpartition("=")[0] for name in names if name.count("=") == 2})
