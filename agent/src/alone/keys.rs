//! Tells other hosts the keys of this host's tunnels. Private keys are on no disk, so they are new after a reboot.

use futures::future::join_all;
use shoal_common::{
    NodeId,
    assignment::{Assignment, NetworkKind},
};
use shoal_proto::{
    convert::{tunnel_keys, tunnel_keys_bytes},
    pb::{self, node_peers_client::NodePeersClient},
};
use shoal_rt::{Credentials, Expect, clock::tick};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{Host, learned_keys::Keys, network::progress::LinkFacts, session::SessionState};

const PAUSE: Duration = Duration::from_secs(2);
/// The most hosts that one round calls.
const CALLS: usize = 32;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A host forgets the keys when its daemon restarts, so they are repeated.
const REPEAT_AFTER: Duration = Duration::from_secs(20);

pub(crate) struct KeyExchange {
    pub(crate) found: watch::Receiver<LinkFacts>,
    pub(crate) credentials: Credentials,
    /// The assignment lacks the ports of other workers, so they are assumed to have this host's.
    pub(crate) control_port: u16,
}

impl KeyExchange {
    /// Never returns.
    pub(super) async fn run(&self, host: &Host, session_state: watch::Receiver<SessionState>) {
        let follow = async {
            let mut found = self.found.clone();
            loop {
                host.own_keys().send_replace(found.borrow_and_update().keys.clone());
                if found.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(follow, self.spread(host, session_state));
        std::future::pending().await
    }

    async fn spread(&self, host: &Host, mut session_state: watch::Receiver<SessionState>) {
        // When to call each peer next.
        let (mut due, mut spread) = (BTreeMap::<NodeId, Instant>::new(), Keys::new());
        while session_state.wait_for(|state| state.is_alone).await.is_ok() {
            let (assignment, own, now) = (host.assignment(), self.credentials.current().node, Instant::now());
            let keys = host.own_keys().borrow().clone();
            host.learn_keys(own, keys.clone());
            if std::mem::replace(&mut spread, keys.clone()) != keys {
                due.clear();
            }
            if !keys.is_empty() && assignment.tunnels.get(&own).is_some_and(|row| row.keys != keys) {
                let mut peers = Vec::from_iter(peers(&assignment).filter(|(node, _)| *node != own));
                peers.retain(|(node, _)| due.get(node).is_none_or(|at| *at <= now));
                peers.sort_by_key(|(node, _)| due.get(node).copied());
                peers.truncate(CALLS);
                let calls = peers.iter().map(|(node, ip)| self.call(*node, (*ip, self.control_port).into(), &keys));
                let answers = join_all(Vec::from_iter(calls)).await;
                for ((node, _), answer) in peers.into_iter().zip(answers) {
                    due.insert(node, if answer.is_some() { now + REPEAT_AFTER } else { now });
                    host.learn_keys(node, answer.unwrap_or_default());
                }
            }
            tick(PAUSE).await;
        }
    }

    async fn call(&self, node: NodeId, address: SocketAddr, keys: &Keys) -> Option<Keys> {
        let call = async {
            let channel = shoal_rt::connect(address, Expect::Node(node), &self.credentials).await.ok()?;
            NodePeersClient::new(channel).exchange_keys(pb::TunnelKeys { keys: tunnel_keys_bytes(keys) }).await.ok()
        };
        tunnel_keys(timeout(CALL_TIMEOUT, call).await.ok()??.into_inner().keys).ok()
    }
}

/// The hosts with which this one may exchange encrypted packets.
fn peers(assignment: &Assignment) -> impl Iterator<Item = (NodeId, shoal_common::Vtep)> {
    let encrypted =
        assignment.networks.iter().filter(|(_, it)| matches!(it.kind, NetworkKind::Overlay { encrypted: true, .. }));
    let rows = encrypted.filter_map(|(id, _)| assignment.endpoints.get(id)).flat_map(|rows| rows.values());
    let sharing = BTreeSet::from_iter(rows.map(|row| row.node));
    let has_mesh = assignment.ingress.values().any(|row| row.encrypted);
    assignment
        .tunnels
        .iter()
        .filter(move |(node, _)| has_mesh || sharing.contains(*node))
        .map(|(node, row)| (*node, row.vtep))
}
