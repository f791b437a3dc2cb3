#!/usr/bin/env bash
# Runs a probe in containers of Debian 13's Docker Engine and of Shoal, and fails unless what it sees differs just as
# docs/containers.md lists. The probe is the first process, a process of `exec` and a health check.
#     surroundings.sh [--record|--vm] [COUNT [PROGRAM]]      (default: 20, and SHOAL or a build of this checkout)
# It runs the cases of CI, and COUNT seeded combinations of flags. --record also rewrites Docker's answers for CI, in
# tests/testdata/surroundings. --vm runs both under Debian's kernel, with cgroup v2 and AppArmor. If ANSWERS names a directory,
# the answers of both are kept there. Needs root.
# With --vm it also compares `exec` and health checks after the first process has moved into a child cgroup.
set -euo pipefail
repo=$(realpath "$(dirname "$0")/../..")
data=$repo/tests/testdata/surroundings programs=$repo/target/dockerd-trixie name=surroundings$$ mode=
[[ ${1:-} != --record && ${1:-} != --vm ]] || { mode=$1; shift; }
[[ ${1:-20} =~ ^[0-9]+$ ]] || { echo "usage: surroundings.sh [--record|--vm] [COUNT [PROGRAM]]" >&2; exit 2; }
[ "$(id -u)" -eq 0 ] || { echo "surroundings: run as root" >&2; exit 1; }
. "$repo/deploy/build.sh"
deps lab test
have tini-static || unpack tini
shoal=$(program_or_build "${2:-${SHOAL:-}}")
work=$(mktemp -d /var/tmp/shoal.XXXXXX)
lab() { "$shoal" lab --name "$name" "$@"; }
trap 'lab down >/dev/null 2>&1 || true; rm -rf "$work"' EXIT

# Debian 12 has Docker 20.10, which differs from later versions in file capabilities and in /etc/hosts, and starts no privileged
# container where root lacks a capability. The dockerd of Debian 13 runs on both.
fetch_dockerd() (
    mkdir -p "$work/apt/lists/partial" "$programs"
    cd "$work/apt"
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >sources.list
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$PWD/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$PWD/lists"
        -o "Dir::Cache=$PWD" -o APT::Sandbox::User=root)
    "${apt[@]}" update
    "${apt[@]}" download docker.io
    dpkg-deb -x docker.io_*.deb root
    mv root/usr/sbin/{docker-proxy,dockerd} "$programs"
)

in_labs() {
    local engine
    for engine in docker shoal; do
        lab up --managers 1 --workers 0 --no-cluster >/dev/null
        lab stop m1 >/dev/null
        lab exec m1 -- env PATH="$(dirname "$shoal"):$PATH" "$data/ask.sh" $engine "$work" "/shoal/$name/m1" >"$work/$engine.txt"
        lab down >/dev/null
    done
}

in_machine() {
    local program files=("$shoal" "$(dirname "$shoal")/shoal-supervisor")
    for program in bash comm docker docker-proxy dockerd tini-static containerd containerd-shim-runc-v2 runc; do
        files+=("$(command -v $program)")
    done
    # Emulation is slow, so of the cases of CI only a plain and a privileged one run.
    sed -i '/^try fixed-[^13]/d' "$work/cases"
    cat >"$work/script" <<'END'
export PATH=/files:$PATH patience=20 poll_s=1 interval=8s
ln -s tini-static /files/docker-init
ln -s /run /var/run
hostname m1
mount -t securityfs securityfs /sys/kernel/security
modprobe -a bridge veth
grep -qx Y /sys/module/apparmor/parameters/enabled || { echo "the kernel has no AppArmor"; exit 1; }
network='ip link set lo up; ip link add eth0 up type bridge; ip address add 192.0.2.1/24 dev eth0; ip route add default via 192.0.2.254'
for engine in shoal docker; do
    { unshare --net sh -ec "$network; bash /files/ask.sh $engine /files /$engine" || touch /failed; } | sed "s/^/$engine: /"
    [ ! -e /failed ] || exit 1
done
END
    VM_MINUTES=${VM_MINUTES:-$((15 + 2 * $(wc -l <"$work/cases")))} VM_PACKAGES=apparmor "$repo/tests/scripts/vm.sh" "$work/script" \
        "${files[@]}" "$data/ask.sh" "$work"/{cases,image.tar} >"$work/output" ||
        { grep -avE '^(docker|shoal): ' "$work/output" >&2; return 1; }
    for engine in docker shoal; do sed -n "s/^$engine: //p" "$work/output" >"$work/$engine.txt"; done
    grep -q ' apparmor docker-default (enforce)' "$work/docker.txt" || { echo "surroundings: Docker used no profile" >&2; return 1; }
}

[ -e "$programs/dockerd" ] || fetch_dockerd
PATH=$programs:$PATH
"$data/image.sh" "$work/image.tar"
"$data/judge.py" cases "${1:-20}" >"$work/cases"
if [ "$mode" = --vm ]; then in_machine; else in_labs; fi
[ -z "${ANSWERS:-}" ] || cp "$work"/{docker,shoal}.txt "$ANSWERS"
if [ "$mode" = --record ]; then "$data/judge.py" record "$work/docker.txt" >"$data/answers.txt"; fi
"$data/judge.py" compare "$work"/{docker,shoal}.txt
