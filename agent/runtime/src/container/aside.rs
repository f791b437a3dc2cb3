//! Moves unreadable files aside and reports them. They are never deleted: a person or another version of this program
//! may be able to read them. If the disk returns an error, the content is unknown. Then the file stays where it is, and
//! is read again later.
//!
//! On disk: `DATA/set-aside/containers/ID.unreadable-TIME` (the whole directory of a container, with a file `why`) and
//! `DATA/set-aside/images/NAME.unreadable-TIME`.

use shoal_rt::durable;
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use crate::{Error, SetAside};

/// The part that [`durable::set_aside_in`] adds to names.
const MARK: &str = ".unreadable-";

/// The file with the reason, in the directory of a container that was set aside.
const WHY: &str = "why";

/// Moves the directory of a container to `dir`.
pub(crate) fn container(dir: &Path, container: &Path, why: &str) -> Result<SetAside, Error> {
    let path = durable::set_aside_in(container, dir).map_err(Error::Durable)?;
    // The reason is also logged, so a failure to write this file does not matter.
    let _ = fs::write(path.join(WHY), why);
    tracing::error!(from = %container.display(), to = %path.display(), why, "a container cannot be read: its files were set aside");
    Ok(SetAside { path, why: why.to_owned() })
}

/// Renames a file within its directory.
pub(crate) fn in_place(file: &Path, why: &str) -> Result<(), Error> {
    let path = durable::set_aside(file).map_err(Error::Durable)?;
    tracing::error!(from = %file.display(), to = %path.display(), why, "a file cannot be read: it was set aside");
    Ok(())
}

/// Lists the set-aside containers in `dir`, by ID. If several have the same ID, the latest counts.
pub(crate) fn containers(dir: &Path) -> Result<BTreeMap<String, SetAside>, Error> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(e) => return Err(Error::file("read", dir)(e)),
    };
    let mut paths = Vec::new();
    for entry in entries {
        paths.push(entry.map_err(Error::file("read", dir))?.path());
    }
    paths.sort();
    let one = |path: PathBuf| {
        let (id, _) = path.file_name()?.to_str()?.rsplit_once(MARK)?;
        let why = fs::read_to_string(path.join(WHY))
            .unwrap_or_else(|_| "see the daemon's log from when they were set aside".to_owned());
        Some((id.to_owned(), SetAside { path, why }))
    };
    Ok(paths.into_iter().filter_map(one).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_set_aside_are_found_by_id_and_never_overwritten() {
        let host = tempfile::tempdir().unwrap();
        let aside = host.path().join("set-aside");
        assert!(containers(&aside).unwrap().is_empty());
        for n in 0..3 {
            let dir = host.path().join("task-7");
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join("data"), n.to_string()).unwrap();
            container(&aside, &dir, &format!("reason {n}")).unwrap();
            assert!(!dir.exists());
        }
        assert_eq!(fs::read_dir(&aside).unwrap().count(), 3);
        let found = containers(&aside).unwrap();
        let [(id, set_aside)] = found.iter().collect::<Vec<_>>()[..] else { panic!("{found:?}") };
        assert_eq!((id.as_str(), set_aside.why.as_str()), ("task-7", "reason 2"));
        assert_eq!(fs::read_to_string(set_aside.path.join("data")).unwrap(), "2");
        assert!(set_aside.to_string().contains(set_aside.path.to_str().unwrap()));
    }
}
