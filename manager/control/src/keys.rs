//! Decides when the hosts rotate the keys of their tunnels.

use shoal_common::{NodeId, Timestamp, node::Liveness, tunnel::Turn};
use shoal_state::{Command, State};
use std::time::Duration;

/// How long to keep the old keys after the last host has its new ones. Within 10 s each host sees that others answer
/// through its new links, and then sends through them.
pub const SETTLED: Duration = Duration::from_secs(20);

/// Tracks the key rotation. It remembers since when all hosts have the current keys, by this leader's clock.
#[derive(Debug, Default)]
pub struct Keys {
    complete: Option<Timestamp>,
}

impl Keys {
    /// The command that begins the next key rotation. An `Err` says when to ask again if nothing changes.
    pub fn decide(&mut self, state: &State, now: Timestamp) -> Result<Command, Option<Timestamp>> {
        let Some(cluster) = state.cluster.as_ref().filter(|cluster| cluster.keys.turn > Turn(0)) else {
            return Err(None);
        };
        let turn = cluster.keys.turn;
        if !have_keys(state, turn) {
            self.complete = None;
            return Err(None);
        }
        let since = *self.complete.get_or_insert(now);
        let due = (since + SETTLED).max(cluster.keys.since + cluster.settings.encryption.key_life);
        if now < due {
            return Err(Some(due));
        }
        self.complete = None;
        Ok(Command::TurnKeys { turn: Turn(turn.0 + 1) })
    }
}

/// Whether every host that has keys has those of this rotation. A host that is down gets new keys when it returns, so it
/// counts only while clients are still led to one of its workloads: only its daemon may be down.
fn have_keys(state: &State, turn: Turn) -> bool {
    let is_late = |node: &shoal_state::Node| {
        let keys = &node.description.keys;
        !keys.is_empty() && !keys.contains_key(&turn) && (node.liveness == Liveness::Ready || is_needed(state, node.id))
    };
    !state.nodes.values().any(is_late)
}

/// Standalone containers and guests are never given up, so they count only on encrypted networks. Otherwise any of them would stop
/// the rotation until its lost host is removed.
fn is_needed(state: &State, node: NodeId) -> bool {
    let containers = state.containers_of_node(node).filter(|it| it.is_serving()).flat_map(|it| &it.endpoints);
    let mut endpoints = containers.chain(state.guests_of_node(node).map(|guest| &guest.assigned.endpoint));
    state.tasks_of_node(node).any(|task| task.gets_traffic() || task.keeps_name())
        || endpoints.any(|it| state.networks.get(&it.network).is_some_and(|network| network.spec.is_encrypted()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Lab;
    use shoal_common::{
        container::{Attachment, Kind, Networking, Phase, RestartMode, RunSpec},
        network::NetworkSpec,
        tunnel::PublicKey,
    };
    use shoal_state::{ContainerReport, Reply};

    #[test]
    fn keys_turn_when_their_life_is_over_and_every_host_has_had_them_for_a_while() {
        let mut state = Lab::new(3).state;
        let mut keys = Keys::default();
        let at = |seconds: u64| Timestamp(seconds * 1000);
        assert_eq!(keys.decide(&state, at(1_000_000)), Err(None), "no network was ever encrypted");
        let cluster = std::sync::Arc::make_mut(state.cluster.as_mut().unwrap());
        (cluster.keys.turn, cluster.keys.since) = (Turn(1), at(0));
        cluster.settings.encryption.key_life = Duration::from_secs(100);
        let has = |state: &mut State, node: u64, turns: &[u64]| {
            let node = state.nodes.get_mut(&NodeId(node)).unwrap();
            node.liveness = Liveness::Ready;
            node.description.keys = turns.iter().map(|turn| (Turn(*turn), PublicKey([0; 32]))).collect();
        };
        has(&mut state, 1, &[1]);
        assert_eq!(keys.decide(&state, at(10)), Err(Some(at(100))));
        // A host that has only the keys of the last turn would be cut off.
        has(&mut state, 2, &[7]);
        assert_eq!(keys.decide(&state, at(200)), Err(None));
        has(&mut state, 2, &[1]);
        assert_eq!(keys.decide(&state, at(210)), Err(Some(at(230))), "the others have to notice it first");
        assert_eq!(keys.decide(&state, at(230)), Ok(Command::TurnKeys { turn: Turn(2) }));
        // A host that is down does not hold up the others.
        has(&mut state, 2, &[7]);
        state.nodes.get_mut(&NodeId(2)).unwrap().liveness = Liveness::Down;
        assert_eq!(keys.decide(&state, at(240)), Err(Some(at(260))));
    }

    #[test]
    fn keys_do_not_turn_past_a_silent_host_that_still_gets_clients() {
        let mut lab = Lab::new(2);
        lab.create("web", 1, |spec| spec.placement.constraints = vec!["node.id==node-2".parse().unwrap()]);
        lab.settle();
        lab.liveness(2, Liveness::Down);
        lab.settle();
        lab.state.nodes.get_mut(&NodeId(2)).unwrap().description.keys = [(Turn(1), PublicKey([0; 32]))].into();
        assert!(have_keys(&lab.state, Turn(1)) && !have_keys(&lab.state, Turn(2)));
    }

    #[test]
    fn keys_do_not_turn_past_a_silent_host_with_a_running_container_on_an_encrypted_network() {
        for (encrypted, phase, holds) in
            [(true, Phase::Running, true), (true, Phase::Exited, false), (false, Phase::Running, false)]
        {
            let (mut lab, node) = (Lab::new(2), NodeId(2));
            let plain = lab.network("plain", "10.9.0.0/24").network;
            let (name, subnets, like) = ("blue".parse().unwrap(), vec![], lab.state.networks[&plain].spec.clone());
            let spec = NetworkSpec { name, subnets, encrypted: Some(encrypted), attachable: true, ..like };
            let Ok(Reply::Network(network)) = lab.propose(Command::CreateNetwork { spec }) else { panic!() };
            let spec = Box::new(RunSpec {
                name: "box".parse().unwrap(),
                container: crate::lab::spec("box", 1).container,
                resources: Default::default(),
                networking: Networking::Own(vec![Attachment::to(network)]),
                ports: vec![],
                exposed: Default::default(),
                restart: RestartMode::No,
                auto_remove: false,
                links: vec![],
                kind: Kind::Container,
                ipc_of: None,
            });
            let created = lab.propose(Command::CreateContainer { node, spec });
            let Ok(Reply::Container(container, _)) = created else { panic!("{created:?}") };
            lab.propose(Command::StartContainer { container, again: false }).unwrap();
            let (message, exit_code, restarts, health, unstarted) = Default::default();
            let report =
                ContainerReport { node, container, start: 1, phase, message, exit_code, restarts, health, unstarted };
            lab.propose(Command::ReportContainers { reports: vec![report], volumes: vec![] }).unwrap();
            lab.liveness(2, Liveness::Down);
            lab.state.nodes.get_mut(&node).unwrap().description.keys = [(Turn(1), PublicKey([0; 32]))].into();
            assert_eq!(have_keys(&lab.state, Turn(2)), !holds, "{encrypted} {phase}");
        }
    }
}
