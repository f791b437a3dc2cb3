#!/usr/bin/env bash
# Runs steps.sh with Shoal, and fails unless its answers differ from Compose's just as listed: compare.sh DIRECTORY
set -euo pipefail
export LC_ALL=C
here=$(dirname "$0")
answers=$("$here/steps.sh" shoal "$1")
found=$(comm -3 <(sort "$here/answers.txt") <(sort <<<"$answers") | sed 's/^\t/shoal   /; t; s/^/compose /')
diff --unchanged-line-format= --old-line-format='listed, but not found: %L' --new-line-format='not listed: %L' \
    <(grep -E '^(compose|shoal) ' "$here/differences.txt" | sort -b -k2) <(sort -b -k2 <<<"$found") >&2
