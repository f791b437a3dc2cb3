//! Tells other hosts the keys of this host's tunnels. Private keys are on no disk, so they are new after a reboot.

use shoal_common::{
    NodeId,
    assignment::{Assignment, NetworkKind},
};
use shoal_proto::{
    convert::{tunnel_keys, tunnel_keys_bytes},
    pb,
};
use shoal_rt::clock::tick;
use std::collections::BTreeSet;
use tokio::sync::watch;

use super::peers::{Due, PAUSE, Peers};
use crate::{Host, learned_keys::Keys, network::progress::LinkFacts, session::SessionState};

/// Never returns.
pub(super) async fn exchange(
    host: &Host,
    peers: &Peers,
    session_state: watch::Receiver<SessionState>,
    mut found: watch::Receiver<LinkFacts>,
) {
    let follow = async {
        loop {
            host.own_keys().send_replace(found.borrow_and_update().keys.clone());
            if found.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::join!(follow, spread(host, peers, session_state));
    std::future::pending().await
}

async fn spread(host: &Host, peers: &Peers, mut session_state: watch::Receiver<SessionState>) {
    let (mut due, mut spread) = (Due::new(), Keys::new());
    while session_state.wait_for(|state| state.is_alone).await.is_ok() {
        let (assignment, own, keys) = (host.assignment(), peers.own(), host.own_keys().borrow().clone());
        host.learn_keys(own, keys.clone());
        if std::mem::replace(&mut spread, keys.clone()) != keys {
            due.clear();
        }
        if !keys.is_empty() && assignment.tunnels.get(&own).is_some_and(|row| row.keys != keys) {
            let (hosts, request) =
                (encrypting(&assignment).collect(), &pb::TunnelKeys { keys: tunnel_keys_bytes(&keys) });
            let answers = peers.round(hosts, &mut due, |mut to| async move { to.exchange_keys(request.clone()).await });
            for (node, answer) in answers.await {
                host.learn_keys(node, tunnel_keys(answer.keys).unwrap_or_default());
            }
        }
        tick(PAUSE).await;
    }
}

/// The hosts with which this one may exchange encrypted packets.
fn encrypting(assignment: &Assignment) -> impl Iterator<Item = (NodeId, shoal_common::Vtep)> {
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
