#!/usr/bin/env bash
# Installs and upgrades packages on three hosts with systemd, while things go wrong: installs.sh COMMIT [PROGRAM]
# The upgrade is from that release to PROGRAM (default: target/debug/shoal). The hosts are namespaces, and a stand-in for ssh enters
# them. The judge is the process that systemd runs on each. Needs root.
# shellcheck disable=SC2016,SC2317 # the hosts' shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)
[ $# -eq 1 ] || [ $# -eq 2 ] || { echo "usage: installs.sh COMMIT [PROGRAM]" >&2; exit 2; }
. "$repo/deploy/deps.sh"
. "$repo/deploy/checks.sh"
if [ -z "${INSIDE:-}" ]; then
    [ -x /lib/systemd/systemd ] || install_packages systemd
    INSIDE=1 exec unshare --mount --net bash "$0" "$@"
fi
program=$(realpath -e "${2:-$repo/target/debug/shoal}") && old=$("$repo/tests/scripts/release.sh" --build "$1") || exit
work=$(mktemp -d) && cd "$work" && mkdir bin cgroups files hosts root && mount -t cgroup2 cgroup2 cgroups || exit
cgroup=$work/cgroups$(sed -n 's/^0:://p' /proc/self/cgroup)/installs-$$
trap 'echo 1 >"$cgroup/cgroup.kill"; within 30 find "$cgroup" -depth -type d -delete; umount "$work/cgroups" && rm -rf "$work"' EXIT
mkdir "$cgroup" || exit

cat >bin/on <<END
#!/bin/sh
exec nsenter --all --target "\$(cat "$work/hosts/\$1")" env -i PATH=/usr/sbin:/usr/bin HOME=/root SUDO_USER="\${LOGIN:-}" sh -c "\$2"
END
cat >bin/ssh <<'END'
#!/bin/bash
while [ $# -gt 0 ]; do
    case $1 in -G | -O*) exit ;; -l*) export LOGIN=${1#-l} ;; --) exec on "$2" "${*:3}" ;; esac
    shift
done
END
chmod +x bin/*
export PATH=$work/bin:$PATH SHOAL_CONFIG=$work/config SHOAL_SSH_NO_SHARING=1 COMPRESSION=none
unset SHOAL_HOST SHOAL_CONTEXT
shoal() { "$program" "$@" </dev/null; }

COMPRESSION=zstd PACKAGE_DIR=$work/files/old "${old%/*}/${old##*-}/deploy/package.sh" "$old" >/dev/null || exit
PACKAGE_DIR=$work/files/new "$repo/deploy/package.sh" "$program" >/dev/null || exit
cd files && head -c 5000000 new/*.deb >cut.deb && dpkg-deb --extract new/*.deb unpacked || exit

ip link add lan up type bridge && ip addr add 192.0.2.1/24 dev lan || exit
n=10
for host in a b c; do
    mkdir "$cgroup/$host"
    (echo $BASHPID >"$cgroup/$host/cgroup.procs" && exec setsid unshare --mount --net --pid --ipc --uts --cgroup --fork \
        "$repo/tests/scripts/systemd-host.sh" "$host" "$work/root" "$work/files") </dev/null >"$work/$host.log" 2>&1 &
    within 60 pgrep -xP $! systemd >"$work/hosts/$host" || { cat "$work/$host.log"; exit 1; }
    disown
    ip link add "to-$host" up master lan type veth peer name eth0 netns "$(cat "$work/hosts/$host")"
    on "$host" "ip link set lo up; ip link set eth0 up; ip addr add 192.0.2.$((++n))/24 dev eth0; ip route add default via 192.0.2.1"
    within 60 on "$host" 'systemctl is-active multi-user.target' >/dev/null || exit
done

daemons() { for host in ${1:-a b c}; do on "$host" 'systemctl show --property MainPID --value shoal'; done; }
runs_new() { on "$1" 'cmp /proc/$(systemctl show --property MainPID --value shoal)/exe /files/unpacked/usr/bin/shoal'; }
# fails STATUS TEXT HOSTS COMMAND…: the command fails with this status and text, and the daemons of these hosts are the same as before.
fails() {
    local before said status
    before=$(daemons "$3")
    said=$("${@:4}" 2>&1)
    status=$?
    echo "$said"
    [ $status -eq "$1" ] && [ "$(daemons "$3")" = "$before" ] && grep -om1 -- "$2" <<<"$said"
}
upgrade() { shoal cluster upgrade --yes --package "$@"; }
# override HOST LINES: changes the unit of that host's daemon.
override() { on "$1" "cd /etc/systemd/system && mkdir -p shoal.service.d && printf '[Service]\n$2' >shoal.service.d/test.conf && systemctl daemon-reload"; }
has_level() { on a 'shoal info' | grep -x "Feature level: $(shoal version --format '{{.Client.FeatureLevel}}')"; }
is_down() { shoal node ls --format '{{.Hostname}} {{.Status}}' | grep -x "$1 Down"; }

echo "== a cluster of $1: a manager that is locked, and two workers"
for host in a b c; do on $host 'sh /files/old/install.sh' >/dev/null || exit; done
for host in a c; do on $host 'echo "data-dir = \"/srv/shoal\"" >>/etc/shoal/daemon.toml && systemctl restart shoal' || exit; done
on b 'printf "mtu = 1400" >>/etc/shoal/daemon.toml && useradd ops' || exit
check "cluster create" shoal cluster create prod ssh://a
check "a user with sudo adds a host whose settings lack the last newline" shoal node add ssh://ops@b
on c 'shoal init' >/dev/null || exit
check "a host of another cluster is refused, wherever its data is" fails 1 'in another cluster' 'a b c' shoal node add ssh://c --package new
on c 'shoal leave --force' >/dev/null && shoal node add ssh://c >/dev/null 2>&1 && shoal cluster update --autolock >/dev/null || exit

echo "== upgrades that must not begin"
check "a damaged package" fails 1 'is damaged' 'a b c' upgrade cut.deb
on c 'echo "mut = 1400" >>/etc/shoal/daemon.toml'
check "settings that the new daemon rejects" fails 1 'would not start' 'a b c' upgrade new
on c 'sed -i /^mut/d /etc/shoal/daemon.toml'

echo "== upgrades that must stop"
override b 'ExecStartPre=/bin/false\n'
check "a daemon does not start" fails 1 'does not start' c upgrade new
check "the manager runs the new program" runs_new a
check "and is unlocked, and finds that worker down" within 120 is_down b
check "a second run does not go on to the next worker" fails 5 'has this package and is down' 'a c' upgrade new
on b 'dpkg-deb --extract /files/old/*.deb /opt/old' && override b 'ExecStart=\nExecStart=/opt/old/usr/bin/shoal daemon\n'
on b 'systemctl restart shoal' && within 60 eval '! is_down b' >/dev/null
check "a unit runs another program" fails 1 'is not its build' 'a c' upgrade new
override b ''
on c 'systemctl stop shoal' && within 120 is_down c >/dev/null
check "a worker that was down before is left out" fails 5 'were left out: c' a upgrade new
check "the other worker runs the new program" runs_new b

echo "== the rest of the upgrade"
on c 'systemctl start shoal; printf "#!/bin/sh\nexit 101\n" >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d'
within 60 eval '! is_down c' >/dev/null
check "a policy keeps apt from restarting the daemon" upgrade new
check "that host runs the new program too" runs_new c
check "the feature level rises" within 60 has_level

echo "== older packages, and those of other users"
check "cluster upgrade refuses an older level" fails 1 'feature level' 'a b c' upgrade old
check "so does the installer on a manager" fails 1 'feature level' a on a 'sh /files/new/install.sh --package /files/old/*.deb'
check "the installer takes neither the newest file nor that of another user" on b '
    set -e; mkdir -p /tmp/release /tmp/target/package; cd /tmp/release; cp /files/new/* .; cp /files/old/*.deb .
    for dir in . ../target/package; do install -o nobody /files/old/*.deb "$dir/shoal_9_$(dpkg --print-architecture).deb"; done
    sh install.sh >/dev/null'
check "that host still runs the new program" runs_new b

echo "== purges"
check "the data directory is a mount point" on b 'mount --bind /var/lib/shoal /var/lib/shoal && apt-get purge -y -qq shoal >/dev/null 2>&1 &&
    [ -z "$(ls -A /var/lib/shoal)" ]'
check "another data directory stays, and is named" on a 'apt-get purge -y -qq shoal 2>&1 | grep -o "/srv/shoal remains" && test -e /srv/shoal/raft'
echo "installs: $passed passed, $failed failed, after $SECONDS s"
[ "$failed" -eq 0 ]
