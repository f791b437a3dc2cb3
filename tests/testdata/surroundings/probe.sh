#!/bin/sh
# Writes what this process sees into /out/ROLE, with one fact on each line: probe ROLE
# The role `first` then closes its terminal, waits for a line in /out/go, and opens the terminal again.
role=$1
[ ! -e "/out/$role" ] || exit 0

mounts() {
    # A mount is left out if another one lies on top of it, or on a directory above it.
    awk '
    function is_below_another(id,   other) {
        if (!(parent[id] in path) || parent[id] == id) return 0
        for (other in path) if (parent[other] == parent[id] && index(path[id], path[other] "/") == 1) return 1
        return is_below_another(parent[id])
    }
    {
        for (n = 7; $n != "-"; n++);
        flags = ""
        split("ro nosuid nodev noexec", known, " ")
        for (k = 1; k <= 4; k++) if (index("," $6 ",", "," known[k] ",")) flags = flags " " known[k]
        size = match($(n + 3), /size=[0-9]+k/) && $5 ~ /^\/(dev|dev\/shm|sized)$/ ? " " substr($(n + 3), RSTART, RLENGTH) : ""
        path[$1] = $5; parent[$1] = $2; kind[$1] = $(n + 1) flags size; covered[$2 " " $5] = 1
    }
    END { for (id in kind) if (!((id " " path[id]) in covered) && !is_below_another(id)) print "mount", path[id], kind[id] }
    ' /proc/self/mountinfo
}

files() {
    find /dev -path /dev/pts/\[0-9]\* -o -exec stat -c 'file %N %A %u:%g %t,%T' {} + 2>/dev/null
    stat -c 'file %N %A %u:%g %t,%T' / /etc/hosts /etc/hostname /etc/resolv.conf /etc/localtime /usr/share/zoneinfo/UTC \
        /run /sized /srv /srv/* /app /app/* /app/*/* 2>/dev/null
    for file in /etc/hosts /etc/hostname /etc/resolv.conf; do
        if true 2>/dev/null >>$file; then echo "writable $file yes"; else echo "writable $file no"; fi
    done
    # No driver has these numbers, so the error says whether the device may be opened.
    for file in /dev/card /dev/dri/card /dev/other /app/card; do
        [ ! -e $file ] || echo "open $file $({ true <$file; } 2>&1 | sed 's/.*: //')"
    done
    sed '/^$/d; s/^/hosts /' /etc/hosts
    sed 's/^/content \/etc\/hostname /' /etc/hostname
    sed 's/^/content \/etc\/localtime /' /etc/localtime 2>/dev/null
}

process() {
    # A child would not have the capabilities of the shell's file, and the shell ignores signals that its children do not.
    grep -E '^(Cap...|NoNewPrivs|Seccomp|Umask|Uid|Gid|Groups):' /proc/$$/status | sed 's/^/status /'
    /bin/grep -E '^Sig(Ign|Blk):' /proc/self/status | sed 's/^/status /'
    sed '1d; s/^/limit /' /proc/self/limits
    awk '{ print "leads", "namespace=" ($1 == 1), "group=" ($1 == $5), "session=" ($1 == $6) }' /proc/$$/stat
    echo "pids $(cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null)"
    grep -E '^0::|:pids:' /proc/self/cgroup | sed 's/.*:\/..*/of the host/; s/.*:\/$/at the root/; s/^/cgroup /'
    env | sed 's/^/env /'
    echo "cwd $(pwd -P)"
    echo "hostname $(hostname)"
    echo "apparmor $(cat /proc/self/attr/apparmor/current 2>/dev/null)"
}

terminal() {
    for n in 0 1 2 3 4 5 6 7 8 9; do
        [ ! -L /proc/$$/fd/$n ] || echo "descriptor $n $(readlink /proc/$$/fd/$n) $(stat -L -c '%A %u:%g' /proc/$$/fd/$n)"
    done
    # The shell has its script at 10.
    find /proc/$$/fd -name '??*' ! -name fd ! -name 10 2>/dev/null | sed 's/.*\//descriptor /'
    if true 2>/dev/null </dev/tty; then echo "terminal controlling $(stty -g </dev/tty)"; else echo "terminal none"; fi
}

(mounts; files; process; terminal) >"/out/$role.new" 2>&1
tty=$(tty)
mv "/out/$role.new" "/out/$role"
[ "$role" = first ] || exit 0
[ ! -t 1 ] || exec <&- >&- 2>&-
read -r _ </out/go
case $tty in
    /*) echo "opened again" >"$tty" ;;
    *) echo "written" ;;
esac
