#!/usr/bin/env bash
# Measures figures on this machine, which should have nothing else to do. Compare ratios, not absolute values.
# It builds the profile `release`, or PROFILE. SHOAL=PROGRAM measures that program instead, such as the one in a release's archive.
#
#   tests/scripts/bench.sh                                    the small benchmarks of the crates, then every row below
#   tests/scripts/bench.sh ROW[=SIZE,…]… [--peer etcd|swarm]  rows of tests/bench: how the managers scale, with simulated hosts
#   tests/scripts/bench.sh ROW… --against PROGRAM [--rounds N]  these rows of two builds in turns: their ratios, with the spread
#   tests/scripts/bench.sh encrypted [--vm]                   both transports beside WireGuard; --vm: under Debian's kernel
#   tests/scripts/bench.sh host                               100 containers on one host, beside Docker Swarm and Nomad
#   tests/scripts/bench.sh pull                               pull and unpack of an image beside containerd, and the peak memory
#   tests/scripts/bench.sh proxy                              the proxy of routes beside nginx, HAProxy, Caddy and Traefik
#   tests/scripts/bench.sh snapshots                          how long a snapshot freezes PostgreSQL with 0.5 GB under pgbench
#   tests/scripts/bench.sh list                               which rows there are
#
# For example: tests/scripts/bench.sh overlay=100,200,400,800 writes --peer etcd
set -euo pipefail
[ -z "${SHOAL:-}" ] || SHOAL=$(realpath -e "$SHOAL")
# The other program is named from the caller's directory.
for ((n = 1; n < $#; n++)); do
    [ "${!n}" != --against ] || set -- "${@:1:n}" "$(realpath -m "${@:n+1:1}")" "${@:n+2}"
done
cd "$(dirname "$0")/../.."
. deploy/deps.sh
if [ "$(id -u)" -ne 0 ]; then
    echo "bench: run as root" >&2
    exit 1
fi
deps
profile=${PROFILE:-release}
built=target/$profile
if [ -z "${SHOAL:-}" ]; then
    cargo build --locked --profile "$profile" --quiet -p shoal -p shoal-tests --bins
else
    [ $# -gt 0 ] || { echo "bench: with SHOAL, name the rows: the benchmarks of the crates measure this checkout" >&2; exit 2; }
    cargo build --locked --profile "$profile" --quiet -p shoal-tests --bins
    # shoal-bench runs the program that lies beside it.
    mkdir -p target/bench
    cp -f "$built/shoal-bench" "$SHOAL" target/bench
    rm -f target/bench/shoal-supervisor
    [ ! -e "$SHOAL-supervisor" ] || cp "$SHOAL-supervisor" target/bench
    built=target/bench
fi
# Unpacks these packages of Debian's next release, whose programs are faster than those of this one. They come first in the PATH.
newer() {
    local dir=$PWD/target/peers package
    local apt=(apt-get -qq -o "Dir::Etc::SourceList=$dir/sources.list" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$dir/lists"
        -o "Dir::Cache=$dir/cache" -o Dir::State::status=/dev/null -o APT::Sandbox::User=root)
    mkdir -p "$dir"/{lists/partial,cache}
    for package in "$@"; do
        [ ! -e "$dir/usr/share/doc/$package" ] || continue
        # shellcheck disable=SC2016 # apt expands it
        apt-get indextargets --format 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $(REPO_URI) forky main' \
            'Label: Debian' | sed -n 1p >"$dir/sources.list"
        (cd "$dir" && "${apt[@]}" update && "${apt[@]}" download "$package" && dpkg -x "$package"_*.deb . && rm "$package"_*.deb)
    done
    PATH=$dir/usr/bin:$dir/usr/sbin:$PATH
}
if [ "${1:-}" = list ]; then
    "$built/shoal-bench" || true
    exit
fi
if [ "${1:-}" = encrypted ]; then
    have iperf3 || install_packages iperf3
    [ "${2:-}" != --vm ] || VM_PACKAGES=wireguard-tools VM_MINUTES=15 \
        exec tests/scripts/vm.sh tests/bench/encrypted.sh "$built/shoal" "$(command -v iperf3)" "$(command -v tc)"
    have wg || install_packages wireguard-tools
    newer wireguard-go
    PATH=$PWD/$built:$PATH exec sh tests/bench/encrypted.sh
fi
if [ "${1:-}" = host ]; then
    newer docker.io docker-cli containerd
    for program in runc iptables; do have $program || install_packages $program; done
    exec tests/bench/nomad.sh "$built/shoal"
fi
[ "${1:-}" != snapshots ] || exec tests/scripts/snapshots.sh pause 10 "$built/shoal"
if [ "${1:-}" = pull ]; then
    have skopeo || install_packages skopeo
    for program in containerd docker-registry; do have $program || (unpack $program); done
    PATH=$PWD/$built:$PATH exec sh tests/bench/pull.sh
fi
if [ "${1:-}" = proxy ]; then
    peers=$PWD/target/proxies
    [ -e "$peers/bin/traefik" ] || micromamba create -y -q -p "$peers" -c conda-forge traefik=3
    ldconfig -p | grep libopentracing-c >/dev/null || install_packages liblua5.3-0 libopentracing-c-wrapper0
    for peer in nginx haproxy caddy; do compgen -G "$peers/usr/*bin/$peer" >/dev/null || (docker_files=$peers && unpack $peer); done
    exec tests/bench/proxy.sh "$built/shoal" "$peers"
fi

rows=("$@")
[ $# -gt 0 ] || rows=(replicas release small stack traffic front names guests agents tasks overlay scale together global failover burn writes)
# Installs a program if a row or peer of this name was asked for: needs NAME PROGRAM PACKAGE…
needs() { [[ " ${rows[*]}" != *" $1"* ]] || have "$2" || install_packages "${@:3}"; }
[[ " ${rows[*]} " != *" etcd "* ]] || newer etcd-server
[[ " ${rows[*]} " != *" swarm "* ]] || newer docker.io docker-cli containerd
needs swarm runc runc
needs swarm iptables iptables
needs traffic iperf3 iperf3
needs front iperf3 iperf3
needs guests /usr/lib/cni/bridge containernetworking-plugins
[ $# -eq 0 ] || exec "$built/shoal-bench" "${rows[@]}"
cargo build --locked --profile "$profile" --quiet -p shoal-agent --example processes
# The cost of one container compared to the bare OCI runtime, then removals on five lab hosts, then one more replica
# for a manager of many hosts and for a host on a large overlay, then one more container on a host with many.
cargo bench --locked --profile "$profile" --quiet -p shoal-runtime --bench start
echo
cargo bench --locked --profile "$profile" --quiet -p shoal-tests --bench removals
echo
cargo bench --locked --profile "$profile" --quiet -p shoal-control --bench change
echo
cargo bench --locked --profile "$profile" --quiet -p shoal-agent --bench change
echo
cargo bench --locked --profile "$profile" --quiet -p shoal-tests --bench host
echo
tests/scripts/failover.sh 30 "$built/shoal"
echo
"$built/shoal-bench" "${rows[@]}"
