#!/usr/bin/env python3
"""Opens the data that each release stored with the current programs, and checks that nothing is missing.

Usage: open-fixtures.py [SET..]

The data of release f89cd0b is in storage format 1, so `convoke migrate` converts it first.

NATS expires some records after a time that the programs cannot configure. Those are checked only until then, and the last line
names the checks that were skipped.
"""
import hashlib
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from lab import FIXTURES, NODES, RAFT_SETS, Broken, Lab, Migration, expect, program

Expected = dict[str, Any]

FORMAT_1 = "f89cd0b"

expired: set[str] = set()


def younger(expected: Expected, days: int, what: str) -> bool:
    """Returns whether records with this TTL are certain to still exist. If not, notes the check as skipped."""
    if time.time() - expected["made"] < days * 86400 - 3600:
        return True
    expired.add(what)
    return False


def orders(lab: Lab, expected: Expected, store: str) -> None:
    lab.orders(store)
    expect("the orders", lab.json(1, "GET", "/orders"), expected["orders"])
    if store in ("nats", "redis", "postgres") and younger(expected, 7, "events of orders"):
        expect("the events", sorted(event["eventId"] for event in lab.json(1, "GET", "/events")), expected["events"])
    # A cluster without NATS loses its idempotency keys when it restarts.
    if store != "cluster" and (store != "nats" or younger(expected, 1, "keys of orders")):
        for key, placed in expected["placed"].items():
            _, headers, content = lab.ask(1, "POST", "/orders", placed["body"], {"idempotency-key": key})
            expect(f"the reply for {key}", (json.loads(content), headers["idempotent-replayed"]), (placed["answer"], "true"))
    for order in expected["orders"]["orders"]:
        status = lab.ask(1, "POST", f"/orders/{order['orderId']}/ship")[0]
        expect(f"shipping an order that is {order['status']}", status, 409 if order["status"] == "Shipped" else 200)
    if store == "cluster":
        number = lab.json(1, "POST", f"/orders/{order['orderId']}/shipping-number")["number"]
        expect("the next shipping number", number, expected["number"] + 1)


def keeper(lab: Lab, expected: Expected, store: str) -> None:
    def wait_for_runs(n: int, beginning: str, *runs: str) -> None:
        lab.until(f"{runs} on k{n}", lambda: set(runs) <= set(lab.runs(n, beginning)))

    outbox = [] if store == "nats" else ["outbox 5"]
    missed = ["a 2", "broken 3", "broken 4", "flow 7", *outbox]
    lab.servers(store)
    lab.keeper(1, store)
    for key, deposit in expected["deposits"].items():
        expect(f"the reply for {key}", lab.json(1, "POST", f"/deposit/{key}", deposit["body"]), deposit["answer"] | {"replayed": True})
    expect("a key with a different payload is rejected", "error" in lab.json(1, "POST", "/deposit/first", {"account": "b", "amount": 1}), True)
    wait_for_runs(1, "view", *[f"view {event}" for event in ["a 1", *missed]])
    wait_for_runs(1, "remind", "remind soon")
    expect("cancelling a command that is not due", lab.json(1, "POST", f"/cancel/{expected['far']}"), True)

    letters = lab.convoke("dead", "list")["letters"]
    expect("the dead letters", [{key: letter.get(key) for key in expected["letter"]} for letter in letters], [expected["letter"]])
    lab.convoke("dead", "replay", "--yes")
    wait_for_runs(1, "audit", "audit broken 3", "audit broken 4", *[f"audit {event}" for event in outbox])
    expect("the dead letter and the event parked behind it", lab.runs(1, "audit broken"), ["audit broken 3", "audit broken 4"])

    lab.json(1, "POST", "/pay/late")
    if younger(expected, 29, "a handler that waits"):
        wait_for_runs(1, "flow", "flow ended, paid: true")
    if store != "nats" or younger(expected, 60, "steps and schedules on NATS"):
        wait_for_runs(1, "steps", expected["steps"])
        wait_for_runs(1, "tick", "tick missed")
    # Nothing runs twice.
    expect("commands that ran", lab.runs(1, "deposit"), [])
    expect("events on the node", lab.runs(1, "node"), [f"node {event} t-1" for event in outbox])
    expect("events in the group", len(lab.runs(1, "audit")), 2 + len(outbox))
    expect("reminders", lab.runs(1, "remind"), ["remind soon"])

    lab.keeper(2, store)
    missed = [f"node {event} {'-' if event == 'flow 7' else 't-1'}" for event in missed]
    wait_for_runs(2, "node", *missed)
    expect("events on the node that was down", sorted(lab.runs(2, "node")), missed)


def format_1_keeper(lab: Lab, expected: Expected, store: str) -> None:
    def runs(n: int, beginning: str, count: int) -> list[str]:
        lab.until(f"{count} runs of {beginning} on k{n}", lambda: len(lab.runs(n, beginning)) >= count)
        return [" ".join(run.split()[1:3]) for run in lab.runs(n, beginning)]

    outbox = [f"outbox {amount}" for amount in range(8, 14) if store == "redis"]
    lab.servers(store)
    lab.keeper(1, store)
    for key, deposit in expected["deposits"].items():
        expect(f"the reply for {key}", lab.json(1, "POST", f"/deposit/{key}", deposit["body"]), deposit["answer"] | {"replayed": True})
    expect("a key with a different payload is rejected", "error" in lab.json(1, "POST", "/deposit/first", {"account": "b", "amount": 1}), True)
    expect("cancelling a command that is not due", lab.json(1, "POST", f"/cancel/{expected['far']}"), True)
    expect("the outbox's events, in order", runs(1, "audit outbox", len(outbox)), outbox)

    lab.json(1, "POST", "/deposit/later", {"account": "broken", "amount": 20})
    lab.until("the dead letter of the advisory", lambda: len(lab.convoke("dead", "list")["letters"]) == 2)
    lab.until("a group that has settled its events", lambda: lab.convoke("group", "status")["groups"][0]["waiting"] == 0)
    expect("events of the blocked key before the replay", lab.runs(1, "audit broken"), [])
    lab.convoke("dead", "replay", "--yes")
    broken = ["broken 3", "broken 4", "broken 5", "broken 20"]
    expect("the dead letter and the events parked behind it", runs(1, "audit broken", 4), broken)
    expect("reminders", runs(1, "remind", 1), ["soon"])
    # Nothing runs twice.
    expect("commands that ran", lab.runs(1, "deposit"), ["deposit broken 20"])
    expect("events on the node", sorted(runs(1, "node", 1 + len(outbox))), sorted(["broken 20", *outbox]))
    expect("events in the group", sorted(runs(1, "audit", 0)), sorted(broken + outbox))

    lab.keeper(2, store)
    missed = sorted(["a 2", *broken, "b 6", "foreign 7", *outbox])
    expect("events on the node that was down", sorted(runs(2, "node", len(missed))), missed)


def three_nodes(lab: Lab, expected: Expected) -> None:
    lab.three_nodes()
    for n in NODES:
        for key, value in expected["values"].items():
            status, _, content = lab.ask(n, "GET", f"/kv/{key}?consistency=linearizable")
            expect(f"{key} at node {n}", json.loads(content) if status == 200 else status, {"value": value} if value else 404)
    version = lab.json(1, "POST", "/kv", {"key": "new", "value": "new"})["version"]
    expect("the version increases", version > expected["version"], True)


def same_paths(lab: Lab, expected: Expected, listing: str) -> None:
    for n in NODES:
        expect(f"the list at node {n}", lab.json(n, "GET", listing), expected["list"])
        for path, wanted in expected["paths"].items():
            status, headers, content = lab.ask(n, "GET", path)
            found = {"status": status, "sha256": hashlib.sha256(content).hexdigest(),
                     "headers": {name: headers[name] for name in wanted.get("headers", ())}}
            expect(f"{path} at node {n}", {key: found[key] for key in wanted}, wanted)


def mini_cloud(lab: Lab, expected: Expected) -> None:
    lab.mini_cloud()
    same_paths(lab, expected, "/kv")
    expect("the members", lab.json(1, "GET", "/raft/config"), expected["members"])
    expect("the fencing token increases", lab.json(1, "POST", "/locks/gate?owner=second&ttl=1000")["token"] > expected["token"], True)


def file_store(lab: Lab, expected: Expected) -> None:
    lab.file_store()
    lab.until("a new upload", lambda: lab.ask(1, "POST", "/data/file?key=new", b"new")[0] == 200)  # waits for a quorum
    expect("its deletion", lab.ask(1, "DELETE", "/data/file/new")[0], 204)
    same_paths(lab, expected, "/data/files")


def migrate(lab: Lab, arguments: list[str]) -> None:
    lab.output(program("convoke"), "migrate", *arguments)


def check(path: Path, migration: Migration = migrate) -> None:
    kind, _, store = path.stem.partition("-")
    expected, is_format_1 = json.loads(path.read_text()), path.parent.name == FORMAT_1
    with Lab(path.stem) as lab:
        lab.extract(path)
        lab.migration = migration if is_format_1 else None
        if kind in ("orders", "keeper"):
            {"orders": orders, "keeper": format_1_keeper if is_format_1 else keeper}[kind](lab, expected, store)
        else:
            {"three-nodes": three_nodes, "mini-cloud": mini_cloud, "file-store": file_store}[path.stem](lab, expected)


def check_each(paths: list[Path]) -> list[str]:
    """Checks the data sets one after the other, and returns the names of those that failed."""
    failed = []
    for path in paths:
        name, began = f"{path.parent.name}/{path.stem}", time.monotonic()
        try:
            check(path)
            print(f"ok   {name} ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception as error:  # noqa: BLE001 - any error fails this data set, and the others are still checked
            failed.append(name)
            print(f"FAIL {name}: {error if isinstance(error, Broken) else repr(error)}", flush=True)
    return failed


def main(names: list[str]) -> int:
    paths = [path for path in sorted(FIXTURES.glob("*/*.json")) if not names or path.stem in names]
    if not paths or set(names) - {path.stem for path in paths}:
        print(f"FAILED: data sets not found in {FIXTURES}: {', '.join(set(names) - {path.stem for path in paths})}")
        return 1
    # The Raft sets share their ports, so they run one at a time. The others mostly wait, so they run next to them.
    lanes = [[path for path in paths if path.stem in RAFT_SETS], *([path] for path in paths if path.stem not in RAFT_SETS)]
    with ThreadPoolExecutor(max_workers=4) as threads:
        failed = [name for lane in threads.map(check_each, lanes) for name in lane]
    if failed:
        print(f"FAILED: {len(failed)} of {len(paths)} data sets do not open completely: {', '.join(failed)}")
        return 1
    skipped = f"; skipped because they have expired: {', '.join(sorted(expired))}" if expired else ""
    print(f"ok: all {len(paths)} data sets open completely{skipped}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
