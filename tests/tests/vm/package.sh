# Installs, upgrades, removes and purges the package on a Debian with systemd; tests/scripts/package-test.sh runs it. /files
# has the directories deploy and proto, and the package, a deb or an rpm, in the directories old (version 0.0) and new.
set -eu
trap '[ $? = 0 ] || { echo "FAIL  the next step; the end of the log:"; journalctl -u shoal -n 30 --no-pager; }' EXIT

within() { # SECONDS COMMAND…: retries until the command succeeds.
    end=$(($(date +%s) + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$(date +%s)" -lt "$end" ] || { echo "timed out: $*"; exit 1; }
        sleep 1
    done
}
step() { echo "ok    $*"; }

if [ -e /files/new/*.rpm ]; then
    # Debian's libraries are not in rpm's database.
    rpm() { command rpm --nodeps "$@"; }
    install_old() { rpm --install /files/old/*.rpm; }
    upgrade() { rpm --upgrade /files/new/*.rpm; }
    version() { command rpm --query --queryformat '%{VERSION}' shoal; }
    remove() { rpm --erase shoal; }
    install_again() { rpm --install /files/new/*.rpm; }
    purge() {
        systemctl stop shoal
        shoal daemon --clear
        rpm --erase shoal
        rm -r /var/lib/shoal /etc/shoal
        # A reboot would do the rest.
        umount /run/shoal/netns
        rmdir /sys/fs/cgroup/shoal
    }
else
    install_old() { sh /files/deploy/install.sh --package /files/old/*.deb; }
    # As one line, from a web server.
    upgrade() {
        busybox httpd -p 127.0.0.1:81 -h /files/new
        curl -fsS http://127.0.0.1:81/install.sh | sh -s -- --from http://127.0.0.1:81/
    }
    version() { dpkg-query --show -f '${Version}' shoal; }
    remove() {
        cp /usr/bin/shoal /tmp/program
        apt-get remove -y -qq shoal </dev/null
    }
    # As a provisioning script does, each time that it runs.
    install_again() {
        export COMPRESSION=none
        sh /files/deploy/install.sh --program /tmp/program
        sh /files/deploy/install.sh --program /tmp/program
    }
    purge() { apt-get purge -y -qq shoal </dev/null; }
fi

# What is there of the things that Shoal changes. Before the installation and after the purge it must be the same.
host() {
    ip -br link
    ip route
    nft list ruleset
    # systemd mounts the credentials of each service while that starts.
    cut -d' ' -f4,5 /proc/self/mountinfo | grep -v /run/credentials/ | sort
    pgrep -af '^(/proc/self/exe|shoal|shoal-supervisor) ' || true
    find / -xdev -name '*shoal*' ! -path '/files/*' ! -path '/tmp/*' ! -path '/var/log/*'
    find /sys/fs/cgroup -name '*shoal*'
}
host >/tmp/before

install_old
systemctl is-enabled shoal
step "installed"

shoal config check
shoal init >/dev/null
mkdir -p /tmp/image/bin /tmp/image/www
cp "$(command -v busybox)" /tmp/image/bin/busybox
ln -s busybox /tmp/image/bin/httpd
echo hello >/tmp/image/www/index.html
tar -C /tmp/image -cf /tmp/image.tar .
shoal image import /tmp/image.tar page:1 >/dev/null
shoal network create -d overlay blue >/dev/null
shoal service create --name web --network blue -p 8080:80 page:1 /bin/httpd -f -p 80 -h /www >/dev/null
shoal run -d --name box -v files:/files page:1 /bin/httpd -f -p 80 -h /www >/dev/null
box=$(shoal inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' box)
address=$(ip -4 -br address show ens2 | awk '{ print $3 }' | cut -d/ -f1)

# The first processes of the containers. A container that was restarted has another one.
containers() { pgrep -f '^/bin/httpd' | sort | xargs; }
serves() { [ "$(curl -s --max-time 3 "http://$1/")" = hello ]; }
all_serve() { [ "$(containers)" = "$first" ] && serves "$box" && serves "$address:8080"; }
first=$(containers)
[ "$(echo "$first" | wc -w)" = 2 ]
within 30 all_serve
step "a service and a standalone container run (processes $first)"
lsmod | awk 'NR > 1 { print $1 }' | sort | xargs echo "      modules:"

daemon() { systemctl show --property MainPID --value shoal; }
[ "$(systemctl show --property NRestarts --value shoal)" = 0 ]
stopped=$(daemon)
kill -STOP "$stopped"
replaced() { [ "$(daemon)" != "$stopped" ] && [ "$(daemon)" != 0 ] && shoal node ls | grep -q Leader; }
begin=$(date +%s)
within 180 replaced
within 10 all_serve
step "a daemon that makes no progress was replaced after $(($(date +%s) - begin)) s, the containers ran on"

echo '# changed' >>/etc/shoal/daemon.toml
stopped=$(daemon)
upgrade
[ "shoal $(version)" = "$(shoal --version)" ]
tail -n1 /etc/shoal/daemon.toml | grep -qx '# changed'
[ "$(daemon)" != "$stopped" ]
within 30 sh -c 'shoal node ls | grep Leader'
within 10 all_serve
step "upgraded, the containers ran on"

remove
[ "$(systemctl is-active shoal)" = inactive ]
within 10 all_serve
step "removed, the containers run on"

install_again
within 30 sh -c 'shoal ps | grep box'
within 10 all_serve
step "installed again, the daemon has the containers back"

purge
[ -z "$(containers)" ]
host >/tmp/after
diff /tmp/before /tmp/after
step "purged, nothing is left"
