//! Probes the hosts that send no heartbeats, to learn whether they are on. That happens only while somebody asks.

use futures::future::join_all;
use shoal_common::NodeId;
use shoal_diagnosis::Answer;
use shoal_proto::pb::{self, probe_result::Outcome};
use shoal_rt::tasks;
use shoal_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Mutex, watch},
    time::Instant,
};

use crate::probes::{answer, connect, within};
use crate::{Manager, membership::identify};

/// Each host takes two of the 32 targets of one request. If more are silent, the cause is hardly in each of them.
const MAX_HOSTS: usize = 16;
/// Older answers are refreshed in the background, and after the second time a caller waits for new ones.
const FRESH: Duration = Duration::from_secs(3);
const USABLE: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A host that drops pings may still refuse a connection at this port, at which nothing listens.
const CLOSED_PORT: u32 = 1;

#[derive(Debug)]
struct Probed {
    at: Instant,
    nodes: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, Answer>,
}

/// Clones share the last answers.
#[derive(Debug, Clone, Default)]
pub(super) struct SilentHosts {
    last: watch::Sender<Option<Probed>>,
    turn: Arc<Mutex<()>>,
}

impl SilentHosts {
    pub(super) async fn answers(
        &self,
        manager: &Manager,
        state: &Arc<State>,
        nodes: impl Iterator<Item = NodeId>,
    ) -> BTreeMap<NodeId, Answer> {
        let nodes = BTreeSet::from_iter(nodes.take(MAX_HOSTS));
        if nodes.is_empty() {
            return BTreeMap::new();
        }
        let refresh = self.clone().refresh(manager.clone(), Arc::clone(state), nodes.clone());
        match self.known(&nodes, USABLE) {
            Some(_) if self.turn.try_lock().is_err() => {}
            Some(_) => drop(tasks::detached("the probes of silent hosts", refresh)),
            None => refresh.await,
        }
        self.known(&nodes, USABLE).unwrap_or_default()
    }

    fn known(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> Option<BTreeMap<NodeId, Answer>> {
        let last = self.last.borrow();
        last.as_ref().filter(|it| it.at.elapsed() < within && nodes.is_subset(&it.nodes)).map(|it| it.answers.clone())
    }

    async fn refresh(self, manager: Manager, state: Arc<State>, nodes: BTreeSet<NodeId>) {
        let _turn = self.turn.lock().await;
        if self.known(&nodes, FRESH).is_none() {
            let answers = probe(&manager, &state, &nodes).await.unwrap_or_default();
            self.last.send_replace(Some(Probed { at: Instant::now(), nodes, answers }));
        }
    }
}

/// The agent of the manager's own host sends the packets.
async fn probe(manager: &Manager, state: &State, nodes: &BTreeSet<NodeId>) -> Result<BTreeMap<NodeId, Answer>, String> {
    let nodes = Vec::from_iter(nodes.iter().filter_map(|node| state.nodes.get(node)));
    let targets = nodes.iter().map(|node| node.description.control_addr).flat_map(|at| {
        let target = |port, tries_sizes| pb::ProbeTarget {
            address: at.ip().to_string(),
            port,
            tries_sizes,
            ..Default::default()
        };
        [target(at.port().into(), false), target(CLOSED_PORT, true)]
    });
    let request = pb::ProbeRequest { workload: 0, targets: targets.collect() };
    let asked = async { answer(connect(manager, manager.node).await?.probe(request)).await };
    let results = within(PROBE_TIMEOUT, asked).await?.results;
    let judged = Vec::from_iter(
        nodes.iter().zip(results.as_chunks().0).map(|(node, pair)| judge(manager, state, node.id, pair)),
    );
    Ok(nodes.iter().map(|node| node.id).zip(join_all(judged).await).collect())
}

async fn judge(manager: &Manager, state: &State, node: NodeId, [own, other]: &[pb::ProbeResult; 2]) -> Answer {
    let is_on = other.largest_bytes > 0 || matches!(other.outcome(), Outcome::Answered | Outcome::Refused);
    match own.outcome() {
        Outcome::Answered => match within(HANDSHAKE_TIMEOUT, connect(manager, node)).await {
            Ok(_) => other_history(manager, state, node).await.map_or(Answer::Handshake, Answer::OtherHistory),
            // These are the names of rustls, whose errors reach this place only as text.
            Err(why) if why.contains("UnknownIssuer") || why.contains("UnknownCA") || why.contains("BadSignature") => {
                Answer::OtherAuthority
            }
            Err(_) => Answer::NoHandshake,
        },
        Outcome::Refused => Answer::Refusal,
        Outcome::Silent | Outcome::NoRoute | Outcome::Failed | Outcome::Unspecified if is_on => Answer::OnlyElsewhere,
        Outcome::Silent | Outcome::NoRoute | Outcome::Failed | Outcome::Unspecified => Answer::Nothing,
    }
}

async fn other_history(manager: &Manager, state: &State, node: NodeId) -> Option<SocketAddr> {
    let to = (node, state.nodes.get(&node)?.description.control_addr);
    let reply = identify::ask(&manager.credentials, to, HANDSHAKE_TIMEOUT).await.ok()?;
    identify::other_leader(manager, &reply).await.map(|(_, address)| address)
}
