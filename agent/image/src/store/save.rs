//! Writes images as `docker save` does.
//!
//! The store has only unpacked layers. Packed again, they have the same files, but other digests. So a saved image has another
//! ID than the original.

use serde_json::Value;
use shoal_common::Reference;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufWriter, Read, Write},
};
use tar::{Builder, Header};

use shoal_archive::images::DockerManifest;

use super::{Image, Images};
use crate::{
    Error,
    error::blocking,
    layer::{self, Hashing},
};

impl Images {
    /// Writes the images that `names` refer to, by reference or by ID. An image that is given by its ID is saved
    /// without a name.
    pub async fn save(&self, names: Vec<String>, to: impl Write + Send + 'static) -> Result<(), Error> {
        let this = self.clone();
        blocking("save an image", move || {
            // This pins the layers while they are saved.
            let _incoming = this.incoming();
            let mut images: BTreeMap<String, (Image, Vec<String>)> = BTreeMap::new();
            for name in &names {
                let image = this.inspect(name)?;
                if !image.config.rootfs.diff_ids.iter().all(|layer| this.has_layer(layer)) {
                    return Err(Error::NoSuchImage(name.clone()));
                }
                let named = name.parse::<Reference>().ok().filter(|name| name.digest().is_none());
                let named = named.map(|name| name.canonical()).filter(|name| this.tags().has_name(name));
                images.entry(image.id.clone()).or_insert((image, Vec::new())).1.extend(named);
            }
            let tmp = this.tmp()?;
            let mut exporter = Exporter { store: &this, tmp: &tmp, archive: Builder::new(to), layers: BTreeMap::new() };
            exporter
                .all(images.into_values())
                .map_err(Error::file("save an image through the temporary directory", tmp.path()))
        })
        .await
    }
}

struct Exporter<'a, W: Write> {
    store: &'a Images,
    tmp: &'a tempfile::TempDir,
    archive: Builder<W>,
    /// The digests of the layers that the archive already has, by the names of their directories.
    layers: BTreeMap<String, String>,
}

impl<W: Write> Exporter<'_, W> {
    fn all(&mut self, images: impl Iterator<Item = (Image, Vec<String>)>) -> io::Result<()> {
        let mut manifests = Vec::new();
        for (image, names) in images {
            let digests: Vec<String> = image.layers.iter().map(|layer| self.layer(layer)).collect::<io::Result<_>>()?;
            let mut config: Value = serde_json::from_slice(&fs::read(self.store.config_path(&image.id))?)?;
            config["rootfs"]["diff_ids"] = digests.clone().into();
            let config = serde_json::to_vec(&config)?;
            let path = blob(&layer::digest(&config));
            self.file(&path, config.len() as u64, &config[..])?;
            let layers = digests.iter().map(|digest| blob(digest)).collect();
            manifests.push(DockerManifest { config: path, repo_tags: Some(names), layers: Some(layers) });
        }
        let manifests = serde_json::to_vec(&manifests)?;
        self.file("manifest.json", manifests.len() as u64, &manifests[..])?;
        self.archive.finish()?;
        self.archive.get_mut().flush()
    }

    /// Adds a layer. The archive needs its size and digest before its data, so the layer is written to a file first.
    fn layer(&mut self, name: &str) -> io::Result<String> {
        if let Some(digest) = self.layers.get(name) {
            return Ok(digest.clone());
        }
        let path = self.tmp.path().join("layer.tar");
        layer::pack_layer(&self.store.layers_dir().join(name), BufWriter::new(File::create(&path)?), self.store.ids())?;
        let digest = Hashing::new(File::open(&path)?).finish()?;
        self.file(&blob(&digest), path.metadata()?.len(), File::open(&path)?)?;
        self.layers.insert(name.to_owned(), digest.clone());
        Ok(digest)
    }

    fn file(&mut self, path: &str, bytes: u64, content: impl Read) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_size(bytes);
        header.set_mode(0o444);
        header.set_uid(0);
        header.set_gid(0);
        self.archive.append_data(&mut header, path, content)
    }
}

fn blob(digest: &str) -> String {
    format!("blobs/{}", digest.replace(':', "/"))
}
