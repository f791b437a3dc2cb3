use std::time::Duration;

use shoal_common::{
    NodeId, ServiceId,
    condition::{Condition, Effect},
    finding::Code,
    node::Liveness,
    preparation::PreparationStatus,
    service::{FailureAction, Mode, Protocol, Publish, PublishMode, ServiceSpec, UpdateOrder, UpdateState as U},
    task::TaskState,
};
use shoal_control::preparing;
use shoal_state::{assignment, violations};

use crate::lab::{Lab, mib};

/// A service that runs, on hosts whose pulls take until the test reports them.
fn lab(nodes: u64, replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(nodes);
    lab.pulls_at_once = false;
    let web = lab.create("web", replicas, |spec| {
        (spec.update.monitor, spec.rollback.monitor) = (Duration::ZERO, Duration::ZERO);
        change(spec);
    });
    lab.settle();
    (lab, web)
}

fn deploy(lab: &mut Lab, web: ServiceId) {
    lab.update(web, |spec| spec.container.image = "web:2".to_owned());
    lab.settle();
}

/// The nodes whose assignments have a pull.
fn asked(lab: &Lab) -> Vec<u64> {
    let has_pull = |node: &&NodeId| !assignment(&lab.state, **node).unwrap().preparations.is_empty();
    lab.state.nodes.keys().filter(has_pull).map(|node| node.0).collect()
}

fn old(lab: &Lab, web: ServiceId) -> usize {
    lab.running(web).iter().filter(|task| task.spec.container.image == "busybox").count()
}

fn denied(_: NodeId) -> PreparationStatus {
    PreparationStatus::Failed("the registry answers 503".to_owned())
}

#[test]
fn a_task_stops_only_after_the_node_of_its_replacement_has_the_image() {
    let (mut lab, web) = lab(2, 4, |spec| spec.resources.reservations = mib(400));
    let empty = lab.add_node(3);
    lab.ready();
    deploy(&mut lab, web);
    assert_eq!((old(&lab, web), asked(&lab)), (4, vec![empty.0]), "an update still spreads the tasks");
    lab.pulls(|_| PreparationStatus::UnderWay("pulling web:2: 1 of 9 MB".to_owned()));
    lab.settle();
    assert_eq!(preparing(lab.service(web), &lab.state).unwrap(), "host-3 is pulling web:2: 1 of 9 MB");
    let mut have = Vec::new();
    while !asked(&lab).is_empty() {
        assert_eq!(lab.running(web).len(), 4);
        have.extend(asked(&lab));
        lab.pulls(|_| PreparationStatus::Done);
        lab.settle();
        let mut new = lab.running(web).into_iter().filter(|task| task.spec.container.image == "web:2");
        assert!(new.all(|task| have.contains(&task.node.unwrap().0)));
        assert_eq!(violations(&lab.state), Vec::<String>::new());
    }
    have.sort_unstable();
    assert_eq!(have, [1, 2, empty.0], "a node that runs the new image is not asked again");
    assert_eq!((old(&lab, web), lab.update_status(web).0, lab.state.preparations.len()), (0, U::Completed, 0));
}

fn stall(lab: &mut Lab, node: u64) {
    lab.describe(node, |it| it.conditions.push(Condition::of(Code::Stalled, "", Effect::Avoid)));
    lab.settle();
}

#[test]
fn a_preparation_leaves_a_host_that_stalls_unless_no_other_works() {
    let (mut lab, web) = lab(2, 1, |spec| spec.update.order = UpdateOrder::StartFirst);
    deploy(&mut lab, web);
    let [first] = asked(&lab)[..] else { panic!("one host prepares") };
    let other = 3 - first;
    stall(&mut lab, first);
    assert_eq!((asked(&lab), old(&lab, web)), (vec![other], 1));
    stall(&mut lab, other);
    assert_eq!((asked(&lab), lab.update_status(web).0), (vec![other], U::Updating));
    lab.pulls(|_| PreparationStatus::Done);
    lab.settle_in_time();
    assert_eq!((old(&lab, web), lab.update_status(web).0), (0, U::Completed));
}

/// A service with one task, whose next one is being prepared on the same host, which is 1. Also returns a second host.
fn prepares_in_place() -> (Lab, ServiceId, u64) {
    let (mut lab, web) = lab(1, 1, |spec| spec.update.order = UpdateOrder::StartFirst);
    deploy(&mut lab, web);
    let other = lab.add_node(2);
    lab.ready();
    assert_eq!(asked(&lab), [1]);
    (lab, web, other.0)
}

fn stall_briefly(lab: &mut Lab, node: u64) {
    stall(lab, node);
    lab.describe(node, |it| it.conditions.clear());
    lab.settle();
}

/// The pull itself may be what stalls each host, and every move begins the update's timeout again.
#[test]
fn a_preparation_does_not_move_back_and_forth_between_hosts_that_stall() {
    let (mut lab, _, other) = prepares_in_place();
    for (stalls, next) in [(1, other), (other, 1), (1, 1)] {
        stall_briefly(&mut lab, stalls);
        assert_eq!(asked(&lab), [next]);
    }
}

#[test]
fn a_preparation_returns_to_the_host_of_the_old_task_after_a_stall_if_another_host_fails() {
    let (mut lab, web, _) = prepares_in_place();
    stall_briefly(&mut lab, 1);
    while lab.pulls(|node| if node.0 == 1 { PreparationStatus::Done } else { denied(node) }) {
        lab.settle();
    }
    assert_eq!((old(&lab, web), lab.update_status(web).0), (0, U::Completed));
}

#[test]
fn the_port_and_the_memory_of_the_old_task_count_as_free() {
    let (mut lab, web) = lab(2, 1, |spec| {
        spec.resources.reservations = mib(900);
        spec.publish = vec![Publish {
            target: 80,
            published: Some(80),
            protocol: Protocol::Tcp,
            mode: PublishMode::Host,
            host_ip: None,
        }];
    });
    let own = lab.in_slot(web, 1).node.unwrap().0;
    deploy(&mut lab, web);
    assert_eq!(asked(&lab), [own]);
}

#[test]
fn a_pull_that_fails_costs_no_replica_whatever_the_policy() {
    for (action, ends) in [
        (FailureAction::Pause, U::Paused),
        (FailureAction::Continue, U::Paused),
        (FailureAction::Rollback, U::RollbackCompleted),
    ] {
        let (mut lab, web) = lab(3, 3, |spec| spec.update.failure_action = action);
        let before: Vec<_> = lab.running(web).iter().map(|task| task.id).collect();
        deploy(&mut lab, web);
        while lab.pulls(denied) {
            lab.settle();
        }
        let (state, why) = lab.update_status(web);
        assert_eq!(state, ends, "{action:?}");
        assert!(why.starts_with("web.1 keeps its old version, because host-") && why.contains("503"), "{why}");
        assert_eq!(lab.running(web).iter().map(|task| task.id).collect::<Vec<_>>(), before);
    }
}

#[test]
fn an_update_that_is_continued_pulls_again() {
    let (mut lab, web) = lab(1, 2, |_| {});
    deploy(&mut lab, web);
    lab.pulls(denied);
    lab.settle();
    assert_eq!((lab.update_status(web).0, asked(&lab)), (U::Paused, vec![]));
    lab.update(web, |_| {});
    lab.pulls_at_once = true;
    lab.settle();
    assert_eq!((lab.update_status(web).0, old(&lab, web)), (U::Completed, 0));
}

#[test]
fn a_pull_has_the_time_of_its_slot() {
    let (mut lab, web) = lab(1, 1, |spec| spec.update.timeout = Duration::from_secs(60));
    deploy(&mut lab, web);
    lab.settle_in_time();
    let (state, why) = lab.update_status(web);
    assert!(state == U::Paused && why.ends_with("the pull is not complete after 60s"), "{why}");
    assert_eq!(old(&lab, web), 1);
}

#[test]
fn another_node_pulls_if_the_chosen_one_is_lost() {
    let (mut lab, web) = lab(1, 2, |_| {});
    let empty = lab.add_node(2);
    lab.ready();
    deploy(&mut lab, web);
    assert!(asked(&lab).contains(&empty.0));
    lab.liveness(empty.0, Liveness::Down);
    lab.settle();
    assert!(asked(&lab).iter().all(|node| *node == 1) && !asked(&lab).is_empty());
    assert_eq!(old(&lab, web), 2);
}

#[test]
fn a_task_stays_on_its_node_if_only_that_one_has_the_image() {
    let (mut lab, web) = lab(1, 2, |_| {});
    lab.add_node(2);
    lab.ready();
    deploy(&mut lab, web);
    while lab.pulls(|node| if node.0 == 1 { PreparationStatus::Done } else { denied(node) }) {
        lab.settle();
    }
    assert_eq!((old(&lab, web), lab.update_status(web).0), (0, U::Completed));
    assert!(lab.running(web).iter().all(|task| task.node == Some(NodeId(1))));
}

#[test]
fn each_node_of_a_global_service_pulls_for_itself() {
    let (mut lab, web) = lab(3, 0, |spec| (spec.mode, spec.update.parallelism) = (Mode::Global, 0));
    deploy(&mut lab, web);
    assert_eq!(asked(&lab), [1, 2, 3]);
    lab.pulls(|node| if node.0 == 3 { PreparationStatus::UnderWay(String::new()) } else { PreparationStatus::Done });
    lab.settle();
    assert_eq!((asked(&lab), old(&lab, web)), (vec![3], 1));
}

#[test]
fn tasks_that_do_not_serve_go_first_and_need_no_budget() {
    let mut lab = Lab::new(1);
    let web = lab.create("web", 3, |_| {});
    lab.lead_on();
    lab.agents_with(|_| TaskState::Preparing);
    lab.update(web, |spec| spec.container.image = "web:2".to_owned());
    lab.lead_on();
    assert_eq!((asked(&lab), lab.live(web).len()), (vec![], 0));
}

#[test]
fn a_drain_tries_each_other_node_and_leaves_the_task_if_none_can_prepare() {
    let (mut lab, web) = lab(3, 1, |_| {});
    let (old, mut tried) = (lab.in_slot(web, 1).clone(), Vec::new());
    lab.drain(old.node.unwrap().0, false);
    lab.settle();
    while !asked(&lab).is_empty() {
        tried.extend(asked(&lab));
        lab.pulls(denied);
        lab.settle();
    }
    assert_eq!((tried.len(), lab.running(web)), (2, vec![&old]));
    assert!(lab.reasons(web)[0].ends_with("cannot run the new task: the registry answers 503"));
    lab.pulls_at_once = true;
    lab.settle_in_time();
    assert_ne!(lab.running(web)[0].node, old.node, "it tries again after a pause");
}

#[test]
fn a_prepared_node_keeps_its_capacity_for_the_new_task() {
    let (mut lab, web) = lab(2, 1, |spec| spec.resources.reservations = mib(900));
    lab.drain(lab.in_slot(web, 1).node.unwrap().0, false);
    lab.settle();
    let other = lab.create("other", 1, |spec| spec.resources.reservations = mib(900));
    lab.pulls_at_once = true;
    lab.settle();
    assert_eq!((lab.running(web).len(), lab.running(other).len()), (1, 0));
}
