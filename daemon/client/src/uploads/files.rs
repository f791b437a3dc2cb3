//! Packs a file or a directory of this machine for a sent mount.
//!
//! The digest depends only on names, contents, link targets and whether a file is executable or private. So a fresh checkout
//! deploys nothing.

use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use shoal_archive::{Content, Entry, Kind, Writer};
use shoal_common::upload::{Digest, SENT_ENTRY};
use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, BufWriter},
    os::unix::{ffi::OsStrExt as _, fs::PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::image::LocalImage;

const MAX_BYTES: u64 = 256 << 20;
const MAX_FILES: usize = 100_000;
/// In a layer, a file with this prefix deletes another one (OCI image specification, "Whiteouts").
const WHITEOUT: &[u8] = b".wh.";

/// Where other mounts go below a sent directory, by their relative paths. The runtime cannot create those in a read-only
/// mount, so the archive has them.
pub type MountPoints = BTreeMap<PathBuf, MountPoint>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountPoint {
    File,
    Directory,
}

/// What becomes of one path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    Unsent,
    Public,
    /// Only the container's user may read it, if it is a file.
    Private,
}

/// It gets each path relative to what is packed, a directory before all in it.
pub type Choose<'a> = &'a mut dyn FnMut(&Path, &Metadata) -> io::Result<Choice>;

/// Returns an image with one layer, and the digest that it has as an upload. This blocks.
pub fn pack_files(path: &Path, points: &MountPoints, choose: Choose<'_>) -> io::Result<(Digest, LocalImage)> {
    let dir = tempfile::tempdir()?;
    let (layer, stand_ins) = (dir.path().join("layer"), dir.path().join("points"));
    for (below, point) in points {
        let stand_in = stand_ins.join(below);
        fs::create_dir_all(if *point == MountPoint::File {
            stand_in.parent().unwrap_or(&stand_ins)
        } else {
            &stand_in
        })?;
        if !stand_in.exists() {
            File::create(stand_in)?;
        }
    }
    write(path, &stand_ins, choose, BufWriter::new(File::create(&layer)?))?;
    let mut sha256 = IoWrapper(Sha256::new());
    io::copy(&mut File::open(&layer)?, &mut sha256)?;
    let config = format!(r#"{{"rootfs":{{"type":"layers","diff_ids":["{}"]}}}}"#, Digest(sha256.0.finalize().into()));
    Ok((Digest(Sha256::digest(&config).into()), LocalImage::new(config.into(), vec![layer], Arc::new(dir))?))
}

/// Whatever `stand_ins` has and `root` lacks is added.
fn write(root: &Path, stand_ins: &Path, choose: Choose<'_>, to: impl io::Write) -> io::Result<()> {
    // Only the root may be reached through a link, as with a bind mount.
    let about = fs::metadata(root)?;
    let mut waiting = vec![(root.to_owned(), PathBuf::from(SENT_ENTRY), choose(Path::new(""), &about)?, about)];
    let (mut archive, mut files, mut bytes) = (Writer::new(to), 0, 0);
    while let Some((path, name, choice, about)) = waiting.pop() {
        (files, bytes) = (files + 1, bytes + if about.is_file() { about.len() } else { 0 });
        if files > MAX_FILES || bytes > MAX_BYTES {
            let limit = format!("it has more than the limit of {} MiB or {MAX_FILES} files", MAX_BYTES >> 20);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("{limit}: put them into the image")));
        }
        let mut add = || {
            let entry = entry(&path, name.clone(), &about, choice)?;
            if about.is_dir() {
                let (below, mut inside) = (PathBuf::from_iter(name.iter().skip(1)), BTreeMap::new());
                for it in fs::read_dir(stand_ins.join(&below)).into_iter().flatten() {
                    let it = it?;
                    inside.insert(it.file_name(), (it.path(), Choice::Public, it.metadata()?));
                }
                for it in fs::read_dir(&path)?.filter(|_| !path.starts_with(stand_ins)) {
                    let it = it?;
                    let about = it.metadata()?;
                    let choice = choose(&below.join(it.file_name()), &about)?;
                    inside.extend((choice != Choice::Unsent).then(|| (it.file_name(), (it.path(), choice, about))));
                }
                let inside = inside.into_iter().rev();
                waiting.extend(inside.map(|(own, (path, choice, about))| (path, name.join(own), choice, about)));
            }
            if about.is_file() { archive.append_file(&entry, &File::open(&path)?) } else { archive.append(&entry) }
        };
        add().map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    }
    archive.finish()
}

fn entry(path: &Path, name: PathBuf, about: &Metadata, choice: Choice) -> io::Result<Entry> {
    if name.file_name().is_some_and(|name| name.as_bytes().starts_with(WHITEOUT)) {
        return Err(io::Error::other("a name that begins with .wh. cannot be sent"));
    }
    let (kind, is_executable) = match about.file_type() {
        kind if kind.is_dir() => (Kind::Directory, true),
        kind if kind.is_file() => (Kind::File(Content::whole(about.len())), about.permissions().mode() & 0o111 != 0),
        kind if kind.is_symlink() => (Kind::Symlink(fs::read_link(path)?), true),
        _ => return Err(io::Error::other("a socket, a FIFO or a device cannot be sent")),
    };
    let readers = if about.is_file() && choice == Choice::Private { 0o700 } else { 0o777 };
    let mode = readers & if is_executable { 0o555 } else { 0o444 };
    Ok(Entry { path: name, kind, owner: (0, 0), mode, modified: Default::default(), extended: Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs::Permissions, os::unix::fs::symlink};

    fn digest(files: &[(&str, &str, u32)]) -> io::Result<Digest> {
        let dir = tempfile::tempdir()?;
        symlink("/etc", dir.path().join("link"))?;
        for (name, content, mode) in files {
            fs::write(dir.path().join(name), content)?;
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(*mode))?;
        }
        pack_files(dir.path(), &[("b".into(), MountPoint::File)].into(), &mut |_, _| Ok(Choice::Public))
            .map(|(digest, _)| digest)
    }

    #[test]
    fn the_digest_follows_the_content_and_not_the_checkout() -> io::Result<()> {
        let first = digest(&[("a", "1", 0o644), ("b", "2", 0o755)])?;
        assert_eq!(digest(&[("b", "2", 0o700), ("a", "1", 0o600)])?, first);
        for other in [("a", "3", 0o644), ("c", "1", 0o644), ("a", "1", 0o755)] {
            assert_ne!(digest(&[other, ("b", "2", 0o755)])?, first, "{other:?}");
        }
        assert_eq!(digest(&[])?, digest(&[("b", "", 0o644)])?, "a missing mount point is added");
        assert!(digest(&[(".wh.a", "", 0o644)]).is_err_and(|error| error.to_string().contains(".wh.a")));
        Ok(())
    }
}
