#!/usr/bin/env bash
# Builds the image of the order system, and waits until a container of it is healthy. Where Docker does not run, the steps of its
# Dockerfile are tried on this machine, one by one.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly PORT=15000 # of this machine, without Docker
say() { printf 'image: %s\n' "$*" >&2; }
# within_a_minute <command>: repeats it until it succeeds.
within_a_minute() {
    local tries
    for ((tries = 0; tries < 120; tries++)); do
        "$@" 2>/dev/null && return
        sleep 0.5
    done
    say "not healthy within a minute"
    return 1
}

if docker info >/dev/null 2>&1; then
    docker build -f docker/Dockerfile -t convoke-orders .
    # NATS is away: the node is alive all the same, and waits for it.
    container=$(docker run --detach convoke-orders node --listen 0.0.0.0:5000)
    trap 'docker rm --force "$container" >/dev/null' EXIT
    is_healthy() { [ "$(docker inspect --format '{{.State.Health.Status}}' "$container")" = healthy ]; }
    within_a_minute is_healthy
    docker exec "$container" test -s /etc/ssl/certs/ca-certificates.crt || { say "the image has no CA certificates"; exit 1; }
    say "the container is healthy"
    docker build -f docker/hello/Dockerfile -t convoke-hello .
    docker run --rm convoke-hello describe >/dev/null
    say "the static image runs"
    exit
fi

say "there is no Docker: trying the steps of docker/Dockerfile here"
build=$(sed -n 's/^ *\(cargo build .*\) && cp .*/\1/p' docker/Dockerfile)
[ -n "$build" ] || { say "docker/Dockerfile builds in another way than this script knows"; exit 1; }
$build
image=$(mktemp -d)
node=
trap 'kill "$node" 2>/dev/null || true; rm -r "$image"' EXIT
chmod 755 "$image"
install target/release/orders "$image/orders"
install docker/healthy.sh "$image/healthy"
as_user=()
if [ "$(id -u)" = 0 ]; then as_user=(setpriv --reuid 10001 --regid 10001 --clear-groups); fi
cd "$image"
"${as_user[@]}" ./orders node --listen "127.0.0.1:$PORT" &
node=$!
within_a_minute "${as_user[@]}" ./healthy "$PORT"
kill -TERM "$node"
wait "$node"
say "the program is healthy as another user, and ends when it is told to"
