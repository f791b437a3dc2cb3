//! Finds a change between two images that a volume would hide.

use rustix::fs::{OFlags, readlinkat};
use shoal_image::layer::listing::Listing;
use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use crate::container::rootfs::{open_inside, path_of};

/// Opens an inode itself, so a link leads nowhere, and a pipe or a device does nothing.
const INODE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW);

/// A file that `new` has changed or added since `old`, and that the volume at `at` does not have in that form.
pub(crate) fn first_hidden(volume: &Path, at: &Path, old: &Listing, new: &Listing) -> io::Result<Option<PathBuf>> {
    let open = |place: &Path| File::options().read(true).custom_flags(INODE.bits().cast_signed()).open(place);
    for (path, place) in new.iter().filter(|(path, place)| old.get(*path) != Some(*place)) {
        let (wanted, Ok(inside)) = (open(place)?, path.strip_prefix(at)) else { continue };
        let others =
            [old.get(path).map(|it| open(it)).transpose()?, open_inside(volume, inside, INODE).ok().map(File::from)];
        if !others.iter().flatten().try_fold(false, |is_found, it| io::Result::Ok(is_found || is_same(&wanted, it)?))? {
            return Ok(Some(path.clone()));
        }
    }
    Ok(None)
}

fn is_same(a: &File, b: &File) -> io::Result<bool> {
    let (inode, other) = (a.metadata()?, b.metadata()?);
    if (inode.file_type(), inode.len()) != (other.file_type(), other.len()) {
        return Ok(false);
    }
    if inode.is_symlink() {
        return Ok(readlinkat(a, "", Vec::new())? == readlinkat(b, "", Vec::new())?);
    }
    if !inode.is_file() {
        return Ok(true);
    }
    let (mut a, b, mut theirs) = (BufReader::new(File::open(path_of(a))?), File::open(path_of(b))?, Vec::new());
    loop {
        let ours = a.fill_buf()?;
        let bytes = ours.len();
        theirs.clear();
        (&b).take(bytes as u64).read_to_end(&mut theirs)?;
        if ours != theirs || bytes == 0 {
            return Ok(ours == theirs);
        }
        a.consume(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn only_what_the_image_has_changed_and_the_volume_lacks_is_hidden() {
        for (script, is_hidden) in [
            ("echo 1 >old; echo 1 >new; echo edited >v/f", false),
            ("echo 1 >old; echo 1 >new", false),
            ("echo 1 >old; echo 2 >new; echo 2 >v/f", false),
            ("echo 1 >old; echo 2 >new; echo 1 >v/f", true),
            ("echo 2 >new", true),
            ("echo 2 >new; ln -s $PWD/new v/f", true),
            ("ln -s a old; ln -s b new; ln -s a v/f", true),
            ("ln -s a old; ln -s a new", false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let script = format!("mkdir v; {script}");
            assert!(Command::new("sh").args(["-ec", &script]).current_dir(&dir).status().unwrap().success());
            let [old, new] = ["old", "new"].map(|name| {
                let place = Some(dir.path().join(name)).filter(|it| it.symlink_metadata().is_ok());
                Listing::from_iter(place.map(|place| ("/lib/f".into(), place)))
            });
            let found = first_hidden(&dir.path().join("v"), Path::new("/lib"), &old, &new).unwrap();
            assert_eq!(found.is_some(), is_hidden, "{script}");
        }
    }
}
