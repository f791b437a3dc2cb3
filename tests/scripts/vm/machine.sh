# Virtual machines with Debian's own kernel: `. tests/scripts/vm/machine.sh`. The root file system has busybox and some programs
# of this machine; what a machine writes to it is lost when it is off. The machines are emulated, so they need no
# /dev/kvm. apt downloads the kernel once, into VM_CACHE (default target/vm). The caller sets `repo`, and `work`, a
# directory for files that it removes. If it sets `slowdown`, the machines' clocks run slower by that whole factor.

. "$repo/deploy/deps.sh"
have qemu-system-x86_64 || install_packages qemu-system-x86
[ "$(uname -m)" = x86_64 ] || { echo "vm: this needs an x86-64 machine" >&2; exit 2; }
cache=${VM_CACHE:-$repo/target/vm}

# The emulator with the options that all machines have, and the kernel's command line. An old processor takes a quarter
# less time to emulate than `max`.
emulator=(qemu-system-x86_64 -accel "tcg,thread=multi" -cpu "Westmere,+rdrand" -nodefaults -no-reboot -display none
    -device virtio-serial-pci)
# An emulated debug build can need seconds for a TLS handshake, so by a real clock Shoal takes busy machines for silent ones.
slowdown=${slowdown:-1}
if [ "$slowdown" -gt 1 ]; then
    faketime=/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1
    [ -e $faketime ] || install_packages libfaketime || exit
    emulator=(env LD_PRELOAD="$faketime" FAKETIME="+0 x$(printf '0.%03d' $((1000 / slowdown)))" "${emulator[@]}")
fi
machine=("${emulator[@]}" -kernel "$cache/vmlinuz" -initrd "$work/initrd"
    -drive "file=$work/system,format=raw,if=virtio,snapshot=on")
# The emulator keeps translated code by its virtual address, so with random addresses it translates each process anew.
append="console=ttyS0 panic=-1 quiet mitigations=off cryptomgr.notests norandmaps"

# Downloads the newest kernel for virtual machines, according to this machine's package lists, into a directory.
fetch() {
    local package
    package=$(LC_ALL=C apt-cache depends linux-image-cloud-amd64 2>/dev/null | sed -n 's/.*Depends: \(linux-image-[0-9].*\)/\1/p' | head -n1)
    [ -n "$package" ] && (cd "$1" && apt-get download -qq "$package" >/dev/null 2>&1)
}

kernel() {
    [ -e "$cache/vmlinuz" ] && return
    mkdir -p "$cache"
    local new
    new=$(mktemp -d "$cache/new.XXXXXX")
    # An old package list may name a package that no longer exists, and a fresh machine has no list.
    if ! fetch "$new" && ! { apt-get update -qq && fetch "$new"; }; then
        rm -rf "$new"
        echo "vm: apt does not have linux-image-cloud-amd64" >&2
        return 1
    fi
    dpkg-deb -x "$new"/*.deb "$new/root"
    busybox depmod -b "$new/root" "$(ls "$new/root/lib/modules")"
    rm -rf "$cache/lib"
    mv "$new/root/lib" "$cache/lib"
    mv "$new"/root/boot/vmlinuz-* "$cache/vmlinuz"
    rm -rf "$new"
}

# Downloads Debian packages into the cache. They are not installed, because they would start services on this machine.
packages() {
    local name new
    for name in "$@"; do
        [ ! -e "$cache/packages/$name" ] || continue
        new=$work/packages/$name
        mkdir -p "$new" "$cache/packages"
        if ! (cd "$new" && { apt-get download -qq "$name" || { apt-get update -qq && apt-get download -qq "$name"; }; } >/dev/null 2>&1); then
            echo "vm: apt does not have $name" >&2
            return 1
        fi
        dpkg-deb -x "$new"/*.deb "$new/root"
        mv "$new/root" "$cache/packages/$name"
    done
}

# give_packages NAME…: copies the files of packages into the machine, and the libraries that their programs need.
give_packages() {
    local name file libraries
    [ $# -gt 0 ] || return 0
    libraries=$(find "$cache/packages" -name '*.so.*' -printf '%h\n' | sort -u | tr '\n' :)
    for name in "$@"; do
        cp -a "$cache/packages/$name/." "$work/root/"
        for file in $(find "$cache/packages/$name" -type f -perm -u+x); do
            for file in $(LD_LIBRARY_PATH=$libraries ldd "$file" 2>/dev/null | grep -oE '/[^ ]+'); do
                [[ $file == "$cache"* ]] || give "$file"
            done
        done
    done
}

# until_off EMULATOR…: runs a machine that executes a script, for at most `limit` minutes. Prints the script's output, and
# ends with its exit status, which is in the last line. If there is none, prints the end of the kernel's messages.
until_off() {
    local status=0 told
    timeout "$((limit * 60))" "$@" -serial "file:$work/kernel" -chardev stdio,id=out,signal=off \
        -device virtconsole,chardev=out </dev/null >"$work/output" || status=$?
    tr -d '\r' <"$work/output" | sed '/^vm: exit status [0-9]*$/d'
    told=$(tr -d '\r' <"$work/output" | sed -n 's/^vm: exit status \([0-9]*\)$/\1/p' | tail -n1)
    if [ -z "$told" ]; then
        echo "vm: the machine ended without an exit status (qemu: $status; 124 means more than $limit minutes). Its kernel's log:" >&2
        tail -n 40 "$work/kernel" >&2
        exit 1
    fi
    exit "$told"
}

# Copies a program and its libraries to the same paths in the machine.
give() {
    local file
    for file in "$1" $(ldd "$1" 2>/dev/null | grep -oE '/[^ ]+'); do
        mkdir -p "$work/root$(dirname "$file")"
        cp -L "$file" "$work/root$file"
    done
}

# system SCRIPT FILE…: writes the root file system, $work/system, with which a machine runs SCRIPT and has the FILEs in
# /files. Also writes $work/initrd, which mounts it.
system() {
    local program file base loaded
    mkdir -p "$work/root"/{bin,sbin,dev,etc,files,lib,proc,root,run,sys,tmp,usr/bin,usr/sbin,var}
    cp -L "$(command -v busybox)" "$work/root/bin/busybox"
    for program in $(busybox --list); do
        [ "$program" = busybox ] || ln -sf busybox "$work/root/bin/$program"
    done
    # A shell without built-in applets, and the tests' tools, which take precedence over busybox's.
    ln -sf "$(command -v dash)" "$work/root/bin/sh"
    for program in dash ip bridge nft conntrack curl jq nsenter unshare sysctl mount umount perl; do
        give "$(command -v "$program")"
    done
    base=$(find /usr/lib -maxdepth 2 -name perl-base | head -n1)
    mkdir -p "$work/root$(dirname "$base")"
    cp -a "$base" "$work/root$base"
    printf 'root:x:0:0:root:/root:/bin/sh\n' >"$work/root/etc/passwd"
    printf 'root:x:0:\n' >"$work/root/etc/group"
    printf '127.0.0.1 localhost\n' >"$work/root/etc/hosts"
    : >"$work/root/etc/resolv.conf"
    ln -s /bin/busybox "$work/root/sbin/modprobe"
    cp -a "$cache/lib/modules" "$work/root/lib/modules"
    # shellcheck disable=SC2086 # a list of names
    give_packages ${VM_PACKAGES:-}
    cp "$1" "$work/root/script"
    shift
    for file in "$@"; do
        for loaded in $(ldd "$file" 2>/dev/null | grep -oE '/[^ ]+'); do give "$loaded"; done
        # A debug build consists mostly of symbols.
        strip -o "$work/root/files/$(basename "$file")" "$file" 2>/dev/null ||
            cp -L "$file" "$work/root/files/$(basename "$file")"
    done
    pack "$(command -v busybox)" "$cache/lib/modules" "$work"
}

# pack BUSYBOX MODULES DIRECTORY: turns $work/root into the files `system` and `initrd` in the directory.
pack() {
    local base
    cat >"$work/root/start" <<'START'
#!/bin/busybox sh
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
/bin/busybox mount -t proc proc /proc
/bin/busybox mount -t sysfs sysfs /sys
/bin/busybox mount -t devtmpfs devtmpfs /dev
/bin/busybox mkdir -p /dev/pts /dev/shm
/bin/busybox mount -t devpts devpts /dev/pts
/bin/busybox mount -t tmpfs tmpfs /dev/shm
/bin/busybox mount -t tmpfs tmpfs /run
/bin/busybox mount -t tmpfs tmpfs /tmp
/bin/busybox mount -t cgroup2 cgroup2 /sys/fs/cgroup
for module in overlay virtio_console nf_tables; do modprobe $module; done
ip link set lo up
/bin/sh /script </dev/null >/dev/hvc0 2>&1
echo "vm: exit status $?" >/dev/hvc0
sync
poweroff -f
START
    chmod 755 "$work/root/start"
    truncate -s 2G "$3/system"
    mkfs.ext4 -q -d "$work/root" "$3/system"
    rm -rf "$work/root"

    # It is small, because an emulated machine takes seconds to unpack the modules and programs.
    mkdir -p "$work/root"/{dev,system}
    cp -L "$1" "$work/root/busybox"
    # The drivers of the disk, and the modules that they need, which differ between kernels.
    (
        cd "$2"/*
        base=$work/root/lib/modules/$(basename "$PWD")
        mkdir -p "$base"
        grep -E '/(virtio_pci|virtio_blk|ext4|crc32c_generic)\.ko:' modules.dep | tr -d : | xargs -n1 | sort -u | xargs cp --parents -t "$base" modules.dep
    )
    cat >"$work/root/init" <<'INIT'
#!/busybox sh
for module in virtio_pci virtio_blk crc32c_generic ext4; do /busybox modprobe -q $module; done
/busybox mount -t devtmpfs devtmpfs /dev
/busybox mount -t ext4 /dev/vda /system
exec /busybox switch_root /system /start
INIT
    chmod 755 "$work/root/init"
    (cd "$work/root" && find . | busybox cpio -o -H newc 2>/dev/null) >"$3/initrd"
    rm -rf "$work/root"
}
