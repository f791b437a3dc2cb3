#!/bin/sh
# Installs the packages that are unpacked in this directory on a lab host, in overlays that end with the host.
set -eu
for dir in etc usr var/log; do
    mkdir -p /run/over/$dir/upper /run/over/$dir/work
    mount -t overlay -o lowerdir=/$dir,upperdir=/run/over/$dir/upper,workdir=/run/over/$dir/work overlay /$dir
done
cp -a "$1"/etc "$1"/usr /
cp -a "$1"/lib /usr/
cp /usr/share/ufw/*.rules /usr/share/ufw/ufw.conf /etc/ufw/
# Without polkit, firewalld obeys root.
rm -rf /usr/share/dbus-1/system-services
mkdir -p /run/dbus /run/fail2ban

# One jail, with fail2ban's usual action.
rm -f /etc/fail2ban/jail.d/*
printf '[DEFAULT]\ndbfile = None\n' >/etc/fail2ban/fail2ban.local
: >/var/log/site.log
printf '[sshd]\nenabled = true\nbackend = polling\nlogpath = /var/log/site.log\nport = 8080,8081\n' >/etc/fail2ban/jail.local
