//! Brings the layers of an image into the store: several at once, and each only once, however many pulls need it.
//!
//! A layer is downloaded to disk, and unpacked only when its digest is right. Meanwhile others are downloaded.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use shoal_rt::{mutex::lock, tasks};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};

use super::catalog::announced;
use crate::{
    flights::Flights,
    manifest::Descriptor,
    remote::{Failure, Remote, Spool},
    store::{Images, blocking},
};

/// The largest layer that is downloaded, in bytes as sent, compressed or not.
const BLOB_MAX_BYTES: u64 = 64 << 30;
/// Layers of one image that are being downloaded or unpacked. It bounds a pull's connections, memory and spooled files.
const LAYERS_AT_ONCE: usize = 6;
/// Layers that this host unpacks at a time. Each takes a thread, and cores that containers would like to have.
const UNPACKS_AT_ONCE: usize = 4;
/// How long the beginning of a layer waits for the next pull, and how many do.
const PARTIAL_LIFE: Duration = Duration::from_secs(600);
const PARTIALS_MAX: usize = 16;

/// How far a pull has come, in bytes as the registry sends them. Layers that were on this host do not count. Both are
/// 0 until the manifest was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// The size of each layer that a pull needs, and how much of it has arrived. By diff ID.
#[derive(Debug, Default)]
pub(super) struct Meter(Mutex<BTreeMap<String, (u64, Arc<AtomicU64>)>>);

impl Meter {
    pub(super) fn read(&self) -> Progress {
        lock(&self.0).values().fold(Progress::default(), |sum, (size, done)| Progress {
            done_bytes: sum.done_bytes + done.load(Ordering::Relaxed).min(*size),
            total_bytes: sum.total_bytes + size,
        })
    }
}

/// The layers that are on their way to this host.
#[derive(Debug)]
pub(super) struct Layers {
    /// By diff ID.
    flights: Flights<Download, Result<(), Failure>>,
    unpacking: Arc<Semaphore>,
    partials: Partials,
}

/// Downloads that failed or were cancelled, by the blob's digest, with the time at which each is dropped.
type Partials = Arc<Mutex<BTreeMap<String, (Instant, Spool)>>>;

#[derive(Debug)]
struct Download {
    /// The repository and the blob. Another source of the same layer may work where this one fails.
    source: String,
    done_bytes: Arc<AtomicU64>,
}

impl Default for Layers {
    fn default() -> Self {
        let unpacking = Arc::new(Semaphore::new(UNPACKS_AT_ONCE));
        Self { flights: Flights::default(), unpacking, partials: Arc::default() }
    }
}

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
        blob.sha256().map_err(Failure::lasting)?;
        announced(blob, "layer", BLOB_MAX_BYTES)?;
    }
    *lock(&meter.0) = missing.iter().map(|(diff_id, blob)| (diff_id.clone(), (blob.size, Arc::default()))).collect();
    images.make_room(missing.values().map(|blob| blob.size).sum()).await;
    // The largest first, so that it is not left to run alone at the end.
    let mut missing: Vec<_> = missing.into_iter().collect();
    missing.sort_by_key(|(_, blob)| std::cmp::Reverse(blob.size));
    let one = |(diff_id, blob): (String, Descriptor)| async move {
        let source = format!("{repository}@{}", blob.digest);
        loop {
            let own = Download { source: source.clone(), done_bytes: Arc::default() };
            let (download, added) = images.pulls().layers.flights.join(&diff_id, own, |own| {
                add(images.clone(), Arc::clone(remote), blob.clone(), diff_id.clone(), Arc::clone(&own.done_bytes))
            });
            lock(&meter.0).insert(diff_id.clone(), (blob.size, Arc::clone(&download.done_bytes)));
            match added.await {
                Err(_) if download.source != source => {}
                added => return added,
            }
        }
    };
    let fetched = stream::iter(missing.clone()).map(Ok).try_for_each_concurrent(LAYERS_AT_ONCE, one).await;
    // After a lasting failure, such as a full disk, unfinished downloads would only take up space.
    if fetched.as_ref().is_err_and(|failure| !failure.is_transient()) {
        lock(&images.pulls().layers.partials).retain(|digest, _| missing.iter().all(|(_, own)| own.digest != *digest));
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
    let kept = lock(partials).remove(&blob.digest);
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
        let mut partials = lock(self.partials);
        if partials.len() >= PARTIALS_MAX || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let (until, later) = (Instant::now() + PARTIAL_LIFE, Arc::downgrade(self.partials));
        partials.insert(self.digest.to_owned(), (until, spool));
        tasks::detached("the end of an unfinished download", async move {
            tokio::time::sleep_until(until).await;
            if let Some(partials) = later.upgrade() {
                lock(&partials).retain(|_, (own, _)| *own > until);
            }
        });
    }
}
