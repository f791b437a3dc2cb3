//! Whether this host is a manager now. That can change while its daemon runs.

use shoal_common::{NodeId, UnlockKey};
use shoal_proto::pb::raft_server::RaftServer;
use shoal_raft::Consensus;
use shoal_rt::{Boxed, Credentials, not_a_manager};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::watch;
use tonic::Status;

use crate::{health_reports::HealthReports, lines::Lines, lost_hosts::LostHosts, succession::Succession};

/// How long opening the log may take after a host gets a manager's certificate. 0.4 s were measured.
const OPEN_LOG_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a manager offers its unlock key to the others. After a power cut all managers are locked; a user unlocks
/// one, and the others get the key from it.
const OFFERED_FOR: Duration = Duration::from_secs(60);

/// The answer to users of a host that is in no cluster.
pub const NO_CLUSTER: &str = "this host is in no cluster: run shoal init, or shoal join, first";

/// What every part of a manager needs. Clones share it.
#[derive(Debug, Clone)]
pub struct Manager {
    pub node: NodeId,
    pub consensus: Consensus,
    pub credentials: Credentials,
    pub lines: Lines,
}

/// A handle to the manager, if this host is one. Every gRPC service has a handle, so that the server never has to
/// restart.
#[derive(Debug, Clone)]
pub struct ManagerHandle {
    manager: watch::Receiver<Option<Manager>>,
    fault: Arc<watch::Sender<Option<Fault>>>,
    /// Whether the daemon has determined what this host is. At its start it has to read its files first.
    known: Arc<watch::Sender<bool>>,
    /// Whether the host is in a cluster.
    is_member: Arc<AtomicBool>,
    /// Whether the host is reading its log, to become a manager.
    is_opening: Arc<AtomicBool>,
    /// The key with which a user has unlocked this host, and when.
    unlocked: Arc<watch::Sender<Option<(UnlockKey, Instant)>>>,
    health_reports: HealthReports,
    succession: Succession,
    lost_hosts: LostHosts,
    /// The other managers that this one cannot call, each with the reason.
    unreached: watch::Sender<BTreeMap<NodeId, String>>,
    /// The manager that has last compared its history with this host's.
    compared_by: watch::Sender<Option<NodeId>>,
    successor: watch::Sender<Option<std::net::SocketAddr>>,
}

/// Why a host that should be a manager is not one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// The reason and the remedy, with an error code if there is one.
    pub why: String,
    /// Whether the fault remains until somebody acts.
    pub lasting: bool,
}

/// A handle without a manager, and the sender that supplies one. Whether one will come is unknown until [`ManagerHandle::set_known`].
pub fn handle() -> (watch::Sender<Option<Manager>>, ManagerHandle) {
    let (tx, rx) = watch::channel(None);
    let handle = ManagerHandle {
        manager: rx,
        fault: Arc::new(watch::Sender::new(None)),
        known: Arc::new(watch::Sender::new(false)),
        is_member: Arc::default(),
        is_opening: Arc::default(),
        unlocked: Arc::new(watch::Sender::new(None)),
        health_reports: HealthReports::default(),
        succession: Succession::default(),
        lost_hosts: LostHosts::default(),
        unreached: watch::Sender::default(),
        compared_by: watch::Sender::default(),
        successor: watch::Sender::default(),
    };
    (tx, handle)
}

impl ManagerHandle {
    /// The Raft service for other managers. On a host that is not a manager, it answers `UNAVAILABLE`.
    pub fn raft_service(&self) -> Boxed<RaftServer<shoal_raft::Server>> {
        let handle = self.clone();
        shoal_raft::service(Arc::new(move || match handle.manager.borrow().as_ref() {
            Some(manager) => Ok(manager.consensus.clone()),
            None => Err(handle.fault().map_or_else(|| "this host is not a manager".to_owned(), |fault| fault.why)),
        }))
    }

    /// Sets the reason why this host is not a manager although it should be, for users and other managers.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.fault.send_replace(fault);
    }

    pub(crate) fn health_reports(&self) -> &HealthReports {
        &self.health_reports
    }

    pub(crate) fn unreached(&self) -> &watch::Sender<BTreeMap<NodeId, String>> {
        &self.unreached
    }

    pub(crate) fn note_comparison(&self, by: NodeId) {
        self.compared_by.send_replace(Some(by));
    }

    /// Waits for a call of a working manager that counts this host as one. A reverted log may not name that manager.
    pub async fn next_comparison(&self) -> Option<NodeId> {
        let mut calls = self.compared_by.subscribe();
        calls.changed().await.ok()?;
        *calls.borrow()
    }

    /// The manager of another history that this one's hosts follow, once this one has stopped for it.
    pub fn successor(&self) -> &watch::Sender<Option<std::net::SocketAddr>> {
        &self.successor
    }

    pub fn lost_hosts(&self) -> &LostHosts {
        &self.lost_hosts
    }

    pub fn succession(&self) -> &Succession {
        &self.succession
    }

    pub fn fault(&self) -> Option<Fault> {
        self.fault.borrow().clone()
    }

    /// Records that a user has unlocked this host. Other managers may ask for the key for a minute.
    pub fn set_unlocked(&self, with: UnlockKey) {
        self.unlocked.send_replace(Some((with, Instant::now())));
    }

    pub fn offered_key(&self) -> Option<UnlockKey> {
        let offered = self.unlocked.borrow().clone();
        offered.filter(|(_, since)| since.elapsed() < OFFERED_FOR).map(|(key, _)| key)
    }

    /// Resolves at each [`Self::set_unlocked`] from now on.
    pub fn unlocks(&self) -> watch::Receiver<Option<(UnlockKey, Instant)>> {
        self.unlocked.subscribe()
    }

    /// Resolves when this host is a manager, or the reason why it is not is known.
    pub async fn settled(&self) {
        let (mut manager, mut fault) = (self.manager.clone(), self.fault.subscribe());
        // An error means that the daemon is ending.
        tokio::select! {
            _ = manager.wait_for(Option::is_some) => {}
            _ = fault.wait_for(Option::is_some) => {}
        }
    }

    /// Sets whether this host is in a cluster.
    pub fn set_member(&self, is_member: bool) {
        self.is_member.store(is_member, Ordering::Relaxed);
    }

    /// Sets whether this host is reading its log. With a long log or a slow disk, that takes longer than users wait.
    pub fn set_opening(&self, is_opening: bool) {
        self.is_opening.store(is_opening, Ordering::Relaxed);
    }

    /// Records that the daemon has determined whether this host is a manager.
    pub fn set_known(&self) {
        self.known.send_replace(true);
    }

    /// The manager, for the host's own users. If they ask before the daemon has read its files, they wait, rather than
    /// hear that this host is not a manager.
    pub async fn manager_once_known(&self) -> Result<Manager, Status> {
        let mut known = self.known.subscribe();
        // An error means that the daemon is ending.
        tokio::select! {
            () = self.settled() => {}
            _ = known.wait_for(|known| *known) => {}
        }
        self.manager()
    }

    /// Resolves when the present manager has ended.
    pub async fn vacated(&self) {
        let mut slot = self.manager.clone();
        // An error means that the daemon is ending, and the manager with it.
        let _ = slot.wait_for(Option::is_none).await;
    }

    /// Waits a moment for this host to open its log, because it may just have become a manager.
    pub async fn manager_soon(&self) -> Option<Manager> {
        let mut slot = self.manager.clone();
        let opened = tokio::time::timeout(OPEN_LOG_TIMEOUT, slot.wait_for(Option::is_some)).await;
        opened.ok()?.ok().and_then(|manager| manager.clone())
    }

    pub fn manager(&self) -> Result<Manager, Status> {
        self.manager.borrow().clone().ok_or_else(|| match self.fault() {
            Some(fault) => not_a_manager::status(format!("this host is not a manager at the moment: {}", fault.why)),
            None if !self.is_member.load(Ordering::Relaxed) => not_a_manager::status(NO_CLUSTER),
            None if self.is_opening.load(Ordering::Relaxed) => not_a_manager::status(
                "this host is not a manager yet, because it is still reading its log: try again in a moment",
            ),
            None => not_a_manager::status(
                "this host is not a manager (see shoal info), and only managers answer this: run the command on one, or have \
                 this host promoted there (shoal node promote)",
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_reads_its_log_does_not_ask_to_be_promoted() {
        let (_slot, handle) = handle();
        handle.set_member(true);
        for (is_opening, advice) in [(true, "try again"), (false, "shoal node promote")] {
            handle.set_opening(is_opening);
            assert!(handle.manager().is_err_and(|refusal| refusal.message().contains(advice)), "{advice}");
        }
    }
}
