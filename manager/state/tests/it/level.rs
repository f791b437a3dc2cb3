//! Managers of two versions, and managers whose states differ.

use shoal_common::{
    Level, LogIndex, NodeId, Timestamp,
    node::{NodeDescription, Role},
    task::TaskState,
};
use shoal_state::{Checkpoint, Command, Proposal, Rejection, Reply, State, Verdict, checkpoint::EVERY, digest};

use crate::world::{World, description, init, register, service};

fn of(name: &str, level: u32) -> NodeDescription {
    NodeDescription { level: Level(level), ..description(name) }
}

fn describe(node: u64, name: &str, level: u32) -> Command {
    Command::DescribeNode { node: NodeId(node), description: of(name, level) }
}

fn promote(node: u64) -> Command {
    Command::UpdateNode {
        node: NodeId(node),
        availability: None,
        role: Some(Role::Manager),
        labels_add: Default::default(),
        labels_remove: vec![],
    }
}

#[test]
fn a_host_gets_the_steps_of_a_start_back_only_at_the_levels_that_expect_them() {
    let mut w = World::at(Level(3));
    let web = w.service(service("web", 1, &[]));
    w.orchestrate(vec![w.create(web, 1, Some(2))]);
    w.apply(describe(1, "m1", Level::KNOWN.0)).unwrap();
    let (task, node) = (w.task(web, 1), NodeId(2));
    let mut view = shoal_state::view(&w.state, node).unwrap();
    // What the host is shown, and whether the last entry woke its stream.
    let mut shown = |state: &State| {
        view = shoal_state::view_after(state, node, &view).unwrap();
        (view.rest().tasks[&task].known, state.changed_at(node, view.networks()) == state.applied)
    };
    w.report(2, task, TaskState::Preparing);
    assert_eq!(shown(&w.state), (TaskState::Preparing, true));
    w.apply(Command::RaiseLevel { level: Level(4) }).unwrap();
    assert_eq!(shown(&w.state), (TaskState::Assigned, true));
    assert_eq!(w.report(2, task, TaskState::Starting), 1);
    assert_eq!(shown(&w.state), (TaskState::Assigned, false));
    w.report(2, task, TaskState::Running);
    assert_eq!(shown(&w.state), (TaskState::Running, true));
}

#[test]
fn a_new_level_tells_hosts_which_of_the_existing_endpoints_may_filter() {
    let mut w = World::at(Level(3));
    let blue = w.network(crate::world::network("blue", &[]));
    let mut vpn = service("vpn", 1, &[blue]);
    vpn.container.privileges.privileged = true;
    let vpn = w.service(vpn);
    w.orchestrate(vec![w.create(vpn, 1, Some(2))]);
    w.apply(describe(1, "m1", Level::KNOWN.0)).unwrap();
    let may_filter =
        |w: &World| shoal_state::assignment(&w.state, NodeId(2)).unwrap().endpoints[&blue][&w.task(vpn, 1)].may_filter;
    assert!(!may_filter(&w));
    w.apply(Command::RaiseLevel { level: Level(5) }).unwrap();
    assert!(may_filter(&w));
}

#[test]
fn a_level_is_raised_once_every_manager_knows_it_and_none_that_does_not_joins_later() {
    let mut w = World::at(Level(1));
    for (node, name) in [(2, "w2"), (3, "w3")] {
        w.apply(describe(node, name, 1)).unwrap();
    }
    assert_eq!(w.apply(promote(2)), Ok(Reply::Done));
    w.apply(describe(1, "m1", 2)).unwrap();
    assert_eq!(w.state.known_by_all(), Level(1));
    let raise = Command::RaiseLevel { level: Level(2) };
    assert!(matches!(w.apply(raise.clone()), Err(Rejection::LevelUnknown { node, .. }) if node == "w2"));
    w.apply(describe(2, "w2", 2)).unwrap();
    assert_eq!(w.apply(raise.clone()), Ok(Reply::Done));
    assert_eq!(w.state.level, Level(2));
    // A repeated or late proposal never lowers the level.
    assert_eq!(w.apply(raise), Ok(Reply::Done));
    assert_eq!(w.apply(Command::RaiseLevel { level: Level(1) }), Ok(Reply::Done));
    assert_eq!(w.state.level, Level(2));
    // w3 runs an older version. It may be in the cluster, but gets no assignments.
    assert!(w.state.admits(&of("w3", 1)).is_err());
    assert!(matches!(w.apply(promote(3)), Err(Rejection::LevelUnknown { .. })));
    let old = |role| Command::RegisterNode { role, description: of("old", 1), public_key_sha256: "key".into() };
    assert!(matches!(w.apply(old(Role::Manager)), Err(Rejection::LevelUnknown { .. })));
    assert!(w.apply(old(Role::Worker)).is_ok());
    w.apply(describe(3, "w3", 2)).unwrap();
    assert_eq!(w.apply(promote(3)), Ok(Reply::Done));
}

/// Three managers and a worker of this level. The third manager has left if `third_has_left`.
fn old_cluster(level: u32, third_has_left: bool) -> World {
    let mut w = World::at(Level(level));
    w.apply(register("w4", Role::Worker)).unwrap();
    for (node, name) in [(2, "w2"), (3, "w3"), (4, "w4")] {
        w.apply(describe(node, name, level)).unwrap();
    }
    [2, 3].into_iter().for_each(|node| _ = w.apply(promote(node)).unwrap());
    if third_has_left {
        w.apply(Command::LeaveCluster { node: NodeId(3) }).unwrap();
    }
    w
}

/// The manager gets this version, and proposes what it has to.
fn start_manager(w: &mut World, node: u64) {
    while let Some(command) = w.state.next_raise_step(NodeId(node)) {
        assert!(command.level() <= w.state.level, "{command:?}");
        w.apply(command).unwrap();
    }
}

#[test]
fn the_last_manager_raises_an_old_cluster_and_leaves_its_workers_behind() {
    for level in 0..Level::OLDEST.0 {
        let mut w = old_cluster(level, false);
        let before = w.state.nodes[&NodeId(2)].description.clone();
        for (node, outdated) in [(2, &[1, 3][..]), (1, &[3]), (2, &[3]), (3, &[])] {
            assert_eq!((w.state.level, w.state.needs_raise()), (Level(level), true));
            start_manager(&mut w, node);
            assert_eq!(Vec::from_iter(w.state.outdated_managers().map(|it| it.id.0)), outdated);
        }
        assert_eq!((w.state.level, w.state.needs_raise()), (Level::OLDEST, false));
        assert!(w.state.admits(&w.state.nodes[&NodeId(4)].description).is_err());
        let after = w.state.nodes[&NodeId(2)].description.clone();
        assert_eq!(NodeDescription { level: before.level, version: before.version.clone(), ..after }, before);
    }
}

#[test]
fn a_manager_that_has_left_does_not_hold_the_raise_back() {
    let mut w = old_cluster(6, true);
    assert!(w.state.is_manager(NodeId(3)));
    [1, 2].into_iter().for_each(|node| start_manager(&mut w, node));
    assert_eq!(w.state.level, Level::OLDEST);
    for command in w.state.raise_commands(Level::KNOWN) {
        w.apply(command).unwrap();
    }
    assert_eq!((w.state.level, w.state.is_manager(NodeId(3))), (Level::KNOWN, false));
}

#[test]
fn a_new_cluster_has_the_level_of_its_first_manager() {
    let Command::InitCluster { cluster, .. } = init() else { unreachable!() };
    let mut w = World::default();
    w.apply(Command::InitCluster { cluster, node: of("m1", 2) }).unwrap();
    assert_eq!(w.state.level, Level(2));
}

#[test]
fn managers_digest_the_same_entry_even_after_reading_a_snapshot() {
    let propose = |n: u64| {
        let command = match n {
            1 => init(),
            _ => Command::RotateJoinToken { role: Role::Worker, secret: n.to_string() },
        };
        Proposal { by: None, at: Timestamp(n), request: None, command }
    };
    // Some indexes have an entry of Raft's own, which is never applied here. The multiples are among them.
    let entries: Vec<u64> = (1..=2 * EVERY + 5).filter(|n| *n % EVERY > 2 || *n < EVERY).collect();
    let mut state = State::default();
    let mut taken = Vec::new();
    let mut from_snapshot: Option<State> = None;
    for &n in &entries {
        state.apply(LogIndex(n), &propose(n)).unwrap();
        if let Some(other) = &mut from_snapshot {
            other.apply(LogIndex(n), &propose(n)).unwrap();
        }
        if n == EVERY + 500 {
            assert_eq!(state.boundary().unwrap().0, LogIndex(EVERY));
            taken.push(digest(&state.boundary().unwrap().1));
            // This is the state of a manager that was sent a snapshot, or has restarted from one.
            let bytes = rmp_serde::to_vec_named(&state).unwrap();
            let sent: State = rmp_serde::from_slice(&bytes).unwrap();
            assert!(sent == state && sent.boundary().is_none());
            from_snapshot = Some(sent);
        }
    }
    let (own, other) = (state.boundary().unwrap(), from_snapshot.unwrap().boundary().unwrap());
    assert_eq!(own.0, LogIndex(2 * EVERY));
    assert_eq!((own.0, digest(&own.1)), (other.0, digest(&other.1)));
    assert_ne!(taken[0], digest(&own.1));
}

#[test]
fn the_majority_of_the_managers_decides_who_differs() {
    let mut w = World::default();
    w.apply(init()).unwrap();
    for n in 2..=3 {
        let command = Command::RegisterNode {
            role: Role::Manager,
            description: description(&format!("m{n}")),
            public_key_sha256: n.to_string(),
        };
        w.apply(command).unwrap();
    }
    w.apply(register("w4", Role::Worker)).unwrap();
    let said = |digest: &str| Checkpoint { index: LogIndex(1000), digest: digest.to_owned() };
    let verdicts = |w: &World| ["a", "b"].map(|digest| w.state.verdict(&said(digest)));
    for (node, digest, after) in [
        (1, "a", [Verdict::Open, Verdict::Open]),
        // A worker has no state, so its digest does not count.
        (4, "a", [Verdict::Open, Verdict::Open]),
        (2, "b", [Verdict::Open, Verdict::Open]),
        // Only the first digest of a manager counts.
        (2, "a", [Verdict::Open, Verdict::Open]),
        (3, "a", [Verdict::Agrees, Verdict::Differs]),
    ] {
        w.apply(Command::Checkpoint { node: NodeId(node), checkpoint: said(digest) }).unwrap();
        assert_eq!(verdicts(&w), after, "after node-{node} said {digest}");
    }
    let next = |digest: &str| Checkpoint { index: LogIndex(2000), digest: digest.to_owned() };
    for (node, digest, after) in [(1, "x", Verdict::Open), (2, "y", Verdict::Open), (3, "z", Verdict::Split)] {
        w.apply(Command::Checkpoint { node: NodeId(node), checkpoint: next(digest) }).unwrap();
        assert_eq!(w.state.verdict(&next("x")), after);
    }
}

#[test]
fn only_the_raise_is_logged_in_an_old_cluster() {
    let json = include_str!("../../../raft/testdata/level-4.json");
    for Proposal { command, .. } in serde_json::from_str::<Vec<Proposal>>(json).unwrap() {
        let raises = ["InitCluster", "DescribeNode", "RaiseLevel"].contains(&command.name());
        assert_eq!(command.level(), if raises { Level(0) } else { Level::OLDEST }, "{}", command.name());
    }
}

#[test]
fn a_log_from_before_the_timelines_lacks_what_a_host_has_seen_after_them() {
    use shoal_common::{
        LogIndex,
        timeline::{Position, Timeline},
    };
    let state = World::at(Level(6)).state;
    let at = |from: u64, timeline: bool| {
        let from = LogIndex(from);
        Position { index: from, timeline: timeline.then_some(Timeline { id: 1, from }) }
    };
    let (passed, ahead) = (state.applied.0, state.applied.0 + 9);
    assert!(state.lacks(at(passed, true), false) && state.lacks(at(ahead, true), true));
    // This manager may lag, and a host of level 6 proves nothing.
    assert!(!state.lacks(at(ahead, true), false) && !state.lacks(at(ahead, false), true));
}
