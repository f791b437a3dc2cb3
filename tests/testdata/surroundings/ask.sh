#!/usr/bin/env bash
# Starts a daemon, runs the probe for each case, and prints its answers: ask.sh docker|shoal DIRECTORY CGROUP
# The directory has the files `image.tar` and `cases`. The host is a lab host or a virtual machine, and runs no other daemon.
set -euo pipefail
[ -n "${OWN_MOUNTS:-}" ] || OWN_MOUNTS=1 exec unshare --mount --propagation private bash "$0" "$@"
engine=$1 inputs=$2 cgroup=$3
work=$inputs/of-$engine src=$inputs/of-$engine/src image=127.0.0.1:1/probe:1
patience=${patience:-1}
export LC_ALL=C DOCKER_HOST=unix:///run/docker.sock DOCKER_CONFIG=$work SHOAL_HOST=/run/probe.sock
umask 022

until_true() {
    local end=$((SECONDS + 20 * patience))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || return 1
        sleep "${poll_s:-0.02}"
    done
}

# Fills a directory with the devices of a small host. Its console is a null device, and no driver has the numbers of `card`.
fill_dev() {
    mkdir -p "$1"/{pts,shm,mqueue,dri}
    mount -t devpts -o newinstance,ptmxmode=666,gid=5,mode=620 devpts "$1/pts"
    local name major minor
    while read -r name major minor; do mknod -m 666 "$1/$name" c "$major" "$minor"; done <<END
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
ptmx 5 2
console 1 3
card 60 1
dri/card 60 2
END
    chown 0:8 "$1/card"
    chmod 664 "$1/card"
    ln -s /proc/self/fd "$1/fd"
    ln -s /proc/self/fd/0 "$1/stdin"
    ln -s /proc/self/fd/1 "$1/stdout"
    ln -s /proc/self/fd/2 "$1/stderr"
}

# The daemon gets a /dev, an /etc/hosts and a file system that are the same on every machine. So no container can change the machine's.
prepare_host() {
    mkdir "$work"
    mount -t tmpfs -o mode=755 tmpfs "$work"
    mkdir "$src" "$work/dev"
    mount -t tmpfs -o mode=755,nosuid tmpfs "$work/dev"
    fill_dev "$work/dev"
    mount --rbind "$work/dev" /dev
    printf '127.0.0.1 localhost\n127.0.1.1 m1.example m1\n192.0.2.9 neighbour\n' >"$work/hosts"
    mount --bind "$work/hosts" /etc/hosts
    ulimit -Sn 1024
    ulimit -Hn 4096
    grep CapBnd /proc/self/status | sed 's/^/host host status /'
    sed '1d; s/^/host host limit /' /proc/self/limits
    for path in /proc/* /sys/firmware /sys/devices/virtual/powercap; do
        [[ ! -e $path || $path == /proc/[0-9]* ]] || echo "host host has $path"
    done
}

# The daemon starts with a umask, an ignored signal, a variable and a descriptor that no container should inherit.
start_daemon() {
    local daemon=(shoal daemon --config /dev/null --data-dir "$work/data" --run-dir /run/probe --cgroup-parent "$cgroup")
    if [ "$engine" = docker ]; then
        echo '{}' >"$work/config.json"
        daemon=(dockerd --config-file "$work/config.json" --data-root "$work/data" --storage-driver overlay2 --iptables=false
            --cgroup-parent "$cgroup")
    fi
    (umask 027 && trap '' HUP && OF_DAEMON=1 exec "${daemon[@]}" >"$work/log" 2>&1 </dev/null 7<"$work/hosts") &
    pid=$!
    trap 'kill $pid; wait $pid || true' EXIT
    until_true "$engine" images || { tail "$work/log" >&2; return 1; }
    [ "$engine" = docker ] || shoal init --encrypted=false >/dev/null
    "$engine" image import --change 'ENV PATH=/bin' "$inputs/image.tar" $image >/dev/null
}

fill_sources() {
    [ ! -e "$src/out" ] || umount --lazy "$src"
    mount -t tmpfs -o mode=755 tmpfs "$src"
    mkdir -p "$src"/{out,app,inner}
    chmod 777 "$src/out"
    mkfifo -m 666 "$src/out/go"
    fill_dev "$src/dev"
    mknod -m 666 "$src/app/card" c 60 3
    echo zone >"$src/zone"
    printf 'root:x:0:0::/mounted/root:/bin/sh\napp:x:1000:1001::/mounted/app:/bin/sh\n' >"$src/passwd"
}

list_host() { find /dev "$src/dev" "$src/app" "$src/inner" -path '/dev/pts/*' -o -exec stat -c '%N %A %u:%g' {} + | sort; }

# answer CASE ROLE
answer() { if [ -e "$src/out/$2" ]; then sed "s/^/$1 $2 /" "$src/out/$2"; else echo "$1 $2 fails"; fi; }

has_answered() { [ -e "$src/out/first" ] && [ -e "$src/out/health" ]; }
has_failed() { "$engine" inspect "$1" | grep -E '"Running": false|"unhealthy"'; }
is_settled() { has_answered || { ((++tries % 25 == 0)) && has_failed "$1"; }; }

# try CASE SHELL FLAGS [ROLE FLAGS]…: starts a container whose probe runs in this shell, and an `exec` for each role. In the flags
# of `run`, @ stands for the directory with the sources of mounts.
try() {
    local name=$1 shell=$2 flags tries=0
    read -ra flags <<<"${3//@/$src}"
    shift 3
    fill_sources
    list_host >"$work/before"
    if "$engine" run -d --name "$name" --pull never -v "$src/out:/out" --health-cmd "$shell /bin/probe health" \
        --health-interval "${interval:-200ms}" --health-timeout 10m "${flags[@]}" $image "$shell" /bin/probe first \
        >/dev/null 2>"$work/said"; then
        until_true is_settled "$name" || true
        answer "$name" first
        answer "$name" health
        while [ $# -gt 0 ]; do
            read -ra flags <<<"$2"
            "$engine" exec "${flags[@]}" "$name" "$shell" /bin/probe "$1" >>"$work/said" 2>&1 || true
            answer "$name" "$1"
            shift 2
        done
        { echo >&3 && timeout $((20 * patience)) "$engine" wait "$name" 3>&- | sed "s/^/$name first exit /"; } 3<>"$src/out/go" || true
        "$engine" logs "$name" 2>&1 | sed "s/^/$name first output /"
    else
        echo "$name first fails"
    fi
    sed "s/^/$name said /" "$work/said"
    "$engine" rm -f -v "$name" >/dev/null 2>&1 || true
    list_host | comm -3 "$work/before" - | sed "s/^\t/gains /; t done; s/^/loses /; :done; s|$src|@|; s/^/$name host /"
}

# The first process moves into a child cgroup and enables controllers in its parent, as systemd does. The kernel then refuses
# processes in the parent. It needs cgroup v2.
try_child_cgroup() {
    local tries=0
    fill_sources
    "$engine" run -d --name moved --pull never --privileged -h box -v "$src/out:/out" --health-interval "${interval:-200ms}" \
        --health-timeout 10m --health-cmd '[ ! -e /out/first ] || grep ^0:: /proc/self/cgroup >>/out/health' $image sh -ec '
        cd /sys/fs/cgroup; mkdir init.scope; echo 1 >init.scope/cgroup.procs
        until echo +memory +pids >cgroup.subtree_control; do sleep 0.1; done
        cp cgroup.subtree_control /out/first; read -r _ </out/go' >/dev/null
    until_true is_settled moved || true
    "$engine" exec moved sh -c 'grep ^0:: /proc/self/cgroup >/out/exec' 2>&1 | sed 's/^/moved said /' || true
    for role in first health exec; do answer moved $role | uniq; done
    "$engine" rm -f moved >/dev/null
}

# One mount point of the host has a name that is not UTF-8.
try_odd_mount_point() {
    mkdir "$work/"$'\xff'
    mount -t tmpfs tmpfs "$work/"$'\xff'
    echo "odd first $("$engine" run --rm --pull never --network none $image echo starts 2>/dev/null || echo fails)"
}

prepare_host
start_daemon
# shellcheck source=/dev/null
. "$inputs/cases"
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || try_child_cgroup
try_odd_mount_point
