#!/usr/bin/env bash
# Runs the commands of docs/tutorial.md on three bare virtual machines: tutorial.sh [PROGRAM]      (default: target/release/shoal)
# With RELEASE=DIRECTORY, the servers and the laptop get their programs from the files of that release.
# shellcheck disable=SC2317 # `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../../.." && pwd)
shoal=${1:-$repo/target/release/shoal} page=$repo/docs/tutorial.md
# shellcheck source=tests/scripts/vm/shop.sh
. "$repo/tests/scripts/vm/shop.sh" "$shoal"

refused() { ! shoal cluster create prod ssh://a ssh://b --package "$repo/README.md" >said 2>&1 && ! on m1 ls /usr/bin/shoal /run/*.deb && grep -m1 'no Debian package' said; }
check "a file that is no package changes nothing" refused

echo "== the tutorial"
check "cluster create" block 1 'is the current context'
[ "$failed" -eq 0 ] || finish
sed 's/^/      /' said-1
check "the stand-in for PostgreSQL's image is uploaded" shoal image upload postgres:17
check "up, and a page with a valid certificate" block 2 'Visit 1$'
[ "$failed" -eq 0 ] || finish
check "the route is listed and traced" block 3 'Each proxy has answered'
check "a release with a migration" block 4 'Visit .*, from 192.0.2.1$'
check "it has sent one layer" grep 'sent shop_web: 1 of' said-4
check "a rollback" block 5 'Visit [0-9]*$'

echo "== a lost server"
database=$(shoal service ps shop_db --format '{{.Node}}' | head -n1)
lost=$([ "$database" = m1 ] && echo m2 || echo m1)
power_off "$lost"
replaced() { block 6 Down && grep 2/2 said-6; }
check "$lost is off, and the shop answers" within 90 replaced
finish
