//! Compares the kernel with the assignment of one network, when a user asks for it. The reconciler does it between two
//! passes, so an operation that it is about to do does not count as a difference.

use parking_lot::Mutex;
use shoal_common::{Generation, NetworkId};
use shoal_proto::pb;
use tokio::sync::{mpsc, oneshot};

/// The most checks that queue for the reconciler. Further callers wait.
const WAITING: usize = 16;

#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) network: NetworkId,
    pub(crate) with_firewall: bool,
    pub(crate) answer: oneshot::Sender<Result<Checked, String>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Checked {
    /// The generation of the assignment that the kernel was compared with.
    pub(crate) generation: Generation,
    /// The commands that would remove the differences.
    pub(crate) differences: Vec<String>,
    /// The entries of the VXLAN link, if the network is an overlay.
    pub(crate) vxlan: Option<pb::VxlanEntries>,
    /// The firewall rule of another program that cuts containers off, if the check asked for it.
    pub(crate) firewall: Option<String>,
}

/// Sends checks to the reconciler, while there is one.
#[derive(Debug, Default)]
pub(crate) struct Checks(Mutex<Option<mpsc::Sender<Check>>>);

impl Checks {
    pub(crate) fn open(&self) -> mpsc::Receiver<Check> {
        let (tx, rx) = mpsc::channel(WAITING);
        *self.0.lock() = Some(tx);
        rx
    }

    /// Checks one network. Returns `None` if this host is in no cluster.
    pub(crate) async fn ask(&self, network: NetworkId) -> Option<Result<Checked, String>> {
        self.check(network, false).await
    }

    pub(crate) async fn ask_with_firewall(&self, network: NetworkId) -> Option<Result<Checked, String>> {
        self.check(network, true).await
    }

    async fn check(&self, network: NetworkId, with_firewall: bool) -> Option<Result<Checked, String>> {
        let to = self.0.lock().clone()?;
        let (answer, answered) = oneshot::channel();
        to.send(Check { network, with_firewall, answer }).await.ok()?;
        answered.await.ok()
    }
}
