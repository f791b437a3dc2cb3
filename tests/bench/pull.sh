# Pulls and unpacks an image of 12 layers and 200 MB, in turns with containerd, from a docker-registry whose every answer
# comes 50 ms late. Then shows the daemon's peak memory for a small and a large layer. `tests/scripts/bench.sh pull` runs this.
#
# Everything runs in a network namespace of its own, with the `shoal` in PATH. TMPDIR should be on a disk.
set -eu
[ "${1:-}" = inside ] || exec unshare --net --mount sh "$0" inside
rounds=${ROUNDS:-5}
image=127.0.0.1:5001/bench
work=$(mktemp -d)
servers= daemon=
trap 'kill $servers $daemon; wait; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM
cd "$work"
ip link set lo up

# await COMMAND…
await() {
    for _ in $(seq 300); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
    "$@"
}

cat >registry.yml <<END
version: 0.1
storage: { filesystem: { rootdirectory: $work/registry } }
http: { addr: "127.0.0.1:5000" }
END
docker-registry serve registry.yml >registry.log 2>&1 &
servers=$!
# Not every kernel has netem. This proxy delays each new connection and each request by one round trip.
perl -MIO::Socket::INET -e '
    $SIG{CHLD} = "IGNORE";
    my $listener = IO::Socket::INET->new(LocalAddr => "127.0.0.1:5001", Listen => 128, ReuseAddr => 1) or die $!;
    sub round_trip { select undef, undef, undef, 0.05 }
    while (my $client = $listener->accept) {
        next if fork;
        round_trip;
        my $server = IO::Socket::INET->new("127.0.0.1:5000") or exit;
        my ($from, $to) = fork ? ($client, $server) : ($server, $client);
        while (sysread $from, my $bytes, 1 << 20) { round_trip if $from == $client; print $to $bytes }
        shutdown $to, 1;
        exit;
    }' &
servers="$servers $!"

# push TAG LAYER:LAYER:…
push() { await skopeo --insecure-policy copy --dest-tls-verify=false "tarball:$2" "docker://127.0.0.1:5000/bench:$1"; }

# Each layer has 30 MB of this machine's programs and texts, and random bytes up to a twelfth of 200 MB when packed.
find /usr -xdev -type f -size -8M -printf '%s %p\n' | sort -k 2 |
    awk '{ sum += $1; n = int(sum / 30e6); if (n < 12) print substr($0, length($1) + 3) >("files" n) }'
for n in $(seq 0 11); do
    touch "files$n"
    tar -cf "$n.tar" -C / --hard-dereference --verbatim-files-from -T "$work/files$n"
    missing=$((200000000 / 12 - $(gzip -1 <"$n.tar" | wc -c)))
    head -c $((missing > 0 ? missing : 0)) /dev/urandom >"random$n"
    tar -rf "$n.tar" "random$n"
    gzip -1 "$n.tar"
done
push layers "$(seq -s : -f %g.tar.gz 0 11)"
echo "12 layers, $(($(cat ./*.tar.gz | wc -c) / 1000000)) MB packed, $(cat files* | wc -l) files; $(containerd --version)"
rm ./*.tar.gz random*

stop() { kill "$daemon"; wait "$daemon" || true; daemon=; }
# timed COMMAND…, in ms
timed() {
    sync
    begun=$(date +%s%N)
    "$@" >/dev/null
    took=$((($(date +%s%N) - begun) / 1000000))
}

# with_shoal TAG: sets $took and $peak.
with_shoal() {
    export SHOAL_HOST="$work/shoal/socket"
    mkdir shoal
    shoal daemon --config /dev/null --data-dir "$work/shoal/data" --run-dir "$work/shoal/run" --bridge none \
        --cgroup-parent "/shoal-bench-$$" 2>shoal.log &
    daemon=$!
    await shoal image ls
    timed shoal image pull --quiet "$image:$1"
    peak=$(awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$daemon/status")
    stop
    awk -v below="$work/shoal" 'index($2, below) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount
    rm -rf shoal
}

cat >containerd.toml <<END
version = 2
root = "$work/containerd/root"
state = "$work/containerd/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]
grpc = { address = "$work/containerd/socket" }
END
with_containerd() {
    containerd --config containerd.toml 2>containerd.log &
    daemon=$!
    await test -S containerd/socket
    timed ctr --address containerd/socket images pull --plain-http "$image:$1"
    stop
    rm -rf containerd
}

for _ in $(seq "$rounds"); do
    with_shoal layers
    ours=$took
    with_containerd layers
    echo "$ours $took" >>times
done

# row NAME EXPRESSION
row() {
    awk "{ print $2 }" times | sort -n | awk -v name="$1" '{ all[NR] = $1 }
        END { printf "  %-28s %8.5g %8.5g %8.5g\n", name, all[1], all[int((NR + 1) / 2)], all[NR] }'
}
printf '%-30s %8s %8s %8s\n' "pull and unpack" least median most
row "Shoal, ms" '$1'
row "containerd, ms" '$2'
row "Shoal / containerd" 'int(1000 * $1 / $2) / 1000'

echo "peak memory of the daemon"
for megabytes in 32 512; do
    head -c "${megabytes}MB" /dev/urandom >random
    tar -c random | gzip -1 >one.tar.gz
    push "$megabytes" one.tar.gz
    with_shoal "$megabytes"
    printf '  %-28s %8d\n' "one layer of $megabytes MB, MiB" "$peak"
done
