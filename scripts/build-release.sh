#!/usr/bin/env bash
# Builds the programs of a release from the repository's history into target/releases/<commit>/bin.
# Usage: scripts/build-release.sh <commit>
set -euo pipefail
cd "$(dirname "$0")/.."

readonly release=${1:?usage: scripts/build-release.sh <commit>}
readonly folder=$PWD/target/releases/$release
readonly programs=(orders convoke three-nodes-embedded)

commit=$(git rev-parse --quiet --verify "$release^{commit}") ||
    { echo "the commit $release is not in this clone: run \`git fetch --unshallow --tags\`" >&2; exit 1; }
readonly stamp="$commit ${programs[*]}"
[[ -f $folder/built && $(<"$folder/built") == "$stamp" ]] && exit 0

rm -rf "$folder"
mkdir -p "$folder/src" "$folder/bin"
git archive "$commit" | tar -x -C "$folder/src"
# The release's crates have the names and versions of the current ones, so a shared build folder would mix them up.
(
    cd "$folder/src"
    CARGO_TARGET_DIR=$folder/build CARGO_BUILD_BUILD_DIR=$folder/build CARGO_PROFILE_DEV_DEBUG=0 \
        cargo build --locked --workspace --all-features "${programs[@]/#/--bin=}"
)
for program in "${programs[@]}"; do
    cp "$folder/build/debug/$program" "$folder/bin/"
done
rm -rf "$folder/build" "$folder/src"
echo "$stamp" >"$folder/built"
