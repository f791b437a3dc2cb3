#!/usr/bin/env bash
# Reads the paths of changed files, one on each line, and prints a filter for nextest that selects the tests for them:
#     git diff --name-only HEAD | deploy/affected.sh
# It selects the tests of each changed crate and of the crates that import it, and the end-to-end tests in tests/affected.txt.
set -euo pipefail
cd "$(dirname "$0")/.."
if [ $# -gt 0 ]; then
    echo "usage: affected.sh <FILE, where each line is a path from the root of the repository" >&2
    exit 2
fi

# Prints the name of the innermost crate that contains a path, if there is one.
crate_of() {
    local dir=$1
    while dir=$(dirname "$dir") && [ "$dir" != . ]; do
        [ ! -e "$dir/Cargo.toml" ] || { sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$dir/Cargo.toml"; return; }
    done
}

# Prints the modules of end-to-end tests for a path. Fails if tests/affected.txt has no row for it.
modules_of() {
    local path=$1
    if [[ $path =~ ^tests/tests/(lab/[a-z0-9_]+|arch|faults|package|upgrade|vm)[./] && $path != */lab/mod.rs ]]; then
        echo "${BASH_REMATCH[1]/\//::}"
        return
    fi
    until awk -v path="$path" '$1 == path { $1 = ""; print; found = 1 } END { exit !found }' tests/affected.txt; do
        path=$(dirname "$path")
        [ "$path" != . ] || return 1
    done
}

filter_of() {
    local path=$1 crate modules module
    crate=$(crate_of "$path")
    # Only the crate's own tests use its folder `tests`.
    if [[ -n $crate && $crate != shoal-tests && $path =~ ./(tests|benches|testdata)/ && $path != */src/* ]]; then
        echo "package(=$crate)"
    elif modules=$(modules_of "$path"); then
        [[ -z $crate || $crate = shoal-tests ]] || echo "(rdeps(=$crate) - package(=shoal-tests) - binary_id(=shoal::it))"
        for module in $modules; do echo "(package(=shoal-tests) & test(/^$module::/))"; done
    else
        echo "all()"
    fi
}

{
    # These check the imports of all crates, and the pages of the manual.
    echo "(package(=shoal-tests) & test(/^arch::/))"
    while read -r path; do
        [[ $path != /* ]] || { echo "affected: $path: expected a path from the root of the repository" >&2; exit 2; }
        filter_of "$path"
        [[ $path != docs/* ]] || echo "(kind(lib) + kind(bin)) & test(/guide|page/)"
    done
} | sort -u | paste -sd +
