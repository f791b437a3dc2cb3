//! The root file system of a container: overlayfs with the image's layers and one writable directory.

use nix::sched::{CloneFlags, setns, unshare};
use rustix::{
    fs::{CWD, FileType, Mode, OFlags, PROC_SUPER_MAGIC, ResolveFlags, fstat, fstatfs, openat2},
    io::Errno,
    mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change},
};
use shoal_image::{
    ids::Ids,
    layer::implied,
    paths::{create_directory, make_directory, remove},
};
use std::{
    collections::BTreeSet,
    env,
    ffi::CString,
    fs::{self, File, Permissions},
    io::{self, Read},
    iter,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    },
    path::{Path, PathBuf},
    thread,
};

use super::record::{Dir, Record};

/// The limit of a file such as `/etc/passwd` that is read from an image into memory. Normal ones are much smaller.
const SMALL_FILE_MAX_BYTES: u64 = 1 << 20;

/// How often to repeat a lookup that the kernel could not keep inside its root.
const OPEN_TRIES: usize = 128;

/// Our own lowest layer, relative to the directory of layers. See [`make_mount_points`].
const MOUNT_POINTS: &str = "../mount-points";

/// The directories and files that every container has, whatever its image has at these paths. Programs use
/// `/.dockerenv` to detect that they are in a container.
const OWN_DIRECTORIES: [&str; 3] = ["proc", "dev", "sys"];
const OWN_FILES: [&str; 4] = ["etc/hosts", "etc/hostname", "etc/resolv.conf", ".dockerenv"];

/// The kernel's limits: one page of mount options including the final NUL, and `OVL_MAX_STACK` lower layers.
const OPTIONS_MAX_BYTES: usize = 4095;
const LOWER_MAX: usize = 500;

/// Creates a layer with the mount points that every container needs. If an image lacks one of them, it would otherwise
/// be created in each container's writable directory, which costs time at every start.
pub(crate) fn make_mount_points(images: &Path) -> io::Result<()> {
    let root = images.join("mount-points");
    fs::create_dir_all(&root)?;
    make_own_files(&root)?;
    // Docker creates this link too. `df` and `umount` of some images read it.
    match std::os::unix::fs::symlink("/proc/mounts", root.join("etc/mtab")) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
        Ok(()) | Err(_) => {}
    }
    Ok(())
}

/// Creates the files and directories that every container has, in place of whatever the image has there. For example,
/// systemd-resolved leaves a dangling link at `/etc/resolv.conf`.
fn make_own_files(root: &Path) -> io::Result<()> {
    make_own(root, OWN_DIRECTORIES.into_iter().chain(OWN_FILES))
}

/// libcontainer would follow a link at `/dev` to the host's files (CVE-2026-41579), so this runs before every start.
pub(crate) fn make_own_directories(root: &Path) -> io::Result<()> {
    make_own(root, OWN_DIRECTORIES.into_iter())
}

fn make_own<'a>(root: &Path, paths: impl Iterator<Item = &'a str>) -> io::Result<()> {
    for path in paths {
        let is_directory = OWN_DIRECTORIES.contains(&path);
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let place = make_directory(root, Path::new(parent))?.join(name);
        match fs::symlink_metadata(&place) {
            Ok(there) if (is_directory && there.is_dir()) || (!is_directory && there.is_file()) => continue,
            Ok(_) => remove(&place)?,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
        if is_directory {
            create_directory(&place)?;
        } else {
            File::create_new(&place)?.set_permissions(Permissions::from_mode(0o644))?;
        }
    }
    Ok(())
}

/// Moves the process into a new mount namespace. Its mounts do not reach the host, but the host's unmounts reach it.
pub(crate) fn leave_host_mounts() -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
    Ok(())
}

/// Opens the container's network namespace, and detaches the directory in which the host mounts such namespaces. Otherwise each
/// container would slow down later starts: the kernel would repeat each new mount in every supervisor's copy of that directory,
/// and libcontainer reads the list of mounts several times.
pub(crate) fn take_netns(path: &Path) -> io::Result<File> {
    let namespace = File::open(path)?;
    if let Some(directory) = path.parent().filter(|directory| directory.parent().is_some()) {
        match rustix::mount::unmount(directory, UnmountFlags::DETACH) {
            // EINVAL means that the directory is not a mount point, for example because another program created the
            // namespace.
            Err(e) if e != Errno::INVAL => return Err(e.into()),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(namespace)
}

/// Mounts the root file system at `rootfs` in the container's directory.
pub(crate) fn mount_overlay(record: &Record, dir: &Dir, ids: &Ids) -> io::Result<()> {
    // overlayfs does not accept a used work directory. It contains nothing of the container.
    match fs::remove_dir_all(dir.at("work")) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        Ok(()) | Err(_) => {}
    }
    for name in ["rootfs", "upper", "work"] {
        make_directory(dir.path(), Path::new(name))?;
    }
    let lower = lower(&record.layers)?;
    let mut others = format!("upperdir={},workdir={}", escape(&dir.at("upper"))?, escape(&dir.at("work"))?);
    if !ids.are_all() {
        // In a user namespace, overlayfs must use `user` attributes: see `Ids::overlay_attribute`.
        others.push_str(",userxattr");
    }
    // With short relative names, 128 layers fit into the options. Any further layers are named by descriptors.
    env::set_current_dir(&record.layers_dir)?;
    let mut options = format!("lowerdir={},{others}", lower.join(":"));
    let opened: Vec<File>;
    if options.len() + ",volatile".len() > OPTIONS_MAX_BYTES {
        opened = lower.iter().map(File::open).collect::<io::Result<_>>()?;
        let numbers: Vec<String> = opened.iter().map(|layer| layer.as_raw_fd().to_string()).collect();
        options = format!("lowerdir={},{others}", numbers.join(":"));
        env::set_current_dir("/proc/self/fd")?;
    }
    // A device can be opened only through `/dev`, which is the container's own. A device node anywhere else returns
    // EACCES, with or without the device cgroup.
    let flags = if record.options.privileged { MountFlags::empty() } else { MountFlags::NODEV };
    let mounted = if record.options.durable {
        mount_with(dir, flags, &options)
    } else {
        // With `volatile`, the unmount does not sync the files. Nobody needs them after a power cut.
        match mount_with(dir, flags, &format!("{options},volatile")) {
            Err(e) if e.raw_os_error() == Some(nix::libc::EINVAL) => mount_with(dir, flags, &options),
            volatile => volatile,
        }
    };
    env::set_current_dir("/")?;
    mounted
}

/// The lower directories, highest first and without duplicates, which overlayfs refuses (ELOOP). Builders write the same empty
/// layer for each step that changes nothing. Only the highest of equal layers is kept, because it hides the others.
fn lower(layers: &[String]) -> io::Result<Vec<&str>> {
    let mut seen = BTreeSet::new();
    let layers = layers.iter().rev().map(String::as_str).filter(|layer| seen.insert(*layer));
    let lower: Vec<&str> = layers.chain([MOUNT_POINTS]).collect();
    if lower.len() > LOWER_MAX {
        let (has, most) = (lower.len() - 1, LOWER_MAX - 1);
        return Err(io::Error::other(format!("the image has {has} different layers, and the limit is {most}")));
    }
    Ok(lower)
}

/// Completes the root file system with what the layers lack. It runs only once, because later the files are the container's.
pub(crate) fn complete(record: &Record, dir: &Dir, ids: &Ids) -> io::Result<()> {
    let layers: Vec<PathBuf> = record.layers.iter().map(|layer| record.layers_dir.join(layer)).collect();
    implied::inherit(&layers, &dir.at("rootfs"), ids)?;
    make_own_files(&dir.at("rootfs"))
}

/// Unmounts the root file system. This must happen before the container's end is reported, or the next start could
/// mount the same directories a second time.
pub(crate) fn unmount(dir: &Dir) -> io::Result<()> {
    Ok(rustix::mount::unmount(dir.at("rootfs"), UnmountFlags::DETACH)?)
}

fn mount_with(dir: &Dir, flags: MountFlags, options: &str) -> io::Result<()> {
    let options = CString::new(options).map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
    mount("overlay", dir.at("rootfs"), "overlay", flags, options.as_c_str())?;
    Ok(())
}

/// Escapes the characters that separate overlayfs options: `,`, `:` and `\`.
fn escape(path: &Path) -> io::Result<String> {
    let text = path.to_str().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a path is not UTF-8"))?;
    Ok(text.chars().fold(String::new(), |mut out, c| {
        if matches!(c, ',' | ':' | '\\') {
            out.push('\\');
        }
        out.push(c);
        out
    }))
}

/// Reads a file inside `root`. Returns an empty text if there is none. Symbolic links cannot lead outside.
pub(crate) fn read_small(root: &Path, path: &str) -> io::Result<String> {
    match open_inside(root, Path::new(path), OFlags::PATH) {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(String::new()),
        found => read_plain(&found?),
    }
}

/// Reads a file that was only looked up, if it is an ordinary one. A supervisor is outside the container's device filter, and
/// merely opening a device or reading `/proc/kmsg` has effects on the host.
pub(crate) fn read_plain(found: &OwnedFd) -> io::Result<String> {
    let (about, mut bytes) = (fstat(found)?, Vec::new());
    if FileType::from_raw_mode(about.st_mode).is_file() && fstatfs(found)?.f_type != PROC_SUPER_MAGIC {
        let file = File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path_of(found))?;
        file.take(SMALL_FILE_MAX_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A path that leads to an open file.
pub(crate) fn path_of(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens a path inside `root`. Symbolic links cannot lead outside.
pub(crate) fn open_inside(root: &Path, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
    let root = openat2(CWD, root, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::empty())?;
    let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let open = || openat2(&root, path, flags | OFlags::CLOEXEC, Mode::empty(), inside);
    // The kernel gives up at a `..` if anything on the host was mounted or renamed meanwhile.
    Ok(iter::repeat_with(open).take(OPEN_TRIES).find(|it| !matches!(it, Err(Errno::AGAIN))).unwrap_or_else(open)?)
}

/// Runs `enter` and then `work` on a new thread, which may change its root and its mount namespace.
pub(crate) fn inside<T: Send>(
    enter: impl FnOnce() -> io::Result<()> + Send,
    work: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    let apart = || {
        unshare(CloneFlags::CLONE_FS)?;
        enter()?;
        work()
    };
    thread::scope(|scope| scope.spawn(apart).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Enters a mount namespace, at its root. Only a thread of [`inside`] may do that.
#[expect(clippy::disallowed_methods, reason = "the thread is its own, and ends afterwards")]
pub(crate) fn enter_mounts(namespace: &File) -> io::Result<()> {
    Ok(setns(namespace, CloneFlags::CLONE_NEWNS)?)
}

/// The root of a running container. `/proc/PID/root` is another directory once the process has called chroot(2).
pub(crate) fn of_running(pid: i32) -> io::Result<File> {
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    inside(|| enter_mounts(&namespace), || File::options().read(true).custom_flags(nix::libc::O_PATH).open("/"))
}
