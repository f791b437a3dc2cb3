//! Gets the certificates of routed names from a manager, and [holds](super::held) them.

use shoal_common::{LogIndex, assignment::ProxyAssignment, file::Content, route::HostName};
use shoal_proto::pb;
use shoal_proxy::KeyPair;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::held::{Held, MemoryFile};
use crate::files::{ANSWER_TIMEOUT, ManagerClient};

const FILE: &str = "certificates";
const PAUSE_FACTOR: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(5);

pub(crate) type KeyPairs = Arc<BTreeMap<HostName, KeyPair>>;

#[derive(Debug)]
pub(crate) struct Certificates {
    file: MemoryFile,
    /// `all` has the certificates that were stored up to this entry.
    up_to: LogIndex,
    all: watch::Sender<KeyPairs>,
}

impl Certificates {
    /// Reads what an earlier daemon has left.
    pub(crate) fn load(run_dir: &Path) -> Self {
        let file = MemoryFile::new(run_dir, FILE);
        let all: KeyPairs = serde_json::from_slice(&file.read()).unwrap_or_default();
        Self { file, up_to: LogIndex(0), all: watch::Sender::new(all) }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<KeyPairs> {
        self.all.subscribe()
    }

    /// Returns `None` if no manager had anything newer.
    async fn fetch(&mut self, manager: ManagerClient) -> Option<()> {
        let request = pb::GetCertificatesRequest { after: self.up_to.0 };
        let reply = timeout(ANSWER_TIMEOUT, manager?.get_certificates(request)).await.ok()?.ok()?.into_inner();
        let up_to = Some(LogIndex(reply.up_to)).filter(|up_to| *up_to > self.up_to)?;
        let (mut all, names) = (BTreeMap::clone(&self.all.borrow()), BTreeSet::from_iter(reply.names));
        all.retain(|name, _| names.contains(name.as_str()));
        let pair =
            |it: pb::SentCertificate| Some((it.host.parse().ok()?, KeyPair { chain: it.chain, key: Content(it.key) }));
        all.extend(reply.certificates.into_iter().filter_map(pair));
        // This and the proxy read all certificates each time. So while thousands are made, the pause lets them come in batches.
        let began = Instant::now();
        self.hold(up_to, Arc::new(all));
        sleep(PAUSE_MAX.min(began.elapsed() * PAUSE_FACTOR)).await;
        Some(())
    }

    fn hold(&mut self, up_to: LogIndex, all: KeyPairs) {
        let bytes = serde_json::to_vec(&all).map_err(io::Error::from);
        self.up_to = up_to;
        self.all.send_replace(all);
        if let Err(error) = bytes.and_then(|bytes| self.file.replace(&bytes)) {
            tracing::warn!(%error, "cannot keep the certificates of routes; the next daemon needs a manager for them");
        }
    }
}

impl Held for Certificates {
    async fn update(&mut self, wanted: Option<&ProxyAssignment>, manager: ManagerClient) -> bool {
        if wanted.is_none() && !self.all.borrow().is_empty() {
            self.hold(LogIndex(0), KeyPairs::default());
        }
        while wanted.is_some_and(|proxy| proxy.certificates > self.up_to) {
            if self.fetch(manager.clone()).await.is_none() {
                return false;
            }
        }
        true
    }
}
