//! Makes the namespaces of a new init look like a host: host name, resolv.conf, /proc, /sys, and a /run that is lost
//! at power-off.

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags, mount, umount2},
    unistd::{chdir, pivot_root, sethostname},
};
use rustix::fs::{Mode, OFlags, open};
use std::{
    fs, io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{PermissionsExt as _, symlink},
    },
    path::{Path, PathBuf},
};

use super::layout::resolv_conf;

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The machine's cgroups are mounted here while /sys is replaced.
const ASIDE: &str = "/run/cgroup";
/// Where the host's new root is built. Hosts do not see the machine's files there.
const NEW_ROOT: &str = "/run";
/// Directories in / that the host does not share with the machine.
const OWN: [&str; 3] = ["proc", "run", "sys"];

const NONE: Option<&str> = None;
const HARDENED: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV).union(MsFlags::MS_NOEXEC);

/// Prepares a host that uses the machine's cgroups and sees all of its files.
pub(super) fn with_cgroups(dir: &Path) -> io::Result<()> {
    begin(dir)?;
    mount_run(Path::new("/run"))?;
    // A new sysfs shows the links of its network namespace but has no cgroups, so move the machine's cgroups into it.
    fs::create_dir(ASIDE)?;
    mount(Some("/sys/fs/cgroup"), ASIDE, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
        .map_err(doing("move the cgroup mount to a temporary place"))?;
    mount(NONE, ASIDE, NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE).map_err(doing("keep the cgroups apart"))?;
    // Without this, the mount table would list every cgroup hierarchy twice. EINVAL means that /sys was not mounted.
    match umount2("/sys", MntFlags::MNT_DETACH) {
        Ok(()) | Err(Errno::EINVAL) => {}
        Err(e) => return Err(doing("unmount the machine's /sys")(e)),
    }
    mount(Some("sysfs"), "/sys", Some("sysfs"), HARDENED, NONE).map_err(doing("mount /sys"))?;
    mount(Some(ASIDE), "/sys/fs/cgroup", NONE, MsFlags::MS_MOVE, NONE).map_err(doing("move the cgroup mount back"))?;
    fs::remove_dir(ASIDE)?;
    mount(Some("proc"), "/proc", Some("proc"), HARDENED, NONE).map_err(doing("mount /proc"))?;
    chdir("/").map_err(doing("change to /"))
}

/// Prepares a host without cgroups, for a user who may not create any. A user namespace cannot unmount the machine's
/// /sys, and container runtimes would use the machine's cgroups as long as the mount table lists them. So the host gets
/// a new root with everything from the machine's root except [`OWN`].
pub(super) fn without_cgroups(dir: &Path) -> io::Result<()> {
    let at = |name: &str| PathBuf::from(NEW_ROOT).join(name);
    begin(dir)?;
    let hardly = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("tmpfs"), NEW_ROOT, Some("tmpfs"), hardly, Some("mode=755")).map_err(doing("mount a root"))?;
    for entry in fs::read_dir("/")? {
        let entry = entry?;
        if !OWN.iter().any(|own| entry.file_name() == *own) {
            show(&entry, &Path::new(NEW_ROOT).join(entry.file_name()))?;
        }
    }
    for own in OWN {
        fs::create_dir(at(own))?;
    }
    mount_run(&at("run"))?;
    // Mount sysfs and proc while the machine's own are still visible. In a user namespace, the kernel allows a new mount only if
    // a complete one is visible.
    for (kind, place) in [("sysfs", "sys"), ("proc", "proc")] {
        mount(Some(kind), &at(place), Some(kind), HARDENED, NONE).map_err(|e| match e {
            Errno::EPERM => io::Error::other(format!(
                "cannot mount /{place}: without root the kernel allows it only if all of the machine's /{place} is \
                 visible, but something is mounted over a part of it (as in most containers)"
            )),
            e => doing(&format!("mount /{place}"))(e),
        })?;
    }
    // An empty directory looks like cgroup version 1 without controllers. Programs that need a controller then say so.
    mount(Some("tmpfs"), &at("sys/fs/cgroup"), Some("tmpfs"), HARDENED | MsFlags::MS_RDONLY, Some("mode=755"))
        .map_err(doing("mount /sys/fs/cgroup"))?;
    chdir(NEW_ROOT).map_err(doing("change to the new root"))?;
    // pivot_root(2): the old root now lies on top of the new one, so unmount it.
    pivot_root(".", ".").map_err(doing("change the root"))?;
    umount2(".", MntFlags::MNT_DETACH).map_err(doing("unmount the machine's root"))?;
    chdir("/").map_err(doing("change to /"))
}

/// `dir` is the host's directory, whose name is the host's.
fn begin(dir: &Path) -> io::Result<()> {
    sethostname(dir.file_name().unwrap_or_default()).map_err(doing("set the host's name"))?;
    // The machine's later unmounts reach the hosts, so that no host keeps a mount busy. Nothing propagates from the
    // hosts.
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)
        .map_err(doing("detach from the machine's mounts"))?;
    mount_resolv_conf(&resolv_conf(dir))
}

/// Gives the host this file as its resolv.conf. At first it is a copy of the machine's.
fn mount_resolv_conf(own: &Path) -> io::Result<()> {
    // The machine's may be a link into /run, which the host will not see. So the mount covers the link, and not its target.
    let place = match open(RESOLV_CONF, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
        // A mount point would be a new file of the machine.
        Err(rustix::io::Errno::NOENT) => return Ok(()),
        opened => opened?,
    };
    if !own.exists() {
        fs::write(own, fs::read(RESOLV_CONF).unwrap_or_default())?;
        fs::set_permissions(own, fs::Permissions::from_mode(0o644))?;
    }
    mount(Some(own), format!("/proc/self/fd/{}", place.as_raw_fd()).as_str(), NONE, MsFlags::MS_BIND, NONE)
        .map_err(doing("mount the host's resolv.conf"))
}

fn mount_run(at: &Path) -> io::Result<()> {
    mount(Some("tmpfs"), at, Some("tmpfs"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some("mode=755"))
        .map_err(doing("mount /run"))
}

/// Makes an entry of the machine's / visible in the new root.
fn show(entry: &fs::DirEntry, place: &Path) -> io::Result<()> {
    let (kind, path) = (entry.file_type()?, entry.path());
    if kind.is_symlink() {
        return symlink(fs::read_link(&path)?, place);
    }
    if kind.is_dir() {
        fs::create_dir(place)?;
    } else {
        fs::File::create(place)?;
    }
    mount(Some(&path), place, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)
        .map_err(doing(&format!("show the machine's {} in the host", path.display())))
}

fn doing(what: &str) -> impl Fn(Errno) -> io::Error {
    move |e| io::Error::other(format!("cannot {what}: {}", e.desc()))
}
