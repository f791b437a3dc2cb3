//! A cgroup that limits the memory of one of Shoal's own processes. It is beside those of containers, and so outside of the
//! daemon's systemd unit.

use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use super::{ROOT, is_unified, limit_swap, oom_kills};

/// Creates the cgroup, and moves this process into it. It may not swap. After an error, the process is where it was.
pub fn enter_limited_cgroup(cgroup: &str, memory_bytes: u64) -> io::Result<()> {
    let root = memory_root();
    if !root.join("cgroup.procs").exists() {
        return Err(io::Error::other("this host has no cgroups for memory"));
    }
    let dir = root.join(cgroup.trim_start_matches('/'));
    fs::create_dir_all(&dir)?;
    let entered = limit(&root, &dir, memory_bytes)
        .and_then(|()| limit_swap(cgroup, memory_bytes, Some(memory_bytes)))
        .and_then(|()| write(&dir.join("cgroup.procs"), "0"));
    entered.inspect_err(|_| drop(fs::remove_dir(&dir)))
}

/// Removes the cgroups in `parent` whose names begin with `prefix`, unless they have a process. Returns whether the kernel had
/// killed a process in a removed one for lack of memory.
pub fn remove_empty_cgroups(parent: &str, prefix: &str) -> bool {
    let mut was_killed = false;
    for entry in fs::read_dir(memory_root().join(parent.trim_start_matches('/'))).into_iter().flatten().flatten() {
        if let Some(name) = entry.file_name().to_str().filter(|name| name.starts_with(prefix)) {
            let kills = oom_kills(&format!("{parent}/{name}"));
            was_killed |= fs::remove_dir(entry.path()).is_ok() && kills > 0;
        }
    }
    was_killed
}

fn memory_root() -> PathBuf {
    if is_unified() { ROOT.into() } else { Path::new(ROOT).join("memory") }
}

fn limit(root: &Path, dir: &Path, bytes: u64) -> io::Result<()> {
    let bytes = bytes.to_string();
    if !is_unified() {
        // Version 1 counts the buffers of sockets apart, and only once they have a limit. Some kernels lack the file.
        let _ = write(&dir.join("memory.kmem.tcp.limit_in_bytes"), &bytes);
        return write(&dir.join("memory.limit_in_bytes"), &bytes);
    }
    let above = Vec::from_iter(dir.ancestors().skip(1).take_while(|above| above.starts_with(root)));
    for above in above.into_iter().rev() {
        // If the controller stays off, so does the file below.
        let _ = write(&above.join("cgroup.subtree_control"), "+memory");
    }
    write(&dir.join("memory.max"), &bytes)
}

fn write(path: &Path, value: &str) -> io::Result<()> {
    let written = fs::File::options().write(true).open(path).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display())))
}
