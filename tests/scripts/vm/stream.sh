# The stream of tunnel.sh, which gives the programs and the size as files.
# shellcheck shell=sh
set -eu
files=${FILES:-/files}
export PATH="$files:$PATH"
on() { host=$1; shift; shoal lab exec --name stream "$host" -- "$@"; }
inside() { host=$1; shift; on "$host" nsenter --net="$(on "$host" shoal inspect -f '{{.NetworkSettings.SandboxKey}}' "end-$host")" "$@"; }

for module in bridge veth vxlan br_netfilter wireguard; do modprobe $module 2>/dev/null || true; done
shoal lab up --name stream --managers 1 --workers 1 >/dev/null
work=$(mktemp -d)
trap 'shoal lab down --name stream; rm -r "$work"' EXIT
trap 'exit 130' INT TERM
tar -chf "$work/image.tar" -C / bin/busybox
on m1 shoal network create -d overlay --attachable --subnet 10.1.0.0/24 blue >/dev/null
for end in m1:11 w1:12; do
    at=${end%:*}
    on "$at" shoal image import "$work/image.tar" idle
    on "$at" shoal run -d --name "end-$at" --network blue --ip "10.1.0.${end#*:}" idle /bin/busybox sleep 86400
    # Some kernels have no netem. The slow class lets other packets overtake.
    on "$at" sh -ec 'tc qdisc add dev eth0 root handle 1: htb
        tc class add dev eth0 parent 1: classid 1:2 htb rate 100mbit quantum 1500
        nft "table ip weather { chain out { type filter hook postrouting priority 0;
            udp dport 4789 numgen random mod 500 0 drop
            udp dport 4789 numgen random mod 50 0 meta priority set 1:2 ; }; }"'
done >/dev/null

# Its length is a prime, so that packets do not repeat with it.
head -c 10000019 /dev/urandom >"$work/part"
send="for _ in \$(seq $(($(cat "$files/gigabytes") * 100))); do cat $work/part; done"
sh -c "$send" | cksum >"$work/sent"
inside w1 busybox nc -l -p 9 -e sh -c "cksum >$work/received" &
until inside w1 grep -q ':0009 ' /proc/net/tcp /proc/net/tcp6; do sleep 0.2; done
until inside m1 busybox ping -c 1 -W 1 10.1.0.12 >/dev/null; do sleep 0.2; done
began=$(date +%s)
inside m1 busybox nc 10.1.0.12 9 -e sh -c "$send"
wait $!

# counter HOST NAME
counter() {
    inside "$1" cat /proc/net/snmp /proc/net/netstat |
        awk -v name="$2" 'at { print $at; exit } { for (n = 2; n <= NF; n++) if ($1 ~ /^Tcp/ && $n == name) at = n }'
}
repeated=$(counter m1 RetransSegs) overtaken=$(counter m1 TCPSACKReorder) damaged=$(counter w1 InCsumErrors)
echo "sent $(cat "$work/sent"), received $(cat "$work/received"), in $(($(date +%s) - began)) s"
echo "$repeated segments were sent again, $overtaken times one was overtaken, and $damaged were damaged"
cmp "$work/sent" "$work/received" && [ "$repeated" -gt 0 ] && [ "$overtaken" -gt 0 ] && [ "$damaged" -eq 0 ]
