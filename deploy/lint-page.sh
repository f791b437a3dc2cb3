#!/usr/bin/env bash
# Checks the format, lints and types of the page of `shoal ui`, and the format and lints of the tests that are Python.
# Node.js and Ruff come from conda-forge, and Biome and TypeScript from npm, into target/page. Needs micromamba.
# With --fetch, it only downloads them. With --fix, it first corrects what it can.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. deploy/steps.sh

dir=$PWD/target/page
PATH=$dir/bin:$PATH
if [ ! -e "$dir/lib/node_modules/@biomejs/biome" ]; then
    rm -rf "$dir"
    micromamba create -y -q -p "$dir" -c conda-forge nodejs=26 ruff=0.16 || exit
    npm install --silent --global --prefix "$dir" --ignore-scripts typescript@7.1.2 @biomejs/biome@2.6.13 || exit
fi
[ "$*" != --fetch ] || exit 0

test=(--no-cache --quiet --line-length 120 "$PWD/tests/tests/lab/ui" "$PWD/tests/bench/picture.py"
    "$PWD/tests/tests/lab/shapes/shapes.py" "$PWD/tests/scripts/delay.py" "$PWD/tests/scripts/slow-link.py"
    "$PWD/tests/testdata/surroundings/judge.py" "$PWD/tests/tests/lab/edge" "$PWD/tests/tests/lab/ingress"
    "$PWD/tests/testdata/edge" "$PWD/tests/scripts/projects" "$PWD/tests/testdata/projects")
# Biome and tsc read their settings from the current directory.
cd cli/src/ui || exit
if [ "$*" = --fix ]; then
    biome check --write
    ruff format "${test[@]}"
fi

step page biome check --error-on-warnings
step types tsc
step test-format ruff format --diff "${test[@]}"
step test-lints ruff check --select E,W,F,B,I,UP,SIM "${test[@]}"
[ ${#failed[@]} -eq 0 ]
