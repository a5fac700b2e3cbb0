#!/usr/bin/env python3
"""Opens the data that each release stored with the current programs, and checks that nothing is missing.

Usage: open-fixtures.py [SET..]

The data of release f89cd0b is in storage format 1, so `convoke migrate` converts it first.

NATS expires some records after a time that the programs cannot configure. Those are checked only until then, and the last line
names the checks that were skipped.
"""
import hashlib
import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from desk import ANN, BOB, PAUSED, Desk
from lab import (
    CONCURRENT_CHECKS,
    FIXTURES,
    NODES,
    Broken,
    Lab,
    Migration,
    expect,
    first_port,
    program,
)
from wire import Nats

Expected = dict[str, Any]

FORMAT_1 = "f89cd0b"
WITHOUT_QUEUE = "f55da368"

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


def bank(lab: Lab, expected: Expected, store: str) -> None:
    is_sql = store in ("postgres", "sqlite")
    lab.servers(store)
    if is_sql:
        expect("the projections", lab.projections(store), expected["projections"])
    lab.bank(store, "2")
    bank_jobs(lab, expected, store)
    for key, deposit in expected["deposits"].items():
        expect(f"the reply for {key}", lab.json(1, "POST", f"/deposit/{key}", deposit["body"]), deposit["answer"] | {"replayed": True})
    expect("commands that ran", lab.runs(1, "deposit"), [])
    deposits = [(f"{key.partition('/')[0]}/{deposit['body']['account']}", deposit["body"]["cents"]) for key, deposit in expected["deposits"].items()]
    bank_sums(lab, deposits, is_sql)

    # Only acme has used this key.
    reply = lab.json(1, "POST", "/deposit/globex/broken", {"account": "a", "cents": 64})
    expect("another tenant's key is replayed", reply.get("replayed", reply), False)
    expect("the exclusive key's token increases", reply["reply"]["fence"] > expected["deposits"]["globex/first"]["answer"]["reply"]["fence"], True)
    if store == "postgres":
        publish_again(lab, b"bank.deposited.v1")
    deposits.append(("globex/a", 64))
    bank_sums(lab, deposits, is_sql)

    if is_sql or younger(expected, 1, "rates on NATS and Redis"):
        expect("a second run within the rate's interval", (lab.json(1, "POST", "/report/500"), lab.runs(1, "report")), (False, []))
    if is_sql:
        bank_tables(lab, expected, deposits, store)


def publish_again(lab: Lab, name: bytes) -> None:
    """Publishes the oldest event of this name again, as a relay can after the duplicate window."""
    with Nats(lab.port("nats")) as nats:
        event = next(event for event in nats.messages("CONVOKE_EVENTS") if event["subject"].encode().endswith(name))
        stored = json.loads(nats.request(event["subject"], event["data"], re.sub(rb"Nats-.*\n", b"", event["hdrs"]))[1])
        expect("the duplicate is stored", stored.get("seq", 0) > event["seq"], True)


def bank_sums(lab: Lab, deposits: list[tuple[str, int]], is_sql: bool) -> None:
    """The queries are fresh, so the first reply must have every deposit."""
    sums = {account: sum(cents for other, cents in deposits if other == account) for account, _ in deposits}
    for model in ("totals.v1", "strict.v1", "totals.v2") if is_sql else ("view",):
        expect(f"the sums of {model}", lab.json(1, "GET", f"/sums/{model}"), sums)


def bank_tables(lab: Lab, expected: Expected, deposits: list[tuple[str, int]], store: str) -> None:
    # totals.v1 continues, strict.v1 had stopped at an event, and totals.v2 is new.
    for name in ("totals.v1", "strict.v1", "totals.v2"):
        left = deposits[expected["projections"].get(name, {}).get("applied", 0):]
        expect(f"the events that {name} applied", set(lab.runs(1, name)), {f"{name} {account} {cents}" for account, cents in left})
    expect("gaps and errors", {name: found for name, found in lab.projections(store).items() if found["skipped"] or found["error"]}, {})
    notes = ["first  migration", "second migration", *(f"reserve {name}" for name in expected["jobs"])]
    expect("the rows of migrations and transaction steps", sorted(lab.json(1, "GET", "/notes")), sorted(notes))
    lab.stop("k1", kill=True)
    try:
        lab.bank(store, "edited")
    except Broken as error:
        expect(f"the migration's name in `{error}`", "first note" in str(error), True)
    else:
        raise Broken("a node started although an applied migration was edited")


def bank_jobs(lab: Lab, expected: Expected, store: str) -> None:
    def ends(name: str, decisions: str) -> None:
        expect(f"the reply of {name}", lab.job(name, "done")["reply"], f"{expected['reservations'][name]} {decisions}")

    def is_unchanged(name: str) -> None:
        expect(f"the job {name}", lab.json(1, "GET", f"/job/{name}"), expected["jobs"][name])

    def enqueue_again(name: str) -> None:
        """Without a broker, the timers and dead letters of 0.1.2 ended with the process."""
        lab.json(1, "POST", f"/review/{name}/{expected['waits'][name]}")

    was_in_memory = store == "sqlite" and expected["release"] == WITHOUT_QUEUE
    is_unchanged("acme/done")
    if store != "nats" or younger(expected, 1, "dead-lettered jobs on NATS"):
        is_unchanged("acme/failed")
        is_unchanged("acme/cancelled")
        if was_in_memory:
            enqueue_again("acme/failed")
        elif store == "sqlite":
            lab.output(program("convoke"), "dead", "replay", "--yes", DATABASE_URL=lab.database_url(store))
        else:
            lab.convoke("dead", "replay", "--yes")
        ends("acme/failed", "declined approved")
    if store == "nats" and not younger(expected, 29, "workflows on NATS"):
        return
    if was_in_memory:
        lab.json(1, "POST", "/approve/acme/answered")
        enqueue_again("acme/answered")
        enqueue_again("acme/overdue")
    # Without a broker, nobody could answer while the node was down.
    ends("acme/answered", "declined timeout" if store == "sqlite" and not was_in_memory else "declined approved")
    ends("acme/overdue", "declined timeout")
    if younger(expected, 29, "a handler that waits"):
        is_unchanged("acme/open")
        lab.json(1, "POST", "/approve/acme/open")
        ends("acme/open", "declined approved")
        is_unchanged("globex/open")
        lab.json(1, "POST", "/decline/globex/open")
        ends("globex/open", "approved declined")
    expect("transaction steps that ran again", lab.runs(1, "reserve"), [])


def help_desk(lab: Lab, expected: Expected, setup: str, has_edition: bool) -> None:
    desk = Desk(lab, setup, version=2)
    desk.start(has_edition)
    expect("the pauses", desk.get("/pauses"), expected["pauses"])
    desk_replies(desk, expected)
    desk_models(desk, expected)
    expect("another caller's workflow", lab.ask(1, "GET", "/escalate/urgent", headers={"x-caller": BOB})[0], 404)
    if younger(expected, 29, "a handler that waits"):
        desk.post("/answer", f"{BOB} urgent solved")
        reply = lab.until("the workflow", lambda: desk.get("/escalate/urgent").get("reply"))
        expect("the workflow's step, caller and event", reply, f"{expected['page']} {ANN} urgent solved")
    desk_backlog(desk, expected)
    if expected["ranges"]:
        expect("the ranges of the groups", desk.ranges(), expected["ranges"])
    expect("reported losses", [code for code in desk.get("/problems") if re.search("pairing_changed|gap|incomplete", code)], [])

    # An edition changes no stored format.
    lab.stop("k1")
    desk.start(not has_edition)
    expect("the pauses after their end", desk.get("/pauses"), {})
    desk_replies(desk, expected)


def desk_replies(desk: Desk, expected: Expected) -> None:
    for message, reply in expected["replies"].items():
        expect(f"the reply for {message}", desk.post("/add", message, message.split()[2]), reply)
    expect("a retry by a caller who has lost the role", desk.send("/add", "acme/ann/admin t-0 first", "first")[0], 403)
    expect("commands that ran", desk.runs("add"), [])


def desk_models(desk: Desk, expected: Expected) -> None:
    """An erasure leaves the service's own data alone, but a new read model does not get the erased event."""
    notes = sorted([*expected["replies"], *expected["outbox"]])
    desk.wait_for("index", expected["outbox"])
    if desk.store != "nats":
        expect("the stored notes", sorted(desk.get("/stored")), notes)
    expect("the rebuilt notes", sorted(desk.get("/rebuilt")), [note for note in notes if note != expected["erased"]])
    entries = desk.convoke("history", "--key", "t-0", "--tenant", "acme")["entries"]
    expect("the callers in a key's history", [entry["caller"] for entry in entries if entry["name"] == "desk.noted.v1"], ["ann", "bob", "bob", "bob"])


def desk_backlog(desk: Desk, expected: Expected) -> None:
    """Each message that was waiting runs once, for its caller and in its key's order, unless it is erased."""
    def by_key(messages: list[str]) -> list[str]:
        return sorted(messages, key=lambda message: (message.partition("/")[0], message.split()[1]))

    expect("the dead letters", desk.letters(), expected["letters"])
    desk.convoke("dead", "replay", "--handler", "audit")
    desk.lab.until("a job that can be cancelled", lambda: desk.post(f"/cancel/{expected['far']}", f"{ANN} - -"))  # it may be moving to NATS
    desk.erase("private")
    desk.post("/announce", expected["announced"])  # a duplicate
    last = [f"{ANN} {ticket} last" for ticket in ("t-0", "erased")]  # whatever wrongly runs for these keys precedes them
    for message in last:
        desk.post("/add", message, message.split()[1])
    for handler in PAUSED:
        expect(f"runs of {handler} during its pause", desk.runs(handler), [])
        desk.convoke("resume", handler, "--service", "desk")
    new = expected["outbox"] + last
    backlog = {"mail": expected["waiting"] + new, "audit": expected["blocked"] + new, "index": new, "remind": expected["jobs"]}
    backlog = {handler: [message for message in messages if not message.startswith(f"{ANN} private")] for handler, messages in backlog.items()}
    for handler, messages in backlog.items():
        desk.wait_for(handler, messages)
    expect("the jobs", sorted(desk.runs("remind")), sorted(backlog.pop("remind")))
    for handler, messages in backlog.items():
        expect(f"the events of {handler}", by_key(desk.runs(handler)), by_key(messages))


def pairing(lab: Lab, _: Expected, store: str) -> None:
    """Gives each side another partner. If it had forgotten its pairing, there would be none to replace."""
    desk = Desk(lab, store, version=2)
    for side, flag in (("the store", "--without-broker"), ("NATS", "--in-nats")):
        expect(f"{side} had a partner", bool(desk.convoke("store", "adopt", "--service", "desk", flag)["replaced"]), True)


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
    expected, is_format_1 = json.loads(path.read_text()) | {"release": path.parent.name}, path.parent.name == FORMAT_1
    with Lab() as lab:
        lab.extract(path)
        lab.migration = migration if is_format_1 else None
        if kind in ("desk", "desk2027"):
            help_desk(lab, expected, store, has_edition=kind == "desk2027")
        elif kind in ("orders", "keeper", "bank", "pairing"):
            {"orders": orders, "bank": bank, "pairing": pairing, "keeper": format_1_keeper if is_format_1 else keeper}[kind](lab, expected, store)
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
    # Data sets that share their ports run one at a time. The longest lane starts first.
    lanes: dict[int | Path, list[Path]] = {}
    for path in paths:
        lanes.setdefault(first_port(path) or path, []).append(path)
    with ThreadPoolExecutor(max_workers=CONCURRENT_CHECKS) as threads:
        failed = [name for lane in threads.map(check_each, sorted(lanes.values(), key=len, reverse=True)) for name in lane]
    if failed:
        print(f"FAILED: {len(failed)} of {len(paths)} data sets do not open completely: {', '.join(failed)}")
        return 1
    skipped = f"; skipped because they have expired: {', '.join(sorted(expired))}" if expired else ""
    print(f"ok: all {len(paths)} data sets open completely{skipped}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
