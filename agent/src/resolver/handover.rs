//! Hands the work of a replaced resolver over to the next one.
//!
//! The daemon holds the DNS sockets meanwhile, so that queries wait instead of being refused. It must not end before
//! the next resolver has all of them.

use shoal_dns::RESOLVER_ADDRESS;
use shoal_plan::names::RESOLVER_PORT;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    os::fd::{AsFd as _, OwnedFd},
    time::Duration,
};
use tokio::{sync::watch, time::timeout};

use crate::helper::process::Process;

/// How long a daemon that is ending waits for the handover.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Handover(watch::Sender<Pending>);

#[derive(Debug, Default)]
struct Pending {
    /// The DNS sockets of the containers, by inode.
    sockets: BTreeMap<u64, OwnedFd>,
    /// Whether the next resolver has yet to listen at the published ports.
    ports: bool,
    /// Whether the daemon is ending, so that no further resolver may be replaced.
    closed: bool,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.sockets.is_empty() && !self.ports
    }
}

impl Handover {
    /// Takes the sockets of a process that will be replaced. Returns whether it may be replaced.
    pub(super) fn begin(&self, process: Option<&Process>) -> bool {
        let sockets = process.map(|process| process.sockets_at(SocketAddr::new(RESOLVER_ADDRESS, RESOLVER_PORT)));
        let sockets = sockets.unwrap_or_else(|| Ok(BTreeMap::new())).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot take over the resolver's sockets; names do not resolve for a moment");
            BTreeMap::new()
        });
        self.0.send_if_modified(|left| {
            if !left.closed {
                left.sockets.extend(sockets);
                left.ports = true;
            }
            !left.closed
        })
    }

    pub(super) fn has_sockets(&self) -> bool {
        !self.0.borrow().sockets.is_empty()
    }

    /// Duplicates the two sockets with these inodes.
    pub(super) fn sockets(&self, inodes: &[u64]) -> io::Result<Option<[OwnedFd; 2]>> {
        let left = self.0.borrow();
        let found: Vec<OwnedFd> = inodes
            .iter()
            .filter_map(|inode| left.sockets.get(inode))
            .map(|socket| socket.as_fd().try_clone_to_owned())
            .collect::<io::Result<_>>()?;
        Ok(found.try_into().ok())
    }

    /// Notes that the next resolver answers at these sockets.
    pub(super) fn answered(&self, inodes: &[u64]) {
        self.0.send_modify(|left| left.sockets.retain(|inode, _| !inodes.contains(inode)));
    }

    /// Notes that the next resolver listens at the published ports.
    pub(super) fn listened(&self) {
        self.0.send_if_modified(|left| std::mem::take(&mut left.ports));
    }

    /// Closes the remaining sockets, whose containers have ended. An open socket would keep its network namespace
    /// alive.
    pub(super) fn forget_sockets(&self) {
        self.0.send_if_modified(|left| !std::mem::take(&mut left.sockets).is_empty());
    }

    /// Waits until the handover is complete, and allows no further one.
    pub(super) async fn finish(&self) {
        self.0.send_modify(|left| left.closed = true);
        let mut left = self.0.subscribe();
        if timeout(FINISH_TIMEOUT, left.wait_for(Pending::is_empty)).await.is_err() {
            tracing::warn!(
                "the new resolver does not serve all containers and ports yet; the next daemon will finish the handover"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::net::UdpSocket;

    #[tokio::test]
    async fn a_daemon_ends_after_the_next_resolver_has_everything_and_replaces_none_any_more() {
        let handover = Handover::default();
        assert!(handover.finish().now_or_never().is_some());
        assert!(!handover.begin(None));

        let handover = Handover::default();
        assert!(handover.begin(None));
        let sockets = [7, 8].map(|inode| (inode, UdpSocket::bind("127.0.0.1:0").unwrap().into()));
        handover.0.send_modify(|left| left.sockets.extend(sockets));
        let finish = handover.finish();
        tokio::pin!(finish);
        assert!(handover.sockets(&[7]).unwrap().is_none() && handover.sockets(&[7, 8]).unwrap().is_some());
        for step in [|h: &Handover| h.listened(), |h: &Handover| h.answered(&[7])] {
            assert!(finish.as_mut().now_or_never().is_none());
            step(&handover);
        }
        assert!(finish.as_mut().now_or_never().is_none());
        handover.answered(&[8]);
        finish.await;
    }
}
