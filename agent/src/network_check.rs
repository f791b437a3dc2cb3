//! Questions that only the reconciler can answer: how the kernel differs from the assignment of one network, and whether this host
//! serves a port. The reconciler answers between two passes, so an operation that it is about to do does not count as a difference.

use parking_lot::Mutex;
use shoal_common::{Generation, NetworkId, ServiceId, port::Publish};
use shoal_proto::pb;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

/// How long a question about ports waits for the assignment that has them, and for the resolver. It ends before the manager's wait.
const PORTS_TIMEOUT: Duration = Duration::from_secs(2);
const PORTS_POLL: Duration = Duration::from_millis(50);
/// The most checks that queue for the reconciler. Further callers wait.
const WAITING: usize = 16;

#[derive(Debug)]
pub(crate) enum Check {
    Network { network: NetworkId, with_firewall: bool, answer: oneshot::Sender<Result<Checked, String>> },
    Ports { questions: Arc<[PortQuestion]>, tries_again: bool, answer: oneshot::Sender<PortAnswers> },
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PortQuestion {
    pub(crate) service: ServiceId,
    pub(crate) port: Publish,
    pub(crate) is_of_proxy: bool,
}

#[derive(Debug, Default)]
pub(crate) struct PortAnswers {
    /// `None` if the host cannot tell.
    pub(crate) answers: Option<Vec<pb::PortAnswer>>,
    /// Whether the assignment has all the ports.
    pub(crate) is_assigned: bool,
    /// Whether the resolver has yet to listen at one of them.
    pub(crate) is_pending: bool,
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

    /// Tries these ports again if this host has yielded them, and says what becomes of them. Returns `None` if it cannot tell.
    pub(crate) async fn try_ports(&self, questions: Arc<[PortQuestion]>) -> Option<Vec<pb::PortAnswer>> {
        let (end, mut tries_again) = (Instant::now() + PORTS_TIMEOUT, true);
        loop {
            let questions = Arc::clone(&questions);
            let said = self.send(|answer| Check::Ports { questions, tries_again, answer }).await?;
            if (said.is_assigned && !said.is_pending) || Instant::now() >= end {
                return said.answers;
            }
            tries_again &= !said.is_assigned;
            sleep(PORTS_POLL).await;
        }
    }

    async fn check(&self, network: NetworkId, with_firewall: bool) -> Option<Result<Checked, String>> {
        self.send(|answer| Check::Network { network, with_firewall, answer }).await
    }

    async fn send<T>(&self, check: impl FnOnce(oneshot::Sender<T>) -> Check) -> Option<T> {
        let to = self.0.lock().clone()?;
        let (answer, answered) = oneshot::channel();
        to.send(check(answer)).await.ok()?;
        answered.await.ok()
    }
}
