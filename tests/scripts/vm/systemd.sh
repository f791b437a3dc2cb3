# Virtual machines with a whole Debian and systemd: `. tests/scripts/vm/systemd.sh`, after machine.sh. When one has booted, it
# runs /files/script from its second disk. The caller may name more packages in `debian_extra`, with commas.

suite=${SUITE:-bookworm}
have mmdebstrap || install_packages mmdebstrap

packages=linux-image-cloud-amd64,initramfs-tools,systemd-sysv,systemd-timesyncd,udev,dbus,kmod
packages=$packages,iproute2,nftables,procps,curl,busybox-static,rpm,ca-certificates,dpkg-dev${debian_extra:+,$debian_extra}
debian=${DEBIAN_CACHE:-$repo/target/debian}/$suite-$(cksum <<<"$packages" | cut -d' ' -f1)

# Creates the disk, and takes the kernel and its initrd out of it.
install_debian() {
    [ -e "$debian/disk" ] && return
    local root=$work/root
    echo "debian: installing Debian $suite into $debian" >&2
    mmdebstrap --quiet --variant=minbase --include=$packages "$suite" "$root"
    printf '/dev/vda / ext4 defaults 0 1\n/dev/vdb /files ext4 x-systemd.device-timeout=900 0 0\n' >"$root/etc/fstab"
    mkdir "$root/files"
    echo debian >"$root/etc/hostname"
    printf '[Match]\nName=en*\n[Network]\nDHCP=yes\n' >"$root/etc/systemd/network/uplink.network"
    cat >"$root/etc/systemd/system/script.service" <<'UNIT'
[Unit]
After=network-online.target
Wants=network-online.target
[Service]
StandardOutput=file:/dev/hvc0
StandardError=inherit
ExecStart=/bin/sh -c 'sh /files/script; echo "vm: exit status $?"; sync; poweroff -f'
[Install]
WantedBy=multi-user.target
UNIT
    systemctl --quiet --root="$root" enable script systemd-networkd
    # A script switches on the firewall that it wants. An emulated machine would take minutes for the timers' jobs.
    rm -f "$root"/etc/systemd/system/{*.wants/{firewalld.service,ufw.service,*.timer},dbus-*FirewallD1.service}
    mkdir -p "$debian"
    cp -L "$root/vmlinuz" "$root/initrd.img" "$debian"
    mke2fs -q -t ext4 -d "$root" "$work/disk" 3G
    mv "$work/disk" "$debian/disk"
    rm -rf "$root"
}

# files_disk SCRIPT FILE…: writes the second disk, $work/files.disk.
files_disk() {
    mkdir "$work/files"
    cp -L "$1" "$work/files/script"
    shift
    [ $# -eq 0 ] || cp -rL "$@" "$work/files"
    mke2fs -q -t ext4 -d "$work/files" "$work/files.disk" 1G >/dev/null
}

machine=("${emulator[@]}" -kernel "$debian/vmlinuz" -initrd "$debian/initrd.img")
files_drive=(-drive "file=$work/files.disk,format=raw,if=virtio,snapshot=on")
# A login prompt on the console would cut off the script's output. udev may load the console's module too late.
append="$append root=/dev/vda rw systemd.getty_auto=no modules_load=virtio_console"
# On a busy machine, the second disk and the services take longer than systemd's 90 s.
append="$append systemd.default_device_timeout_sec=900 systemd.default_timeout_start_sec=900"
