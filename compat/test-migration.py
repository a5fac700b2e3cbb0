#!/usr/bin/env python3
"""Tests `convoke migrate` for NATS and Redis on the data sets in storage format 1.

Usage: test-migration.py [--soak] [TEST..]

The kill tests pass the migration's connections through a proxy, which kills it as soon as it has sent a write. By default, one copy
of the data goes through a kill at each kind of write. With --soak, the migration is also killed at every single write, on a fresh copy.
"""
import calendar
import importlib
import json
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from functools import partial
from typing import Any

from lab import (
    CONCURRENT_CHECKS,
    FIXTURES,
    TIMEOUT,
    Broken,
    Lab,
    Migration,
    expect,
    program,
    redis,
    tool,
)
from wire import Command, Nats, Proxy

open_fixtures = importlib.import_module("open-fixtures")

NATS_READ = re.compile(rb"\$JS\.API\.(INFO|\w+\.(INFO|LIST|NAMES|MSG\.GET))\b.*|.*\.ping")
REDIS_WRITES = (b"EVALSHA", b"EVAL", b"SET", b"DEL", b"XADD")
RUNS_MAX = 1000


def open_after(data_set: str, migration: Migration) -> None:
    """Checks that a data set opens completely after `migration`."""
    open_fixtures.check(FIXTURES / "f89cd0b" / f"{data_set}.json", migration)


@contextmanager
def servers(release: str, store: str) -> Iterator[tuple[Lab, list[str]]]:
    """Starts the servers on the keeper's data, and returns the arguments that name them."""
    with Lab() as lab:
        lab.extract(FIXTURES / release / f"keeper-{store}.json")
        arguments: list[str] = []
        lab.migration = lambda _, given: arguments.extend(given)
        lab.servers(store)
        yield lab, arguments


def migrate(lab: Lab, *arguments: str) -> Any:
    return json.loads(lab.output(program("convoke"), "migrate", "--output", "json", *arguments))


def rejected(lab: Lab, why: str, *arguments: str) -> None:
    """Checks that the migration fails for this reason, and changes nothing."""
    before = contents(lab)
    try:
        migrate(lab, *arguments)
    except Broken as error:
        expect(f"`{why}` in `{error}`", why in str(error), True)
    else:
        raise Broken(f"the migration succeeded, although it should say `{why}`")
    expect("the data after a rejected migration", contents(lab), before)


def is_expiring(message: dict[str, Any]) -> bool:
    """True for a record whose time to live ends within an hour, and for the marker that the server leaves in its place."""
    ttl = re.search(rb"Nats-TTL: (\d+)s?\r", message.get("hdrs") or b"")
    stored = calendar.timegm(time.strptime(message["time"][:19], "%Y-%m-%dT%H:%M:%S"))
    return ttl is not None and stored + int(ttl[1]) < time.time() + 3600


def contents(lab: Lab) -> dict[Any, Any]:
    """Everything that the migration may change. The server itself changes the stream of delayed commands."""
    found: dict[Any, Any] = {}
    with Nats(lab.port("nats")) as nats:
        for stream in nats.api("STREAM.LIST")["streams"]:
            name = stream["config"]["name"]
            consumers = {consumer["name"]: consumer["config"] for consumer in nats.api(f"CONSUMER.LIST.{name}")["consumers"]}
            messages = [] if name.endswith("_SCHEDULE") else nats.messages(name)
            found[name] = stream["config"], consumers, [message for message in messages if not is_expiring(message)]
    if "redis" in lab.running:
        ask = partial(redis, lab.port("redis"))
        found |= {key: ask("DUMP", key) for key in ask("KEYS", "*") if not 0 <= ask("TTL", key) < 3600}
    return found


def write_of(command: Command) -> bytes | None:
    """Names the kind of a command that may change something, equally in every run. Returns None for other commands."""
    if command[0] in (b"PUB", b"HPUB"):
        if NATS_READ.fullmatch(command[1]):
            return None
        if b".STREAM." in command[1]:
            return command[1] + command[-1]  # the size tells the updates of one stream apart
        if b".CONSUMER.CREATE." in command[1]:
            return b"successor" if command[1].endswith(b"=0") else b"ack_wait"
        return b".".join(command[1].split(b".")[:3 if b".park." in command[1] else 2]) + (b"=" if b".=" in command[1] else b"")
    if command[0] not in REDIS_WRITES or any(word == b"MATCH" or word.endswith(b":probe:") for word in command):
        return None
    key = command[3 if command[0].startswith(b"EVAL") else 1]
    if key.endswith(b":layout"):
        return command[0] + b" ".join(command[-1].split()[:3])
    return command[0] + key.split(b":")[2]


def run_until(lab: Lab, arguments: list[str], is_last: Callable[[bytes], bool]) -> bool:
    """Runs the migration, and kills it after the write for which `is_last` is true. Returns whether it was killed."""
    killed, turn = threading.Event(), threading.Lock()

    def relay(command: Command, send: Callable[[], None]) -> None:
        with turn:
            if not killed.is_set():
                if (write := write_of(command)) and is_last(write):
                    killed.set()
                    process.kill()
                send()

    with ExitStack() as stack:
        for server in {"nats", "redis"} & set(lab.running):
            proxy = stack.enter_context(Proxy(lab.port(server), relay))
            arguments = [argument.replace(lab.address(server), proxy.address) for argument in arguments]
        with turn:
            process = subprocess.Popen([program("convoke"), "migrate", *arguments], env={}, text=True, stdin=subprocess.DEVNULL,
                                       stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        stack.callback(process.kill)
        errors = process.communicate(timeout=TIMEOUT)[1]
    if process.returncode and not killed.is_set():
        raise Broken(f"the migration failed: {errors[-300:]}")
    return killed.is_set()


def expect_node_rejected(lab: Lab, store: str) -> None:
    try:
        lab.keeper(1, store)
    except Broken as error:
        expect(f"`convoke migrate` in `{error}`", "convoke migrate" in (lab.root / "k1.log").read_text(), True)
        lab.stop("k1", kill=True)
    else:
        raise Broken("a node started on half-migrated data")


def killed_at_each_step(store: str) -> None:
    def migration(lab: Lab, arguments: list[str]) -> None:
        seen: set[bytes] = set()

        def is_new(write: bytes) -> bool:
            is_known = write in seen
            seen.add(write)
            return not is_known

        while run_until(lab, arguments, is_new):
            expect("the migration ends", len(seen) < RUNS_MAX, True)
            if len(seen) % 8 == 1 and migrate(lab, "--dry-run", *arguments)["steps"]:
                expect_node_rejected(lab, store)
        expect(f"at least 15 kills, in {len(seen)}", len(seen) >= 15, True)
        expect("the steps of another run", migrate(lab, *arguments)["steps"], [])

    open_after(f"keeper-{store}", migration)


def killed_at_each_write(data_set: str) -> None:
    def migration(lab: Lab, arguments: list[str]) -> None:
        writes = iter(range(1, RUNS_MAX))
        killed.append(run_until(lab, arguments, lambda _: next(writes) > len(killed)))
        migrate(lab, *arguments)

    killed: list[bool] = []
    while all(killed):
        open_after(data_set, migration)


def a_dry_run_lists_the_steps_and_changes_nothing(store: str) -> None:
    with servers("f89cd0b", store) as (lab, arguments):
        before, planned = contents(lab), migrate(lab, "--dry-run", *arguments)
        expect("the data after a dry run", contents(lab), before)
        copies = [step for step in migrate(lab, *arguments)["steps"] if "replace" not in step["name"]]
        expect("the steps of a dry run", [step for step in planned["steps"] if "replace" not in step["name"]], copies)
        left = [name for name in contents(lab) if re.search(r"GIVEN_UP|MARKS|\d}:mark:|migrated", str(name))]
        expect("what is left of the old form", left, [])


def current_data_is_left_alone() -> None:
    with servers("bdb8ad1", "redis") as (lab, arguments):
        before = contents(lab)
        expect("the report", "nothing to do" in lab.output(program("convoke"), "migrate", *arguments), True)
        expect("the data", contents(lab), before)


def running_nodes_are_rejected() -> None:
    with servers("f89cd0b", "redis") as (lab, arguments):
        with Nats(lab.port("nats")) as node:
            node.subscribe("shop.node.k2.ping")
            rejected(lab, "still running (k2)", *arguments)
        with socket.create_connection(("127.0.0.1", lab.port("redis")), TIMEOUT) as link, link.makefile("rb") as lines:
            link.sendall(b"HELLO 3\r\nPING\r\n")
            next(line for line in lines if line.startswith(b"+PONG"))
            only_redis = "--redis", lab.redis_url, "--namespace", "shop"
            rejected(lab, "still running", *only_redis)
            rejected(lab, "cannot migrate Redis", *arguments)
            migrate(lab, "--shared-redis", *only_redis)
        expect("the layout", redis(lab.port("redis"), "GET", "shop:layout"), b"2 partitions=64")


def a_misspelled_namespace_is_rejected() -> None:
    with servers("f89cd0b", "nats") as (lab, _):
        rejected(lab, "--namespace shop", "--nats", lab.nats_url, "--namespace", "SHOP")
        rejected(lab, "--namespace shop", "--nats", lab.nats_url)


def a_run_that_is_overtaken_leaves_no_lock() -> None:
    with servers("f89cd0b", "nats") as (lab, arguments):
        is_first = True

        def relay(command: Command, send: Callable[[], None]) -> None:
            nonlocal is_first
            if is_first and write_of(command):
                is_first = False
                migrate(lab, *arguments)
                lab.keeper(1, "nats")
            send()

        with Proxy(lab.port("nats"), relay) as proxy, suppress(Broken):
            migrate(lab, "--nats", f"nats://{proxy.address}", "--namespace", "shop")
        expect("the late run has written", is_first, False)
        lab.keeper(2, "nats")


def claims_keep_their_expiry() -> None:
    def expiries(nats: Nats, name: str) -> list[float]:
        claims = [claim for claim in nats.messages("KV_SHOP_CLAIMS") if claim["data"] and re.search(name, claim["subject"])]
        return [datetime.fromisoformat(claim["time"][:19]).timestamp() + int(re.findall(rb"Nats-TTL: (\d+)", claim["hdrs"])[0]) for claim in claims]

    with servers("f89cd0b", "nats") as (lab, arguments), Nats(lab.port("nats")) as nats:
        [before] = expiries(nats, r"deposit\.v1\.[\w-]{48}$")
        migrate(lab, *arguments)
        [after] = expiries(nats, r"deposit\.v1\.=")
        expect(f"the expiry moved by {after - before} s", -2 <= after - before < TIMEOUT, True)
        expect("claims under old names", expiries(nats, r"\.[\w-]{48}$"), [])
    with servers("f89cd0b", "redis") as (lab, arguments):
        ask = partial(redis, lab.port("redis"))
        ends = {key: ask("PEXPIRETIME", key) for key in ask("KEYS", "*:claim:*")}
        migrate(lab, *arguments)
        expect("the claims' expiries", {key: ask("PEXPIRETIME", key) for key in ends}, ends)


def quarantined_rows_stay_readable() -> None:
    with servers("f89cd0b", "redis") as (lab, arguments):
        ask = partial(redis, lab.port("redis"))
        waiting = next(key for key in ask("KEYS", "*}:outbox:*") if ask("XLEN", key))
        [[place, row]] = ask("XRANGE", waiting, "-", "+", "COUNT", 1)
        ask("XADD", waiting.replace(b":outbox:", b":outbox-parked:"), place, *row, "problem", "too large")
        migrate(lab, *arguments)
        rows = json.loads(lab.output(program("convoke"), "outbox", "list", "--service", "keeper", "--output", "json", *arguments))["rows"]
        expect("quarantined rows", [(row["name"], row["problem"]) for row in rows], [("keeper.deposited.v1", "too large")])
        expect("the old keys", ask("KEYS", "*:outbox-parked:*"), [])


def a_computed_key_must_be_given() -> None:
    with servers("f89cd0b", "nats") as (lab, arguments), Nats(lab.port("nats")) as nats:
        parked = list(nats.messages("SHOP_PARKED"))
        for stream in ("SHOP_PARKED", "SHOP_DEAD"):
            nats.api(f"STREAM.PURGE.{stream}")
        for message in parked:
            nats.request(message["subject"], message["data"].replace(b"broken", b"BROKEN"), re.sub(rb"Nats-.*\n", b"", message["hdrs"]))
        rejected(lab, "--parked-key", *arguments)
        migrate(lab, "--parked-key", "broken", *arguments)
        expect("the tokens of parked subjects", [message["subject"].count(".") + 1 for message in nats.messages("SHOP_PARKED")], [8, 7, 7])


def a_redis_cluster_is_migrated() -> None:
    with servers("f89cd0b", "redis") as (lab, _):
        single, nodes = partial(redis, lab.port("redis")), [partial(redis, lab.port(f"redis{n}")) for n in range(2)]
        for n, node in enumerate(nodes):
            lab.start(f"redis{n}", lab.port(f"redis{n}"), tool("REDIS_SERVER", "redis-server"), "--bind", "127.0.0.1", "--save", "",
                      "--port", lab.port(f"redis{n}"), "--cluster-enabled", "yes", "--cluster-port", lab.port(f"bus{n}"),
                      "--cluster-config-file", f"redis{n}.conf")
            lab.until("Redis", partial(node, "CLUSTER", "ADDSLOTSRANGE", 8192 * n, 8192 * n + 8191))
        nodes[0]("CLUSTER", "MEET", "127.0.0.1", lab.port("redis1"), lab.port("bus1"))
        lab.until("the cluster", lambda: all(b"cluster_state:ok" in node("CLUSTER", "INFO") for node in nodes))
        for key in single("KEYS", "*"):
            nodes[nodes[0]("CLUSTER", "KEYSLOT", key) // 8192]("RESTORE", key, 0, single("DUMP", key))
        for name in ("redis", "redis0"):
            migrate(lab, "--nats", lab.nats_url, "--redis", f"redis://{lab.address(name)}", "--namespace", "shop")

        def converted(*asks: Callable[..., Any]) -> object:
            keys = [(ask, key) for ask in asks for key in ask("KEYS", "*")]
            claims = {key: ask("GET", key) for ask, key in keys if b"}:claim:" in key}
            rows = sorted(row[1] for ask, key in keys if b"}:outbox:" in key for row in ask("XRANGE", key, "-", "+"))
            return claims, rows, {key for _, key in keys if b"}:outbox:" not in key}

        expect("a cluster's data, compared with a single server's", converted(*nodes), converted(single))


def run(name: str, test: Callable[[], None]) -> bool:
    began = time.monotonic()
    try:
        test()
    except Exception as error:  # noqa: BLE001 - any error fails this test, and the others still run
        print(f"FAIL {name}: {error if isinstance(error, Broken) else repr(error)}", flush=True)
        return False
    print(f"ok   {name} ({time.monotonic() - began:.0f} s)", flush=True)
    return True


def main(arguments: list[str]) -> int:
    tests: dict[str, Callable[[], None]] = {}
    if "--soak" in arguments:
        for data_set in ("keeper-nats", "keeper-redis", "orders-nats", "orders-redis"):
            tests[f"killed_at_each_write/{data_set}"] = partial(killed_at_each_write, data_set)
    for on_store in (killed_at_each_step, a_dry_run_lists_the_steps_and_changes_nothing):
        tests |= {f"{on_store.__name__}/{store}": partial(on_store, store) for store in ("nats", "redis")}
    tests |= {test.__name__: test for test in (current_data_is_left_alone, running_nodes_are_rejected, claims_keep_their_expiry,
                                               quarantined_rows_stay_readable, a_computed_key_must_be_given, a_redis_cluster_is_migrated,
                                               a_misspelled_namespace_is_rejected, a_run_that_is_overtaken_leaves_no_lock)}
    filters = [argument for argument in arguments if argument != "--soak"]
    names = [name for name in tests if not filters or any(part in name for part in filters)]
    with ThreadPoolExecutor(max_workers=CONCURRENT_CHECKS) as threads:
        passed = list(threads.map(lambda name: run(name, tests[name]), names))
    print(f"{'ok' if passed and all(passed) else 'FAILED'}: {sum(passed)} of {len(passed)} migration tests passed")
    return int(not (passed and all(passed)))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
