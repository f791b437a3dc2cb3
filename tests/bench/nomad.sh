#!/usr/bin/env bash
# Starts many sleeping containers on one lab host: with Shoal, with Nomad's exec driver and with Docker Swarm, in turns.
#
#   tests/bench/nomad.sh SHOAL_BINARY [REPLICAS=100] [ROUNDS=3]
#
# Each turn has a new host, on which only that system runs. Its line shows the seconds from the start of the client
# until all programs run, those until the system also reports that, and the memory (PSS) of the system's own processes.
# Shoal and Swarm give each container a network namespace on a bridge. Nomad's tasks use the host's network.
#
# Needs root, and micromamba to fetch Nomad from conda-forge into target/nomad. Without dockerd, Swarm is left out.
# TMPDIR should be on a disk.
set -euo pipefail
self=$(realpath "$0")
target=$(realpath -m "$(dirname "$self")/../../target")
PATH=$target/nomad/bin:$PATH:/usr/sbin:/sbin:$target/docker/usr/sbin:$target/docker/usr/bin

fail() { echo "nomad.sh: $*" >&2; exit 1; }

# await SECONDS COMMAND…
await() {
    local deadline=$((SECONDS + $1))
    shift
    until "$@" >"$dir/answer" 2>&1; do
        if ((SECONDS > deadline)); then
            tail -n 20 "$dir/answer" "$dir"/*.log >&2 || true
            fail "$system: waited in vain for: $*"
        fi
        sleep 0.1
    done
}

# Each system has three steps: prepare_ is not timed, submit_ asks for the containers, reported_ is true when all run.

prepare_shoal() { shoal image import "$work/image.tar" idle; }
submit_shoal() { shoal service create --detach --name idle --replicas "$replicas" idle /bin/busybox sleep 86400; }
reported_shoal() { [ "$(shoal service ls --format '{{.Replicas}}')" = "$replicas/$replicas" ]; }

ask_nomad() { curl -fsS "http://127.0.0.1:4646/v1/$1" | jq -e "$2"; }
prepare_nomad() {
    # Not `-dev`, which keeps the state in memory. The totals let any number of tasks fit.
    cat >"$dir/agent.hcl" <<END
data_dir             = "$dir/data"
bind_addr            = "127.0.0.1"
disable_update_check = true
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
server {
  enabled          = true
  bootstrap_expect = 1
}
client {
  enabled           = true
  network_interface = "lo"
  cpu_total_compute = $((replicas * 10 + 1000))
  memory_total_mb   = $((replicas * 64 + 1000))
  gc_max_allocs     = $((replicas + 50))
  chroot_env {
    "$work/image/bin" = "/bin"
  }
  options {
    "driver.allowlist"     = "exec"
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
  }
}
END
    cat >"$dir/job.hcl" <<END
job "idle" {
  group "idle" {
    count = $replicas
    ephemeral_disk { size = 10 }
    task "idle" {
      driver = "exec"
      config {
        command = "/bin/busybox"
        args    = ["sleep", "86400"]
      }
      resources {
        cpu    = 10
        memory = 64
      }
      logs {
        max_files     = 1
        max_file_size = 1
      }
    }
  }
}
END
    setsid nomad agent -config "$dir/agent.hcl" >"$dir/nomad.log" 2>&1 &
    await 90 ask_nomad nodes '.[0] | .Status == "ready" and .Drivers.exec.Healthy'
}
submit_nomad() { NOMAD_CLI_SHOW_HINTS=false nomad job run -detach "$dir/job.hcl"; }
reported_nomad() { ask_nomad job/idle/summary ".Summary.idle.Running == $replicas"; }

prepare_swarm() {
    cat >"$dir/containerd.toml" <<END
version = 2
root = "$dir/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
END
    # Without this, Docker before version 23 writes a key into /etc/docker.
    echo "{ \"deprecated-key-path\": \"$dir/key.json\" }" >"$dir/docker.json"
    [[ $(dockerd --version) =~ version\ (1[0-9]|20)\. ]] || echo '{}' >"$dir/docker.json"
    setsid containerd --config "$dir/containerd.toml" >"$dir/containerd.log" 2>&1 &
    await 60 test -S /run/containerd/containerd.sock
    # The lab removes the cgroups below its own.
    setsid dockerd --config-file "$dir/docker.json" --data-root "$dir/docker" --cgroup-parent "/shoal/$lab/swarm" \
        --containerd /run/containerd/containerd.sock >"$dir/dockerd.log" 2>&1 &
    await 60 docker version
    docker swarm init --advertise-addr 127.0.0.1 --listen-addr 127.0.0.1
    # Swarm asks no registry about an image that is named by its ID.
    image=$(docker import "$work/image.tar")
}
submit_swarm() {
    docker service create --detach --no-resolve-image --name idle --replicas "$replicas" \
        "$image" /bin/busybox sleep 86400
}
reported_swarm() {
    curl -fsS --unix-socket /run/docker.sock 'http://docker/services?status=true' |
        jq -e ".[0].ServiceStatus.RunningTasks == $replicas"
}

# Asks no daemon, so that it is the same cheap question for every system. /proc shows only the lab host.
all_run() {
    local count
    # shellcheck disable=SC2126 # `grep -c` counts each file by itself
    count=$(grep -sx busybox /proc/[0-9]*/comm | wc -l) || true
    echo "$count run"
    ((count >= replicas))
}

# Sets $kib and $processes: everything on the host but its init, this shell and the sleeping programs.
weigh() {
    local process name key value
    kib=0 processes=0
    for process in /proc/[0-9]*; do
        case ${process#/proc/} in 1 | "$$") continue ;; esac
        if ! read -r name <"$process/comm" || [ "$name" = busybox ]; then continue; fi
        while read -r key value _; do
            if [ "$key" = Pss: ]; then kib=$((kib + value)) processes=$((processes + 1)); fi
        done <"$process/smaps_rollup" || true
    done 2>/dev/null
}

# One turn, on the lab host.
if [ "${1:-}" = --inside ]; then
    lab=$2 work=$3 system=$4 replicas=$5 round=$6
    dir=$work/turn
    "prepare_$system" >/dev/null </dev/null
    sync -f "$work"
    sleep 2
    begun=${EPOCHREALTIME/./}
    "submit_$system" >/dev/null
    await $((60 + 3 * replicas)) all_run
    run=$(((${EPOCHREALTIME/./} - begun) / 1000))
    await $((60 + replicas)) "reported_$system"
    reported=$(((${EPOCHREALTIME/./} - begun) / 1000))
    # Lets the helpers end that only start a container.
    sleep 5
    await 0 all_run
    weigh
    printf '%-6s %5d %10.2f %12.2f %10d %10d\n' \
        "$system" "$round" "${run}e-3" "${reported}e-3" $((kib / 1024)) "$processes"
    exit
fi

replicas=${2:-100} rounds=${3:-3}
[[ $# -le 3 && -f ${1:-} && -x $1 && $replicas =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] ||
    fail "usage: $0 SHOAL_BINARY [REPLICAS=100] [ROUNDS=3]"
[ "$(id -u)" -eq 0 ] || fail "run as root"
shoal=$(realpath "$1")
# shellcheck source=/dev/null
. "$(dirname "$self")/../../deploy/deps.sh"
deps lab
[ -e "$target/nomad/bin/nomad" ] ||
    micromamba create -y -q -p "$target/nomad" --override-channels -c conda-forge nomad=1.11
systems=(shoal nomad)
if have dockerd && have docker && have containerd; then systems+=(swarm); fi

# Nomad's cgroups have fixed names, outside those of the lab.
nomad_cgroups() { find /sys/fs/cgroup -maxdepth 2 -type d \( -name nomad -o -name nomad.slice \); }
[ -z "$(nomad_cgroups)" ] || fail "another Nomad has cgroups on this machine: $(nomad_cgroups | xargs)"

lab=nomad-$$
work=$(mktemp -d)
# Without the caller's variables, which could point a client at another daemon or a proxy.
in_lab=(env -i "PATH=$PATH" "HOME=$work" "TMPDIR=$work" "SHOAL_LAB_DIR=$work/labs" CHECKPOINT_DISABLE=1
    "$work/shoal" lab --name "$lab")

# The host's processes and mounts end with it.
down() {
    [ ! -d "$work/labs/$lab" ] || "${in_lab[@]}" down >/dev/null || return
    wait
    nomad_cgroups | while read -r cgroup; do find "$cgroup" -depth -type d -delete; done
    rm -rf "$work/turn"
}
trap 'trap "" HUP INT TERM; down && rm -rf "$work"' EXIT
trap 'exit 130' HUP INT TERM

# The daemon is a copy of its own, because pages that it shared with the lab's processes would lower its PSS.
mkdir -p "$work/image/bin" "$work/daemon"
cp "$shoal" "$work/shoal"
cp "$shoal" "$work/daemon/shoal"
[ ! -e "$shoal-supervisor" ] || cp "$shoal-supervisor" "$work/daemon/shoal-supervisor"
cp "$(command -v busybox)" "$work/image/bin/busybox"
chmod -R a+rX "$work/image"
tar -cf "$work/image.tar" -C "$work/image" bin

echo "$replicas containers, $(nproc) processors; $("$shoal" --version); $(nomad version | sed -n 1p)"
[[ ${systems[*]} != *swarm ]] || dockerd --version
printf '%-6s %5s %10s %12s %10s %10s\n' system round "run, s" "reported, s" "PSS, MiB" processes
for round in $(seq "$rounds"); do
    for system in "${systems[@]}"; do
        mkdir "$work/turn"
        if [ "$system" = shoal ]; then
            "${in_lab[@]}" up --managers 1 --workers 0 --daemon "$work/daemon/shoal" >/dev/null
        else
            "${in_lab[@]}" up --managers 1 --workers 0 --no-cluster >/dev/null
            "${in_lab[@]}" stop m1 >/dev/null
        fi
        # In the background, so that a signal is handled at once.
        "${in_lab[@]}" exec m1 -- bash "$self" --inside "$lab" "$work" "$system" "$replicas" "$round" &
        wait $!
        down
    done
done
