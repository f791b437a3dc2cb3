//! Removes images: first their names, then the files that no name and no container needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use super::{Images, is_layer_name, tags::ImageId};
use crate::{Error, Space, StoredImage};
use shoal_common::Reference;

/// A file that reserves disk space, so that a removal can write the table of names on a full disk before it frees anything.
const SPARE: &str = "spare";
/// This is enough for a table of about a thousand names.
const SPARE_BYTES: u64 = 256 << 10;

/// Files of removed images. Dropping this deletes them from disk, which can take a while.
#[derive(Debug)]
pub struct Swept {
    files: tempfile::TempDir,
    /// This field is dropped after the files, when there is space again.
    _spare: Spare,
}

/// Dropping this creates the file [`SPARE`].
#[derive(Debug)]
struct Spare(PathBuf);

impl Drop for Spare {
    fn drop(&mut self) {
        let has_room = self.0.parent().is_some_and(|dir| Space::of(dir).is_ok_and(|space| !space.is_exhausted()));
        if has_room && let Ok(file) = fs::File::options().create(true).append(true).open(&self.0) {
            // Not every file system can reserve space. The next removal tries again.
            let _ = rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, SPARE_BYTES);
        }
    }
}

impl Images {
    /// Removes a name. Refused if it is the last name of an image in `used`, which maps image IDs to a container that
    /// uses them. Images without a name are moved aside. The caller must drop the result when it holds no lock.
    pub fn remove(&self, reference: &str, used: &BTreeMap<String, String>) -> Result<Swept, Error> {
        let gone = || Error::NoSuchImage(reference.to_owned());
        let image = self.resolve(reference)?.ok_or_else(gone)?;
        {
            let _writing = self.0.writing.lock();
            self.use_spare();
            let mut tags = self.tags();
            let mut next = tags.clone();
            let named = reference.parse::<Reference>().ok().map(|r| r.canonical()).filter(|n| tags.has_name(n));
            match named {
                Some(name) => next.remove_name(&name),
                None => next.remove_names_of(&image.id),
            }
            let last = !next.ids().any(|id| id.as_str() == image.id);
            if last && let Some(container) = used.get(&image.id) {
                return Err(Error::ImageInUse { image: reference.to_owned(), container: container.clone() });
            }
            next.write(&self.0.dir)?;
            *tags = next;
        }
        self.sweep(used)
    }

    /// Removes all names of these images, but skips those that are used, are `needed`, or have changed since they were
    /// listed. Returns the IDs of the removed images. Otherwise it works like [`Self::remove`].
    pub fn remove_unused(
        &self,
        images: &[StoredImage],
        used: &BTreeMap<String, String>,
        needed: impl FnOnce() -> Vec<String>,
    ) -> Result<(Vec<String>, Swept), Error> {
        let mut removed = Vec::new();
        {
            let _writing = self.0.writing.lock();
            self.use_spare();
            let mut tags = self.tags();
            let needed: BTreeSet<&str> = needed().iter().filter_map(|r| Some(tags.resolve(r)?.as_str())).collect();
            let mut next = tags.clone();
            for StoredImage { id, references, is_loaded, used_at_ms, .. } in images {
                let is_same = tags.names_of(id).eq(references)
                    && self.0.provenance.is_loaded(id) == *is_loaded
                    && self.0.provenance.used_at_ms(id) == *used_at_ms;
                if is_same && !used.contains_key(id) && !needed.contains(id.as_str()) {
                    next.remove_names_of(id);
                    removed.push(id.clone());
                }
            }
            if next != *tags {
                next.write(&self.0.dir)?;
                *tags = next;
            }
        }
        Ok((removed, self.sweep(used)?))
    }

    /// Moves aside all images that have no name and no container. Their names were removed, or given to other images.
    pub fn sweep(&self, used: &BTreeMap<String, String>) -> Result<Swept, Error> {
        let pins = self.0.writing.lock();
        self.use_spare();
        let swept = Swept { files: self.tmp()?, _spare: Spare(self.0.dir.join(SPARE)) };
        let tags = self.tags();
        let ids: BTreeSet<&str> = tags.ids().map(ImageId::as_str).chain(used.keys().map(String::as_str)).collect();
        let mut layers = BTreeSet::new();
        for id in &ids {
            match self.image(id) {
                Ok(image) => layers.extend(image.layers),
                // The image's configuration is missing or damaged, so its layers are unknown. Keep all layers.
                Err(e) => {
                    tracing::warn!(image = id, error = %e, "cannot read an image in use; deleting no images");
                    return Ok(swept);
                }
            }
        }
        let aside = |dir: &Path, goes: &dyn Fn(&str) -> bool| -> Result<(), Error> {
            for entry in fs::read_dir(dir).map_err(Error::file("read", dir))?.flatten() {
                let path = entry.path();
                if entry.file_name().to_str().is_some_and(goes) {
                    // The directory is moved before it is deleted, so that a layer in the store is always complete.
                    fs::rename(&path, swept.files.path().join(entry.file_name()))
                        .map_err(Error::file("remove", path))?;
                }
            }
            Ok(())
        };
        if !self.is_missing_a_configuration() {
            // Files whose names this store did not choose are left alone.
            for dir in [self.0.dir.join("configs")].iter().chain(&self.0.provenance.dirs()) {
                aside(dir, &|id| ImageId::parse(id).is_some() && !ids.contains(id))?;
            }
            aside(&self.layers_dir(), &|layer| is_layer_name(layer) && !layers.contains(layer) && !pins.has(layer))?;
            self.0.layer_bytes.lock().retain(|layer, _| layers.contains(layer));
        }
        Ok(swept)
    }

    /// Whether the configuration of an image was set aside. Then it is unknown which layers that image needs.
    fn is_missing_a_configuration(&self) -> bool {
        let is_one = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with("sha256:");
        let found = fs::read_dir(&self.0.aside).into_iter().flatten().flatten().any(is_one);
        if found {
            tracing::warn!(
                set_aside = %self.0.aside.display(),
                "no layer is deleted while the configuration of an image is set aside: put it back or delete it"
            );
        }
        found
    }

    /// Frees the spare space if the disk is full.
    fn use_spare(&self) {
        if self.space().is_ok_and(|space| space.free_bytes < SPARE_BYTES) {
            // The spare file may be gone already.
            let _ = fs::remove_file(self.0.dir.join(SPARE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::ids::Ids;

    /// Adds an image of one layer, as a pull does.
    fn pull(images: &Images, name: &str) -> String {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_uid(0);
        header.set_gid(0);
        header.set_mode(0o644);
        header.set_size(0);
        tar.append_data(&mut header, name, std::io::empty()).unwrap();
        let _incoming = images.incoming();
        let diff_id = images.add_layer(tar.into_inner().unwrap().as_slice(), None).unwrap();
        let rootfs = serde_json::json!({ "type": "layers", "diff_ids": [diff_id] });
        let config = serde_json::json!({ "architecture": "amd64", "os": "linux", "rootfs": rootfs });
        images.add_image(&[name.parse().unwrap()], config.to_string().as_bytes()).unwrap();
        diff_id
    }

    fn open(dir: &Path) -> Images {
        Images::open(dir.join("images"), &dir.join("aside"), Ids::read().unwrap()).unwrap()
    }

    #[test]
    fn an_image_stays_if_the_decision_to_remove_it_is_out_of_date() {
        let dir = tempfile::tempdir().unwrap();
        let images = open(dir.path());
        let names = ["unused", "started", "assigned", "loaded", "renamed"];
        for name in names {
            pull(&images, name);
        }
        let chosen = images.inventory(&BTreeMap::new()).unwrap();
        let id = |name| images.inspect(name).unwrap().id;
        let config = |name| fs::read(dir.path().join("images/configs").join(id(name))).unwrap();
        images.add_loaded(&["loaded".parse().unwrap()], &config("loaded")).unwrap();
        images.add_image(&["other".parse().unwrap()], &config("renamed")).unwrap();
        let (unused, used) = (id("unused"), [(id("started"), "task-1".to_owned())].into());
        let (removed, _) = images.remove_unused(&chosen, &used, || vec!["assigned".to_owned()]).unwrap();
        assert_eq!(removed, [unused]);
        assert_eq!(names.map(|name| images.resolve(name).unwrap().is_some()), [false, true, true, true, true]);
    }

    #[test]
    fn a_pull_keeps_the_layers_that_it_has_looked_up_and_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let images = open(dir.path());
        let [base, _other] = ["base", "other"].map(|name| pull(&images, name));
        let layers = || fs::read_dir(images.layers_dir()).unwrap().count();
        let incoming = images.incoming();
        assert!(images.has_layer(&base));
        drop(images.remove_unused(&images.inventory(&BTreeMap::new()).unwrap(), &BTreeMap::new(), Vec::new).unwrap());
        assert!(layers() == 1 && images.has_layer(&base));
        drop(incoming);
        drop(images.sweep(&BTreeMap::new()).unwrap());
        assert_eq!(layers(), 0);
    }
}
