//! Pulls images from registries.

use shoal_common::Reference;
use std::{
    fs::{self, File},
    path::Path,
    sync::Mutex,
};

use super::{
    bounds::{JSON_MAX_BYTES, check_disk},
    config::ImageConfig,
    layer::Hashing,
    login::{Login, Logins},
    manifest::Descriptor,
    remote::Remote,
    store::{Image, Images},
    turns::Turns,
};
use crate::{Error, locked::lock};

/// The largest layer that is downloaded, in bytes as sent, compressed or not.
const BLOB_MAX_BYTES: u64 = 64 << 30;

/// What the pulls of one store share.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    fetching: Turns,
    logins: Mutex<Option<Logins>>,
}

impl Pulls {
    pub(super) fn new(_store: &Path) -> Self {
        Self::default()
    }
}

impl Images {
    /// Returns the image. Pulls it only if it is not on this host.
    pub async fn ensure(&self, reference: &str) -> Result<Image, Error> {
        if let Some(image) = self.resolve(reference)? {
            return Ok(image);
        }
        let pulled = async {
            match self.resolve(reference)? {
                Some(image) => Ok(image),
                None => self.pull(reference).await,
            }
        };
        self.pulls().fetching.take(reference.parse::<Reference>()?.canonical(), pulled).await
    }

    /// Pulls what the registry currently has under this name.
    pub async fn pull(&self, reference: &str) -> Result<Image, Error> {
        let parsed: Reference = reference.parse()?;
        let _incoming = self.incoming();
        pull(self, &parsed).await
    }
}

async fn pull(images: &Images, reference: &Reference) -> Result<Image, Error> {
    let failed = |reason: String| Error::Pull { image: reference.to_string(), reason };
    let mut remote = Remote::new(reference, images.login(reference).await).map_err(failed)?;
    let manifest = remote.manifest(reference.tag_or_digest()).await.map_err(failed)?;
    let size = announced(&manifest.config, "configuration", JSON_MAX_BYTES).map_err(failed)?;
    let mut config = Vec::new();
    remote.blob(&manifest.config, size, &mut config).await.map_err(failed)?;
    let got = super::layer::digest(&config);
    if got != manifest.config.digest {
        return Err(Error::Digest { layer: "configuration".into(), expected: manifest.config.digest.clone(), got });
    }
    let parsed: ImageConfig =
        serde_json::from_slice(&config).map_err(|e| failed(format!("its configuration is damaged: {e}")))?;
    if parsed.rootfs.diff_ids.len() != manifest.layers.len() {
        return Err(failed("its configuration and its manifest differ in the number of layers".to_owned()));
    }
    let tmp = images.tmp()?;
    for (layer, diff_id) in manifest.layers.iter().zip(&parsed.rootfs.diff_ids) {
        if images.has_layer(diff_id) {
            continue;
        }
        let path = tmp.path().join("blob");
        let file = tokio::fs::File::create(&path).await.map_err(Error::file("write", &path))?;
        let size = announced(layer, "layer", BLOB_MAX_BYTES).map_err(failed)?;
        check_disk(tmp.path()).map_err(Error::file("write", &path))?;
        remote.blob(layer, size, &mut tokio::io::BufWriter::new(file)).await.map_err(failed)?;
        let (images, layer, diff_id) = (images.clone(), layer.digest.clone(), diff_id.clone());
        let unpack = tokio::task::spawn_blocking(move || unpack(&images, &path, &layer, &diff_id));
        unpack.await.map_err(|_| Error::Worker("unpack a layer"))??;
    }
    let (images, reference) = (images.clone(), reference.clone());
    let add = tokio::task::spawn_blocking(move || {
        let image = images.add_image(&[reference], &config)?;
        images.note_pulled(&image.id)?;
        Ok(image)
    });
    add.await.map_err(|_| Error::Worker("add an image"))?
}

/// The blob's size according to the manifest, which limits the download. Fails if it is above `max`.
fn announced(blob: &Descriptor, what: &str, max: u64) -> Result<u64, String> {
    if blob.size > max {
        return Err(format!("its {what} has {} bytes, and the limit is {max}", blob.size));
    }
    Ok(blob.size)
}

/// Checks the digest of a blob before using its content.
fn unpack(images: &Images, path: &Path, layer: &str, diff_id: &str) -> Result<(), Error> {
    let open = || File::open(path).map_err(Error::file("open", path));
    let got = Hashing::new(open()?).finish().map_err(Error::file("read", path))?;
    if got != layer {
        return Err(Error::Digest { layer: layer.to_owned(), expected: layer.to_owned(), got });
    }
    images.add_layer(open()?, Some(diff_id))?;
    Ok(())
}

impl Images {
    /// From now on, pulls use these logins.
    pub fn use_logins(&self, logins: Logins) {
        *lock(&self.pulls().logins) = Some(logins);
    }

    pub(super) async fn login(&self, reference: &Reference) -> Option<Login> {
        let logins = lock(&self.pulls().logins).clone()?;
        logins.find(reference.host()).await
    }

    /// Fails if the registry does not accept the login.
    pub async fn check_login(registry: &str, login: Login) -> Result<(), Error> {
        let any = format!("{registry}/any").parse::<Reference>()?;
        let refused = |reason| Error::Login { registry: registry.to_owned(), reason };
        Remote::check(&any, login).await.map_err(refused)
    }

    /// The image with the digest that its registry has now, so that all hosts run the same. An image that was loaded into
    /// this host has none.
    pub async fn pinned(&self, reference: &str) -> Result<String, Error> {
        let parsed: Reference = reference.parse()?;
        let is_loaded = self.resolve(reference)?.is_some_and(|image| !self.pulled_mark(&image.id).exists());
        if parsed.digest().is_some() || is_loaded {
            return Ok(reference.to_owned());
        }
        let failed = |reason| Error::Pull { image: reference.to_owned(), reason };
        let mut remote = Remote::new(&parsed, self.login(&parsed).await).map_err(failed)?;
        let digest = remote.digest(parsed.tag_or_digest()).await.map_err(failed)?;
        Ok(format!("{reference}@{digest}"))
    }

    /// Notes that a registry has this image.
    pub(super) fn note_pulled(&self, id: &str) -> Result<(), Error> {
        let path = self.pulled_mark(id);
        fs::write(&path, "").map_err(Error::file("write", path))
    }
}
