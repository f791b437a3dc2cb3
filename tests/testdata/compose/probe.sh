#!/bin/sh
# The first process of each container. All hosts share /out, where it notes its starts and signals, and answers the
# questions of steps.sh with lines of `FACT: VALUE`. Its variables:
#     WHO        its name in the answers
#     FIRST      the functions that answer after the first step, and ALWAYS those that answer after each
#     AT_START   a command that runs before it serves
# shellcheck shell=dash disable=SC2317 # variables name the functions
arguments=$(printf '<%s>' "$@")
event() { echo "$*" >>"/out/events/$WHO"; }
say() { local fact="$1"; shift; echo "$fact: $("$@" 2>/dev/null | tr -s ' \t\n' ' ' | sed 's/^ //; s/ $//')"; }
can() { if "$@" >/dev/null 2>&1; then echo yes; else echo no; fi; }
addresses() { ip -o "$@" address show scope global | awk '{ print $4 }'; }

arguments() { echo "arguments: $arguments"; }
variables() {
    tr '\n\0' '|\n' </proc/$$/environ | grep -vE '^(WHO|FIRST|ALWAYS|AT_START|HOSTNAME)=' | sed 's/^/$/; s/=/: /'
}
process() {
    arguments
    say user id
    say home echo "$HOME"
    say directory pwd
    say "is first" can test $$ = 1
    say terminal echo "$(can test -t 0) $TERM"
    say status grep -E '^(Umask|CapEff|NoNewPrivs|Seccomp):' /proc/$$/status
    say "writable root" can grep -q '^[^ ]* / [^ ]* rw' /proc/mounts
    say shm stat -f -c %b /dev/shm
    say devices ls /dev
}
host_name() {
    say hostname sed -E 's/^[0-9a-f]{12}$/(an id)/' /proc/sys/kernel/hostname
    say HOSTNAME can test "$(env | grep ^HOSTNAME=)" = "HOSTNAME=$(hostname)"
}
tuning() {
    say ulimits grep -E 'open files|core file' /proc/$$/limits
    say oom cat /proc/$$/oom_score_adj
    say somaxconn cat /proc/sys/net/core/somaxconn
    say cpuset grep Cpus_allowed_list /proc/$$/status
    say resolv.conf sh -c 'grep -v "^#" /etc/resolv.conf | xargs -n1 | sort'
    say "extra host" grep nas /etc/hosts
}
# Each limit has a file in one version of cgroups.
limits() (
    cd /sys/fs/cgroup || exit
    say memory cat memory.max memory/memory.limit_in_bytes
    say "more shares" can test "$(cat cpu/cpu.shares 2>/dev/null || echo "$(cat cpu.weight)0")" -gt 1024
    say pids cat pids.max pids/pids.max
    say cpu cut -d' ' -f1 cpu.max cpu/cpu.cfs_quota_us
)
namespaces() {
    for kind; do say "host's $kind" can grep -qF "$(readlink "/proc/$$/ns/$kind")" /out/namespaces; done
}
content() { if [ -d "$1" ]; then ls -A "$1"; elif [ -f "$1" ]; then cat "$1"; fi; }
contents() { for path; do say "$path" content "$path"; done; }
modes() { for path; do say "$path mode" stat -c '%A %u:%g' "$path"; done; }
files() { contents "$@"; modes "$@"; }
options() { grep " $1 " /proc/mounts | cut -d' ' -f4 | tr , '\n' | grep -E "^(ro|rw${2:+|$2})"; }
mounts() { for path; do say "$path mount" options "$path"; done; }
tmpfs() { for path; do say "$path mount" options "$path" 'no|size'; done; modes "$@"; }
# A mark counts the starts that a directory has seen.
mark() { for path; do printf x >>"$path/mark"; done; }
names() { for name; do say "name $name" timeout 5 wget -qO- "http://$name/"; done; }
resolved() { nslookup -type=a "$1." | awk 'NR > 2 && /^Address/ { print $2 }'; }
count() { say "addresses of $1" echo "$(resolved "$1" | wc -l)"; }
links() {
    say links echo "$(addresses -4 | wc -l) IPv4, $(addresses -6 | wc -l) IPv6"
    say "in the range" echo "$(addresses -4 | grep -c '^10\.77\.1\..*/16')"
}

for signal in TERM USR1; do
    # shellcheck disable=SC2064 # the name is filled in now
    trap "event $signal; exit 0" $signal
done
answered=
event start
listen=80
eval "${AT_START:-}"
if [ -n "$listen" ]; then
    mkdir -p /dev/shm/www && echo "$WHO" >/dev/shm/www/index.html
    httpd -p "$listen" -h /dev/shm/www
fi
while :; do
    read -r step </out/question
    if [ -e "/out/exit/$WHO" ]; then
        status=$(cat "/out/exit/$WHO")
        rm -f "/out/exit/$WHO"
        exit "$status"
    elif [ -n "$step" ] && [ "$step" != "$answered" ]; then
        answered=$step answer=$(mktemp -p /out)
        { [ "$step" != first ] || eval "${FIRST:-}"; eval "${ALWAYS:-}"; } | sed "s/^/$WHO /" >"$answer"
        mv "$answer" "/out/answers/$WHO.${answer##*.}"
    fi
    sleep 0.3
done
