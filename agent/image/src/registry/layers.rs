//! Brings the layers of an image into the store: several at once, and each only once, however many pulls need it.
//!
//! A layer is downloaded to disk, and unpacked only when its digest is right. Meanwhile others are downloaded.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_rt::tasks;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

use super::catalog::announced;
use crate::{
    error::blocking,
    oci::manifest::Descriptor,
    remote::{Failure, Remote, Spool},
    store::{
        Images,
        pulls::{Download, Layers, Meter, Partials},
    },
};

/// The largest layer that is downloaded, in bytes as sent, compressed or not.
const BLOB_MAX_BYTES: u64 = 64 << 30;
/// How many layers of one image are downloaded or unpacked at once. This bounds a pull's connections, memory and
/// temporary files.
const LAYERS_AT_ONCE: usize = 6;
/// How long a partial download is kept for the next pull, and how many are kept.
const PARTIAL_LIFE: Duration = Duration::from_secs(600);
const PARTIALS_MAX: usize = 16;

/// Adds those of the layers that the store lacks. The caller must hold [`Images::incoming`].
pub(super) async fn fetch(
    images: &Images,
    (repository, remote): (&str, &Arc<Remote>),
    layers: Vec<(Descriptor, String)>,
    meter: &Meter,
) -> Result<(), Failure> {
    let missing = layers.into_iter().filter(|(_, diff_id)| !images.has_layer(diff_id));
    let missing: BTreeMap<String, Descriptor> = missing.map(|(blob, diff_id)| (diff_id, blob)).collect();
    for blob in missing.values() {
        blob.sha256().map_err(Failure::permanent)?;
        announced(blob, "layer", BLOB_MAX_BYTES)?;
    }
    *meter.0.lock() = missing.iter().map(|(diff_id, blob)| (diff_id.clone(), (blob.size, Arc::default()))).collect();
    images.request_space(missing.values().map(|blob| blob.size).sum()).await;
    // The largest layer starts first, so that it does not run alone at the end.
    let mut missing: Vec<_> = missing.into_iter().collect();
    missing.sort_by_key(|(_, blob)| std::cmp::Reverse(blob.size));
    let one = |(diff_id, blob): (String, Descriptor)| async move {
        let source = format!("{repository}@{}", blob.digest);
        loop {
            let own = Download { source: source.clone(), done_bytes: Arc::default() };
            let (download, added) = images.pulls().layers.flights.join(&diff_id, own, |own| {
                add(images.clone(), Arc::clone(remote), blob.clone(), diff_id.clone(), Arc::clone(&own.done_bytes))
            });
            meter.0.lock().insert(diff_id.clone(), (blob.size, Arc::clone(&download.done_bytes)));
            match added.await {
                Err(_) if download.source != source => {}
                added => return added,
            }
        }
    };
    let fetched = stream::iter(missing.clone()).map(Ok).try_for_each_concurrent(LAYERS_AT_ONCE, one).await;
    // After a permanent failure, such as a full disk, unfinished downloads would only take up space.
    if fetched.as_ref().is_err_and(|failure| !failure.is_transient()) {
        images.pulls().layers.partials.lock().retain(|digest, _| missing.iter().all(|(_, own)| own.digest != *digest));
    }
    fetched
}

async fn add(
    images: Images,
    remote: Arc<Remote>,
    blob: Descriptor,
    diff_id: String,
    done_bytes: Arc<AtomicU64>,
) -> Result<(), Failure> {
    if images.has_layer(&diff_id) {
        done_bytes.store(blob.size, Ordering::Relaxed);
        return Ok(());
    }
    let Layers { unpacking, partials, .. } = &images.pulls().layers;
    let kept = partials.lock().remove(&blob.digest);
    let mut unfinished = Unfinished { digest: &blob.digest, spool: None, partials };
    let spool = unfinished.spool.insert(match kept {
        Some((_, spool)) => spool,
        None => Spool::new(&images.pulls().tmp)?,
    });
    spool.report_to(done_bytes);
    remote.blob(&blob.digest, blob.size, spool).await?;
    let turn = Arc::clone(unpacking).acquire_owned().await;
    let (file, images) = (unfinished.spool.take().expect("it was inserted above").into_file(), images.clone());
    let unpack = blocking("unpack a layer", move || {
        let _turn = turn;
        images.add_layer(file, Some(&diff_id)).map(drop)
    });
    Ok(unpack.await?)
}

/// Keeps a download for the next pull if this one ends before the layer is unpacked.
struct Unfinished<'a> {
    digest: &'a str,
    spool: Option<Spool>,
    partials: &'a Partials,
}

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let Some(spool) = self.spool.take().filter(|spool| spool.len() > 0) else { return };
        let mut partials = self.partials.lock();
        if partials.len() >= PARTIALS_MAX || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (until, later) = (Instant::now() + PARTIAL_LIFE, Arc::downgrade(self.partials));
        partials.insert(self.digest.to_owned(), (until, spool));
        tasks::detached("the end of an unfinished download", async move {
            tokio::time::sleep_until(until).await;
            if let Some(partials) = later.upgrade() {
                partials.lock().retain(|_, (own, _)| *own > until);
            }
        });
    }
}
