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
        config::ImageConfig,
        platform::{self, Processor},
    },
};
use shoal_archive::{
    Kind, Owners, decompress, extract,
    images::{self as archived, read_json_bytes},
};
use shoal_common::{Platform, Reference, chain};
use shoal_rt::chunks::CHUNK_BYTES;
use std::{
    cell::RefCell,
    fs::File,
    io::{self, BufReader, Read},
    path::Path,
};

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
    let all = archived::list(root).map_err(not_an_image)?;
    let chosen = for_processor(&all, Processor::of_this_host());
    if chosen.is_empty() {
        return Err(Error::NotAnImage(format!("it has no image for linux/{}", platform::architecture())));
    }
    let mut loaded = Vec::new();
    for image in chosen {
        loaded.extend(take(images, image)?);
    }
    Ok(loaded)
}

fn not_an_image(error: io::Error) -> Error {
    Error::NotAnImage(chain(&error))
}

/// Of the platforms under one name, only the best for this processor. An image that has no choice of platforms is taken for any
/// processor, because an emulator may run it.
fn for_processor<'a>(all: &'a [archived::Image], processor: &Processor) -> Vec<&'a archived::Image> {
    let rank = |image: &archived::Image| match &image.platform {
        Some(it) => match Platform::new(&it.os, &it.architecture, it.variant.as_deref().unwrap_or_default()) {
            Ok(platform) => processor.rank(&platform),
            Err(_) => Some(usize::MAX),
        },
        None => Some(config_of(image).ok().and_then(|(_, it)| processor.rank(&it.platform()?)).unwrap_or(usize::MAX)),
    };
    let ranked = Vec::from_iter(all.iter().filter_map(|image| Some((rank(image)?, image))));
    let is_best = |(rank, image): &&(usize, &archived::Image)| {
        let stands_alone = image.names.is_empty() && image.platform.is_none();
        stands_alone || ranked.iter().all(|(other, it)| it.names != image.names || other >= rank)
    };
    ranked.iter().filter(is_best).map(|(_, image)| *image).collect()
}

fn config_of(image: &archived::Image) -> Result<(Vec<u8>, ImageConfig), Error> {
    let config = read_json_bytes(&image.config).map_err(not_an_image)?;
    let parsed =
        serde_json::from_slice(&config).map_err(|e| Error::NotAnImage(format!("its configuration is damaged: {e}")))?;
    Ok((config, parsed))
}

fn take(images: &Images, image: &archived::Image) -> Result<Vec<(Reference, Image)>, Error> {
    let open = |path: &Path| File::open(path).map_err(Error::file("open", path));
    for (digest, path) in &image.blobs {
        let got = Hashing::new(open(path)?).finish().map_err(Error::file("read", path))?;
        if got != *digest {
            return Err(Error::Digest { layer: digest.into(), expected: digest.into(), got });
        }
    }
    let (config, parsed) = config_of(image)?;
    if parsed.rootfs.diff_ids.len() != image.layers.len() {
        return Err(Error::NotAnImage("its configuration and its manifest differ in the number of layers".to_owned()));
    }
    let names = image.names.iter().map(|n| n.parse()).collect::<Result<Vec<Reference>, _>>()?;
    // Without a name, nobody could refer to the image. So its ID serves as its name.
    let names = if names.is_empty() { vec![format!("loaded@{}", layer::digest(&config)).parse()?] } else { names };
    for (path, diff_id) in image.layers.iter().zip(&parsed.rootfs.diff_ids) {
        images.add_layer(open(path)?, Some(diff_id))?;
    }
    let added = images.add_loaded(&names, &config)?;
    Ok(names.into_iter().map(|name| (name, added.clone())).collect())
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
        let image = |name: &str, config: &str, architecture: &str, variant: &str| {
            let (os, architecture, variant) = ("linux".into(), architecture.into(), Some(variant.into()));
            let platform = Some(archived::Platform { os, architecture, variant });
            archived::Image { names: vec![name.into()], platform, config: config.into(), layers: vec![], blobs: vec![] }
        };
        let all = [
            image("a", "worse", "amd64", "odd"),
            image("a", "best", "amd64", ""),
            image("b", "only", "amd64", "odd"),
            image("c", "foreign", "s390x", ""),
            archived::Image { platform: None, ..image("d", "without-choice", "s390x", "") },
        ];
        let chosen = for_processor(&all, &Processor::new("amd64", ""));
        let configs = Vec::from_iter(chosen.iter().flat_map(|it| it.config.to_str()));
        assert_eq!(configs, ["best", "only", "without-choice"]);
    }
}
