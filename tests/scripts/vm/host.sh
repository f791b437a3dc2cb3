# What each machine of the cluster runs when it has booted. The kernel's command line names the host and
# its number. The state is on a disk, so it survives a reboot.
set -eu
export PATH=/files:$PATH
for word in $(cat /proc/cmdline); do
    case $word in
        name=*) hostname "${word#*=}" ;;
        number=*) number=${word#*=} ;;
        bare) bare=yes ;;
        nat) nat=yes ;;
        # Without udev, /dev/net/tun exists only once its module is loaded.
        module_blacklist=wireguard) modprobe tun ;;
    esac
done
modprobe virtio_net
ip link set eth0 up
ip addr add "192.0.2.$number/24" dev eth0
ip addr add "192.0.2.1$number/24" dev eth0
if [ -n "${nat:-}" ]; then
    # As under VirtualBox, all machines have one address on the link of their default route, which leads to none of the others.
    ip link add nat up type veth peer name nat-end
    ip link set nat-end up
    ip addr add 10.0.2.15/24 dev nat
    ip route add default via 10.0.2.2
else
    ip route add default via 192.0.2.1
fi
# Runs what others send, as root. The address does not depend on what the tests do to the others.
[ ! -d /proc/sys/net/ipv6 ] || ip addr add "fe80::$number/64" dev eth0 nodad
busybox nc -ll -p 23 -e /bin/sh &
if [ -d /run/systemd/system ]; then
    # network-online.target does not wait for this script.
    mkdir -p /etc/systemd/system/shoal.service.d
    printf '[Service]\nExecStartPre=/bin/sh -c "until ip route | grep -q default; do sleep 1; done"\n' \
        >/etc/systemd/system/shoal.service.d/lan.conf
    if [ ! -e /usr/bin/shoal ] && [ -z "${bare:-}" ]; then
        sh /files/package/install.sh
        sync
    fi
    exec journalctl --boot --follow --lines all --output cat --unit shoal --unit shoal-shutdown
fi
mkdir -p /var/lib/shoal
mount /dev/vdb /var/lib/shoal
# As systemd would, start the daemon again if it ends.
while :; do
    # An emulated machine that starts a container needs more than 100 ms to answer.
    shoal daemon --raft-heartbeat 500ms || true
    sleep 1
done
