#!/usr/bin/env bash
# Makes the files of a release in target/shoal-VERSION, and prints that directory: dist.sh [--arm64]
# They are for this machine's architecture. A second run with --arm64 adds those for arm64. Run it on Debian 12, because the
# packages need the glibc against which they were linked. PROFILE=quick tries the script with the quickstart's build.
set -euo pipefail
umask 022
cd "$(dirname "$0")/.."
. deploy/deps.sh

case $* in
    '') machine=$(uname -m) ;;
    --arm64) machine=aarch64 ;;
    *) echo "usage: dist.sh [--arm64]" >&2; exit 2 ;;
esac
SHOAL_HEAD=$(git rev-parse HEAD)
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SHOAL_HEAD
[ -z "$(git status --porcelain)" ] || { echo "dist: a release is made of a commit: commit or remove your changes" >&2; exit 1; }
. deploy/cross.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/shoal-$version")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
host=$work/shoal-$version client=$work/shoal-client-$version symbols=$work/shoal-symbols-$version
mkdir -p "$host/deploy/package" "$client" "$symbols"

# take PROGRAM DIRECTORY SYMBOLS: copies a built program without its symbols, which get a file of this name.
take() {
    "${binutils}objcopy" --only-keep-debug "$programs/$1" "$symbols/$3"
    [ -n "$("${binutils}nm" "$symbols/$3")" ] || { echo "dist: $1 was built without symbols" >&2; exit 1; }
    "${binutils}objcopy" --strip-all --add-gnu-debuglink="$symbols/$3" "$programs/$1" "$2/$1"
}

build "${PROFILE:-dist}" --package shoal --bin shoal --bin shoal-supervisor
take shoal "$host" shoal.debug
# A build with debug assertions has a fixed address (cli/build.rs).
[[ ${PROFILE:-} == quick || $(LC_ALL=C readelf --file-header "$host/shoal") =~ Type:\ +DYN ]] ||
    { echo "dist: shoal is not position-independent" >&2; exit 1; }
take shoal-supervisor "$host" shoal-supervisor.debug
build_static "${PROFILE:-dist}" --package shoal --bin shoal --no-default-features
take shoal "$client" shoal-client.debug
[[ $(LC_ALL=C readelf --dynamic "$client/shoal") != *NEEDED* ]] || { echo "dist: the client is not static" >&2; exit 1; }
$emulator "$client/shoal" --version >/dev/null

{
    deploy/licenses.sh
    printf '\n======== musl, which only the static client contains\n\n'
    cat /usr/share/doc/musl/copyright
} >"$work/THIRD-PARTY-LICENSES"
cp deploy/{quickstart,checks,deps}.sh "$host/deploy"
cp deploy/package/*.{service,network,conf,toml} "$host/deploy/package"

# Files for another architecture stay only if they are of this commit.
[ "$(cat "$out/COMMIT" 2>/dev/null)" = "$SHOAL_HEAD" ] || rm -rf "$out"
mkdir -p "$out"
echo "$SHOAL_HEAD" >"$out/COMMIT"
for dir in "$host" "$client" "$out"; do cp LICENSE "$work/THIRD-PARTY-LICENSES" "$dir"; done
export SOURCE_DATE_EPOCH PACKAGE_DIR=$out
deploy/package.sh "$@" "$host/shoal" >/dev/null
deploy/package.sh --rpm "$@" "$host/shoal" >/dev/null
for dir in "$host" "$client" "$symbols"; do
    tar --sort=name --owner=0 --group=0 --mtime="@$SOURCE_DATE_EPOCH" -czf "$out/${dir##*/}-linux-$machine.tar.gz" -C "$work" "${dir##*/}"
done
(cd "$out" && rm SHA256SUMS && sha256sum -- * >"$work/SHA256SUMS" && mv "$work/SHA256SUMS" .)
echo "$out"
