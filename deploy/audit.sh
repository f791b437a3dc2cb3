#!/usr/bin/env bash
# Checks the licences and sources of all dependencies against deny.toml. cargo-deny comes from conda-forge, into target/audit.
# With --fetch, it only downloads that. With --advisories, it also looks for known vulnerabilities, which needs the internet.
set -euo pipefail
cd "$(dirname "$0")/.."
. deploy/deps.sh

dir=$PWD/target/audit
[ -e "$dir/bin/cargo-deny" ] || micromamba create -y -q -p "$dir" -c conda-forge cargo-deny=0.19
case "$*" in
--fetch) ;;
--advisories) "$dir/bin/cargo-deny" --locked check ;;
*) "$dir/bin/cargo-deny" --locked check --hide-inclusion-graph bans licenses sources ;;
esac
