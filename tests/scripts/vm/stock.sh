#!/usr/bin/env bash
# Runs the quickstart and the tests that touch cgroups on a stock Debian: with its kernel, systemd, systemd-resolved, AppArmor and
# only cgroup v2. All is built outside, because the machine is emulated. SUITE=trixie takes Debian 13 instead of 12.
#     stock.sh [PATTERN]
# With a pattern, it runs only the tests whose "PACKAGE NAME" matches. The quickstart has the name `quickstart`.
# It runs a debug build, so libfaketime slows the machine's clocks.
# shellcheck disable=SC2034,SC2154 # it shares variables with the scripts that it reads
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../../..")
cgroups='shoal-runtime |shoal lab_hosts::|shoal-agent [a-z0-9_]*$|shoal-tests package::processes::'
pattern=${1:-^(quickstart|$cgroups)}
[ -n "${1:-}" ] && is_whole=no || is_whole=yes
limit=60
# The quickstart's five hosts share this machine, and have short timers.
slowdown=6
debian_extra=systemd-resolved,apparmor,jq,bind9-dnsutils,iputils-ping,conntrack,strace,e2fsprogs,attr,libcap2-bin,openssl,git,sqlite3
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
. "$repo/deploy/build.sh"
. "$repo/deploy/suites.sh"
. "$repo/tests/scripts/vm/machine.sh"
. "$repo/tests/scripts/vm/systemd.sh"
deps build lab
install_debian

# Of the rest, it leaves out the crates' tests, which need the programs of others or take long.
built_tests | awk -F '\t' -v pattern="$pattern" '$2 " " $3 ~ pattern && $1 != "slow" && ($1 != "rest" || $2 == "shoal-tests")' >"$work/tests"
[[ -s $work/tests || quickstart =~ $pattern ]] || { echo "stock: no test matches $pattern" >&2; exit 2; }
mkdir -p "$work"/quick/{deps,examples,tmp}
for program in "$built"/{shoal,shoal-supervisor,examples/{supervisor,processes}} $(cut -f 4 "$work/tests" | sort -u); do
    strip -o "$work/quick/${program#"$built"/}" "$program"
done
git -C "$repo" ls-files -z | tar -C "$repo" --null --files-from=- --ignore-failed-read -cf "$work/sources.tar"

# The tests know the paths at which they were built.
cat >"$work/checks" <<END
$(declare -p repo built pattern is_whole)
mkdir -p "\$repo" "\$built" && mount --bind /files/quick "\$built" && ln -s /files/quick/tmp "\${built%/*}/tmp"
cd "\$repo" && tar -xf /files/sources.tar || exit
END
cat >>"$work/checks" <<'END'
set -o pipefail
. deploy/checks.sh
. deploy/suites.sh
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
check "systemd-resolved serves" within 60 grep -x 'nameserver 127.0.0.53' /etc/resolv.conf
check "there is only cgroup v2" test -e /sys/fs/cgroup/cgroup.controllers
if [[ quickstart =~ $pattern ]]; then
    SHOAL=$built/shoal deploy/quickstart.sh
    check "the quickstart passes" test $? -eq 0
fi
if [ -s /files/tests ]; then
    plain_tests 1 </files/tests | progress "$(wc -l </files/tests)"
    check "the tests pass" test "${PIPESTATUS[0]}" -eq 0
fi
# The runtime has loaded the profile for its containers. The tests of a pattern may start none.
if [ "$is_whole" = yes ] || grep -q '^shoal-default ' /sys/kernel/security/apparmor/profiles; then
    open_alg=(perl -e 'print socket(my $s, 38, 5, 0) ? "opened" : $!')
    check "the kernel has sockets of AF_ALG" grep -x opened <("${open_alg[@]}")
    check "the profile of containers refuses them" grep -x 'Permission denied' <(aa-exec -p shoal-default -- "${open_alg[@]}")
fi
echo "stock: $passed passed, $failed failed"
[ "$failed" -eq 0 ]
END
echo 'HOME=/root exec bash /files/checks' >"$work/script"
files_disk "$work"/{script,checks,tests,sources.tar,quick}
until_off "${machine[@]}" -append "$append" -smp 2 -m 4096 -nic user,model=virtio-net-pci,restrict=on \
    -drive "file=$debian/disk,format=raw,if=virtio,snapshot=on" "${files_drive[@]}"
