//! The table of mounts, proc_pid_mountinfo(5).

use rustix::mount::{UnmountFlags, unmount};
use std::{ffi::OsStr, fs, io, os::unix::ffi::OsStrExt as _, path::PathBuf};

/// A line of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct MountEntry {
    pub id: u64,
    pub point: PathBuf,
    /// The type, such as `ext4`.
    pub file_system: String,
}

impl MountEntry {
    /// The mounts of a table, in its order.
    pub fn parse_all(table: &[u8]) -> Vec<Self> {
        table.split(|b| *b == b'\n').filter_map(Self::parse).collect()
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.split(|b| *b == b' ');
        let id = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let point = unescaped(fields.nth(3)?);
        // A hyphen ends the optional fields.
        let file_system = fields.skip_while(|field| *field != b"-").nth(1)?;
        Some(Self { id, point, file_system: String::from_utf8_lossy(file_system).into_owned() })
    }
}

/// Spaces and similar characters appear as a backslash and three octal digits.
fn unescaped(mut rest: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let Some((first, after)) = rest.split_first() {
        let octal = after.get(..3).and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        let escaped = octal.filter(|_| *first == b'\\');
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &after[3..] } else { after };
    }
    OsStr::from_bytes(&bytes).into()
}

/// Detaches the mounts whose lines are not UTF-8, because libcontainer could not read the table. If there are any, it first calls
/// `leave`, after which the process must have a mount namespace of its own.
pub(crate) fn hide_unreadable(leave: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let table = fs::read("/proc/self/mountinfo")?;
    if str::from_utf8(&table).is_ok() {
        return Ok(());
    }
    leave()?;
    let unreadable = table.split(|b| *b == b'\n').rev().filter(|line| str::from_utf8(line).is_err());
    for MountEntry { point, .. } in unreadable.filter_map(MountEntry::parse) {
        // If one stays, libcontainer reports it.
        let _ = unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_may_contain_blanks_and_any_byte() {
        let table =
            b"36 35 98:0 / /a\\040b rw - ext3 /dev/root rw\n37 36 0:1 / /\xff rw shared:3 master:1 - tmpfs t rw\n";
        let entry = |id, point: &[u8], file_system: &str| MountEntry {
            id,
            point: OsStr::from_bytes(point).into(),
            file_system: file_system.to_owned(),
        };
        assert_eq!(MountEntry::parse_all(table), [entry(36, b"/a b", "ext3"), entry(37, b"/\xff", "tmpfs")]);
    }
}
