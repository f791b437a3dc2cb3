//! Pulls uploads: the images that the cluster's managers keep. No registry is asked for them.

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use shoal_common::{
    Platform, Reference, Timestamp,
    upload::{Blob, CONFIG_MAX_BYTES, Digest, PACKED_MAX_BYTES, Variant},
};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Read as _},
    path::Path,
    sync::{Arc, atomic::AtomicU64},
};

use crate::{
    Error,
    error::blocking,
    layer,
    oci::platform::Processor,
    remote::{
        Failure, Spool,
        managers::{Source, Upload},
    },
    store::{Image, Images, pulls::Meter},
};

/// How many layers of one image are downloaded or unpacked at once.
const LAYERS_AT_ONCE: usize = 3;

impl Upload {
    pub(super) fn platforms(&self) -> Vec<Platform> {
        self.variants.iter().filter_map(|variant| variant.platform.clone()).collect()
    }

    fn variant(&self, wanted: Option<&Platform>) -> Result<&Variant, Failure> {
        let rank = |variant: &Variant| match (&variant.platform, wanted) {
            (None, _) => Some(0),
            (Some(own), Some(wanted)) => own.is(wanted).then_some(0),
            (Some(own), None) => Processor::of_this_host().rank(own),
        };
        let best = self.variants.iter().filter_map(|it| Some((rank(it)?, it))).min_by_key(|(rank, _)| *rank);
        best.map(|(_, variant)| variant).ok_or_else(|| {
            let built: Vec<String> = self.platforms().iter().map(ToString::to_string).collect();
            let wanted = wanted.map_or_else(|| Processor::of_this_host().to_string(), ToString::to_string);
            Failure::permanent(format!("it was uploaded for {}, and not for {wanted}", built.join(" and ")))
        })
    }

    /// Tries one manager after the other, also if the content of one was wrong.
    async fn ask_each<T, F>(&self, attempt: impl Fn(Arc<dyn Source>) -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut failures = Vec::new();
        for source in &self.sources {
            match attempt(Arc::clone(source)).await {
                Ok(done) => return Ok(done),
                Err(failure) => failures.push(format!("{}: {failure}", source.name())),
            }
        }
        Err(match failures.is_empty() {
            true => Failure::transient("no manager has this upload any more").advise("upload it again"),
            false => Failure::transient(format!("no manager could deliver this upload: {}", failures.join("; "))),
        })
    }
}

/// Brings the upload into the store, under `name` and under its digest.
pub(super) async fn pull(
    images: Images,
    name: Reference,
    upload: Upload,
    platform: Option<&Platform>,
    meter: &Meter,
) -> Result<Image, Failure> {
    let (variant, incoming) = (upload.variant(platform)?, images.incoming());
    let config = upload.ask_each(|source| config(source, variant.config.digest)).await?;
    let missing = variant.layers.iter().filter(|layer| !images.has_layer(&layer.digest.to_string()));
    let missing: BTreeMap<Digest, (Blob, Arc<AtomicU64>)> =
        missing.map(|it| (it.digest, (*it, Arc::default()))).collect();
    *meter.0.lock() =
        missing.values().map(|(it, done)| (it.digest.to_string(), (it.bytes, Arc::clone(done)))).collect();
    images.request_space(missing.values().map(|(layer, _)| layer.bytes).sum()).await;
    let (store, from) = (&images, &upload);
    let one = move |(layer, done): (Blob, Arc<AtomicU64>)| {
        from.ask_each(move |source| add_layer(store.clone(), source, layer.digest, Arc::clone(&done)))
    };
    stream::iter(missing.into_values()).map(Ok).try_for_each_concurrent(LAYERS_AT_ONCE, one).await?;
    let (names, times) = ([name, upload.reference.clone()], variant.platform.is_none().then_some(upload.created));
    let add = blocking("add an image", move || {
        let _incoming = incoming;
        let added = images.add_image(&names, &config)?;
        images.provenance().note_digest(&added.id, &names[1].canonical());
        for (layer, at) in added.layers.iter().map(|layer| images.layers_dir().join(layer)).zip(times) {
            set_times(&layer, at).map_err(Error::file("set the times of the files in", layer))?;
        }
        Ok(added)
    });
    Ok(add.await?)
}

async fn config(source: Arc<dyn Source>, digest: Digest) -> Result<Vec<u8>, Failure> {
    let (mut chunks, mut packed, mut bytes) = (source.read(digest), Vec::new(), Vec::new());
    while let Some(chunk) =
        chunks.try_next().await.map_err(Failure::transient)?.filter(|_| packed.len() <= CONFIG_MAX_BYTES)
    {
        packed.extend(chunk);
    }
    let read =
        shoal_archive::decompress(&packed[..]).and_then(|it| it.take(CONFIG_MAX_BYTES as u64).read_to_end(&mut bytes));
    let is_right = read.is_ok() && layer::digest(&bytes) == digest.to_string();
    is_right.then_some(bytes).ok_or_else(|| Failure::transient(format!("its copy of {digest} is damaged")))
}

async fn add_layer(
    images: Images,
    source: Arc<dyn Source>,
    digest: Digest,
    done: Arc<AtomicU64>,
) -> Result<(), Failure> {
    let (mut chunks, mut spool) = (source.read(digest), Spool::new(&images.pulls().tmp)?);
    spool.report_to(done);
    while let Some(chunk) = chunks.try_next().await.map_err(Failure::transient)? {
        spool.append(&Bytes::from(chunk)).await?;
        if spool.len() > PACKED_MAX_BYTES {
            return Err(Failure::permanent(format!("its copy of {digest} is too large")));
        }
    }
    spool.write().await?;
    let turn = Arc::clone(&images.pulls().layers.unpacking).acquire_owned().await;
    let unpack = blocking("unpack a layer", move || {
        let _turn = turn;
        images.add_layer(spool.into_file(), Some(&digest.to_string())).map(drop)
    });
    Ok(unpack.await?)
}

/// The archive of a sent mount has no times, so that equal files give an equal digest. But web servers make an ETag of a
/// file's time and size, so new content needs a new time, and the same on all hosts.
fn set_times(root: &Path, at: Timestamp) -> io::Result<()> {
    let time = Timespec { tv_sec: (at.0 / 1000).cast_signed(), tv_nsec: 0 };
    let (times, mut dirs) = (Timestamps { last_access: time, last_modification: time }, vec![root.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            utimensat(CWD, entry.path(), &times, AtFlags::SYMLINK_NOFOLLOW)?;
            dirs.extend(entry.file_type()?.is_dir().then(|| entry.path()));
        }
    }
    Ok(())
}
