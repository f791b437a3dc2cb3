# A virtual machine with arm64: `. tests/scripts/vm/arm64.sh`, after machine.sh. It has Debian's kernel and programs for
# that architecture, and the files of Shoal's package. The packages are only unpacked, so this machine runs none of them.
# shellcheck shell=bash disable=SC2034,SC2154 # it shares variables with machine.sh and lan.sh

have qemu-system-aarch64 || install_packages qemu-system-arm
have mmdebstrap || install_packages mmdebstrap
arm_root=$cache/arm64

# An old processor has no pointer authentication, which is slow to emulate.
arm_machine=(qemu-system-aarch64 -machine virt -accel "tcg,thread=multi" -cpu cortex-a53 -nodefaults -no-reboot -display none
    -device virtio-serial-pci -device virtio-rng-pci -kernel "$arm_root/vmlinuz" -initrd "$work/arm64/initrd"
    -drive "file=$work/arm64/system,format=raw,if=virtio,snapshot=on")
arm_append=${append/ttyS0/ttyAMA0}

# Downloads and unpacks the packages, once.
arm_debian() {
    [ -e "$arm_root/vmlinuz" ] && return
    local new=$arm_root.new
    rm -rf "$new"
    mmdebstrap --quiet --arch=arm64 --variant=extract --skip=check/qemu \
        --include=linux-image-cloud-arm64,busybox-static,dash,iproute2,curl,libseccomp2,libgcc-s1 bookworm "$new"
    busybox depmod -b "$new" "$(ls "$new/lib/modules")"
    mv "$new"/boot/vmlinuz-* "$new/vmlinuz"
    rm -rf "$arm_root" "$new"/usr/share/{doc,man,locale}
    mv "$new" "$arm_root"
}

# arm_system SCRIPT PACKAGE: as `system` does, into $work/arm64. The machine has its own /files/demo.tar.
arm_system() {
    local program
    cp -a "$arm_root" "$work/root"
    mkdir -p "$work/arm64" "$work/root"/{dev,etc,files,proc,root,run,sys,tmp,var}
    for program in $(busybox --list); do
        [ -e "$work/root/bin/$program" ] || ln -sf busybox "$work/root/bin/$program"
    done
    ln -sf dash "$work/root/bin/sh"
    ln -sf /bin/busybox "$work/root/sbin/modprobe"
    printf 'root:x:0:0:root:/root:/bin/sh\n' >"$work/root/etc/passwd"
    printf 'root:x:0:\n' >"$work/root/etc/group"
    printf '127.0.0.1 localhost\n' >"$work/root/etc/hosts"
    : >"$work/root/etc/resolv.conf"
    dpkg-deb --fsys-tarfile "$2" | tar -x --keep-directory-symlink -C "$work/root"
    cp "$1" "$work/root/script"
    demo_image "$work/root/files/demo.tar" "$arm_root/bin/busybox"
    pack "$arm_root/bin/busybox" "$arm_root/lib/modules" "$work/arm64"
}
