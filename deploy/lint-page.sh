#!/usr/bin/env bash
# Checks the format, lints and types of the page of `shoal ui`, and the format and lints of the tests that are Python.
# Biome, TypeScript and Ruff come from conda-forge, into target/page. Needs micromamba.
# With --fetch, it only downloads them. With --fix, it first corrects what it can.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
. deploy/steps.sh

dir=$PWD/target/page
[ -e "$dir/bin/ruff" ] || micromamba create -y -q -p "$dir" -c conda-forge biome=2.4 typescript=5.9 ruff=0.16 || exit
[ "$*" != --fetch ] || exit 0
# conda-forge's tsc finds its files by this variable.
export CONDA_PREFIX=$dir PATH=$dir/bin:$PATH

test=(--no-cache --quiet --line-length 120 "$PWD/tests/tests/lab/ui/browser.py" "$PWD/tests/bench/picture.py"
    "$PWD/tests/tests/lab/shapes/shapes.py" "$PWD/tests/scripts/delay.py" "$PWD/tests/scripts/slow-link.py"
    "$PWD/tests/testdata/surroundings/judge.py" "$PWD/tests/tests/lab/edge"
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
