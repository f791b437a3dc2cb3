use std::time::Duration;

use shoal_common::{
    Level, NodeId, ServiceId,
    node::Liveness,
    pull::PullStatus,
    service::{FailureAction, Mode, Protocol, Publish, PublishMode, ServiceSpec, UpdateState as U},
    task::TaskState,
};
use shoal_control::pulling;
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
    let has_pull = |node: &&NodeId| !assignment(&lab.state, **node).unwrap().pulls.is_empty();
    lab.state.nodes.keys().filter(has_pull).map(|node| node.0).collect()
}

fn old(lab: &Lab, web: ServiceId) -> usize {
    lab.running(web).iter().filter(|task| task.spec.container.image == "busybox").count()
}

fn denied(_: NodeId) -> PullStatus {
    PullStatus::Failed("the registry answers 503".to_owned())
}

#[test]
fn a_task_stops_only_after_the_node_of_its_replacement_has_the_image() {
    let (mut lab, web) = lab(2, 4, |spec| spec.resources.reservations = mib(400));
    let empty = lab.add_node(3);
    lab.ready();
    deploy(&mut lab, web);
    assert_eq!((old(&lab, web), asked(&lab)), (4, vec![empty.0]), "an update still spreads the tasks");
    lab.pulls(|_| PullStatus::UnderWay("pulling web:2: 1 of 9 MB".to_owned()));
    lab.settle();
    assert_eq!(pulling(lab.service(web), &lab.state).unwrap(), "host-3 is pulling web:2: 1 of 9 MB");
    let mut have = Vec::new();
    while !asked(&lab).is_empty() {
        assert_eq!(lab.running(web).len(), 4);
        have.extend(asked(&lab));
        lab.pulls(|_| PullStatus::Done);
        lab.settle();
        let mut new = lab.running(web).into_iter().filter(|task| task.spec.container.image == "web:2");
        assert!(new.all(|task| have.contains(&task.node.unwrap().0)));
        assert_eq!(violations(&lab.state), Vec::<String>::new());
    }
    have.sort_unstable();
    assert_eq!(have, [1, 2, empty.0], "a node that runs the new image is not asked again");
    assert_eq!((old(&lab, web), lab.update_status(web).0, lab.state.pulls.len()), (0, U::Completed, 0));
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
    assert_eq!(asked(&lab), [empty.0]);
    lab.liveness(empty.0, Liveness::Down);
    lab.settle();
    assert_eq!((asked(&lab), old(&lab, web)), (vec![1], 2));
}

#[test]
fn a_task_stays_on_its_node_if_only_that_one_has_the_image() {
    let (mut lab, web) = lab(1, 2, |_| {});
    lab.add_node(2);
    lab.ready();
    deploy(&mut lab, web);
    while lab.pulls(|node| if node.0 == 1 { PullStatus::Done } else { denied(node) }) {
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
    lab.pulls(|node| if node.0 == 3 { PullStatus::UnderWay(String::new()) } else { PullStatus::Done });
    lab.settle();
    assert_eq!((asked(&lab), old(&lab, web)), (vec![3], 3), "a batch stops together");
}

#[test]
fn a_task_that_does_not_run_is_replaced_without_waiting() {
    let mut lab = Lab::new(1);
    lab.pulls_at_once = false;
    let web = lab.create("web", 1, |_| {});
    lab.lead_on();
    lab.agents_with(|_| TaskState::Preparing);
    lab.update(web, |spec| spec.container.image = "web:2".to_owned());
    lab.lead_on();
    assert_eq!((asked(&lab), lab.live(web).len()), (vec![], 0));
}

#[test]
fn a_cluster_with_an_older_host_updates_as_that_host_expects() {
    let (mut lab, web) = lab(1, 1, |_| {});
    lab.describe(1, |description| description.level = Level::STARTS_QUIETLY);
    lab.state.level = Level::STARTS_QUIETLY;
    deploy(&mut lab, web);
    assert_eq!((old(&lab, web), lab.update_status(web).0), (0, U::Completed));
}
