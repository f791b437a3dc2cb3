# Installs what Shoal's build, lab and tests need on Debian 12 or 13: `. deploy/deps.sh`, then `deps`. If nothing is missing,
# it prints nothing and uses no network. Without root, it prints what root has to install.

# cloud-init and systemd units run without HOME.
PATH="${HOME:-/root}/.cargo/bin:$PATH:/usr/sbin:/sbin"
export PATH

deps_repo=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

# The oldest compiler that works: the workspace's rust-version.
rust_wanted() { sed -n 's/^rust-version = "\(.*\)"/\1/p' "$deps_repo/Cargo.toml"; }

# The toolchain that is installed where none is new enough. CI denies clippy's warnings, and each version has new ones.
rust_installed=1.100.1

have() { command -v "$1" >/dev/null 2>&1; }

# Each of these prints the packages of one group that are missing. For each, it checks one of its files or commands.

missing_for_build() {
    have gcc || echo gcc
    [ -e /usr/include/stdio.h ] || echo libc6-dev
    have pkg-config || echo pkg-config
    [ -e /usr/include/seccomp.h ] || echo libseccomp-dev
    # For rustup and cargo.
    have curl || echo curl
    [ -e /etc/ssl/certs/ca-certificates.crt ] || echo ca-certificates
}

# What `shoal lab` runs, and the checks of the quickstart.
missing_for_lab() {
    have ip && have bridge && have ss || echo iproute2
    have modprobe || echo kmod
    have unshare && have nsenter || echo util-linux
    have mount || echo mount
    # The images of the tests and the quickstart contain only busybox, so it must be static.
    have busybox && ! ldd "$(command -v busybox)" >/dev/null 2>&1 || echo busybox-static
    have tar || echo tar
    have jq || echo jq
    have dig || echo bind9-dnsutils
    have curl || echo curl
    have restic || echo restic
}

# What the short suite needs beyond that.
missing_for_short() {
    have nft || echo nftables
    have iptables || echo iptables
    have conntrack || echo conntrack
    have ping || echo iputils-ping
    have sysctl || echo procps
    have strace || echo strace
    have tcpdump || echo tcpdump
    have perl || echo perl
    have python3 || echo python3-minimal
    have git || echo git
    have xz || echo xz-utils
    have sqlite3 || echo sqlite3
    compgen -G '/usr/lib/*/faketime/libfaketimeMT.so.1' >/dev/null || echo libfaketime
}

missing_for_test() {
    missing_for_short
    have ethtool || echo ethtool
    # For disks whose power is cut: tests/src/faults.
    have mkfs.ext4 || echo e2fsprogs
    # Other runtimes, for containers on Shoal's networks: tests/src/runtimes.
    have podman || echo podman
    have containerd && have ctr || echo containerd
    have runc || echo runc
    # A client of Docker's API: tests/tests/lab/engine.rs.
    /usr/bin/python3 -c 'import docker' 2>/dev/null || echo python3-docker
    # An ordinary gRPC client: docs/api.md.
    /usr/bin/python3 -c 'import grpc' 2>/dev/null || echo python3-grpcio
    /usr/bin/python3 -c 'import google.protobuf' 2>/dev/null || echo python3-protobuf
    have protoc || echo protobuf-compiler
    have grpc_python_plugin || echo protobuf-compiler-grpc
    [ -e /usr/lib/cni/tuning ] || echo containernetworking-plugins
    # Images and registries.
    have skopeo || echo skopeo
    have buildah || echo buildah
    have gunicorn || echo gunicorn
    # For Node.js.
    compgen -G '/usr/lib/*/libatomic.so.1' >/dev/null || echo libatomic1
    have htpasswd || echo apache2-utils
    have openssl || echo openssl
    have getfattr || echo attr
    have setcap || echo libcap2-bin
    have qemu-system-x86_64 || [ "$(uname -m)" != x86_64 ] || echo qemu-system-x86
    have dpkg-shlibdeps || echo dpkg-dev
    have rpmbuild || echo rpm
    have ssh && have ssh-keygen || echo openssh-client
    # A CA, and clients of routes.
    have pebble || echo pebble
    have wrk || echo wrk
    have h2load || echo nghttp2-client
    /usr/bin/python3 -c 'import h2' 2>/dev/null || echo python3-h2
    /usr/bin/python3 -c 'import socketio' 2>/dev/null || echo python3-socketio
    /usr/bin/python3 -c 'import requests' 2>/dev/null || echo python3-requests
    # For the tutorial's images. The database's own package is only unpacked.
    /usr/bin/python3 -c 'import psycopg2' 2>/dev/null || echo python3-psycopg2
    # The guide to VPNs, on kernels with and without WireGuard.
    have wg-quick || echo wireguard-tools
    have wireguard-go || echo wireguard-go
    have dnsmasq || echo dnsmasq-base
    # For firewalld, whose own package is only unpacked.
    have dbus-daemon || echo dbus-daemon
    for module in dbus gi nftables; do /usr/bin/python3 -c "import $module" 2>/dev/null || echo python3-$module; done
    # The page of `shoal ui`.
    have chromium || echo chromium
    have chromedriver || echo chromium-driver
    /usr/bin/python3 -c 'import selenium' 2>/dev/null || echo python3-selenium
    have shellcheck || echo shellcheck
}

# For tests/scripts/project-releases.sh and project-files.sh.
missing_for_projects() {
    /usr/bin/python3 -c 'import django' 2>/dev/null || echo python3-django
    [ -x /usr/bin/sqlite3 ] || echo sqlite3
}

# The common beginning of the names of libFuzzer's archives. LLVM's own build of them links with any stable Rust.
libfuzzer() {
    compgen -G '/usr/lib/llvm-*/lib/clang/*/lib/linux/libclang_rt.fuzzer_no_main-*.a' | sed -n '$s/_no_main-.*//p'
}

missing_for_fuzz() {
    [ -n "$(libfuzzer)" ] || echo libclang-rt-dev
    have g++ || echo g++
    have jq || echo jq
}

rust_is_new_enough() {
    have cargo && have rustc || return 1
    local found
    found=$(rustc --version 2>/dev/null | cut -d' ' -f2) && [ -n "$found" ] || return 1
    [ "$(printf '%s\n' "$(rust_wanted)" "$found" | sort -V | head -n1)" = "$(rust_wanted)" ]
}

install_packages() {
    echo "deps: installing $*"
    if [ "$(id -u)" -ne 0 ]; then
        echo "deps: not root, so nothing was installed; as root: apt-get install --no-install-recommends $*" >&2
        return 1
    fi
    export DEBIAN_FRONTEND=noninteractive
    # Try the existing package lists first. A fresh machine has none.
    apt-get install -y -qq --no-install-recommends "$@" >/dev/null 2>&1 && return
    apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@" >/dev/null
}

# The packages of Docker, of its registry, of sshd, PostgreSQL, Prometheus, nginx, HAProxy and the firewalls would start their services on this
# machine, and Docker would change its firewall. The tests only need the programs.
docker_files=$deps_repo/target/docker
PATH=$PATH:$docker_files/usr/sbin:$docker_files/usr/bin

# Prints the packages on which this one depends. Their names differ between the versions of Debian.
depends_of() {
    { LC_ALL=C apt-cache depends "$1" || { apt-get update -qq && LC_ALL=C apt-cache depends "$1"; }; } 2>/dev/null |
        sed -n 's/^ *Depends: //p'
}

# Unpacks a package there, and installs the libraries of its programs. PostgreSQL works without its compiler, LLVM.
unpack() (
    echo "deps: unpacking $1 into $docker_files"
    libraries=$(depends_of "$1" | grep '^lib' | grep -vE '^lib(js-|llvm|pam-)' | while read -r library; do
        dpkg-query --show --showformat='${db:Status-Status}\n' "$library" 2>/dev/null | grep -qx installed || echo "$library"
    done)
    # shellcheck disable=SC2086  # one word a package
    { [ -z "$libraries" ] || install_packages $libraries; } && mkdir -p "$docker_files" && cd "$docker_files" && rm -f "$1"_*.deb &&
        { apt-get download -qq "$1" || { apt-get update -qq && apt-get download -qq "$1"; }; } 2>/dev/null &&
        dpkg -x "$1"_*.deb . && rm "$1"_*.deb || { echo "deps: cannot unpack $1" >&2; exit 1; }
)

# Whether a program is there with its libraries, which a new machine lacks if it gets an old `target`.
can_run() { have "$1" && ! ldd "$(command -v "$1")" 2>/dev/null | grep 'not found' >/dev/null; }

# The tests' applications run in containers that mount this machine's /usr.
test_node=/usr/local/lib/node-26/node
node_downloaded=v26.15.1

is_node_26() { [[ $("$1" --version 2>/dev/null) == v26.* ]]; }

# Downloads Node.js into the directory, and prints the path of its program.
download_node() {
    local url=https://nodejs.org/dist/$node_downloaded name listed
    name=node-$node_downloaded-linux-$(uname -m | sed 's/x86_64/x64/; s/aarch64/arm64/')
    curl --proto '=https' -fsS --retry 3 -o "$1/node.tar.xz" "$url/$name.tar.xz" &&
        listed=$(curl --proto '=https' -fsS --retry 3 "$url/SHASUMS256.txt" | grep -F "  $name.tar.xz") &&
        [ "${listed%% *}  -" = "$(sha256sum <"$1/node.tar.xz")" ] &&
        tar -xf "$1/node.tar.xz" -C "$1" "$name/bin/node" && echo "$1/$name/bin/node"
}

install_node() {
    local dir found status=0
    echo "deps: installing $test_node"
    # A copy of this machine's own works unless that has libraries beside it.
    is_node_26 node && install -D "$(node --print process.execPath)" "$test_node" && is_node_26 "$test_node" && return
    dir=$(mktemp -d) || return
    found=$(download_node "$dir") && install -D "$found" "$test_node" || status=1
    rm -rf "$dir"
    return $status
}

unpack_for_test() {
    local server
    is_node_26 "$test_node" || install_node || return
    can_run dockerd && have docker || unpack docker.io || return
    # Debian 13 has packages of their own for this and for promtool.
    have docker || unpack docker-cli || return
    have docker-registry || unpack docker-registry || return
    can_run sshd || unpack openssh-server || return
    server=$(compgen -G "$docker_files/usr/lib/postgresql/*/bin" | tail -n1) || true
    if ! can_run "$server/postgres" || ! can_run "$server/psql"; then
        server=$(depends_of postgresql | grep '^postgresql-[0-9]')
        unpack "$server" && unpack "${server/-/-client-}" || return
    fi
    have promtool && have prometheus || unpack prometheus || return
    have promtool || unpack promtool || return
    can_run nginx || unpack nginx || return
    can_run haproxy || unpack haproxy || return
    # A test lays this directory over a lab host's own files.
    local docker_files=$deps_repo/target/firewalls
    [ -e "$docker_files/usr/sbin/ufw" ] || unpack ufw || return
    [ -e "$docker_files/usr/bin/fail2ban-client" ] || unpack fail2ban || return
    [ -e "$docker_files/usr/sbin/firewalld" ] || { unpack python3-firewall && unpack firewalld; }
}

# Downloads rustup from the server of the toolchains, so that no other server is needed, and checks its digest.
install_rustup() {
    local url dir listed
    url=https://static.rust-lang.org/rustup/dist/$(uname -m)-unknown-linux-gnu/rustup-init
    dir=$(mktemp -d) || return
    curl --proto '=https' --tlsv1.2 -fsS --retry 3 -o "$dir/rustup-init" "$url" &&
        listed=$(curl --proto '=https' --tlsv1.2 -fsS --retry 3 "$url.sha256") &&
        [ "${listed%% *}  -" = "$(sha256sum <"$dir/rustup-init")" ] &&
        chmod +x "$dir/rustup-init" &&
        "$dir/rustup-init" -y -q --no-modify-path --default-toolchain "$rust_installed" --profile minimal --component rustfmt --component clippy
    local status=$?
    rm -rf "$dir"
    return $status
}

install_rust() {
    export RUSTUP_TOOLCHAIN=$rust_installed
    if ! have rustup; then
        echo "deps: installing rustup and Rust $rust_installed for $(id -un)"
        install_rustup || return
        hash -r
    elif ! rustup toolchain list | grep -q "^$rust_installed-"; then
        echo "deps: the toolchain is older than $(rust_wanted); installing Rust $rust_installed beside it"
        rustup toolchain install "$rust_installed" --profile minimal --component rustfmt --component clippy || return
    fi
    rust_is_new_enough
}

# deps [build] [lab] [short] [test] [fuzz] [projects]: installs what these groups lack; by default, all but the last two. If it cannot,
# prints why and fails.
deps() {
    [ $# -gt 0 ] || set -- build lab test
    local group packages
    packages=$(for group in "$@"; do "missing_for_$group"; done | sort -u | xargs)
    if [ -n "$packages" ]; then
        # shellcheck disable=SC2086  # one word a package
        install_packages $packages || { echo "deps: cannot install: $packages" >&2; return 1; }
    fi
    [[ " $* " != *" test "* ]] || unpack_for_test || return
    [[ " $* " != *" build "* ]] || rust_is_new_enough || install_rust ||
        { echo "deps: no Rust toolchain of $(rust_wanted) or newer" >&2; return 1; }
}
