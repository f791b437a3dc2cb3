#!/usr/bin/env bash
# Runs all that a release needs, which takes hours: all.sh [--list] [PART…]
# The parts are in campaigns.txt. Most try the files of deploy/dist.sh, which then runs first. A part that has passed at this commit
# does not run again, so the same command continues after a break or a failure. The logs are in target/campaigns/COMMIT.
# RELEASE=DIRECTORY tries the files of a release that exists.
set -uo pipefail
[ -z "${RELEASE:-}" ] || RELEASE=$(realpath -e "$RELEASE") || exit 2
cd "$(dirname "$0")" || exit
repo=$(realpath ../..)
# shellcheck source=deploy/steps.sh
. "$repo/deploy/steps.sh"

declare -A commands
parts=()
while read -r name command; do
    parts+=("$name")
    commands[$name]=$command
done < <(grep '^[a-z]' campaigns.txt)
only_lists=no
[ "${1:-}" != --list ] || { only_lists=yes; shift; }
for part; do
    [ -n "${commands[$part]:-}" ] || { echo "all: there is no part $part; the parts are: ${parts[*]}" >&2; exit 2; }
done
[ $# -gt 0 ] || set -- "${parts[@]}"

# Results of other sources, or of other files, must not count.
state=$(git rev-parse --short=12 HEAD) || exit
differences=$(git diff HEAD; [ -z "${RELEASE:-}" ] || cat "$RELEASE/SHA256SUMS") || exit
logs=$repo/target/campaigns/$state${differences:+-$(sha256sum <<<"$differences" | cut -c1-8)}
if [ $only_lists = yes ]; then
    for part; do
        result="not run"
        [ ! -e "$logs/$part.log" ] || result="not passed"
        [ ! -e "$logs/$part.passed" ] || result=passed
        printf '%-17s %s\n' "$part" "$result"
    done
    exit
fi

needs_files=no
for part; do [[ ! ${commands[$part]} =~ \$(release|archive) ]] || needs_files=yes; done
mkdir -p "$logs/release" || exit
if [ $needs_files = yes ] && [ ! -e "$logs/release.passed" ]; then
    files=${RELEASE:-$("$repo/deploy/dist.sh")} || exit
    cp -rT "$files" "$logs/files" || exit
    (cd "$logs/files" && sha256sum --check --quiet SHA256SUMS) || exit
    tar --strip-components=1 -xf "$logs"/files/shoal-[0-9]*-linux-"$(uname -m)".tar.gz -C "$logs/release" || exit
    touch "$logs/release.passed"
fi
archive=$(echo "$logs"/files/shoal-[0-9]*-linux-"$(uname -m)".tar.gz)
export RELEASE=$logs/files archive release=$logs/release/shoal
# The newest of the recorded releases.
last=$(basename -a ../testdata/releases/* | git rev-list --max-count=1 --stdin) || exit
export last

# shellcheck disable=SC2317 # `step` calls it
run() {
    bash -c "${commands[$1]}" </dev/null >"$logs/$1.log" 2>&1 && touch "$logs/$1.passed" && return
    tail -n 20 "$logs/$1.log"
    return 1
}

trap 'exit 130' INT TERM
for part; do
    if [ -e "$logs/$part.passed" ]; then echo "== $part: has passed before"; else step "$part" run "$part"; fi
done
[ $needs_files = no ] || of=$(cat "$logs/files/COMMIT")
[ $needs_files = no ] || [ "$of" = "$(git rev-parse HEAD)" ] || echo "all: warning: the files are of the commit $of, and not of this one"
echo "all: $(($# - ${#failed[@]})) of $# parts passed${failed[*]:+; failed: ${failed[*]}}; the logs are in $logs"
[ ${#failed[@]} -eq 0 ]
