#!/usr/bin/env bash
# Drives a running cluster of three with curl, as the README does. NODES names their URLs.
set -euo pipefail

read -ra nodes <<<"${NODES:-http://127.0.0.1:3262 http://127.0.0.1:3263 http://127.0.0.1:3264}"
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
body=$folder/body
head=$folder/head

fail() { printf 'FAILED: %s\n' "$*" >&2; cat "$head" >&2; head -c 1000 "$body" >&2; exit 1; }
ok() { printf 'ok: %s\n' "$*"; }

# is <what> <expected> <found>
is() { [ "$2" = "$3" ] || fail "$1: expected $2, found $3"; }
# header <what> <pattern>: in the last head
header() { tr -d '\r' <"$head" | grep -qi -- "$2" || fail "$1: no header $2"; }

# plain <curl arguments>: the status; the body is in $body, the head in $head.
plain() { curl --silent --show-error --max-time 30 --output "$body" --dump-header "$head" --write-out '%{http_code}' "$@"; }
# led <curl arguments>: the same, at the leader
led() { plain --location "$@"; }

printf '%%PDF-1.4 a small one\n' >"$folder/demo.pdf"
head -c 5000000 /dev/urandom >"$folder/large"

# --- one leads
until [ "$(led -X DELETE "${nodes[0]}/data/file/nothing")" = 404 ]; do
    [ "$SECONDS" -lt 60 ] || fail "one node leads"
    sleep 0.1
done
for node in "${nodes[@]}"; do
    if [ "$(plain -X DELETE "$node/data/file/nothing")" = 404 ]; then leader=$node; else follower=$node; fi
done
ok "one node leads"

# --- an upload as in the README, with a lifetime
is "upload" 200 "$(led -X POST "${nodes[0]}/data/file?ttl=60000" -H "Content-Type: application/pdf" \
    -H 'Content-Disposition: attachment; filename="demo.pdf"' --data-binary "@$folder/demo.pdf")"
id=$(cat "$body")
[[ $id =~ ^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$ ]] || fail "the id is a UUID and nothing else"
for node in "${nodes[@]}"; do
    is "download from $node" 200 "$(plain "$node/data/file/$id")"
    cmp -s "$body" "$folder/demo.pdf" || fail "the same bytes from $node"
    header "its type" '^content-type: application/pdf$'
    header "its name" '^content-disposition: attachment; filename="demo.pdf"$'
    header "its hash" "^etag: \"$(sha256sum "$folder/demo.pdf" | cut -d' ' -f1)\"$"
    header "it is no page" '^x-content-type-options: nosniff$'
    header "it is no page" '^content-security-policy: sandbox$'
    is "head" 200 "$(plain --head "$node/data/file/$id")"
    header "its length" "^content-length: $(wc -c <"$folder/demo.pdf")$"
done
ok "a file that is uploaded at one node comes from each"

is "delete" 204 "$(led -X DELETE "${nodes[2]}/data/file/$id")"
for node in "${nodes[@]}"; do is "what was deleted" 404 "$(plain "$node/data/file/$id")"; done
is "delete again" 404 "$(led -X DELETE "${nodes[1]}/data/file/$id")"
ok "a file that is deleted at one node is gone from each"

# --- names in any letters
is "upload" 200 "$(led -X POST "$follower/data/file?key=name" -H 'Content-Disposition: attachment; filename="Größe.txt"' \
    --data-binary x)"
is "download" 200 "$(plain "$follower/data/file/name")"
header "its name" "^content-disposition: attachment; filename\*=UTF-8''Gr%C3%B6%C3%9Fe.txt$"
is "delete" 204 "$(led -X DELETE "$follower/data/file/name")"
ok "file names have any letters"

# --- ids of one's own
for text in first second; do
    is "upload" 200 "$(led -X POST "$follower/data/file?key=reports/a%20b" --data-binary "$text")"
    is "the id" "reports/a b" "$(cat "$body")"
    for node in "${nodes[@]}"; do
        is "download" 200 "$(plain "$node/data/file/reports/a%20b")"
        is "the latest" "$text" "$(cat "$body")"
    done
done
ok "the same key again replaces the file"

is "upload by a page of another site" 403 \
    "$(led -X POST "$leader/data/file?key=reports/a%20b" -H "Sec-Fetch-Site: cross-site" --data-binary x)"

# --- the leader
is "upload at a follower" 307 "$(plain -X POST "$follower/data/file?key=x" --data-binary "@$folder/large")"
header "where the leader is" "^location: $leader/data/file?key=x$"
is "delete at a follower" 307 "$(plain -X DELETE "$follower/data/file/x")"
is "a long upload by a follower" 200 \
    "$(led -X POST "$follower/data/file?key=large" -H "Expect: 100-continue" --data-binary "@$folder/large")"
ok "followers send writers to the leader"

# --- parts, and what is known
for node in "${nodes[@]}"; do
    is "a part" 206 "$(plain "$node/data/file/large" -H "Range: bytes=1048570-2097160")"
    cmp -s "$body" <(tail -c +1048571 "$folder/large" | head -c 1048591) || fail "the bytes of the part"
    header "which part" '^content-range: bytes 1048570-2097160/5000000$'
done
is "the end" 206 "$(plain "$follower/data/file/large" -H "Range: bytes=-5")"
cmp -s "$body" <(tail -c 5 "$folder/large") || fail "the last bytes"
is "no such part" 416 "$(plain "$follower/data/file/large" -H "Range: bytes=5000000-")"
header "how long it is" '^content-range: bytes \*/5000000$'
tag="\"$(sha256sum "$folder/large" | cut -d' ' -f1)\""
is "what is known" 304 "$(plain "$follower/data/file/large" -H "If-None-Match: $tag")"
is "a part of the same" 206 "$(plain "$follower/data/file/large" -H "Range: bytes=0-1" -H "If-Range: $tag")"
is "a part of another one" 200 "$(plain "$follower/data/file/large" -H "Range: bytes=0-1" -H 'If-Range: "other"')"
ok "files come in parts"

# --- lifetimes
is "upload" 200 "$(led -X POST "$leader/data/file?key=short&ttl=1500" --data-binary x)"
is "upload" 200 "$(led -X POST "$leader/data/file?key=lasting&ttl=3600000" --data-binary x)"
is "within its time" 200 "$(plain "$follower/data/file/lasting")"
is "delete" 204 "$(led -X DELETE "$leader/data/file/lasting")"
until [ "$(plain "$follower/data/file/short")" = 404 ]; do
    [ "$SECONDS" -lt 120 ] || fail "its time is over"
    sleep 0.1
done
for ttl in 0 -1 soon 1.5; do is "ttl=$ttl" 400 "$(led -X POST "$leader/data/file?ttl=$ttl" --data-binary x)"; done
is "a mistyped option" 400 "$(led -X POST "$leader/data/file?tll=5" --data-binary x)"
grep -q 'tll' "$body" || fail "the mistyped option is named"
ok "lifetimes end"

# --- lists, health, metrics and the page
is "list" 200 "$(plain "$follower/data/files?limit=1")"
is "the first file" "{\"files\":[{\"id\":\"large\",\"size\":5000000,\"sha256\":$tag,\"content_type\":\"application/x-www-form-urlencoded\",\"expires\":null}],\"next\":\"large\"}" "$(cat "$body")"
is "the next page" 200 "$(plain "$follower/data/files?limit=1&after=large")"
grep -q '"id":"reports/a b"' "$body" || fail "the second file"
for node in "${nodes[@]}"; do
    is "health" 200 "$(plain "$node/health")"
    is "health" OK "$(cat "$body")"
    is "metrics" 200 "$(plain "$node/metrics")"
    grep -q '^file_store_files ' "$body" || fail "the number of files"
    is "the page" 200 "$(plain "$node/")"
    is "nodes on the page" "${#nodes[@]}" "$(grep -c '<tr><th scope' "$body")"
done
for limit in 0 1001; do is "limit=$limit" 400 "$(plain "$follower/data/files?limit=$limit")"; done
ok "lists, health, metrics and a page"

echo "all is as the README says"
