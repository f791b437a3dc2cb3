#!/usr/bin/env bash
# Boots systemd as process 1 of new namespaces, with no services but the journal: systemd-host.sh NAME EMPTY_DIRECTORY FILES
# The root is a copy of this machine's, whose changes stay in memory. The directory FILES appears as /files. apt has no sources.
set -euo pipefail
name=$1 dir=$2 files=$3
mount -t tmpfs tmpfs "$dir"
mkdir "$dir"/{upper,work,root}
mount -t overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" overlay "$dir/root"
cd "$dir/root"
rm -rf ./etc/{systemd/system/*,init.d/*,apt/sources.list*,machine-id,resolv.conf,fstab} ./usr/sbin/policy-rc.d \
    ./lib/systemd/{system/*.wants,system-generators}
echo "$name" >etc/hostname
tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
mkdir etc/apt/sources.list.d
touch etc/resolv.conf etc/apt/sources.list
printf '[Unit]\nWants=systemd-journald.service\n' >etc/systemd/system/multi-user.target
for empty in dev root run srv tmp var/lib; do mount -t tmpfs -o mode=755 tmpfs "$empty"; done
chmod 1777 tmp
mkdir -p dev/{pts,shm} files old var/lib/{apt/lists/partial,systemd}
cp -a /var/lib/dpkg var/lib
: >var/lib/dpkg/triggers/File
cp -a /dev/{null,zero,full,random,urandom,tty} dev
# For WireGuard in user space.
[ ! -e /dev/net ] || cp -a /dev/net dev
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount --bind -o ro "$files" files
mount -t proc proc proc
# These settings belong to the whole machine.
for shared in fs kernel vm; do mount --bind -o ro "proc/sys/$shared" "proc/sys/$shared"; done
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
pivot_root . old
umount --lazy /old
exec env -i container=other setpriv --bounding-set -sys_time,-sys_boot /lib/systemd/systemd --unit=multi-user.target
