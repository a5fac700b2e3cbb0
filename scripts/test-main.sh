#!/usr/bin/env bash
# `make test`: tests commands, events, idempotency and the outbox against real NATS, Redis and SQLite.
# It needs no root and no cargo-nextest, and installs nothing outside target/.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/get-servers.sh nats redis

export CARGO_PROFILE_DEV_DEBUG=${CARGO_PROFILE_DEV_DEBUG:-0} CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} CONVOKE_REQUIRE_SERVERS=1
# Most of the time goes into compiling, so this selects packages. A filter on tests would save none of it.
readonly CARGO_TEST=(
    cargo test --locked --no-fail-fast --features "convoke/nats,convoke/redis,convoke-sql/postgres,convoke-sql/sqlite"
    -p convoke -p convoke-core -p convoke-conformance -p convoke-nats -p convoke-redis -p convoke-sql
)
readonly BINARIES=(wire conformance nats redis_stores calls delivery)
# Parts of the names of tests that start several servers, or that measure the memory of a process that they must have to themselves.
readonly LEFT_OUT=(
    cluster sentinel shards:: replication:: many_services:: keep_no_memory lame_duck leader_that_is_cut_off declares_its_copies
    replicated_stream consumers_does_not_reply rejected_event_in_a_batch streams_leader max_ha_assets
)

log=target/test-main.log
status=0
"${CARGO_TEST[@]}" "${BINARIES[@]/#/--test=}" --test=sql_stores --no-run
"${CARGO_TEST[@]}" "${BINARIES[@]/#/--test=}" -- --quiet --test-threads=8 "${LEFT_OUT[@]/#/--skip=}" | tee "$log" || status=1
"${CARGO_TEST[@]}" --test=sql_stores -- --quiet --test-threads=8 sqlite | tee -a "$log" || status=1

awk '/^test result:/ { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' "$log"
[ "$status" -eq 0 ] || echo "The tests FAILED. Their output is above, and in $log."
echo "Left out: Postgres, server clusters, Sentinel, workflows, projections, Raft, HTTP, the CLI, the examples, crash tests,"
echo "unit tests and the manual's programs. \`make test ALL=1\` runs them too."
exit "$status"
