//! What a file has besides its name, type and content. Layers, root file systems and volumes all set it here, because
//! only one order of the calls keeps all of it.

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
pub(crate) struct Attributes {
    /// User and group. `None` leaves them as they are.
    pub(crate) owner: Option<(u32, u32)>,
    /// `None` for a symbolic link, which has no mode: chmod(2) would change the file that it leads to.
    pub(crate) mode: Option<u32>,
    pub(crate) modified: Timespec,
    pub(crate) extended: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Attributes {
    /// Those of the file at `path`, which has this metadata. Does not follow a symbolic link.
    pub(crate) fn read(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        let mut buffer = vec![0; XATTR_MAX_BYTES];
        let names = match llistxattr(path, &mut buffer[..]) {
            Ok(length) => buffer[..length].to_vec(),
            Err(Errno::OPNOTSUPP) => Vec::new(),
            Err(e) => return Err(e.into()),
        };
        let mut extended = BTreeMap::new();
        for name in names.split(|byte| *byte == 0).filter(|name| is_kept(name)) {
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

    /// The owner comes first, because changing it clears the set-user-ID bit and the capabilities of a program. The mode
    /// follows the access control list, which changes it.
    pub(crate) fn give(&self, path: &Path) -> io::Result<()> {
        if let Some((uid, gid)) = self.owner {
            lchown(path, Some(uid), Some(gid))?;
        }
        for (name, value) in self.extended.iter().filter(|(name, _)| is_kept(name)) {
            match lsetxattr(path, name.as_slice(), value, XattrFlags::empty()) {
                // The file system or this type of file has none, or a user namespace may not set this one.
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::PERM) => {}
                Err(e) => return Err(e.into()),
            }
        }
        if let Some(mode) = self.mode {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        give_time(path, self.modified)
    }
}

/// Does not follow a symbolic link.
pub(crate) fn give_time(path: &Path, time: Timespec) -> io::Result<()> {
    let times = Timestamps { last_access: time, last_modification: time };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

/// The extended attributes that an image may set: capabilities of programs, access control lists, and user attributes.
/// The others belong to the kernel or to this host. For example, `trusted.overlay.redirect` or `user.overlay.metacopy`
/// would make overlayfs show files that are not in the image's layers.
fn is_kept(name: &[u8]) -> bool {
    matches!(name, b"security.capability" | b"system.posix_acl_access" | b"system.posix_acl_default")
        || (name.starts_with(b"user.") && !name.starts_with(b"user.overlay."))
}
