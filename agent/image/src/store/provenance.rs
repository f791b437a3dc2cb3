//! Where each image came from, and when it was last used. Only an image that can be pulled again is garbage collected.
//!
//! On disk: the files `pulled/ID` and `loaded/ID`. An image may have both. The modification time of `pulled/ID` is the image's
//! last use. That file holds `REPOSITORY@DIGEST` of the last pull, or nothing.

use parking_lot::Mutex;
use shoal_common::Reference;
use shoal_rt::durable;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use super::tags::Tags;
use crate::Error;

const PULLED: &str = "pulled";
const LOADED: &str = "loaded";

/// How long a pulled image waits for its first container before it may be collected.
const FRESH_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Registry,
    /// The image was loaded or imported. This host may have the only copy.
    Archive,
}

#[derive(Debug)]
pub(crate) struct Provenance {
    dir: PathBuf,
    /// The time of the pull, for each image that no container has used since.
    fresh: Mutex<BTreeMap<String, Instant>>,
}

impl Provenance {
    pub(crate) fn open(dir: &Path, tags: &Tags) -> Result<Self, Error> {
        let this = Self { dir: dir.to_owned(), fresh: Mutex::default() };
        let had_loaded = dir.join(LOADED).exists();
        for path in this.dirs() {
            fs::create_dir_all(&path).map_err(Error::file("create the directory", &path))?;
        }
        if !had_loaded {
            // Earlier releases marked pulls only. An image with names in several repositories may have been loaded too.
            in_several_repositories(tags).try_for_each(|id| this.mark_loaded(id))?;
        }
        Ok(this)
    }

    /// The directories with files that are named by the IDs of images.
    pub(crate) fn dirs(&self) -> [PathBuf; 2] {
        [PULLED, LOADED].map(|part| self.dir.join(part))
    }

    /// Records the source of an image, before the image gets its name. `is_known` says that it has a name already.
    pub(crate) fn note(&self, id: &str, source: Source, is_known: bool) -> Result<(), Error> {
        match source {
            Source::Archive => self.mark_loaded(id),
            Source::Registry => {
                let mark = self.pulled_mark(id);
                if is_known && !mark.exists() {
                    // An earlier release has loaded the image without marking it.
                    self.mark_loaded(id)?;
                }
                let mut fresh = self.fresh.lock();
                fresh.retain(|_, since| since.elapsed() < FRESH_FOR);
                fresh.insert(id.to_owned(), Instant::now());
                fs::write(&mark, "").map_err(Error::file("write", mark))
            }
        }
    }

    /// Records that a container has used the image until now.
    pub(crate) fn note_used(&self, id: &str) {
        self.fresh.lock().remove(id);
        // A loaded image has no such file. Any other failure only lets the image be collected earlier than others.
        let _ = File::open(self.pulled_mark(id)).and_then(|mark| mark.set_modified(SystemTime::now()));
    }

    /// Records the digest of a pull, after [`Self::note`]. A failure only loses a detail of `image inspect`.
    pub(crate) fn note_digest(&self, id: &str, name: &str) {
        let _ = fs::write(self.pulled_mark(id), name);
    }

    pub(crate) fn digest(&self, id: &str) -> Option<Reference> {
        fs::read_to_string(self.pulled_mark(id)).ok()?.parse().ok().filter(|name: &Reference| name.digest().is_some())
    }

    /// The path of the file that marks an image as pulled from a registry.
    pub(crate) fn pulled_mark(&self, id: &str) -> PathBuf {
        self.dir.join(PULLED).join(id)
    }

    /// Whether the image was loaded or imported. If the mark cannot be read, the answer is yes.
    pub(crate) fn is_loaded(&self, id: &str) -> bool {
        !self.pulled_mark(id).exists() || self.dir.join(LOADED).join(id).try_exists().unwrap_or(true)
    }

    pub(crate) fn is_fresh(&self, id: &str) -> bool {
        self.fresh.lock().get(id).is_some_and(|since| since.elapsed() < FRESH_FOR)
    }

    /// When a pulled image was last pulled or used. For other images, this is 0.
    pub(crate) fn used_at_ms(&self, id: &str) -> u64 {
        let at = fs::metadata(self.pulled_mark(id)).and_then(|mark| mark.modified()).unwrap_or(UNIX_EPOCH);
        u64::try_from(at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    }

    fn mark_loaded(&self, id: &str) -> Result<(), Error> {
        durable::replace(&self.dir.join(LOADED).join(id), b"").map_err(Error::Durable)
    }
}

fn in_several_repositories(tags: &Tags) -> impl Iterator<Item = &str> {
    let mut repositories: BTreeMap<&str, BTreeSet<(String, String)>> = BTreeMap::new();
    for (name, id) in tags.iter() {
        let repository = name.parse().map(|r: Reference| (r.host().to_owned(), r.repository().to_owned()));
        repositories.entry(id.as_str()).or_default().extend(repository.ok());
    }
    repositories.into_iter().filter(|(_, of)| of.len() > 1).map(|(id, _)| id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::tags::ImageId;

    #[test]
    fn an_image_that_was_ever_loaded_counts_as_loaded() {
        use Source::{Archive, Registry};
        let dir = tempfile::tempdir().unwrap();
        let marks = Provenance::open(dir.path(), &Tags::default()).unwrap();
        for (id, sources, is_loaded) in [
            ("a", &[Registry, Registry][..], false),
            ("b", &[Archive], true),
            ("c", &[Archive, Registry], true),
            ("d", &[Registry, Archive], true),
        ] {
            sources.iter().enumerate().for_each(|(n, source)| marks.note(id, *source, n > 0).unwrap());
            assert_eq!(marks.is_loaded(id), is_loaded, "{sources:?}");
        }
        assert!(marks.is_fresh("a") && !marks.is_fresh("b"));
        marks.note_used("a");
        assert!(!marks.is_fresh("a"));
    }

    #[test]
    fn what_an_earlier_release_may_have_loaded_counts_as_loaded() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(PULLED)).unwrap();
        let [loaded, pulled, both] = ["1", "2", "3"].map(|config| ImageId::of(config.as_bytes()));
        let mut tags = Tags::default();
        for (name, id) in [("a:1", &loaded), ("b:1", &pulled), ("b:2", &pulled), ("b:3", &both), ("c:1", &both)] {
            tags.set(format!("registry.example/{name}"), id.clone());
        }
        for id in [&pulled, &both] {
            fs::write(dir.path().join(PULLED).join(id.as_str()), "").unwrap();
        }
        let marks = Provenance::open(dir.path(), &tags).unwrap();
        marks.note(loaded.as_str(), Source::Registry, true).unwrap();
        assert_eq!([loaded, pulled, both].map(|id| marks.is_loaded(id.as_str())), [true, false, true]);
    }
}
