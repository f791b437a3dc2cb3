//! Named volumes: directories that outlive containers, and file systems that are mounted for them.
//!
//! The volume `data` is the directory `data`. `.about/data` has the options with which it was created, and is valid
//! only while the directory exists. Releases before level 3 did not write it. `.removed` lists the volume instances
//! that users have removed recently, so that the managers can tell them from lost ones.

mod backing;
mod disk;
mod fill;
mod hidden;
mod search;
pub(crate) mod sent;
pub(crate) mod subpath;
mod written;

use serde::{Deserialize, Serialize};
use shoal_common::{
    data::VolumeInstanceId,
    inventory::Inventory,
    name::Labels,
    service::{Backing, VolumeName, VolumeOptions},
};
use shoal_image::{ids::Ids, layer};
use shoal_rt::{durable, json};
use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use crate::{Error, container::record::now_ms};

pub(crate) use backing::{attach, mount_shared, try_mount, unmount_shared};
pub(crate) use disk::lacks_disk;
pub(crate) use fill::{copy_aside, fill};
pub(crate) use hidden::first_hidden;
pub(crate) use search::{search, search_top};
pub(crate) use shoal_image::layer::pack_volume as export;
pub(crate) use written::{Filled, is_written};

/// Where a new volume is filled before its content is moved into place, and where volumes go to be deleted.
const ASIDE: &str = ".aside";
const ABOUT: &str = ".about";
const REMOVED: &str = ".removed";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    /// The volume's path on this host.
    pub path: PathBuf,
    /// The containers that mount the volume, whether they run or not.
    pub used_by: Vec<String>,
    pub about: AboutVolume,
}

/// What is recorded about a volume when it is created.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboutVolume {
    /// The file system behind the volume, or `None` for a plain directory of this host.
    pub backing: Option<Backing>,
    pub labels: Labels,
    pub created_at_ms: u64,
    /// The id of this instance of the volume. It is `None` only while the record cannot be read or written.
    #[serde(default)]
    pub copy: Option<VolumeInstanceId>,
}

impl AboutVolume {
    fn new(backing: Option<Backing>, labels: Labels) -> Self {
        Self { backing, labels, created_at_ms: now_ms(), copy: Some(VolumeInstanceId(rand::random())) }
    }
}

/// Checks the name of a volume, which is also the name of its directory.
pub(crate) fn check(name: &str) -> Result<(), Error> {
    name.parse::<VolumeName>().map(drop).map_err(|_| Error::VolumeName(name.to_owned()))
}

/// What is recorded about each volume, by name.
pub type Volumes = BTreeMap<String, AboutVolume>;

/// Creates the directory of all volumes, and deletes what an earlier daemon had moved aside. Returns the volumes.
pub(crate) fn open(dir: &Path) -> Result<Volumes, Error> {
    let aside = dir.join(ASIDE);
    match fs::remove_dir_all(&aside) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(Error::file("empty", aside)(e)),
        Ok(()) | Err(_) => {}
    }
    let records = dir.join(ABOUT);
    fs::create_dir_all(&records).map_err(Error::file("create the directory", records))?;
    let described = |name: String| {
        let about = about(dir, &name).map(|about| with_id(dir, &name, about)).unwrap_or_else(|error| {
            // No container can use the volume until its options can be read.
            tracing::warn!(volume = name, %error, "the options of a volume cannot be read");
            AboutVolume::default()
        });
        if let Err(error) = disk::note(dir, &name) {
            tracing::warn!(volume = name, %error, "cannot record whether a volume has a disk of its own");
        }
        (name, about)
    };
    Ok(names(dir)?.into_iter().map(described).collect())
}

/// Gives an id to a volume that an earlier release created without one.
fn with_id(dir: &Path, name: &str, about: AboutVolume) -> AboutVolume {
    if about.copy.is_some() {
        return about;
    }
    let identified = AboutVolume { copy: Some(VolumeInstanceId(rand::random())), ..about.clone() };
    match json::write(&dir.join(ABOUT).join(name), &identified) {
        Ok(()) => identified,
        Err(error) => {
            tracing::warn!(volume = name, %error, "cannot store the id of a volume; the next start tries again");
            about
        }
    }
}

pub(crate) fn remove_label(dir: &Path, known: &mut Volumes, name: &str, key: &str) -> Result<(), Error> {
    let Some(mut about) = known.get(name).cloned() else { return Ok(()) };
    about.labels.remove(key);
    json::write(&dir.join(ABOUT).join(name), &about)?;
    known.insert(name.to_owned(), about);
    Ok(())
}

/// Gives each volume whose record can be read a new id.
pub(crate) fn replace_ids(dir: &Path, known: &mut Volumes, ids: &[[VolumeInstanceId; 2]]) -> Result<(), Error> {
    for (name, about) in known {
        if let Some([_, new]) = ids.iter().find(|[old, _]| about.copy == Some(*old)) {
            about.copy = Some(*new);
            json::write(&dir.join(ABOUT).join(name), about)?;
        }
    }
    Ok(())
}

/// Reads the volume instances that users have removed, oldest first. If the list is lost, their slots wait for data
/// that is gone, and their status says so.
pub(crate) fn removed(dir: &Path) -> Vec<VolumeInstanceId> {
    json::read(&dir.join(REMOVED), "the removed volumes").ok().flatten().unwrap_or_default()
}

pub(crate) fn note_removed(dir: &Path, removed: &mut Vec<VolumeInstanceId>, copy: VolumeInstanceId) {
    removed.push(copy);
    removed.drain(..removed.len().saturating_sub(Inventory::REMOVED_MAX));
    // The write may fail, because users remove volumes when the disk is full. The list in memory still reaches the
    // managers.
    if let Err(error) = json::write(&dir.join(REMOVED), removed) {
        tracing::warn!(%error, "cannot record the removal of a volume");
    }
}

/// The id of a volume, as the disk has it now. `None` if there is no such volume.
pub(crate) fn instance_of(dir: &Path, name: &str) -> Result<Option<VolumeInstanceId>, Error> {
    check(name)?;
    if dir.join(name).is_dir() && !lacks_disk(dir, name) { Ok(about(dir, name)?.copy) } else { Ok(None) }
}

/// Unpacks an archive into a temporary directory, and syncs it.
pub(crate) fn unpack(dir: &Path, name: &str, archive: impl io::Read, ids: &Ids) -> Result<tempfile::TempDir, Error> {
    check_absent(dir, name)?;
    let aside = aside(dir).map_err(Error::file("create a directory in", dir))?;
    let root = make_directory(aside.path(), name)?;
    let failed = |source| Error::Import { volume: name.to_owned(), source };
    layer::unpack_volume(archive, &root, ids).map_err(failed)?;
    fs::File::open(&root).and_then(|root| Ok(rustix::fs::syncfs(root)?)).map_err(failed)?;
    Ok(aside)
}

/// Turns the result of [`unpack`] into a volume. The caller must prevent concurrent creations.
pub(crate) fn adopt(dir: &Path, name: &str, unpacked: &Path, labels: Labels) -> Result<AboutVolume, Error> {
    take_in(dir, name, &unpacked.join(name), labels)
}

/// Turns a directory into a new volume. The caller must prevent concurrent creations.
pub(crate) fn take_in(dir: &Path, name: &str, from: &Path, labels: Labels) -> Result<AboutVolume, Error> {
    check_absent(dir, name)?;
    let about = AboutVolume::new(None, labels);
    move_in(dir, from, name, &about).map(|()| about)
}

/// Whether a directory can be renamed into that of the volumes. The kernel compares the mounts before it looks for the
/// source, so the attempt needs none.
pub(crate) fn is_beside(dir: &Path, other: &Path) -> bool {
    let tried = fs::rename(other.with_file_name(".nothing"), dir.join(".nothing"));
    tried.is_err_and(|error| error.kind() != io::ErrorKind::CrossesDevices)
}

/// Makes a directory the volume of this name. Returns false if there is one already.
pub(crate) fn put(
    dir: &Path,
    from: &Path,
    name: &str,
    about: &AboutVolume,
    known: &mut Volumes,
) -> Result<bool, Error> {
    if dir.join(name).exists() {
        return Ok(false);
    }
    move_in(dir, from, name, about)?;
    known.insert(name.to_owned(), about.clone());
    Ok(true)
}

/// The record comes first, because it counts only once the directory exists.
fn move_in(dir: &Path, from: &Path, name: &str, about: &AboutVolume) -> Result<(), Error> {
    json::write(&dir.join(ABOUT).join(name), about)?;
    let moved = fs::rename(from, dir.join(name)).and_then(|()| fs::File::open(dir)?.sync_all());
    moved.map_err(Error::file("create the volume", dir.join(name)))
}

fn check_absent(dir: &Path, name: &str) -> Result<(), Error> {
    check(name)?;
    if dir.join(name).exists() { Err(Error::VolumeExists(name.to_owned())) } else { Ok(()) }
}

/// Reads the record of a volume. It is empty if an older release created the volume.
pub(crate) fn about(dir: &Path, name: &str) -> Result<AboutVolume, Error> {
    Ok(json::read(&dir.join(ABOUT).join(name), "a volume")?.unwrap_or_default())
}

/// Refuses options that an existing volume does not have. Without options, any volume of this name fits.
pub(crate) fn check_options(dir: &Path, name: &str, wanted: &VolumeOptions) -> Result<(), Error> {
    check(name)?;
    let Some(wanted) = wanted.backing.as_ref().filter(|_| dir.join(name).exists()) else { return Ok(()) };
    let has = about(dir, name)?.backing;
    if has.as_ref() == Some(wanted) {
        return Ok(());
    }
    let (has, wanted) = match has.as_ref().map(written) {
        Some(has) if has == written(wanted) => ("one value of o".to_owned(), "another".to_owned()),
        has => (has.unwrap_or_else(|| "none".to_owned()), written(wanted)),
    };
    Err(Error::VolumeDiffers { volume: name.to_owned(), has, wanted })
}

/// Formats the options without `o`, which may contain a password.
fn written(backing: &Backing) -> String {
    format!("type={}, device={}", backing.kind, backing.device)
}

/// Creates a volume, unless it exists. Returns its record if it is new. The caller must prevent concurrent creations.
pub(crate) fn make(dir: &Path, name: &str, options: &VolumeOptions) -> Result<Option<AboutVolume>, Error> {
    check_options(dir, name, options)?;
    let mut new = None;
    if !dir.join(name).exists() {
        let VolumeOptions { backing, labels, .. } = options.clone();
        let about = AboutVolume::new(backing, labels);
        json::write(&dir.join(ABOUT).join(name), &about)?;
        // The directory must be durable before the managers learn of it. After a power cut, they would otherwise wait
        // for a volume that no longer exists.
        durable::create_dir(&dir.join(name)).map_err(Error::Durable)?;
        new = Some(about);
    }
    disk::note(dir, name)?;
    mount_shared(dir, name)?;
    Ok(new)
}

pub(crate) fn make_directory(dir: &Path, name: &str) -> Result<PathBuf, Error> {
    let path = dir.join(name);
    fs::create_dir_all(&path).map_err(Error::file("create the volume", &path))?;
    Ok(path)
}

/// The names of all volumes, sorted.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(Error::file("read", dir))? {
        let entry = entry.map_err(Error::file("read", dir))?;
        names.extend(entry.file_name().into_string().ok().filter(|name| check(name).is_ok()));
    }
    names.sort();
    Ok(names)
}

/// Moves a volume aside. Dropping the result deletes it from disk. The data of a separate file system is not deleted.
pub(crate) fn remove(dir: &Path, name: &str) -> Result<tempfile::TempDir, Error> {
    check(name)?;
    let path = dir.join(name);
    unmount_shared(dir, name)?;
    let aside = aside(dir).map_err(Error::file("create a directory in", dir))?;
    match fs::rename(&path, aside.path().join(name)) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Err(Error::NoSuchVolume(name.to_owned())),
        Err(e) => return Err(Error::file("remove the volume", path)(e)),
    }
    forget(dir, name).map(|()| aside)
}

/// Removes the record of a volume whose directory is gone.
pub(crate) fn forget(dir: &Path, name: &str) -> Result<(), Error> {
    disk::forget(dir, name)?;
    let about = dir.join(ABOUT).join(name);
    match fs::remove_file(&about) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::file("remove", about)(e)),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn aside(dir: &Path) -> io::Result<tempfile::TempDir> {
    let aside = dir.join(ASIDE);
    fs::create_dir_all(&aside)?;
    tempfile::tempdir_in(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backed(kind: &str, device: &str) -> VolumeOptions {
        let backing = Backing { kind: kind.into(), device: device.into(), options: String::new() };
        VolumeOptions { backing: Some(backing), ..VolumeOptions::default() }
    }

    #[test]
    fn a_volume_of_an_earlier_release_gets_an_id_and_keeps_it() {
        let host = tempfile::tempdir().unwrap();
        let dir = host.path();
        for name in ["bare", "described", ABOUT] {
            make_directory(dir, name).unwrap();
        }
        let earlier = r#"{"backing":null,"labels":{"tier":"db"},"created_at_ms":7}"#;
        fs::write(dir.join(ABOUT).join("described"), earlier).unwrap();
        let first = open(dir).unwrap();
        assert!(first["bare"].copy.is_some() && first["bare"].copy != first["described"].copy);
        assert_eq!((first["described"].created_at_ms, first["described"].labels.len()), (7, 1));
        assert_eq!(open(dir).unwrap(), first);
        fs::remove_dir(dir.join("bare")).unwrap();
        assert_eq!(instance_of(dir, "bare").unwrap(), None);
        assert_ne!(make(dir, "bare", &VolumeOptions::default()).unwrap().unwrap().copy, first["bare"].copy);
    }

    #[test]
    fn a_volume_keeps_the_options_that_it_was_created_with() {
        let host = tempfile::tempdir().unwrap();
        let dir = host.path().join("volumes");
        open(&dir).unwrap();
        let nfs = backed("nfs", ":/a");
        make(&dir, "v", &nfs).unwrap();
        make(&dir, "plain", &VolumeOptions::default()).unwrap();
        assert_eq!(about(&dir, "v").unwrap().backing, nfs.backing);
        for (name, options, fits) in [
            ("v", &nfs, true),
            ("v", &VolumeOptions::default(), true),
            ("v", &backed("nfs", ":/b"), false),
            ("plain", &nfs, false),
            ("new", &nfs, true),
        ] {
            assert_eq!(check_options(&dir, name, options).is_ok(), fits, "{name} {options:?}");
        }
        let error = check_options(&dir, "v", &backed("nfs", ":/b")).unwrap_err().to_string();
        assert!(error.contains("device=:/a") && error.contains("device=:/b"), "{error}");
        // A new volume of the same name may have other options.
        drop(remove(&dir, "v").unwrap());
        make(&dir, "v", &backed("nfs", ":/b")).unwrap();
        assert_eq!(names(&dir).unwrap(), ["plain", "v"]);
    }
}
