//! Lists the files that a stack of layers shows below a directory, without mounting it.

use rustix::fs::lgetxattr;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use super::tree::is_whiteout;
use crate::files::ids::Ids;

/// All but directories, by their paths in the image, each with its place in a layer.
pub type Listing = BTreeMap<PathBuf, PathBuf>;

/// `layers` begins with the lowest. No symbolic link is followed, so there is nothing below one.
pub(crate) fn below(layers: &[PathBuf], directory: &Path, ids: &Ids) -> io::Result<Listing> {
    let (mut listing, opaque) = (Listing::new(), ids.overlay_attribute("opaque"));
    for layer in layers {
        let mut pending = vec![(PathBuf::from("/"), layer.clone())];
        while let Some((path, place)) = pending.pop() {
            let inode = fs::symlink_metadata(&place)?;
            listing.remove(&path);
            if !inode.is_dir() || lgetxattr(&place, &opaque, &mut [0][..]).is_ok() {
                let hidden = listing.range(path.clone()..).map(|(it, _)| it).take_while(|it| it.starts_with(&path));
                Vec::from_iter(hidden.cloned()).iter().for_each(|it| drop(listing.remove(it)));
            }
            if inode.is_dir() {
                for entry in fs::read_dir(&place)? {
                    let entry = entry?;
                    let path = path.join(entry.file_name());
                    let matters = path.starts_with(directory) || directory.starts_with(&path);
                    pending.extend(matters.then(|| (path, entry.path())));
                }
            } else if !is_whiteout(&inode) && !directory.starts_with(&path) {
                listing.insert(path, place);
            }
        }
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_higher_layer_replaces_and_hides_the_files_of_a_lower_one() {
        let dir = tempfile::tempdir().unwrap();
        let script = "mkdir -p 0/lib/sub 0/bin 1/lib; touch 0/lib/a 0/lib/b 0/lib/gone 0/lib/sub/c 0/bin/sh 1/lib/b; \
                      mknod 1/lib/gone c 0 0; ln -s / 1/lib/sub";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&dir).status().unwrap().success());
        let layers = ["0", "1"].map(|it| dir.path().join(it));
        let expected = [("/lib/a", "0/lib/a"), ("/lib/b", "1/lib/b"), ("/lib/sub", "1/lib/sub")];
        let expected = Listing::from(expected.map(|(path, place)| (path.into(), dir.path().join(place))));
        assert_eq!(below(&layers, Path::new("/lib"), &Ids::all()).unwrap(), expected);
    }
}
