//! Gets the certificates of routed names from a manager. Like secrets, they are kept in a tmpfs. So a new daemon can start
//! a proxy without a manager, and no key reaches the disk.

use shoal_common::{LogIndex, assignment::Assignment, file::Content, route::HostName};
use shoal_proto::pb;
use shoal_proxy::KeyPair;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::files::{self, ANSWER_TIMEOUT, ManagerClient};

const FILE: &str = "certificates";
const RETRY: Duration = Duration::from_millis(250);

pub(crate) type KeyPairs = Arc<BTreeMap<HostName, KeyPair>>;

#[derive(Debug, Default)]
struct Held {
    /// It has all certificates that were stored up to this entry.
    up_to: LogIndex,
    all: KeyPairs,
}

#[derive(Debug)]
pub(crate) struct Certificates {
    dir: PathBuf,
    held: Held,
    published: watch::Sender<KeyPairs>,
}

impl Certificates {
    /// Reads what an earlier daemon has left.
    pub(crate) fn load(run_dir: &Path) -> Self {
        let dir = files::directory(run_dir);
        let stored = fs::read(dir.join(FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let held = Held { up_to: LogIndex(0), all: stored.unwrap_or_default() };
        Self { dir, published: watch::Sender::new(Arc::clone(&held.all)), held }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<KeyPairs> {
        self.published.subscribe()
    }

    /// Keeps the certificates as new as the assignment says that they are.
    pub(crate) async fn run(
        mut self,
        mut assignments: watch::Receiver<Arc<Assignment>>,
        manager: watch::Receiver<ManagerClient>,
        note_lack: impl Fn(),
    ) {
        loop {
            let wanted =
                assignments.borrow_and_update().node.as_ref().map(|it| it.proxy.as_ref().map(|it| it.certificates));
            match wanted {
                Some(Some(newest)) if newest > self.held.up_to => {
                    let client = manager.borrow().clone();
                    if self.fetch(client).await.is_none() {
                        note_lack();
                        sleep(RETRY).await;
                    }
                    continue;
                }
                Some(None) if !self.held.all.is_empty() => self.hold(Held::default()),
                Some(_) | None => {}
            }
            if assignments.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Returns `None` if no manager had anything newer.
    async fn fetch(&mut self, manager: ManagerClient) -> Option<()> {
        let request = pb::GetCertificatesRequest { after: self.held.up_to.0 };
        let reply = timeout(ANSWER_TIMEOUT, manager?.get_certificates(request)).await.ok()?.ok()?.into_inner();
        let up_to = Some(LogIndex(reply.up_to)).filter(|up_to| *up_to > self.held.up_to)?;
        let (mut all, names) = (BTreeMap::clone(&self.held.all), BTreeSet::from_iter(reply.names));
        all.retain(|name, _| names.contains(name.as_str()));
        let pair =
            |it: pb::SentCertificate| Some((it.host.parse().ok()?, KeyPair { chain: it.chain, key: Content(it.key) }));
        all.extend(reply.certificates.into_iter().filter_map(pair));
        self.hold(Held { up_to, all: Arc::new(all) });
        Some(())
    }

    fn hold(&mut self, held: Held) {
        self.held = held;
        self.published.send_replace(Arc::clone(&self.held.all));
        if let Err(error) = self.store() {
            tracing::warn!(%error, "cannot keep the certificates of routes; the next daemon needs a manager for them");
        }
    }

    fn store(&self) -> io::Result<()> {
        files::prepare(&self.dir)?;
        let new = self.dir.join(FILE).with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.held.all)?)?;
        fs::rename(new, self.dir.join(FILE))
    }
}
