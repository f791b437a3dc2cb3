//! What a host keeps for a slot that is between two tasks.

use shoal_common::{
    ServiceId,
    node::Liveness,
    port::{Protocol, Publish, PublishMode},
    service::{Mode, RestartCondition, ServiceSpec},
    task::TaskState,
};

use crate::{
    data::mount,
    lab::{Lab, mib},
};

type Change = fn(&mut ServiceSpec);

/// More than half of a host.
const MEMORY: Change = |spec| spec.resources.reservations = mib(600);

/// One host runs the first service, and the second is pending for the same. The second is older, so it is decided on first.
fn rivals(needs: Change, change: Change) -> (Lab, [ServiceId; 2]) {
    let mut lab = Lab::new(1);
    lab.label(1, "disk", "ssd");
    lab.describe(1, |description| description.generic = "gpu=1".parse().unwrap());
    let rival = lab.create("rival", 0, needs);
    let first = lab.create("first", 1, |spec| {
        needs(spec);
        change(spec);
    });
    lab.settle_in_time();
    lab.scale(rival, 1);
    lab.settle_in_time();
    (lab, [first, rival])
}

fn crash(lab: &mut Lab, service: ServiceId) {
    for task in Vec::from_iter(lab.running(service).iter().map(|task| task.id)) {
        lab.report(task, TaskState::Failed);
    }
    lab.settle();
}

fn running(lab: &Lab, services: [ServiceId; 2]) -> [usize; 2] {
    services.map(|service| lab.running(service).len())
}

#[test]
fn a_slot_keeps_its_place_until_its_restart() {
    let port: Change = |spec| {
        let (protocol, mode) = (Protocol::Tcp, PublishMode::Host);
        spec.publish = vec![Publish { published: Some(80), target: 80, protocol, mode, host_ip: None }];
    };
    let cases: [(&str, Change, Change); 5] = [
        ("replica", MEMORY, |_| {}),
        ("global", MEMORY, |spec| spec.mode = Mode::Global),
        ("data", MEMORY, |spec| spec.container.mounts = vec![mount("data")]),
        ("generic", |spec| spec.generic = "gpu=1".parse().unwrap(), |_| {}),
        ("port", port, |_| {}),
    ];
    for (name, needs, change) in cases {
        let (mut lab, services @ [first, rival]) = rivals(needs, change);
        crash(&mut lab, first);
        assert_eq!(
            lab.in_slot(rival, 1).status.message,
            "no node fits: 1 node keeps the rest for a restarting task",
            "{name}"
        );
        lab.settle_in_time();
        assert_eq!(running(&lab, services), [1, 0], "{name}");
    }
}

#[test]
fn a_slot_that_will_not_start_there_again_keeps_nothing() {
    type Event = fn(&mut Lab, ServiceId);
    let on_ssd: Change = |spec| {
        (spec.mode, spec.placement.constraints) = (Mode::Global, vec!["node.labels.disk==ssd".parse().unwrap()]);
    };
    let crashes_again: Event = |lab, service| {
        lab.settle_in_time();
        crash(lab, service);
    };
    let cases: [(&str, Change, Event); 4] = [
        ("no restart", |spec| spec.restart.condition = RestartCondition::None, |_, _| {}),
        ("no attempt left", |spec| spec.restart.max_attempts = 1, crashes_again),
        ("scaled down", |spec| spec.container.mounts = vec![mount("data")], |lab, service| lab.scale(service, 0)),
        ("constraint", on_ssd, |lab, _| lab.unlabel(1, "disk")),
    ];
    for (name, change, event) in cases {
        let (mut lab, services @ [first, _]) = rivals(MEMORY, change);
        crash(&mut lab, first);
        event(&mut lab, first);
        lab.settle_in_time();
        assert_eq!(running(&lab, services), [0, 1], "{name}");
    }
}

#[test]
fn replicas_that_crash_together_all_get_their_places_back() {
    let mut lab = Lab::new(3);
    let [rival, web] = [("rival", 0), ("web", 3)].map(|(name, replicas)| lab.create(name, replicas, MEMORY));
    lab.settle_in_time();
    lab.scale(rival, 1);
    crash(&mut lab, web);
    lab.settle_in_time();
    assert_eq!(running(&lab, [web, rival]), [3, 0]);
}

#[test]
fn a_slot_with_data_keeps_its_place_while_its_host_is_away() {
    let (mut lab, services @ [first, _]) = rivals(MEMORY, |spec| spec.container.mounts = vec![mount("data")]);
    crash(&mut lab, first);
    lab.liveness(1, Liveness::Down);
    lab.settle_in_time();
    lab.ready();
    lab.settle_in_time();
    assert_eq!(running(&lab, services), [1, 0]);
}
