//! Properties that hold after every step of any sequence of commands.

mod dice;
mod snapshots;
mod transport;

use proptest::prelude::*;
use shoal_common::{
    Level, LogIndex, NodeId, Timestamp,
    assignment::{AssignmentDelta, MapDelta},
    network::NetworkSpec,
    node::{Liveness, Role, Transport},
};
use shoal_state::{Command, Node, Proposal, RequestId, State, View, digest, violations};
use std::{collections::BTreeMap, sync::Arc};

use crate::world::{World, description, init, init_at, network, register};
use dice::{Dice, KINDS, KINDS_OF_SERVICES, KINDS_OF_SNAPSHOTS, KINDS_OF_TRANSPORTS, TRANSPORT, command};

/// The arguments of [`switching`] with which histories begin.
const STEPS: [usize; 3] = [0, 3, 6];

/// The state of a manager whose version of Shoal words its messages differently.
fn reworded(state: &State) -> State {
    let mut state = state.clone();
    let worded: Vec<_> = state.tasks.values().filter(|t| !t.status.message.is_empty()).cloned().collect();
    for mut task in worded {
        Arc::make_mut(&mut task).status.message.push_str(", in other words");
        state.tasks.insert(task.id, task);
    }
    state
}

/// An id in `message` of a node, service or network that could have been named instead.
fn id_in(state: &State, message: &str) -> Option<String> {
    let has_own_name = |node: &&Node| state.find_node(&node.description.hostname).is_some_and(|n| n.id == node.id);
    let nodes = state.nodes.values().filter(has_own_name).map(|node| node.id.to_string());
    let services = state.services.keys().map(ToString::to_string);
    let mut ids = nodes.chain(services).chain(state.networks.keys().map(ToString::to_string));
    // A dot belongs to a word, because a task of a global service is called `agent.node-3`.
    let words: Vec<&str> = message.split(|c: char| !c.is_alphanumeric() && !"-.".contains(c)).collect();
    ids.find(|id| words.contains(&id.as_str()))
}

/// Three ready hosts and two networks. The managers know the newest level, so one command raises a lower one.
fn cluster(level: Level) -> Vec<Command> {
    let mut commands = vec![init_at(level), register("h2", Role::Worker), register("w3", Role::Worker)];
    commands.push(Command::DescribeNode { node: NodeId(1), description: description("m1") });
    commands.push(Command::SetLiveness { nodes: [1, 2, 3].map(|node| (NodeId(node), Liveness::Ready)).into() });
    commands.extend(["blue", "red"].map(|name| Command::CreateNetwork { spec: network(name, &[]) }));
    commands
}

/// [`cluster`], with a network for guests, after so many steps of its switch to the tunnel. 0 leaves it plain, and 6 encrypt it.
fn switching(steps: usize) -> (Vec<Command>, Vec<Dice>) {
    let mut first = cluster(Level::KNOWN);
    first.push(Command::CreateNetwork { spec: NetworkSpec { attachable: true, ..network("open", &[]) } });
    let rolls = [0].into_iter().chain(std::iter::repeat(transport::STEP)).map(|n| (TRANSPORT, 0, 0, n, true));
    (first, rolls.take(steps).collect())
}

#[test]
fn histories_of_transports_begin_plain_waiting_and_encrypted() {
    let after = |steps| {
        let (mut w, (first, rolls)) = (World::default(), switching(steps));
        for command in first {
            w.apply(command).unwrap();
        }
        for roll in rolls {
            w.apply(command(&w.state, roll)).unwrap();
        }
        w.state.transport()
    };
    assert_eq!(STEPS.map(after), [Some(Transport::Vxlan), None, Some(Transport::WireGuard)]);
}

fn dice(kind: impl Strategy<Value = u8>) -> impl Strategy<Value = Vec<Dice>> {
    proptest::collection::vec((kind, 0u64..12, 0u64..12, 0u32..9, any::<bool>()), 1..120)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_sequence_of_commands_breaks_an_invariant(dice in dice(0..KINDS)) {
        holds(vec![init()], dice)?;
    }

    #[test]
    fn no_log_of_an_earlier_release_breaks_an_invariant(dice in dice(0..KINDS)) {
        holds(vec![init_at(Level(1))], dice)?;
    }

    /// Among all commands, a service seldom gets as far as running tasks of several versions.
    #[test]
    fn no_history_of_services_breaks_an_invariant(dice in dice(proptest::sample::select(KINDS_OF_SERVICES))) {
        holds(cluster(Level::KNOWN), dice)?;
    }

    #[test]
    fn no_history_of_services_breaks_an_invariant_in_an_upgrade(dice in dice(proptest::sample::select(KINDS_OF_SERVICES))) {
        holds(cluster(Level(5)), dice)?;
    }

    #[test]
    fn no_history_of_transports_breaks_an_invariant(
        steps in proptest::sample::select(STEPS.to_vec()),
        dice in dice(proptest::sample::select(KINDS_OF_TRANSPORTS)),
    ) {
        let (first, rolls) = switching(steps);
        holds(first, rolls.into_iter().chain(dice).collect())?;
    }

    #[test]
    fn no_history_of_transports_breaks_an_invariant_in_an_upgrade(dice in dice(proptest::sample::select(KINDS_OF_TRANSPORTS))) {
        let mut first = cluster(Level(8));
        first.push(Command::CreateNetwork { spec: NetworkSpec { encrypted: Some(true), ..network("sealed", &[]) } });
        holds(first, dice)?;
    }

    #[test]
    fn no_history_of_snapshots_breaks_an_invariant(dice in dice(proptest::sample::select(KINDS_OF_SNAPSHOTS))) {
        let mut first = cluster(Level::KNOWN);
        first.push(snapshots::set_up(0).into());
        first.extend((0..3).map(snapshots::create_service));
        // Each service gets a task on the first host, which runs and claims its volume.
        let running = [(10, 0), (10, 1), (10, 2), (74, 0), (59, 0), (66, 0)].map(|(kind, nth)| (kind, 0, nth, 0, false));
        holds(first, running.into_iter().chain(dice).collect())?;
    }
}

/// Applies the `first` commands and then those of the dice, and checks the properties after each.
fn holds(first: Vec<Command>, dice: Vec<Dice>) -> Result<(), TestCaseError> {
    let mut state = State::default();
    let mut log: Vec<Proposal> = Vec::new();
    let mut snapshot = None;
    let mut sent: BTreeMap<NodeId, View> = BTreeMap::new();
    let middle = dice.len() / 2;
    let rolls = std::iter::repeat_n(Dice::default(), first.len()).chain(dice);
    let mut first = first.into_iter();
    for (n, roll) in rolls.enumerate() {
        let command = first.next().unwrap_or_else(|| command(&state, roll));
        // Some are retried under the same id, and must not happen twice. Only commands of users have an id.
        let of_user = !matches!(command, Command::Orchestrate { .. } | Command::ReportStatus { .. });
        let request = (roll.3 == 1 && of_user).then_some(RequestId(u128::from(roll.1)));
        let index = LogIndex(n as u64 + 1);
        let proposal = Proposal { by: None, at: Timestamp(index.0), request, command };
        let known = request.is_some_and(|r| log.iter().any(|p| p.request == Some(r)));
        let before = state.clone();
        let outcome = crate::recorder::apply(&mut state, &proposal);
        prop_assert_eq!(violations(&state), Vec::<String>::new(), "after {:?}", proposal);
        if let (Err(rejection), false) = (&outcome, known) {
            prop_assert_eq!(id_in(&before, &rejection.to_string()), None, "{}", rejection);
        }
        if known || (request.is_none() && outcome.is_err()) {
            let mut unmoved = before.clone();
            unmoved.applied = index;
            prop_assert_eq!(digest(&unmoved), digest(&state), "{:?} changed something", proposal);
        }
        let touched = state.touched_since(&before);
        let is_touched = |node| touched.as_ref().is_none_or(|touched| touched.contains(node));
        for gone in before.nodes.keys().filter(|node| !state.nodes.contains_key(*node)) {
            prop_assert!(is_touched(gone), "{:?} removes {}, and nobody wakes its stream", proposal, gone);
        }
        for node in state.nodes.keys() {
            let cut = shoal_state::assignment(&state, *node).unwrap();
            // Like a stream, this skips states.
            let last = sent.entry(*node).or_insert_with(|| shoal_state::view(&state, *node).unwrap());
            let now = shoal_state::view_after(&state, *node, last).unwrap();
            prop_assert_eq!(&now.whole(), &cut, "{:?}", proposal);
            if roll.4 {
                *last = now;
            }
            if let Some(old) = shoal_state::assignment(&before, *node) {
                let delta = AssignmentDelta::between(&old, &cut);
                let same = delta.changes_nothing(&old);
                let changed_at = state.changed_at(*node, old.networks.keys().copied());
                prop_assert!(same || changed_at == index, "{:?} changes {}, and nobody noted it", proposal, node);
                prop_assert!(same || is_touched(node), "{:?} changes {}, and nobody wakes its stream", proposal, node);
                let is_thrifty = !same || !is_touched(node) || before.nodes.get(node) != state.nodes.get(node);
                prop_assert!(is_thrifty, "{:?} wakes the stream of {} for nothing", proposal, node);
                // A node whose assignment did not change is not touched, unless its stream now leads to another machine.
                let machine = |state: &State| state.nodes.get(node).map(Node::machine);
                let same = same && machine(&before) == machine(&state);
                prop_assert!(!same || changed_at != index, "{:?} troubles {} for nothing", proposal, node);
                let views = [&before, &state].map(|state| shoal_state::view(state, *node).unwrap());
                let networks = views[1].networks_changed(&views[0]).into_iter();
                let endpoints = networks.map(|(network, old, new)| (network, MapDelta::between_shared(&old, &new)));
                let endpoints: BTreeMap<_, _> = endpoints.filter(|(_, rows)| !rows.is_empty()).collect();
                prop_assert_eq!(endpoints, delta.endpoints, "{:?}", proposal);
            }
            let standalone = cut.containers.values().flat_map(|c| c.endpoints.iter());
            let guests = cut.guests.values().map(|guest| &guest.endpoint);
            for e in cut.tasks.values().flat_map(|t| &t.endpoints).chain(standalone).chain(guests) {
                prop_assert!(cut.networks.contains_key(&e.network));
            }
        }
        log.push(proposal);
        if n == middle {
            snapshot = Some(rmp_serde::to_vec_named(&state).unwrap());
        }
    }
    let replay = |mut from: State, entries: &[Proposal]| {
        for proposal in entries {
            let _answer = from.apply(LogIndex(from.applied.0 + 1), proposal);
        }
        digest(&from)
    };
    prop_assert_eq!(replay(State::default(), &log), digest(&state));
    let restored: State = rmp_serde::from_slice(&snapshot.unwrap()).unwrap();
    prop_assert_eq!(replay(reworded(&restored), &log[middle + 1..]), digest(&state), "wording must not matter");
    prop_assert_eq!(replay(restored, &log[middle + 1..]), digest(&state));
    Ok(())
}
