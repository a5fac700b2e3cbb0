#!/usr/bin/env python3
"""Stores the data sets keeper-nats and keeper-redis of release f89cd0b, which have what the examples cannot store.

Usage: PYTHONPATH=compat BIN_DIR=FOLDER compat/makers/f89cd0b.py

FOLDER has `old-keeper`. To build it, copy f89cd0b-keeper.rs to examples/orders/src/bin/old-keeper.rs in a checkout of the release.
"""
import importlib
import json
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from lab import Lab, expect, program
from wire import Command, Nats, Proxy

make_fixtures = importlib.import_module("make-fixtures")


def without_acknowledgements(command: Command, send: Callable[[], None]) -> None:
    if not (command[0] == b"PUB" and command[1].startswith(b"$JS.ACK.")):
        send()


def keeper(lab: Lab, store: str) -> dict[str, Any]:
    deposits: dict[str, Any] = {}

    def start(n: int, nats: str) -> None:
        variables = {"CONVOKE_NODE": f"k{n}", "NATS_URL": nats, "CONVOKE_LISTEN": f"127.0.0.1:{lab.http(n)}"}
        lab.start(f"k{n}", lab.http(n), program("old-keeper"), env=variables | ({"REDIS_URL": lab.redis_url} if store == "redis" else {}))
        lab.ask(n, "GET", "/readyz")

    def deposit(key: str, account: str, amount: int) -> None:
        body = {"account": account, "amount": amount}
        deposits[key] = {"body": body, "answer": lab.json(1, "POST", f"/deposit/{key}", body)}
        expect(f"an error of the deposit {key}", deposits[key]["answer"].get("error"), None)

    lab.servers(store)
    start(1, lab.nats_url)
    start(2, lab.nats_url)
    deposit("first", "a", 1)
    lab.until("the first event on the second node", lambda: lab.runs(2, "node a 1"))
    lab.stop("k2")  # it misses all that follows
    deposit(make_fixtures.UUID_KEY, "a", 2)
    deposit("refused", "a", -1)
    for key, amount in (("dead", 3), ("parked", 4), ("parked:too}:mark:", 5)):
        deposit(key, "broken", amount)
    with Nats(lab.port("nats")) as nats:
        lab.until("a blocked key and two parked events", lambda: len(list(nats.messages("SHOP_PARKED"))) == 3)
    lab.until("all events", lambda: len(lab.runs(1, "node")) == 5)
    far = lab.json(1, "POST", f"/later/far/{int(time.time()) + make_fixtures.TWENTY_YEARS}")
    lab.stop("k1")

    # Two events are handled but not acknowledged, so only the checkpoint and the claims stop a second run.
    with Proxy(lab.port("nats"), without_acknowledgements) as proxy, Nats(lab.port("nats")) as nats:
        start(1, f"nats://{proxy.address}")
        deposit("unacknowledged", "b", 6)
        nats.request("shop.evt.00.keeper.deposited.v1", json.dumps({"account": "foreign", "amount": 7}).encode(),
                     b"NATS/1.0\r\ncontent-type: application/json\r\n\r\n")
        lab.until("both events", lambda: len(lab.runs(1, "node")) == 2 and len(lab.runs(1, "audit")) == 2)
        time.sleep(2)  # for the checkpoint and the claims
        lab.json(1, "POST", f"/later/soon/{int(time.time()) + 60}")
        lab.stop("nats")
        for amount in range(8, 14 if store == "redis" else 0):  # one key, in several slots of the outbox
            deposit(f"in-outbox-{amount}", "outbox", amount)
        lab.stop("k1", kill=True)

    # The server gives up the second node's next event while no node can dead-letter it. The one after it stays in flight.
    lab.nats()
    with Nats(lab.port("nats")) as nats:
        given_up, _ = (nats.request("$JS.API.CONSUMER.MSG.NEXT.SHOP_EVENTS.keeper__k2", b"1")[0] for _ in range(2))
        nats.request(given_up, b"+TERM")
        lab.until("the advisory", lambda: list(nats.messages("SHOP_GIVEN_UP")))
    make_fixtures.save_store(lab, store)
    return {"namespace": "shop", "deposits": deposits, "far": far}


if __name__ == "__main__":
    sets = {f"keeper-{store}": partial(keeper, store=store) for store in ("nats", "redis")}
    make_fixtures.SETS.update(sets)
    sys.exit(make_fixtures.main("f89cd0b", *sets))
