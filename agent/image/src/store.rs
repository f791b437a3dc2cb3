//! The images on this host.
//!
//! On disk: `configs/sha256:…` (an image's configuration, named by its digest, which is the image's ID), `layers/SHORT`
//! (an unpacked layer, named by its diff ID), `tags.json` (names and their IDs). An image enters the table only after
//! everything that it needs was written and synced. So a power cut leaves no incomplete images.

pub(crate) mod cache;
mod flights;
mod free_space;
mod inventory;
mod load;
mod pins;
mod provenance;
pub(crate) mod pulls;
mod removal;
mod save;
mod summary;
mod tags;

pub use free_space::SpaceRequest;
pub use inventory::StoredImage;
pub use removal::Swept;
pub use summary::ImageSummary;

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    Error,
    error::blocking,
    files::{ids::Ids, space::Space, usage},
    layer,
    oci::{
        changes,
        config::{ImageConfig, RootFs},
        platform,
    },
};
use free_space::SpaceRequests;
use pins::{Addition, Pins};
use provenance::{Provenance, Source};
use pulls::Pulls;
use shoal_common::Reference;
use shoal_rt::{durable, json};
use tags::{ImageId, Tags, set_aside};

/// A complete image on this host.
#[derive(Debug, Clone)]
pub struct Image {
    /// The digest of the configuration: `sha256:…`.
    pub id: String,
    pub config: ImageConfig,
    /// The names of the layers' directories, lowest first.
    pub layers: Vec<String>,
}

/// The image store. Clones share the same store.
#[derive(Debug, Clone)]
pub struct Images(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    /// Where unreadable files are moved.
    aside: PathBuf,
    ids: Ids,
    /// The content of `tags.json`.
    tags: Mutex<Tags>,
    pulls: Pulls,
    provenance: Provenance,
    space_queue: SpaceRequests,
    /// The sizes of layers that were measured. A layer never changes.
    layer_bytes: Mutex<BTreeMap<String, u64>>,
    /// This is locked while files are moved into or out of the store.
    writing: Mutex<Pins>,
}

#[derive(Debug)]
pub(crate) struct Incoming(Images, Addition);

impl Drop for Incoming {
    fn drop(&mut self) {
        self.0.0.writing.lock().end(self.1);
    }
}

impl Images {
    /// Unreadable files are moved to `aside`.
    pub fn open(dir: PathBuf, aside: &Path, ids: Ids) -> Result<Self, Error> {
        for part in ["configs", "layers"] {
            let path = dir.join(part);
            fs::create_dir_all(&path).map_err(Error::file("create the directory", &path))?;
        }
        // An earlier daemon may have left files that it was writing when it ended.
        let tmp = dir.join("tmp");
        match fs::remove_dir_all(&tmp) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                return Err(Error::file("empty", tmp)(e));
            }
            Ok(()) | Err(_) => {}
        }
        fs::create_dir(&tmp).map_err(Error::file("create the directory", &tmp))?;
        let tags = Tags::open(&dir, aside, |id| is_whole(&dir, aside, id))?;
        Ok(Self(Arc::new(Inner {
            aside: aside.to_owned(),
            ids,
            provenance: Provenance::open(&dir, &tags)?,
            tags: Mutex::new(tags),
            pulls: Pulls::new(&dir),
            space_queue: SpaceRequests::default(),
            layer_bytes: Mutex::default(),
            writing: Mutex::default(),
            dir,
        })))
    }

    /// Finds the image with this name, or with an ID that starts with these digits (at least 12).
    pub fn resolve(&self, reference: &str) -> Result<Option<Image>, Error> {
        let id = self.tags().resolve(reference).cloned();
        if id.is_none() && !reference.starts_with("sha256:") {
            reference.parse::<Reference>()?;
        }
        id.map(|id| self.image(id.as_str())).transpose()
    }

    /// The configuration of an image on this host: its command, ports, volumes and the like, in `config.config`.
    pub fn inspect(&self, reference: &str) -> Result<Image, Error> {
        self.resolve(reference)?.ok_or_else(|| Error::NoSuchImage(reference.to_owned()))
    }

    pub(super) fn pulls(&self) -> &Pulls {
        &self.0.pulls
    }

    /// The path of the file that marks an image as pulled from a registry.
    pub(super) fn pulled_mark(&self, id: &str) -> PathBuf {
        self.0.provenance.pulled_mark(id)
    }

    /// How full the disk of the images is. It costs one system call.
    pub fn space(&self) -> Result<Space, Error> {
        Space::of(&self.0.dir).map_err(Error::file("measure the free space in", &self.0.dir))
    }

    /// Creates an image with one layer from the archive of a root file system.
    pub async fn import(
        &self,
        archive: impl Read + Send + 'static,
        reference: &str,
        changes: Vec<String>,
    ) -> Result<Image, Error> {
        let (this, reference) = (self.clone(), reference.parse::<Reference>()?);
        blocking("import an image", move || {
            let mut config = ImageConfig {
                architecture: platform::architecture().to_owned(),
                os: "linux".to_owned(),
                created: Some(shoal_rt::clock::now().rfc3339_seconds()),
                ..ImageConfig::default()
            };
            for change in &changes {
                changes::apply(&mut config.config, change)?;
            }
            let _incoming = this.incoming();
            let diff_id = this.add_layer(archive, None)?;
            config.rootfs = RootFs { kind: "layers".to_owned(), diff_ids: vec![diff_id] };
            let bytes = serde_json::to_vec(&config).expect("an image configuration can be put into JSON");
            this.add_loaded(&[reference], &bytes)
        })
        .await
    }

    /// Gives an image another name. An image that had this name loses it. The tagged image is no longer garbage collected,
    /// because no registry has it under this name.
    pub async fn tag(&self, image: &str, name: &str) -> Result<(), Error> {
        let (this, image, name) = (self.clone(), image.to_owned(), name.parse::<Reference>()?);
        if name.digest().is_some() {
            return Err(shoal_common::Invalid::new("tag", name, "a name without a digest").into());
        }
        blocking("tag an image", move || {
            let _writing = this.0.writing.lock();
            let mut tags = this.tags();
            let mut next = tags.clone();
            let id = tags.resolve(&image).cloned().ok_or(Error::NoSuchImage(image))?;
            this.0.provenance.note(id.as_str(), Source::Archive, true)?;
            next.set(name.canonical(), id);
            next.write(&this.0.dir)?;
            *tags = next;
            Ok(())
        })
        .await
    }

    pub(super) fn ids(&self) -> &Ids {
        &self.0.ids
    }

    pub(super) fn config_path(&self, id: &str) -> PathBuf {
        config_path(&self.0.dir, id)
    }

    /// Begins the addition of an image, and protects its layers from removal. The caller must hold the result from before the
    /// first lookup of a layer until the image has its name.
    pub(crate) fn incoming(&self) -> Incoming {
        Incoming(self.clone(), self.0.writing.lock().begin())
    }

    pub fn has(&self, id: &str) -> bool {
        self.tags().ids().any(|known| known.as_str() == id)
    }

    pub fn layers_dir(&self) -> PathBuf {
        self.0.dir.join("layers")
    }

    /// The files that the image has below a directory.
    pub fn files_below(&self, image: &Image, directory: &Path) -> io::Result<layer::listing::Listing> {
        let layers = Vec::from_iter(image.layers.iter().map(|layer| self.layers_dir().join(layer)));
        layer::listing::below(&layers, directory, self.ids())
    }

    /// A directory that is deleted when it is dropped.
    pub(crate) fn tmp(&self) -> Result<tempfile::TempDir, Error> {
        let dir = self.0.dir.join("tmp");
        tempfile::tempdir_in(&dir).map_err(Error::file("create a directory in", dir))
    }

    /// Whether the store has a layer. This pins the layer for all [`Incoming`] images.
    pub(crate) fn has_layer(&self, diff_id: &str) -> bool {
        let Some(name) = layer_name(diff_id) else { return false };
        self.0.writing.lock().pin(&name);
        self.layers_dir().join(name).is_dir()
    }

    /// Unpacks a layer, unless it exists. Returns its diff ID, and fails if that is not the expected one.
    pub(crate) fn add_layer(&self, archive: impl Read, expected: Option<&str>) -> Result<String, Error> {
        if let Some(diff_id) = expected.filter(|d| self.has_layer(d)) {
            return Ok(diff_id.to_owned());
        }
        let tmp = self.tmp()?;
        let root = tmp.path().join("layer");
        fs::create_dir(&root).map_err(Error::file("create the directory", &root))?;
        let diff_id = layer::unpack(archive, &root, expected.unwrap_or("of the import"), &self.0.ids)?;
        if let Some(expected) = expected.filter(|e| *e != diff_id) {
            return Err(Error::Digest { layer: expected.into(), expected: expected.into(), got: diff_id });
        }
        // The root directory of a layer becomes that of the container.
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(&root, mode).map_err(Error::file("set the mode of", &root))?;
        let dir = fs::File::open(&root).map_err(Error::file("open", &root))?;
        rustix::fs::syncfs(&dir).map_err(|e| Error::file("sync", &root)(e.into()))?;
        let name =
            layer_name(&diff_id).ok_or_else(|| Error::NotAnImage(format!("{diff_id} is not a sha256 digest")))?;
        let place = self.layers_dir().join(&name);
        let mut pins = self.0.writing.lock();
        pins.pin(&name);
        match fs::rename(&root, &place) {
            // Another task has just added the same layer.
            Err(_) if place.is_dir() => {}
            renamed => renamed.map_err(Error::file("move a layer to", &place))?,
        }
        Ok(diff_id)
    }

    /// Gives names to a pulled image whose layers are here.
    pub(crate) fn add_image(&self, names: &[Reference], config: &[u8]) -> Result<Image, Error> {
        self.add(names, config, Source::Registry)
    }

    /// Gives names to a loaded or imported image whose layers are here.
    pub(crate) fn add_loaded(&self, names: &[Reference], config: &[u8]) -> Result<Image, Error> {
        self.add(names, config, Source::Archive)
    }

    fn add(&self, names: &[Reference], config: &[u8], source: Source) -> Result<Image, Error> {
        let id = ImageId::of(config);
        let _writing = self.0.writing.lock();
        let parsed = serde_json::from_slice(config)
            .map_err(|e| Error::NotAnImage(format!("its configuration is damaged: {e}")))?;
        let image = whole(id.as_str().to_owned(), parsed)?;
        if let Some(layer) = image.layers.iter().find(|layer| !self.layers_dir().join(layer).is_dir()) {
            return Err(Error::NotAnImage(format!("it lacks layer {layer} of image {}", id.as_str())));
        }
        let path = config_path(&self.0.dir, id.as_str());
        durable::replace(&path, config).map_err(Error::Durable)?;
        let layers = self.layers_dir();
        fs::File::open(&layers).and_then(|d| d.sync_all()).map_err(Error::file("sync", &layers))?;
        self.0.provenance.note(id.as_str(), source, self.has(id.as_str()))?;
        let mut tags = self.tags();
        let mut next = tags.clone();
        names.iter().for_each(|name| next.set(name.canonical(), id.clone()));
        next.write(&self.0.dir)?;
        *tags = next;
        self.0.space_queue.note_taken();
        Ok(image)
    }

    /// The image with this full ID.
    pub fn image(&self, id: &str) -> Result<Image, Error> {
        read_image(&self.0.dir, id)
    }

    pub(super) fn layer_size(&self, layer: &str) -> u64 {
        if let Some(bytes) = self.0.layer_bytes.lock().get(layer) {
            return *bytes;
        }
        let dir = self.layers_dir().join(layer);
        let bytes = usage::content_bytes(&dir);
        let mut known = self.0.layer_bytes.lock();
        // Do not cache the size of a layer that was removed meanwhile: only a part of it was measured.
        if dir.is_dir() {
            known.insert(layer.to_owned(), bytes);
        }
        bytes
    }

    /// Records that a container has used the image until now.
    pub fn note_used(&self, id: &str) {
        self.0.provenance.note_used(id);
    }

    pub(super) fn dir(&self) -> &Path {
        &self.0.dir
    }

    pub(super) fn provenance(&self) -> &Provenance {
        &self.0.provenance
    }

    pub(super) fn space_queue(&self) -> &SpaceRequests {
        &self.0.space_queue
    }

    pub(super) fn tags(&self) -> MutexGuard<'_, Tags> {
        self.0.tags.lock()
    }
}

fn config_path(dir: &Path, id: &str) -> PathBuf {
    dir.join("configs").join(id)
}

fn read_image(dir: &Path, id: &str) -> Result<Image, Error> {
    let config: ImageConfig = json::read(&config_path(dir, id), "an image configuration")?
        .ok_or_else(|| Error::NoSuchImage(id.to_owned()))?;
    whole(id.to_owned(), config)
}

/// Checks that everything is here that containers of this image need. If not, returns what is wrong; the image then
/// loses its name, and can be pulled again.
fn is_whole(dir: &Path, to: &Path, id: &ImageId) -> Result<(), String> {
    let image = read_image(dir, id.as_str()).map_err(|e| match e {
        Error::Json(shoal_rt::json::Error::Garbled { path, source, .. }) => {
            let why = format!("its configuration is damaged: {source}");
            if let Err(e) = set_aside(to, &path, &why) {
                tracing::error!(image = id.as_str(), error = %e, "a damaged image configuration stays where it is");
            }
            why
        }
        e => e.to_string(),
    })?;
    match image.layers.iter().find(|layer| !dir.join("layers").join(layer).is_dir()) {
        Some(layer) => Err(format!("its layer {layer} is missing")),
        None => Ok(()),
    }
}

fn whole(id: String, config: ImageConfig) -> Result<Image, Error> {
    let name = |d: &String| layer_name(d).ok_or_else(|| Error::NotAnImage(format!("{d} is not a sha256 digest")));
    let layers = config.rootfs.diff_ids.iter().map(name).collect::<Result<_, _>>()?;
    Ok(Image { id, config, layers })
}

/// The first 128 bits of the digest, in 26 characters. With names of this length, the mount options for 128 layers fit
/// into one page.
fn layer_name(diff_id: &str) -> Option<String> {
    let hex = diff_id.strip_prefix("sha256:").filter(|hex| hex.len() == 64)?;
    let bytes = data_encoding::HEXLOWER.decode(hex.as_bytes()).ok()?;
    Some(data_encoding::BASE32_NOPAD.encode(&bytes[..16]).to_ascii_lowercase())
}

fn is_layer_name(name: &str) -> bool {
    name.len() == LAYER_NAME_BYTES && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'2'..=b'7'))
}

/// 128 bits in base 32.
const LAYER_NAME_BYTES: usize = 26;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_128_layers_fit_into_a_page() {
        let name = layer_name(&layer::digest(b"x")).unwrap();
        assert!((name.len() + 1) * 128 < 3500, "{name}");
        assert!(is_layer_name(&name) && !is_layer_name("lost+found") && !is_layer_name(&name[1..]));
    }
}
