//! The owner, mode, time and extended attributes of a file. Layers, root file systems and volumes all set them here,
//! because the system calls must come in one order, or some attributes are lost.

use rustix::{
    fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lsetxattr, utimensat},
    io::Errno,
};
use std::{
    collections::BTreeMap,
    fs::{self, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, lchown},
    path::Path,
};

/// The kernel's limit for a value, and for the list of names: xattr(7).
const XATTR_MAX_BYTES: usize = 64 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attributes {
    /// The user and the group. `None` leaves them unchanged.
    pub owner: Option<(u32, u32)>,
    /// `None` for a symbolic link, which has no mode: chmod(2) would change the file that it leads to.
    pub mode: Option<u32>,
    pub modified: Timespec,
    pub extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Attributes {
    /// Reads the attributes of the file at `path`, which has this metadata. Does not follow a symbolic link.
    pub fn read(path: &Path, metadata: &Metadata, xattrs: Xattrs) -> io::Result<Self> {
        let mut buffer = vec![0; XATTR_MAX_BYTES];
        let names = match llistxattr(path, &mut buffer[..]) {
            Ok(length) => buffer[..length].to_vec(),
            Err(Errno::OPNOTSUPP) => Vec::new(),
            Err(e) => return Err(e.into()),
        };
        let mut extended = BTreeMap::new();
        for name in names.split(|byte| *byte == 0).filter(|name| xattrs.has(name)) {
            let length = lgetxattr(path, name, &mut buffer[..])?;
            extended.insert(name.to_vec(), buffer[..length].to_vec());
        }
        Ok(Self {
            owner: Some((metadata.uid(), metadata.gid())),
            mode: (!metadata.is_symlink()).then(|| metadata.mode() & 0o7777),
            modified: Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() },
            extended,
        })
    }

    /// Sets the owner first, because changing it clears a program's set-user-ID bit and capabilities. Sets the mode after the
    /// access control list, because setting that list changes the mode.
    pub fn apply(&self, path: &Path, xattrs: Xattrs) -> io::Result<()> {
        if let Some((uid, gid)) = self.owner {
            lchown(path, Some(uid), Some(gid))?;
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| xattrs.has(name)) {
            match lsetxattr(path, name.as_slice(), value, XattrFlags::empty()) {
                Ok(()) => {}
                // Skip an attribute that the file system or the type of file does not support, or that a user namespace may not
                // set.
                Err(Errno::OPNOTSUPP | Errno::PERM) if xattrs == Xattrs::OfImages || self.mode.is_none() => {}
                Err(e) => {
                    let name = String::from_utf8_lossy(name);
                    return Err(io::Error::new(e.kind(), format!("cannot set its attribute {name:?}: {e}")));
                }
            }
        }
        if let Some(mode) = self.mode {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        set_time(path, self.modified)
    }
}

/// Sets the access and modification times. Does not follow a symbolic link.
pub fn set_time(path: &Path, time: Timespec) -> io::Result<()> {
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// Which extended attributes are read and set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Xattrs {
    /// Capabilities of programs, access control lists, and user attributes. The others belong to the kernel or to this host.
    /// For example, `trusted.overlay.redirect` or `user.overlay.metacopy` would make overlayfs show files that are not in the
    /// image's layers.
    OfImages,
    /// All attributes that programs can store. They are the user's data, so it is an error if one cannot be set.
    OfVolumes,
}

impl Xattrs {
    fn has(self, name: &[u8]) -> bool {
        let begins = |prefix: &&str| name.starts_with(prefix.as_bytes());
        let is_any = |prefixes: &[&str]| prefixes.iter().any(begins);
        match self {
            _ if matches!(name, b"security.capability" | b"system.posix_acl_access" | b"system.posix_acl_default") => {
                true
            }
            Self::OfImages => is_any(&["user."]) && !is_any(&["user.overlay."]),
            // The attributes of security modules are left out, because they are valid only on the host that wrote them.
            Self::OfVolumes => {
                is_any(&["user.", "trusted.", "security."])
                    && !is_any(&["security.selinux", "security.SMACK64", "security.evm", "security.ima"])
            }
        }
    }
}
