#!/usr/bin/env bash
# Checks that the projects of tests/testdata/behaviour behave as the last release has recorded.
#     behaviour.sh [--from new | --from COMMIT] [PROGRAM]      (default: new and the last release, and a build of this checkout)
# With `new`, the program runs them in a new cluster. With a commit, that release deploys them. Then its hosts are upgraded to the
# program, which repeats each deploy unchanged. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../.."
. deploy/build.sh

clusters=(new "$(basename -a tests/testdata/releases/* | git rev-list --max-count=1 --stdin)")
if [ "${1:-}" = --from ] && [ $# -ge 2 ]; then
    clusters=("$2")
    shift 2
fi
if [ $# -gt 1 ] || [[ ${1:-} = -* ]]; then
    echo "usage: behaviour.sh [--from new | --from COMMIT] [PROGRAM]" >&2
    exit 2
fi
program=$(cd "$OLDPWD" && realpath -e "${1:-.}")
deps
build_program --quiet --example release
[ $# -eq 1 ] || program=$built/shoal

failed=()
for cluster in "${clusters[@]}"; do
    echo "== $cluster"
    from=()
    if [ "$cluster" != new ]; then
        old=$(tests/scripts/release.sh --build "$cluster")
        from=("$old")
    fi
    "$built/examples/release" judge "$program" "${from[@]}" || failed+=("$cluster")
done
echo "behaviour: $((${#clusters[@]} - ${#failed[@]})) of ${#clusters[@]} clusters passed${failed[*]:+; failed: ${failed[*]}}"
[ ${#failed[@]} -eq 0 ]
