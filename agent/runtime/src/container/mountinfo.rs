//! The table of mounts, proc_pid_mountinfo(5).

use rustix::mount::{UnmountFlags, unmount};
use std::{ffi::OsStr, fs, io, os::unix::ffi::OsStrExt as _, path::PathBuf};

/// The mount point in a line of the table. Spaces and similar characters appear as a backslash and three octal digits.
pub fn mount_point(line: &[u8]) -> Option<PathBuf> {
    let (mut bytes, mut rest) = (Vec::new(), line.split(|b| *b == b' ').nth(4)?);
    while let Some((first, after)) = rest.split_first() {
        let octal = after.get(..3).and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        let escaped = octal.filter(|_| *first == b'\\');
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &after[3..] } else { after };
    }
    Some(OsStr::from_bytes(&bytes).into())
}

/// Detaches the mounts whose lines are not UTF-8, because libcontainer could not read the table. If there are any, it first calls
/// `leave`, after which the process must have a mount namespace of its own.
pub(crate) fn hide_unreadable(leave: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let table = fs::read("/proc/self/mountinfo")?;
    if str::from_utf8(&table).is_ok() {
        return Ok(());
    }
    leave()?;
    for point in table.split(|b| *b == b'\n').rev().filter(|line| str::from_utf8(line).is_err()).filter_map(mount_point)
    {
        // If one stays, libcontainer reports it.
        let _ = unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    }
    Ok(())
}
