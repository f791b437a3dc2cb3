#!/usr/bin/env bash
# Takes a Django project and a Node project through 20 releases from two clones: project-releases.sh [PROGRAM [django|node]]
# The steps and the judges are in projects/releases.py.
# Each project has `.:/code`, SQLite and a migration. The releases include failures, rollbacks, `compose restart`,
# `compose run --build` and `down`. After each command, a request must get the right version, and no upload or row may be missing.
set -uo pipefail
repo=$(realpath "$(dirname "$0")/../..")
shoal=${1:-}
limit=3000
. "$repo/tests/scripts/lab.sh"
deps projects || exit 1

for project in ${2:-django node}; do
    if on m1 "/usr/bin/python3 -Bu $repo/tests/scripts/projects/releases.py $shoal $name $project"; then
        passed=$((passed + 1))
    else
        failed=$((failed + 1))
    fi
done
finish
