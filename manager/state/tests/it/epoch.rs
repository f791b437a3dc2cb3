//! A cluster that continues after it has lost its managers.

use shoal_common::{
    Epoch, LogIndex, NodeId, Timestamp,
    node::{Availability, Liveness, Role},
    task::TaskState,
};
use shoal_state::{Command, Founder, Proposal, Reply, State, assignment, violations};
use std::collections::BTreeSet;

use crate::world::{World, description, init, network, register, run, service};

const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// node-1 to node-3 are managers; node-4 is a worker. `web` has a task on each, and node-2 a container.
fn world() -> World {
    let mut w = World::default();
    w.apply(init()).unwrap();
    for (name, role) in [("m2", Role::Manager), ("m3", Role::Manager), ("w1", Role::Worker)] {
        w.apply(register(name, role)).unwrap();
    }
    // This gives node-2 its default bridge.
    w.apply(Command::DescribeNode { node: NodeId(2), description: description("h2") }).unwrap();
    let nodes = (1..=4).map(|n| (NodeId(n), Liveness::Ready)).collect();
    w.apply(Command::SetLiveness { nodes }).unwrap();
    let blue = w.network(network("blue", &[]));
    let web = w.service(service("web", 4, &[blue]));
    let tasks = (1..=4).map(|n| w.create(web, u32::try_from(n).unwrap(), Some(n))).collect();
    assert_eq!(w.orchestrate(tasks), 4);
    let spec = Box::new(run("box", vec![]));
    w.apply(Command::CreateContainer { node: NodeId(2), spec }).unwrap();
    w
}

fn next(state: &State, founder: &Founder) -> (State, NodeId) {
    let (state, manager) = state.clone().in_next_epoch(NOW, founder).unwrap();
    assert_eq!(violations(&state), Vec::<String>::new());
    (state, manager)
}

fn roles(state: &State) -> Vec<(u64, Role)> {
    state.nodes.values().map(|n| (n.id.0, n.role)).collect()
}

fn lives(state: &State) -> Vec<bool> {
    state.tasks.values().map(|t| t.status.state != TaskState::Orphaned).collect()
}

#[test]
fn a_survivor_keeps_the_hosts_that_answer_and_everything_that_runs_on_them() {
    let w = world();
    let founder = Founder::Survivor { node: NodeId(3), answering: BTreeSet::from([NodeId(1)]) };
    let (state, manager) = next(&w.state, &founder);
    assert_eq!(manager, NodeId(3));
    assert_eq!(roles(&state), [(1, Role::Worker), (3, Role::Manager), (4, Role::Worker)]);
    assert_eq!(lives(&state), [true, false, true, true]);
    assert!(state.containers.is_empty() && state.was_removed(NodeId(2)));
    assert!(state.nodes.values().all(|n| n.liveness == Liveness::Unknown), "no host has found the manager yet");
    // A host runs on as before, and follows the new manager only.
    let (before, after) = (assignment(&w.state, NodeId(4)).unwrap(), assignment(&state, NodeId(4)).unwrap());
    assert_eq!((&after.tasks, &after.networks, &after.services), (&before.tasks, &before.networks, &before.services));
    assert_eq!(after.node.unwrap().managers.into_keys().collect::<Vec<_>>(), [NodeId(3)]);
    assert!(after.generation > before.generation);
}

/// The lost managers may have given out more ids, and may return and go on.
#[test]
fn no_index_or_id_of_an_earlier_epoch_is_used_again() {
    let w = world();
    let (mut state, _) = next(&w.state, &Founder::Survivor { node: NodeId(3), answering: BTreeSet::new() });
    let epoch = Epoch(0).after(NOW);
    assert_eq!(state.applied, epoch.start());
    let command = Command::CreateNetwork { spec: network("green", &[]) };
    let created = state.apply(LogIndex(epoch.start().0 + 1), &Proposal { by: None, at: NOW, request: None, command });
    assert!(matches!(created, Ok(Reply::Network(green)) if green.0 > epoch.last_id_before(0)), "{created:?}");
    // A second recovery follows at once, before the clock has moved.
    let (again, _) = next(&state, &Founder::Survivor { node: NodeId(3), answering: BTreeSet::new() });
    assert!(again.applied.epoch() > epoch);
}

#[test]
fn a_restored_cluster_has_its_networks_and_services_and_one_new_host() {
    let w = world();
    let founder = Founder::Newcomer { description: Box::new(description("n1")), availability: Availability::Drain };
    let (state, manager) = next(&w.state, &founder);
    assert_eq!(roles(&state), [(manager.0, Role::Manager)]);
    assert_eq!(state.nodes[&manager].availability, Availability::Drain);
    assert_eq!(lives(&state), [false; 4]);
    let vnis = |state: &State| state.networks.values().filter_map(|n| Some((n.id, n.vni?))).collect::<Vec<_>>();
    assert_eq!(vnis(&state), vnis(&w.state));
    let vips = |state: &State| state.services.values().map(|s| s.vips.clone()).collect::<Vec<_>>();
    assert_eq!(vips(&state), vips(&w.state));
    assert!((1..=4).all(|n| state.was_removed(NodeId(n))));
}
