# root.sh DIR OLD.deb NEW.deb OLD.rpm NEW.rpm: mod.rs runs this in namespaces of its own.
set -eu
dir=$1
mount -t tmpfs tmpfs "$dir"
mkdir "$dir/upper" "$dir/work" "$dir/root"
mount -t overlay -o "lowerdir=/,upperdir=$dir/upper,workdir=$dir/work" overlay "$dir/root"
mount --rbind /dev "$dir/root/dev"
mount -t proc proc "$dir/root/proc"
in_root() { chroot "$dir/root" env DEBIAN_FRONTEND=noninteractive "$@"; }
# Labs of other tests come and go meanwhile.
files() { in_root find /etc /run /usr /var -path /var/lib/shoal-lab -prune -o -name "*shoal*" -print; }
has_supervisor() { [ "$(in_root /usr/lib/shoal/shoal-supervisor build-id)" = "$(in_root shoal build-id)" ]; }

before=$(files)
in_root dpkg --install "$2"
in_root systemctl is-enabled shoal
in_root shoal config check
has_supervisor
# The daemon must be the one that loads br_netfilter: only then does it keep other bridges away from the firewall.
[ -z "$(in_root dpkg --listfiles shoal | grep modules-load)" ]
for file in man1/shoal.1.gz man1/shoal-service-create.1.gz completions/shoal _shoal shoal.fish shoal-shutdown.service; do
    in_root dpkg --listfiles shoal | grep "/$file\$"
done
diff -r "$(dirname "$0")/../../../proto/shoal" "$dir/root/usr/share/shoal/proto/shoal"
# A package of a newer system is refused with its cause, before apt changes anything.
mkdir -p "$dir/newer/DEBIAN" "$dir/root/run/systemd/system"
in_root dpkg-deb --field "$2" | sed 's/libc6 (>= [0-9.]*)/libc6 (>= 9.1)/' >"$dir/newer/DEBIAN/control"
dpkg-deb --build "$dir/newer" "$dir/root/newer.deb"
in_root sh -s -- --package /newer.deb <"$(dirname "$0")/../../../deploy/install.sh" 2>&1 | grep 'needs glibc 9.1'
rmdir "$dir/root/run/systemd/system"
echo 'mtu = 1400' >>"$dir/root/etc/shoal/daemon.toml"

in_root dpkg --install "$3"
grep -qx 'mtu = 1400' "$dir/root/etc/shoal/daemon.toml"

in_root dpkg --remove shoal
in_root dpkg --purge shoal
[ "$(files)" = "$before" ]

# Debian's libraries are not in rpm's database.
in_root rpm --nodeps --install "$4"
in_root systemctl is-enabled shoal
in_root shoal config check
has_supervisor
echo 'mtu = 1400' >>"$dir/root/etc/shoal/daemon.toml"

in_root rpm --nodeps --upgrade "$5"
grep -qx 'mtu = 1400' "$dir/root/etc/shoal/daemon.toml"
in_root systemctl is-enabled shoal

in_root rpm --erase shoal
# rpm keeps changed settings.
rm -r "$dir/root/etc/shoal"
[ "$(files)" = "$before" ]
