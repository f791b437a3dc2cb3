#!/usr/bin/env bash
# Installs and upgrades packages on three hosts with systemd, while things go wrong: installs.sh COMMIT [PROGRAM]
# The upgrade is from that release to PROGRAM (default: a build of this checkout). A stand-in for ssh enters the
# hosts. The judge is the process that systemd runs on each. Needs root.
# The faults are damaged or older packages, wrong settings, a lock, and daemons that do not start.
# shellcheck disable=SC2016,SC2317 # the hosts' shells expand the quoted text, and `check` calls the functions
set -uo pipefail
repo=$(cd "$(dirname "$0")/../.." && pwd)
[ $# -eq 1 ] || [ $# -eq 2 ] || { echo "usage: installs.sh COMMIT [PROGRAM]" >&2; exit 2; }
. "$repo/deploy/build.sh"
shoal=$(program_or_build "${2:-}") || exit
old=$("$repo/tests/scripts/release.sh" --build "$1") || exit
# shellcheck source=tests/scripts/systemd-lan.sh
. "$repo/tests/scripts/systemd-lan.sh" "$1" "$shoal"

mkdir "$work/bin" && cd "$work/files" || exit
cat >"$work/bin/ssh" <<END
#!/bin/bash
$(declare -p work; declare -f on)
while [ \$# -gt 0 ]; do
    case \$1 in -G | -O*) exit ;; -l*) user=\${1#-l} ;; --) on "\$2" SUDO_USER="\${user:-}" sh -c "\${*:3}"; exit ;; esac
    shift
done
END
chmod +x "$work/bin/ssh" && ln -s "$shoal" "$work/bin/shoal"
export PATH=$work/bin:$PATH SHOAL_CONFIG=$work/config SHOAL_SSH_NO_SHARING=1
unset SHOAL_HOST SHOAL_CONTEXT
COMPRESSION=none PACKAGE_DIR=$PWD/old "${old%/*}/${old##*-}/deploy/package.sh" "$old" >/dev/null || exit
mv ../package new && head -c 5000000 new/*.deb >cut.deb && dpkg-deb --extract new/*.deb unpacked || exit
for host in $hosts; do start "$host"; done

# at HOST LINE: a shell on that host runs the line.
at() { on "$1" sh -c "$2" </dev/null; }
daemons() { for host in $1; do at "$host" 'systemctl show --property MainPID --value shoal'; done; }
runs_new() { at "$1" 'cmp /proc/$(systemctl show --property MainPID --value shoal)/exe /files/unpacked/usr/bin/shoal'; }
# fails STATUS TEXT HOSTS COMMAND…: the command fails with this status and text, and the daemons of these hosts are the same as before.
fails() {
    local before said status
    before=$(daemons "$3")
    said=$("${@:4}" 2>&1)
    status=$?
    echo "$said"
    [ "$status" -eq "$1" ] && [ "$(daemons "$3")" = "$before" ] && grep -om1 -- "$2" <<<"$said"
}
upgrade() { shoal cluster upgrade --yes --package "$@"; }
# override HOST LINES: changes the unit of that host's daemon.
override() { at "$1" "cd /etc/systemd/system && mkdir -p shoal.service.d && printf '[Service]\n$2' >shoal.service.d/test.conf && systemctl daemon-reload"; }
has_level() { at m1 'shoal info' | grep -x "Feature level: $(shoal version --format '{{.Client.FeatureLevel}}')"; }
votes() { shoal node ls --format '{{.Hostname}} {{.Raft}}' | grep -x "$1 voter"; }
is_down() { shoal node ls --format '{{.Hostname}} {{.Status}}' | grep -x "$1 Down"; }

echo "== a cluster of $1: a manager that is locked, and two workers"
each sh /files/old/install.sh >/dev/null || exit
for host in m1 w1; do at $host 'echo "data-dir = \"/srv/shoal\"" >>/etc/shoal/daemon.toml && systemctl restart shoal' || exit; done
at m2 'printf "mtu = 1400" >>/etc/shoal/daemon.toml && useradd ops' || exit
check "cluster create" shoal cluster create prod ssh://m1
check "a user with sudo adds a host whose settings lack the last newline" shoal node add ssh://ops@m2
at w1 'shoal init' >/dev/null || exit
check "a host of another cluster is refused, wherever its data is" fails 1 'in another cluster' "$hosts" shoal node add ssh://w1 --package new
at w1 'shoal leave --force' >/dev/null && shoal node add ssh://w1 >/dev/null 2>&1 && shoal cluster update --autolock >/dev/null || exit
key=$(shoal unlock-key --quiet) && at m1 'useradd ops' || exit
check "a worker is not added as a manager" fails 1 'node promote' "$hosts" shoal node add ssh://w1 --role manager
check "a locked manager is not restarted for a user with sudo" fails 1 'would lock' "$hosts" shoal node add ssh://ops@m1

echo "== upgrades that must not begin"
check "a damaged package" fails 1 'is damaged' "$hosts" upgrade cut.deb
at w1 'echo "mut = 1400" >>/etc/shoal/daemon.toml'
check "settings that the new daemon rejects" fails 1 'would not start' "$hosts" upgrade new
at w1 'sed -i /^mut/d /etc/shoal/daemon.toml'
at w1 'apt-mark hold shoal' >/dev/null
check "a hold on the package" fails 1 'unhold' "$hosts" upgrade new
at w1 'apt-mark unhold shoal' >/dev/null

echo "== upgrades that must stop"
override m2 'ExecStartPre=/bin/false\n'
check "a daemon does not start" fails 1 'does not start' w1 upgrade new
check "the manager runs the new program" runs_new m1
check "and is unlocked, and finds that worker down" within 120 is_down m2
check "a second run does not go on to the next worker" fails 5 'has this package and is down' 'm1 w1' upgrade new
at m2 'dpkg-deb --extract /files/old/*.deb /opt/old' && override m2 'ExecStart=\nExecStart=/opt/old/usr/bin/shoal daemon\n'
at m2 'systemctl restart shoal' && within 60 eval '! is_down m2' >/dev/null
check "a unit runs another program" fails 1 'is not its build' 'm1 w1' upgrade new
override m2 'ExecStart=\nExecStart=/bin/timeout 8 /usr/bin/shoal daemon\nNotifyAccess=all\n'
check "a daemon ends seconds after each start" fails 1 'does not stay up' 'm1 w1' upgrade new
override m2 '' && at m2 'systemctl restart shoal'
at w1 'systemctl stop shoal' && within 120 is_down w1 >/dev/null
check "a worker that was down before is left out" fails 5 'were left out: w1' m1 upgrade new
check "the other worker runs the new program" runs_new m2

echo "== the rest of the upgrade"
at w1 'systemctl start shoal; printf "#!/bin/sh\nexit 101\n" >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d'
within 60 eval '! is_down w1' >/dev/null
check "the level does not rise unasked" fails 5 'with --yes' "$hosts" shoal cluster upgrade --package new </dev/null
check "a policy keeps apt from restarting the daemon" upgrade new
check "that host runs the new program too" runs_new w1
check "the feature level rises" within 60 has_level
shoal node promote m2 w1 >/dev/null && within 60 votes w1 >/dev/null && within 60 votes m2 >/dev/null || exit
# For a while after an unlock, the other managers pass the key on.
within 120 at w1 'systemctl restart shoal && sleep 5 && shoal info 2>&1 | grep E-LOCKED' >/dev/null || exit
check "an upgrade unlocks a manager that was locked before" upgrade new
at m2 'systemctl stop shoal' || exit
check "a write succeeds with that manager's vote" within 60 shoal node update --label-add written=yes m1
at m2 "systemctl start shoal; echo $key | shoal unlock" &>/dev/null
within 60 shoal node demote m2 w1 >/dev/null || exit

echo "== older packages, and those of other users"
check "cluster upgrade refuses an older level" fails 1 'feature level' "$hosts" upgrade old
check "so does the installer on a manager" fails 1 'feature level' m1 at m1 'sh /files/new/install.sh --package /files/old/*.deb'
check "the installer says that it has locked a manager" at m1 'sh /files/new/install.sh 2>&1 | grep -o "shoal unlock"'
check "that manager, which knows no level, takes no older one" fails 1 'cannot tell' m1 at m1 'sh /files/new/install.sh --package /files/old/*.deb'
at m1 "echo $key | shoal unlock" >/dev/null || exit
at m2 'echo "socket = \"/run/shoal/other.sock\"" >>/etc/shoal/daemon.toml' || exit
check "the installer takes neither the newest file nor that of another user" at m2 '
    set -e; mkdir -p /tmp/release /tmp/target/package; cd /tmp/release; cp /files/new/* .; cp /files/old/*.deb .
    for dir in . ../target/package; do install -o nobody /files/old/*.deb "$dir/shoal_9_$(dpkg --print-architecture).deb"; done
    sh install.sh >/dev/null'
check "in a pipe, it takes no package from the current directory" fails 1 'name the package' m2 at m2 'cd /tmp/release && sh <install.sh'
check "that host still runs the new program" runs_new m2

at m2 'echo "mut = 1400" >>/etc/shoal/daemon.toml' || exit
check "dpkg alone restarts no daemon that would reject its settings" fails 0 'not restarted' m2 at m2 'dpkg --install /files/new/*.deb'
at m2 'sed -i /^mut/d /etc/shoal/daemon.toml'

echo "== purges"
check "the data directory is a mount point" at w1 'mount --bind /srv/shoal /var/lib/shoal && apt-get purge -y -qq shoal >/dev/null 2>&1 &&
    [ -z "$(ls -A /var/lib/shoal)" ]'
demo_image demo.tar && at m2 'export SHOAL_HOST=unix:///run/shoal/other.sock; shoal image import /files/demo.tar demo:1 &&
    shoal run --detach demo:1 idle' >/dev/null || exit
check "the settings are missing, and a container outlives the removal" at m2 'rm /etc/shoal/daemon.toml &&
    apt-get remove -y -qq shoal >/dev/null 2>&1 && pgrep -x sleep'
check "the purge ends that container" at m2 'apt-get purge -y -qq shoal >/dev/null 2>&1 && ! pgrep -x sleep'
check "another data directory stays, and is named" at m1 'apt-get purge -y -qq shoal 2>&1 | grep -o "/srv/shoal remains" && test -e /srv/shoal/raft'
finish
