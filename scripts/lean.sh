#!/usr/bin/env bash
# Checks the feature `run-lean`, with examples/hello. The tests cannot: they are built with the features of the whole workspace.
# Usage: scripts/lean.sh [program]     (builds hello if no program is named)
set -euo pipefail
cd "$(dirname "$0")/.."

die() { printf 'lean: %s\n' "$*" >&2; exit 1; }

crates=$(cargo tree --locked -p hello --edges normal --prefix none --format '{p} {f}')
! grep -E '^(redis|opentelemetry-otlp|reqwest|serde-saphyr) |^convoke-axum .*dashboard' <<<"$crates" || die "hello compiles the crates above"

if [ $# = 0 ]; then cargo build --quiet --locked -p hello --bin hello; fi
program=${1:-${CARGO_TARGET_DIR:-target}/debug/hello}
folder=$(mktemp -d)
node=
trap 'kill "$node" 2>/dev/null || true; rm -r "$folder"' EXIT

# needs <feature> <variable>: the program fails at startup, and names the feature.
needs() {
    local said
    ! said=$(timeout 20 env -i CONVOKE_LISTEN=127.0.0.1:0 "$2" "$program" 2>&1) || die "$2 was accepted"
    [[ $said == *"feature \`$1\`"* ]] || die "the error for $2 does not name the feature $1: $said"
}
printf '[redis]\nurl = "redis://127.0.0.1:1"\n' >"$folder/redis.toml"
needs redis REDIS_URL=redis://127.0.0.1:1
needs redis Redis__Connection=127.0.0.1:1
needs redis CONVOKE_REDIS__URL=redis://127.0.0.1:1
needs redis CONVOKE_REDIS_CA="$folder/ca.pem"
needs redis CONVOKE_CONFIG="$folder/redis.toml"
printf 'node: first\n' >"$folder/settings.yaml"
printf '{"node": "first"}\n' >"$folder/settings.json"
needs yaml CONVOKE_CONFIG="$folder/settings.yaml"
needs yaml CONVOKE_CONFIG="$folder/settings.json"
needs dashboard CONVOKE_DASHBOARD_TOKEN=0123456789abcdef0123456789abcdef
needs otlp OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1
needs otlp OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://127.0.0.1:1
needs otlp OTEL_METRICS_EXPORTER=otlp

# An empty variable and a disabled export ask for nothing.
env -i CONVOKE_LISTEN=127.0.0.1:0 REDIS_URL= OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1 OTEL_SDK_DISABLED=true "$program" >"$folder/log" 2>&1 &
node=$!
for ((tries = 0; tries < 200; tries++)); do
    url=$(grep -so 'http://127\.0\.0\.1:[0-9]*' "$folder/log") && break
    sleep 0.1
done
[ -n "$url" ] || die "hello did not start: $(cat "$folder/log")"
get() { curl --silent --fail --max-time 20 "$@"; }
[[ $(get "$url/greetings" -H 'content-type: application/json' -d '"world"') == *"hello, world"* ]] || die "hello does not greet"
[[ $(get "$url/metrics") == *convoke_* ]] || die "hello has no metrics"
kill -TERM "$node"
wait "$node" || die "hello did not shut down gracefully"
echo "lean: hello runs without Redis, the dashboard, the OTLP exporter and YAML, and names the feature of each"
