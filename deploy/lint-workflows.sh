#!/usr/bin/env bash
# Checks the workflows for GitHub. actionlint comes from conda-forge, into target/workflows. Needs micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."

dir=$PWD/target/workflows
[ -e "$dir/bin/actionlint" ] || micromamba create -y -q -p "$dir" -c conda-forge actionlint=1.7
"$dir/bin/actionlint" .github/workflows/*.yml
