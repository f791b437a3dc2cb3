//! Both ends of `shoal cp`: files to a tar archive, and back. The rules for paths are those of `docker cp`.

use std::{
    fs::{self, File},
    io::{self, BufRead, Read as _, Write},
    mem::ManuallyDrop,
    os::unix::{ffi::OsStrExt as _, fs::OpenOptionsExt as _},
    path::Path,
};
use tar::{Builder, Header};

use crate::{Owners, PATH_MAX_BYTES, extract};

/// Writes a file or directory under its base name, or only the content of a directory if the path ends with `/.`. Leaves
/// out sockets, pipes and devices.
pub fn pack(path: &Path, follow_link: bool, mut to: impl Write) -> io::Result<()> {
    let is_content = path.as_os_str().as_bytes().ends_with(b"/.");
    let name = path.file_name().filter(|_| !is_content).map_or(Path::new("."), Path::new);
    let place = if follow_link { &path.canonicalize().map_err(about(path))? } else { path };
    let kind = fs::symlink_metadata(place).map_err(about(path))?;
    if !(kind.is_file() || kind.is_dir() || kind.is_symlink()) {
        return Err(about(path)(io::Error::other("pipes, sockets and devices are not copied")));
    }
    // A builder writes the end marker when it is dropped. After an error, that would make the archive look complete.
    let mut archive = ManuallyDrop::new(Builder::new(&mut to));
    archive.follow_symlinks(false);
    add(&mut *archive, place, name)?;
    archive.finish()?;
    to.flush()
}

fn add(archive: &mut Builder<impl Write>, place: &Path, name: &Path) -> io::Result<()> {
    if name.as_os_str().len() > PATH_MAX_BYTES {
        return Err(io::Error::other(format!("a path has more than {PATH_MAX_BYTES} bytes")));
    }
    let metadata = match fs::symlink_metadata(place) {
        // A running program has removed the file since it was listed.
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(about(place))?,
    };
    if metadata.is_file() {
        let flags = (rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW).bits().cast_signed();
        let file = File::options().read(true).custom_flags(flags).open(place).map_err(about(place))?;
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        // The data must have the size in the header, even if the file grows or shrinks meanwhile.
        return archive.append_data(&mut header, name, file.chain(io::repeat(0)).take(metadata.len()));
    }
    if metadata.is_dir() || metadata.is_symlink() {
        archive.append_path_with_name(place, name).map_err(about(place))?;
    }
    if metadata.is_dir() {
        let below: io::Result<Vec<_>> =
            fs::read_dir(place).and_then(|all| all.map(|one| Ok(one?.file_name())).collect());
        let mut below = below.map_err(about(place))?;
        below.sort();
        below.iter().try_for_each(|one| add(archive, &place.join(one), &name.join(one)))?;
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
pub struct Unpack {
    /// If this is false, the files belong to the user of this process.
    pub keep_owners: bool,
    /// Whether [`pack`] wrote the archive. Its one file or directory then takes the name of the destination, unless the
    /// destination is an existing directory.
    pub is_one_file: bool,
}

impl Unpack {
    /// Unpacks with the guards of [`extract()`].
    pub fn unpack(self, archive: impl BufRead, to: &Path) -> io::Result<()> {
        let owners = if self.keep_owners { Owners::OfArchive } else { Owners::ThisUser };
        if to.is_dir() {
            return extract(archive, to, owners, |_| Ok(()));
        }
        let no_directory = || about(to)(io::Error::new(io::ErrorKind::NotFound, "there is no such directory"));
        if !self.is_one_file {
            return Err(no_directory());
        }
        if to.exists() && !to.is_file() {
            return Err(about(to)(io::Error::other("it is neither a directory nor a regular file")));
        }
        // The old file stays until its replacement is complete.
        let place = to.canonicalize().or_else(|_| std::path::absolute(to))?;
        let beside = tempfile::tempdir_in(place.parent().ok_or_else(no_directory)?).map_err(|e| match e.kind() {
            io::ErrorKind::NotFound => no_directory(),
            kind => about(to)(kind.into()),
        })?;
        let (inside, mut first) = (beside.path().join("new"), None);
        fs::create_dir(&inside)?;
        extract(archive, &inside, owners, |entry| {
            first.get_or_insert_with(|| entry.path.clone());
            Ok(())
        })?;
        let new =
            inside.join(first.ok_or_else(|| io::Error::other("the archive is empty"))?.file_name().unwrap_or_default());
        if !new.is_dir() && to.as_os_str().as_bytes().ends_with(b"/") {
            return Err(no_directory());
        }
        match fs::rename(&new, &place) {
            // A mounted file, such as `/etc/hosts`, cannot be replaced.
            Err(e) if e.kind() == io::ErrorKind::ResourceBusy => fs::copy(&new, &place).map(drop),
            renamed => renamed,
        }
        .map_err(about(to))
    }
}

fn about(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |e| io::Error::new(e.kind(), format!("{}: {e}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_mean_what_they_mean_to_docker() {
        for (from, to, then) in [
            ("dir/a", "new", Some("new")),
            ("dir/a", "old", Some("old")),
            ("dir/a", "there", Some("there/a")),
            ("dir/a", "new/", None),
            ("dir/a", "no/new", None),
            ("dir/a", "dir/pipe", None),
            ("dir/a", "dir/socket", None),
            ("dir", "new", Some("new/a")),
            ("dir", "new/", Some("new/a")),
            ("dir", "there", Some("there/dir/a")),
            ("dir/.", "there", Some("there/a")),
            ("dir/.", "new", Some("new/a")),
            ("dir", "old", None),
        ] {
            let root = tempfile::tempdir().unwrap();
            let at = |name: &str| root.path().join(name);
            ["dir", "there"].iter().for_each(|dir| fs::create_dir(at(dir)).unwrap());
            [("dir/a", "copied"), ("old", "old")].iter().for_each(|(file, text)| fs::write(at(file), text).unwrap());
            std::os::unix::net::UnixListener::bind(at("dir/socket")).unwrap();
            rustix::fs::mkfifoat(rustix::fs::CWD, at("dir/pipe"), rustix::fs::Mode::RUSR).unwrap();
            let mut archive = Vec::new();
            pack(&at(from), false, &mut archive).unwrap();
            let done = Unpack { keep_owners: false, is_one_file: true }.unpack(&archive[..], &at(to));
            assert_eq!(done.is_ok(), then.is_some(), "{from} to {to}: {done:?}");
            let (file, text) = then.map_or(("old", "old"), |file| (file, "copied"));
            assert_eq!(fs::read_to_string(at(file)).unwrap(), text, "{from} to {to}");
        }
    }

    #[test]
    fn a_huge_extended_header_or_name_is_refused_before_it_is_read() {
        use tar::EntryType::{GNULongLink, GNULongName, XHeader};
        let to = tempfile::tempdir().unwrap();
        let refusal = |archive: &mut dyn BufRead| {
            Unpack { keep_owners: false, is_one_file: false }.unpack(archive, to.path()).unwrap_err().to_string()
        };
        let mut header = Header::new_gnu();
        for kind in [XHeader, GNULongName, GNULongLink] {
            header.set_entry_type(kind);
            header.set_size(1 << 40);
            header.set_cksum();
            let refusal = refusal(&mut &header.as_bytes()[..]);
            assert_eq!(refusal, "an extended header or long name has 1099511627776 bytes, and the limit is 1048576");
        }
        let mut archive = Builder::new(Vec::new());
        archive.append_data(&mut Header::new_gnu(), "a/".repeat(2500) + "a", io::empty()).unwrap();
        assert_eq!(refusal(&mut &archive.into_inner().unwrap()[..]), "a name has 5001 bytes, and the limit is 4096");
    }
}
