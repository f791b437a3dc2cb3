//! Images in a file, as `docker save` writes them: with its own manifest, as an OCI layout, or as both in one.

use super::{Image, Images};
use crate::{
    Error,
    error::blocking,
    layer::{
        self, Hashing,
        bounds::{Bounds, Unpacked, check_disk},
    },
    oci::{
        JSON_MAX_BYTES,
        config::ImageConfig,
        manifest::{INDEX_DEPTH, Index, Manifest},
        platform::{self, Processor},
    },
};
use serde::{Deserialize, Serialize};
use shoal_archive::{Kind, Owners, decompress, extract};
use shoal_rt::chunks::CHUNK_BYTES;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Component, Path, PathBuf},
};

use shoal_common::{Reference, chain};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DockerManifest {
    pub(crate) config: String,
    pub(crate) repo_tags: Option<Vec<String>>,
    pub(crate) layers: Vec<String>,
}

impl Images {
    /// Loads the images of a `docker save` or OCI layout archive, compressed or not.
    pub async fn load(&self, archive: impl Read + Send + 'static) -> Result<Vec<(Reference, Image)>, Error> {
        let this = self.clone();
        blocking("load an image", move || {
            let _incoming = this.incoming();
            load(&this, archive)
        })
        .await
    }
}

/// Loads all images of the archive. Stops at a damaged one, and keeps those before it.
fn load(images: &Images, archive: impl Read) -> Result<Vec<(Reference, Image)>, Error> {
    let tmp = images.tmp()?;
    let root = tmp.path();
    spool(archive, root).map_err(|e| match e.kind() {
        // A full disk does not mean that the archive is invalid.
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::file("unpack an image in", root)(e),
        _ => Error::NotAnImage(chain(&e)),
    })?;
    let mut loaded = Vec::new();
    if let Some(manifests) = read::<Vec<DockerManifest>>(root, "manifest.json")? {
        for manifest in manifests {
            let names = manifest.repo_tags.unwrap_or_default();
            let config = bytes(root, &manifest.config)?;
            take(images, root, &config, &manifest.layers, &names, &mut loaded)?;
        }
    } else if let Some(index) = read::<Index>(root, "index.json")? {
        for (name, manifest) in pick(root, index, None, INDEX_DEPTH)? {
            let manifest: Manifest = blob_json(root, &manifest)?;
            let config = blob(root, &manifest.config.digest)?;
            let paths = manifest.layers.iter().map(|l| blob_path(&l.digest)).collect::<Result<Vec<_>, _>>()?;
            for descriptor in &manifest.layers {
                verify(root, &descriptor.digest)?;
            }
            take(images, root, &config, &paths, &name.into_iter().collect::<Vec<_>>(), &mut loaded)?;
        }
    } else {
        let why =
            "there is neither a manifest.json nor an index.json in it; 'shoal image import' reads a root file system";
        return Err(Error::NotAnImage(why.to_owned()));
    }
    Ok(loaded)
}

fn take(
    images: &Images,
    root: &Path,
    config: &[u8],
    layers: &[String],
    names: &[String],
    loaded: &mut Vec<(Reference, Image)>,
) -> Result<(), Error> {
    let parsed: ImageConfig =
        serde_json::from_slice(config).map_err(|e| Error::NotAnImage(format!("its configuration is damaged: {e}")))?;
    if parsed.rootfs.diff_ids.len() != layers.len() {
        return Err(Error::NotAnImage("its configuration and its manifest differ in the number of layers".to_owned()));
    }
    let names = names.iter().map(|n| n.parse()).collect::<Result<Vec<Reference>, _>>()?;
    // Without a name, nobody could refer to the image. So its ID serves as its name.
    let names = if names.is_empty() { vec![format!("loaded@{}", layer::digest(config)).parse()?] } else { names };
    for (path, diff_id) in layers.iter().zip(&parsed.rootfs.diff_ids) {
        images.add_layer(open(root, path)?, Some(diff_id))?;
    }
    let image = images.add_loaded(&names, config)?;
    loaded.extend(names.into_iter().map(|name| (name, image.clone())));
    Ok(())
}

/// Unpacks the outer archive: only files, directories, and links between them.
fn spool(archive: impl Read, root: &Path) -> io::Result<()> {
    check_disk(root)?;
    let bounds = RefCell::new(Bounds::new(root));
    let packed = bounds.borrow().packed(archive);
    let archive = BufReader::with_capacity(CHUNK_BYTES, Unpacked { inner: decompress(packed)?, bounds: &bounds });
    extract(archive, root, Owners::ThisUser, |entry| match &entry.kind {
        // Refuse sparse files: the size limits do not count holes, and hashing them could take years.
        Kind::File(content) if content.is_sparse() => Err(io::Error::other(format!(
            "{:?} is a sparse file; pack the archive again without tar's --sparse",
            entry.path
        ))),
        _ => bounds.borrow_mut().file(),
    })
}

/// The manifests for this host, with their names from the index.
fn pick(root: &Path, index: Index, above: Option<&str>, depth: usize) -> Result<Vec<(Option<String>, String)>, Error> {
    let mut found = Vec::new();
    let mut best = BTreeMap::new();
    for (rank, descriptor) in index.candidates(Processor::of_this_host()) {
        let name = ["io.containerd.image.name", "org.opencontainers.image.ref.name"]
            .iter()
            .find_map(|key| descriptor.annotations.get(*key))
            .map(String::as_str)
            .or(above);
        // Of several variants under one name, only the best is loaded.
        if descriptor.platform().is_some() && *best.entry(name).or_insert(rank) < rank {
            continue;
        }
        if descriptor.media_type.contains("index") || descriptor.media_type.contains("manifest.list") {
            if depth == 0 {
                return Err(Error::NotAnImage("its indexes are nested too deep".to_owned()));
            }
            found.extend(pick(root, blob_json(root, &descriptor.digest)?, name, depth - 1)?);
        } else {
            found.push((name.map(str::to_owned), descriptor.digest.clone()));
        }
    }
    if found.is_empty() {
        return Err(Error::NotAnImage(format!("it has no image for linux/{}", platform::architecture())));
    }
    Ok(found)
}

fn blob_path(digest: &str) -> Result<String, Error> {
    let hex = digest.strip_prefix("sha256:").filter(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
    hex.map(|hex| format!("blobs/sha256/{hex}"))
        .ok_or_else(|| Error::NotAnImage(format!("{digest} is not a sha256 digest")))
}

fn verify(root: &Path, digest: &str) -> Result<(), Error> {
    let path = blob_path(digest)?;
    let got = Hashing::new(open(root, &path)?).finish().map_err(Error::file("read", path))?;
    if got == digest { Ok(()) } else { Err(Error::Digest { layer: digest.into(), expected: digest.into(), got }) }
}

fn blob(root: &Path, digest: &str) -> Result<Vec<u8>, Error> {
    verify(root, digest)?;
    bytes(root, &blob_path(digest)?)
}

fn blob_json<T: serde::de::DeserializeOwned>(root: &Path, digest: &str) -> Result<T, Error> {
    serde_json::from_slice(&blob(root, digest)?).map_err(|e| Error::NotAnImage(format!("{digest} is damaged: {e}")))
}

fn read<T: serde::de::DeserializeOwned>(root: &Path, name: &str) -> Result<Option<T>, Error> {
    if !root.join(name).exists() {
        return Ok(None);
    }
    serde_json::from_slice(&bytes(root, name)?)
        .map(Some)
        .map_err(|e| Error::NotAnImage(format!("its {name} is damaged: {e}")))
}

fn bytes(root: &Path, name: &str) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    open(root, name)?.take(JSON_MAX_BYTES).read_to_end(&mut out).map_err(Error::file("read", root.join(name)))?;
    Ok(out)
}

/// Opens a file of the archive. Its links may lead to other files of the archive, but not outside.
fn open(root: &Path, name: &str) -> Result<File, Error> {
    let missing = || Error::NotAnImage(format!("it refers to the file {name}, but does not contain it"));
    let path = PathBuf::from(name);
    if !path.components().all(|c| matches!(c, Component::Normal(_) | Component::CurDir)) {
        return Err(missing());
    }
    let real = fs::canonicalize(root.join(&path)).map_err(|_| missing())?;
    let inside = fs::canonicalize(root).map_err(Error::file("resolve", root))?;
    if !real.starts_with(inside) || !real.is_file() {
        return Err(missing());
    }
    File::open(&real).map_err(Error::file("open", real))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_archive_is_refused_in_plain_words() {
        let mut header = tar::Header::new_ustar();
        header.set_size(2000);
        let mut whole = tar::Builder::new(Vec::new());
        whole.append_data(&mut header, "layer.tar", &[7; 2000][..]).unwrap();
        let whole = whole.into_inner().unwrap();
        let [huge_header, huge_name] = [tar::EntryType::XHeader, tar::EntryType::GNULongName].map(|kind| {
            header.set_entry_type(kind);
            header.set_size(1 << 40);
            header.set_cksum();
            *header.as_bytes()
        });
        for (bytes, why) in [
            (&b"hello"[..], "no tar archive"),
            (&[0x1b; 2000], "no tar archive"),
            (&whole[..1000], "ends in the middle"),
            (&huge_header, "has 1099511627776 bytes, and the limit is 1048576"),
            (&huge_name, "has 1099511627776 bytes, and the limit is 1048576"),
        ] {
            let error = chain(&spool(bytes, tempfile::tempdir().unwrap().path()).unwrap_err());
            assert!(error.contains(why) && !error.contains(['\x1b', '/']), "{error}");
        }
    }

    #[test]
    fn of_several_variants_under_one_name_the_best_is_loaded() {
        let entry = |name: &str, digest: &str, variant: &str| {
            let platform =
                serde_json::json!({ "os": "linux", "architecture": platform::architecture(), "variant": variant });
            serde_json::json!({ "digest": digest, "platform": platform, "annotations": { "io.containerd.image.name": name } })
        };
        let entries = [entry("a", "worse", "odd"), entry("a", "best", ""), entry("b", "only", "odd")];
        let index = serde_json::from_value(serde_json::json!({ "manifests": entries })).unwrap();
        let picked = pick(Path::new("/nonexistent"), index, None, 0).unwrap();
        assert_eq!(picked.iter().map(|(_, digest)| digest).collect::<Vec<_>>(), ["best", "only"]);
    }
}
