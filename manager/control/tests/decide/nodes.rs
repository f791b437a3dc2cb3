use shoal_common::{
    Level, NodeId, ServiceId,
    node::Availability,
    port::Protocol,
    service::{Publish, PublishMode, RestartCondition, ServiceSpec, UpdateOrder, UpdatePolicy},
    task::TaskState,
};
use shoal_control::{decide, uneven};
use shoal_state::{Command, Task};

use crate::{data::mount, lab::Lab};

/// Lets the cluster come to rest. Returns the fewest tasks that ran meanwhile, and the most that were live.
fn extremes(lab: &mut Lab, service: ServiceId) -> (usize, usize) {
    let mut seen = Vec::new();
    loop {
        let led = lab.lead();
        seen.push((lab.running(service).len(), lab.live(service).len()));
        if lab.agents() || led {
            continue;
        }
        if let Some(at) = lab.decide().wake_at {
            lab.now = at;
        } else {
            let (running, live): (Vec<_>, Vec<_>) = seen.into_iter().unzip();
            return (running.into_iter().min().unwrap(), live.into_iter().max().unwrap());
        }
    }
}

#[test]
fn tasks_leave_a_drained_node_as_in_an_update() {
    leave_node_2_in_turn(|lab, _| lab.availability(2, Availability::Drain));
}

#[test]
fn tasks_follow_a_new_constraint_as_in_an_update() {
    leave_node_2_in_turn(|lab, web| lab.update(web, |spec| avoid(spec, 2)));
}

fn avoid(spec: &mut ServiceSpec, node: u64) {
    spec.placement.constraints = vec![format!("node.id!=node-{node}").parse().unwrap()];
}

/// Two nodes, and a published service whose only task starts first. Also returns the node of that task.
fn single() -> (Lab, ServiceId, u64) {
    let mut lab = Lab::new(2);
    let front = lab.network("front", "10.0.1.0/24");
    let web = lab.create("web", 1, |spec| {
        let (protocol, mode) = (Protocol::Tcp, PublishMode::Ingress);
        spec.publish = vec![Publish { published: Some(80), target: 80, protocol, mode, host_ip: None }];
        spec.networks = vec![front];
        spec.update.order = UpdateOrder::StartFirst;
    });
    lab.settle();
    let node = lab.where_live(web)[0].1;
    (lab, web, node)
}

#[test]
fn a_task_with_ports_serves_beside_its_successor_for_a_moment() {
    let (mut lab, web, node) = single();
    lab.update(web, |spec| avoid(spec, node));
    lab.settle();
    assert_eq!(lab.running(web).len(), 2);
    lab.settle_in_time();
    assert_eq!(lab.where_live(web), [("1".to_owned(), 3 - node)]);
}

#[test]
fn a_task_stays_on_the_wrong_node_while_its_successor_fails() {
    for is_update in [false, true] {
        let (mut lab, web, node) = single();
        let old = lab.running(web)[0].id;
        lab.update(web, |spec| {
            avoid(spec, node);
            spec.forced += if is_update { 1 } else { 0 };
        });
        lab.lead_on();
        let next = lab.live(web).iter().map(|task| task.id).max().unwrap();
        lab.report(next, TaskState::Failed);
        lab.settle();
        assert_eq!(Vec::from_iter(lab.live(web).iter().map(|task| task.id)), [old], "{is_update}");
        // An update is paused; a move goes on after the restart delay.
        lab.settle_in_time();
        assert_eq!(lab.running(web)[0].id == old, is_update);
    }
}

fn leave_node_2_in_turn(cause: impl Fn(&mut Lab, ServiceId)) {
    for (order, parallelism, least) in [
        (UpdateOrder::StopFirst, 1, 5),
        (UpdateOrder::StopFirst, 2, 4),
        (UpdateOrder::StopFirst, 0, 4),
        (UpdateOrder::StartFirst, 1, 6),
        (UpdateOrder::StartFirst, 0, 6),
    ] {
        let mut lab = Lab::new(3);
        let web =
            lab.create("web", 6, |spec| spec.update = UpdatePolicy { order, parallelism, ..UpdatePolicy::default() });
        lab.settle();
        cause(&mut lab, web);
        assert_eq!(extremes(&mut lab, web).0, least, "{order:?} {parallelism}");
        let live = lab.where_live(web);
        assert!(live.iter().all(|(_, node)| *node != 2), "{live:?}");
        assert_eq!(live.iter().map(|(s, _)| s.as_str()).collect::<Vec<_>>(), ["1", "2", "3", "4", "5", "6"]);
    }
}

#[test]
fn a_drain_waits_while_no_other_node_fits_unless_it_is_forced() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut lab = Lab::new(1);
        let web = lab.create("web", 2, |spec| spec.update.order = order);
        lab.settle();
        lab.availability(1, Availability::Drain);
        lab.settle_in_time();
        assert_eq!(lab.running(web).len(), 2);
        assert_eq!(lab.reasons(web), ["stays although host-1 is drained: no node fits: 1 node is drained"; 2]);
        lab.drain(1, true);
        lab.settle();
        assert_eq!(lab.running(web), Vec::<&Task>::new());
        assert_eq!(lab.in_slot(web, 1).status.message, "no node fits: 1 node is drained");
    }
}

#[test]
fn a_constraint_that_no_host_meets_stops_no_task_of_a_drained_host() {
    let mut lab = Lab::new(1);
    let web = lab.create("web", 2, |_| {});
    lab.settle();
    lab.drain(1, false);
    lab.update(web, |spec| spec.placement.constraints = vec!["node.labels.dsik==ssd".parse().unwrap()]);
    lab.settle_in_time();
    assert_eq!(lab.running(web).len(), 2);
}

#[test]
fn a_drain_stops_a_database_only_after_the_tasks_beside_it_have_moved() {
    for force in [false, true] {
        let mut lab = Lab::new(1);
        let back = lab.network("back", "10.0.1.0/24");
        let db = lab.create("db", 1, |spec| {
            (spec.networks, spec.container.mounts) = (vec![back.clone()], vec![mount("rows")]);
        });
        let other = lab.create("other", 1, |spec| spec.container.mounts = vec![mount("files")]);
        let web = lab.create("web", 1, |spec| {
            (spec.networks, spec.update.order) = (vec![back.clone()], UpdateOrder::StartFirst);
        });
        lab.settle_in_time();
        let next = lab.add_node(2);
        lab.ready();
        lab.drain(1, force);
        assert_eq!([db, other].map(|it| lab.running(it).len()), [usize::from(!force), 0]);
        while lab.running(web).iter().any(|task| task.node == Some(NodeId(1))) {
            assert_eq!(lab.running(db).len(), 1);
            if !lab.lead() && !lab.agents() {
                lab.now = lab.decide().wake_at.unwrap();
            }
        }
        lab.settle_in_time();
        assert_eq!((lab.running(db).len(), lab.where_live(web)), (0, vec![("1".to_owned(), next.0)]));
    }
}

#[test]
fn a_drain_ends_no_task_that_a_later_change_ties_to_its_host() {
    let mut lab = Lab::new(2);
    [1, 2].into_iter().for_each(|node| lab.label(node, "disk", "ssd"));
    lab.availability(2, Availability::Pause);
    let web = lab.create("web", 3, |spec| spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()]);
    lab.settle_in_time();
    lab.drain(1, false);
    lab.settle_in_time();
    lab.unlabel(2, "disk");
    lab.settle_in_time();
    assert_eq!(lab.running(web).len(), 3);
    assert!(lab.reasons(web)[0].starts_with("stays although host-1 is drained: no node fits"));
    // The command lists them when it is repeated.
    lab.drain(1, false);
    lab.settle_in_time();
    assert_eq!(lab.running(web).len(), 0);
}

#[test]
fn the_list_of_a_drain_does_not_count_for_the_next_one() {
    let mut lab = Lab::new(2);
    let back = lab.network("back", "10.0.1.0/24");
    lab.label(1, "disk", "ssd");
    lab.availability(2, Availability::Pause);
    let db = lab.create("db", 1, |spec| {
        (spec.networks, spec.placement.constraints) =
            (vec![back.clone()], vec!["node.labels.disk==ssd".parse().unwrap()]);
    });
    let web = lab.create("web", 1, |spec| spec.networks = vec![back.clone()]);
    lab.settle_in_time();
    lab.drain(1, false);
    lab.availability(1, Availability::Active);
    lab.label(2, "disk", "ssd");
    lab.drain(1, false);
    lab.unlabel(2, "disk");
    lab.availability(2, Availability::Active);
    lab.settle_in_time();
    assert_eq!([db, web].map(|it| lab.where_live(it)[0].1), [1, 2]);
}

/// How many tasks each node has.
fn counts(lab: &Lab, service: ServiceId) -> Vec<usize> {
    let live = lab.where_live(service);
    lab.state.nodes.keys().map(|id| live.iter().filter(|(_, node)| *node == id.0).count()).collect()
}

fn spread(lab: &mut Lab, service: ServiceId) {
    lab.propose(Command::RebalanceServices { services: vec![service] }).unwrap();
}

#[test]
fn a_new_node_gets_its_share_when_the_user_asks_and_every_task_stays_in_service() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 12, |spec| spec.update.order = UpdateOrder::StartFirst);
    lab.settle();
    lab.add_node(4);
    lab.ready();
    lab.settle();
    assert_eq!(counts(&lab, web), [4, 4, 4, 0]);
    assert_eq!(uneven::steps(lab.service(web), &lab.state).len(), 3);
    spread(&mut lab, web);
    assert_eq!(extremes(&mut lab, web), (12, 13));
    assert_eq!(counts(&lab, web), [3, 3, 3, 3]);
    assert_eq!(lab.service(web).rebalances_after, None);
}

#[test]
fn a_service_may_spread_itself_whenever_a_node_becomes_available() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 12, |spec| spec.placement.rebalances = true);
    lab.settle();
    lab.add_node(4);
    lab.ready();
    assert_eq!(extremes(&mut lab, web), (11, 12));
    assert_eq!((counts(&lab, web), lab.service(web).rebalances_after), (vec![3, 3, 3, 3], None));
}

#[test]
fn tasks_are_spread_over_branches_first_and_stop_moving_if_the_new_one_fails() {
    let mut lab = Lab::new(4);
    (1..4).for_each(|node| lab.label(node, "zone", "a"));
    let zones = |spec: &mut ServiceSpec| {
        spec.placement.preferences = vec!["spread=node.labels.zone".parse().unwrap()];
        (spec.restart.condition, spec.update.order) = (RestartCondition::None, UpdateOrder::StartFirst);
    };
    let web = lab.create("web", 6, zones);
    lab.settle();
    assert_eq!(counts(&lab, web), [2, 2, 2, 0]);
    lab.label(4, "zone", "b");
    lab.settle();
    spread(&mut lab, web);
    lab.lead_on();
    lab.agents_with(|task| if task.node == Some(NodeId(4)) { TaskState::Failed } else { TaskState::Running });
    lab.settle();
    assert_eq!((counts(&lab, web), lab.service(web).rebalances_after), (vec![2, 2, 2, 0], None));
    spread(&mut lab, web);
    lab.settle_in_time();
    assert_eq!(counts(&lab, web), [1, 1, 1, 3]);
}

#[test]
fn tasks_with_data_stay_where_it_is() {
    let mut lab = Lab::new(1);
    let db = lab.create("db", 4, |spec| spec.container.mounts = vec![mount("data")]);
    lab.settle();
    lab.add_node(2);
    lab.ready();
    spread(&mut lab, db);
    lab.settle();
    assert_eq!((counts(&lab, db), lab.service(db).rebalances_after), (vec![4, 0], None));
}

#[test]
fn a_paused_node_keeps_what_it_has_and_gets_nothing_new() {
    let mut lab = Lab::new(2);
    let web = lab.create("web", 2, |_| {});
    lab.settle();
    lab.availability(2, Availability::Pause);
    assert!(!lab.lead());
    lab.scale(web, 6);
    lab.settle();
    assert_eq!(lab.where_live(web).iter().filter(|(_, node)| *node == 2).count(), 1);
}

#[test]
fn a_removed_nodes_tasks_are_replaced() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 3, |_| {});
    lab.settle();
    lab.propose(Command::RemoveNode { node: NodeId(3), force: true }).unwrap();
    lab.settle();
    let live = lab.where_live(web);
    assert_eq!(live.len(), 3);
    assert!(live.iter().all(|(_, node)| *node != 3));
}

#[test]
fn a_task_whose_node_no_longer_meets_a_constraint_moves() {
    let mut lab = Lab::new(3);
    lab.label(1, "disk", "ssd");
    lab.label(2, "disk", "ssd");
    let web = lab.create("web", 2, |spec| {
        spec.placement.constraints = vec!["node.labels.disk==ssd".parse().unwrap()];
    });
    lab.settle();
    assert_eq!(lab.where_live(web).iter().map(|(_, n)| *n).max(), Some(2));
    lab.unlabel(1, "disk");
    lab.label(3, "disk", "ssd");
    lab.settle();
    let mut nodes: Vec<_> = lab.where_live(web).into_iter().map(|(_, n)| n).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, [2, 3]);
    lab.update(web, |spec| spec.placement.constraints = vec!["node.hostname==host-1".parse().unwrap()]);
    lab.settle_in_time();
    assert!(lab.where_live(web).iter().all(|(_, n)| *n == 1));
    assert_eq!(lab.running(web).len(), 2);
}

#[test]
fn the_level_is_raised_before_anything_else_once_every_host_knows_it() {
    let mut lab = Lab::new(2);
    lab.state.level = Level::OLDEST;
    for node in [1, 2] {
        lab.state.nodes.get_mut(&NodeId(node)).unwrap().description.level = Level::OLDEST;
    }
    lab.create("web", 2, |_| {});
    // The hosts run later versions. The level is raised only to what this leader knows.
    for node in lab.state.nodes.clone().values() {
        assert!(!matches!(decide(&lab.state, lab.now).commands[..], [Command::RaiseLevel { .. }]), "{}", node.id);
        let description = shoal_common::node::NodeDescription { level: Level(99), ..node.description.clone() };
        lab.propose(Command::DescribeNode { node: node.id, description }).unwrap();
    }
    let commands = decide(&lab.state, lab.now).commands;
    assert_eq!(commands, [Command::RaiseLevel { level: Level::KNOWN }]);
    lab.propose(commands[0].clone()).unwrap();
    assert!(matches!(decide(&lab.state, lab.now).commands[..], [Command::Orchestrate { .. }]));
}

#[test]
fn a_host_that_is_too_old_for_the_level_gets_no_new_task() {
    let mut lab = Lab::new(2);
    let described = |lab: &Lab, node: u64, level| shoal_common::node::NodeDescription {
        level,
        ..lab.state.nodes[&NodeId(node)].description.clone()
    };
    for node in [1, 2] {
        let description = described(&lab, node, Level::KNOWN);
        lab.propose(Command::DescribeNode { node: NodeId(node), description }).unwrap();
    }
    lab.propose(Command::RaiseLevel { level: Level::KNOWN }).unwrap();
    let description = described(&lab, 2, Level::OLDEST);
    lab.propose(Command::DescribeNode { node: NodeId(2), description }).unwrap();
    let web = lab.create("web", 2, |_| {});
    lab.settle();
    assert!(lab.where_live(web).iter().all(|(_, node)| *node == 1), "{:?}", lab.where_live(web));
}
