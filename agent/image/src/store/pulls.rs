//! The state of the pulls that are under way into one store. `registry` runs them.

use parking_lot::Mutex;
use shoal_common::Reference;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::{sync::Semaphore, time::Instant};

use super::{Image, cache::Cache, flights::Flights};
use crate::remote::{
    Backoffs, Failure, Remote, Spool,
    login::{Login, Registries},
    managers::{Lookup, Uploads},
};

/// How many layers this host unpacks at once. Each takes a thread, and CPU time that containers could use.
const UNPACKS_AT_ONCE: usize = 4;

/// How far a pull has come, in bytes as the registry sends them. Layers that were on this host do not count. Both are
/// 0 until the manifest was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// The size of each layer that a pull needs, and how much of it has arrived, by diff ID.
#[derive(Debug, Default)]
pub(crate) struct Meter(pub(crate) Mutex<BTreeMap<String, (u64, Arc<AtomicU64>)>>);

impl Meter {
    pub(crate) fn read(&self) -> Progress {
        self.0.lock().values().fold(Progress::default(), |sum, (size, done)| Progress {
            done_bytes: sum.done_bytes + done.load(Ordering::Relaxed).min(*size),
            total_bytes: sum.total_bytes + size,
        })
    }
}

/// The layers that are being downloaded or unpacked.
#[derive(Debug)]
pub(crate) struct Layers {
    /// The running downloads, by diff ID.
    pub(crate) flights: Flights<Download, Result<(), Failure>>,
    pub(crate) unpacking: Arc<Semaphore>,
    pub(crate) partials: Partials,
}

/// Downloads that failed or were cancelled, by the blob's digest, with the time at which each is dropped.
pub(crate) type Partials = Arc<Mutex<BTreeMap<String, (Instant, Spool)>>>;

#[derive(Debug)]
pub(crate) struct Download {
    /// The repository and the blob. Another source of the same layer may work where this one fails.
    pub(crate) source: String,
    pub(crate) done_bytes: Arc<AtomicU64>,
}

impl Default for Layers {
    fn default() -> Self {
        let unpacking = Arc::new(Semaphore::new(UNPACKS_AT_ONCE));
        Self { flights: Flights::default(), unpacking, partials: Arc::default() }
    }
}

/// What the pulls of one store share.
#[derive(Debug)]
pub(crate) struct Pulls {
    pub(crate) registries: Mutex<Registries>,
    pub(crate) uploads: Mutex<Uploads>,
    /// The running pulls, by the canonical name of the image.
    pub(crate) flights: Flights<Meter, Result<Image, Failure>>,
    pub(crate) layers: Layers,
    backoffs: Arc<Backoffs>,
    pub(crate) cache: Cache,
    pub(crate) tmp: PathBuf,
}

impl Pulls {
    pub(crate) fn new(store: &Path) -> Self {
        Self {
            registries: Mutex::default(),
            uploads: Mutex::default(),
            flights: Flights::default(),
            layers: Layers::default(),
            backoffs: Arc::default(),
            cache: Cache(store.join("manifests")),
            tmp: store.join("tmp"),
        }
    }

    pub(crate) fn registries(&self) -> Registries {
        self.registries.lock().clone()
    }

    pub(crate) async fn find_upload(&self, image: &Reference) -> Lookup {
        let uploads = self.uploads.lock().clone();
        uploads.find(image).await
    }

    /// `login` replaces the cluster's login for the image's registry.
    pub(crate) async fn remote(&self, image: &Reference, login: Option<Login>) -> Result<Remote, Failure> {
        let registries = match login {
            Some(login) => self.registries().with_login(image.host(), login),
            None => self.registries(),
        };
        Remote::open(image, &registries, &self.backoffs).await
    }
}
