#!/usr/bin/env bash
# Releases all crates in the version that Cargo.toml names: checks, packages, stores data sets, publishes, tags.
# Usage: scripts/release.sh [--dry-run]     With --dry-run it only compares the API with the last release and packages.
set -euo pipefail
cd "$(dirname "$0")/.."

die() { printf 'release: %s\n' "$*" >&2; exit 1; }

dry_run=
case "${1-}" in
    '') ;;
    --dry-run) dry_run=yes ;;
    *) die "there is no option $1: it takes --dry-run or nothing" ;;
esac
# Examples, benchmarks and system tests depend on these, so they cannot have `publish = false`.
unpublished=(--exclude warehouse-contracts --exclude orders --exclude three-nodes --exclude convoke-bench-driver)
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
[ -z "$(git status --porcelain)" ] || die "there are changes that are not committed"
! git rev-parse -q --verify "refs/tags/v$version" >/dev/null || die "v$version was released: raise the version in Cargo.toml"
cargo semver-checks --version >/dev/null 2>&1 || die "cargo-semver-checks is missing: run cargo install --locked cargo-semver-checks"

# The releases up to 0.1.3, which is 84001220, have no tag.
last=$(git describe --tags --abbrev=0 --match 'v[0-9]*' 2>/dev/null || echo 84001220)
git rev-parse -q --verify "$last^{commit}" >/dev/null || die "the last release, $last, is not in this clone: run git fetch --unshallow --tags"
released=()
for manifest in crates/*/Cargo.toml; do
    if git cat-file -e "$last:$manifest" 2>/dev/null && ! grep -q '^publish = false' "$manifest"; then
        released+=(--package "$(basename "$(dirname "$manifest")")")
    fi
done
# A release may only add to the API. Without the release type, a step from 0.1 to 0.2 would allow any change.
cargo semver-checks "${released[@]}" --baseline-rev "$last" --release-type minor ||
    die "the API check against $last failed: restore what was removed or changed, and deprecate it"

if [ -z "$dry_run" ]; then
    grep -q "^## \[$version\]" CHANGELOG.md || die "CHANGELOG.md has no section [$version]: name what is under [Unreleased]"
    make test
    CONVOKE_REQUIRE_SERVERS=1 make test ALL=1 compat verify portable
fi
# Each crate that is published is built from its package, beside the packages of the others.
cargo publish --workspace "${unpublished[@]}" --locked --dry-run
if [ -n "$dry_run" ]; then
    printf 'release: %s could be published\n' "$version"
    exit 0
fi

# The data sets are committed only after publishing, so that a failed attempt leaves none from code that is not released.
data_sets=compat/fixtures/v$version
[ ! -e "$data_sets" ] || die "$data_sets exists, but the tag v$version does not: tag that release, or raise the version in Cargo.toml"
trap 'rm -rf "$data_sets"' EXIT
compat/make-fixtures.py "v$version"
compat/open-fixtures.py
cargo publish --workspace "${unpublished[@]}" --locked
trap - EXIT
git add "$data_sets"
git commit --quiet -m "Add the data sets of $version" -m "Later releases must keep opening what this one stored."
git tag -a "v$version" -m "Convoke $version"
printf 'release: published %s; now push the branch and the tag v%s\n' "$version" "$version"
