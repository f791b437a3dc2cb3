//! How this host stands with its managers: whether it has a session, and whether it is a copy or was copied.

use shoal_common::{NodeId, machine::Machine};
use shoal_rt::durable;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};

/// The file in the data directory of a copy. It has the boot in which the managers found out.
const FILE: &str = "copy";

#[derive(Debug)]
pub struct Standing {
    file: PathBuf,
    copied_in: watch::Sender<Option<u64>>,
    machine: watch::Sender<Option<Machine>>,
    /// The addresses of the copies of this host.
    copies: watch::Sender<Vec<String>>,
    /// The manager of the last session.
    manager: watch::Sender<Option<(NodeId, SocketAddr)>>,
    /// Since when there has been no session, and the last reason.
    gap: watch::Sender<Option<(Instant, String)>>,
}

impl Standing {
    pub(super) fn open(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let copied_in = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok());
        let (machine, copies, manager, gap) = Default::default();
        Self { file, copied_in: watch::Sender::new(copied_in), machine, copies, manager, gap }
    }

    /// Call this when an agent starts.
    pub(crate) fn begin(&self, machine: Option<Machine>) {
        self.machine.send_replace(machine);
        self.copies.send_replace(Vec::new());
        self.manager.send_replace(None);
        self.gap.send_replace(None);
    }

    pub(crate) fn machine(&self) -> Option<Machine> {
        *self.machine.borrow()
    }

    /// The boot in which the managers have found this machine to be a copy.
    pub fn copied_in(&self) -> Option<u64> {
        *self.copied_in.borrow()
    }

    /// Resolves when this machine is known to be a copy.
    pub async fn is_copy(&self) {
        drop(self.copied_in.subscribe().wait_for(Option::is_some).await);
    }

    /// The record on the disk lets the managers recognise the copy after a reboot, also while the original is off.
    pub fn set_copied_in(&self, boot: Option<u64>) {
        if self.copied_in.send_if_modified(|known| std::mem::replace(known, boot) != boot) {
            let stored = match boot {
                Some(boot) => durable::replace(&self.file, format!("{boot}\n").as_bytes()),
                None => durable::remove(&self.file).map(drop),
            };
            if let Err(error) = stored {
                tracing::error!(%error, "cannot record whether this machine is a copy");
            }
        }
    }

    pub fn copies(&self) -> Vec<String> {
        self.copies.borrow().clone()
    }

    pub(crate) fn set_copies(&self, addresses: Vec<String>) {
        self.copies.send_replace(addresses);
    }

    pub(crate) fn set_manager(&self, node: NodeId, address: SocketAddr) {
        self.manager.send_replace(Some((node, address)));
    }

    /// The manager that this host has a session with.
    pub(crate) fn manager(&self) -> Option<(NodeId, SocketAddr)> {
        self.manager.borrow().filter(|_| self.gap.borrow().is_none())
    }

    /// `None` says that a session has begun.
    pub(crate) fn set_unconnected(&self, why: Option<String>) {
        self.gap
            .send_modify(|gap| *gap = why.map(|why| (gap.take().map_or_else(Instant::now, |(since, _)| since), why)));
    }

    /// Why this host has had no session for at least this long.
    pub(crate) fn unconnected_for(&self, time: Duration) -> Option<String> {
        self.gap.borrow().as_ref().filter(|(since, _)| since.elapsed() >= time).map(|(_, why)| why.clone())
    }
}
