//! Which failures of sidecars fail an update.

use std::time::Duration;

use shoal_common::{
    Level, ServiceId,
    container::Phase,
    service::{ContainerSpec, ServiceSpec, Sidecar, UpdateState},
    task::TaskState,
};
use shoal_state::{Command, ContainerReport};

use crate::lab::Lab;

const MINUTE: Duration = Duration::from_secs(60);

fn sidecar(name: &str) -> Sidecar {
    let container = ContainerSpec { image: "busybox".to_owned(), ..ContainerSpec::default() };
    Sidecar { name: name.parse().unwrap(), container, resources: Default::default(), member: None }
}

/// A service with one task, which has just started with the sidecars `log` and `proxy`.
fn lab(level: Level) -> (Lab, ServiceId) {
    let mut lab = Lab::at(level, 1);
    let web = lab.create("web", 1, |spec| spec.sidecars = vec![sidecar("log"), sidecar("proxy")]);
    lab.settle();
    (lab, web)
}

fn report(lab: &mut Lab, web: ServiceId, name: &str, phase: Phase) {
    let task = lab.in_slot(web, 1);
    let report = ContainerReport {
        node: task.node.unwrap(),
        container: task.sidecars().find(|(_, it)| it.name.as_str() == name).unwrap().0,
        start: 1,
        phase,
        message: String::new(),
        exit_code: None,
        restarts: 0,
        health: None,
        unstarted: false,
    };
    lab.propose(Command::ReportContainers { reports: vec![report], volumes: vec![] }).unwrap();
}

/// Whether an update completes and keeps its first task, although these sidecars fail in that task after a second.
fn survives(lab: &mut Lab, web: ServiceId, change: fn(&mut ServiceSpec), failing: &[&str]) -> bool {
    lab.update(web, change);
    lab.settle();
    let task = lab.in_slot(web, 1).id;
    lab.pass(Duration::from_secs(1));
    failing.iter().for_each(|name| report(lab, web, name, Phase::Restarting));
    lab.settle();
    // The host stops a rejected task.
    if lab.state.tasks[&task].awaits_stop() {
        lab.report(task, TaskState::Failed);
    }
    lab.settle_in_time();
    let is_complete = lab.update_status(web).0 == UpdateState::Completed;
    assert_eq!(lab.in_slot(web, 1).id == task, is_complete);
    assert_eq!(lab.in_slot(web, 1).spec_version == lab.service(web).spec_version, is_complete);
    is_complete
}

fn new_image(spec: &mut ServiceSpec) {
    spec.container.image.push('x');
}

#[test]
fn a_sidecar_that_is_new_or_changed_or_has_worked_fails_an_update() {
    let changes: [fn(&mut ServiceSpec); 3] =
        [|spec| spec.sidecars.push(sidecar("new")), |spec| spec.sidecars[0].container.image.push('x'), new_image];
    for (change, failing) in changes.into_iter().zip(["new", "log", "proxy"]) {
        let (mut lab, web) = lab(Level::KNOWN);
        report(&mut lab, web, "log", Phase::Restarting);
        lab.pass(MINUTE);
        assert!(!survives(&mut lab, web, change, &["log", failing]), "{failing}");
        let (_, why) = lab.update_status(web);
        assert!(why.contains(&format!("its sidecar {failing} has exited")), "{why}");
        assert!(!survives(&mut lab, web, |_| (), &[failing]), "a second try of {failing}");
    }
}

#[test]
fn only_an_early_or_present_failure_of_the_old_version_excuses_a_sidecar() {
    for (after, has_recovered, is_excused) in
        [(Duration::ZERO, false, true), (Duration::ZERO, true, true), (MINUTE, false, true), (MINUTE, true, false)]
    {
        let (mut lab, web) = lab(Level::KNOWN);
        let task = lab.in_slot(web, 1).id;
        lab.pass(after);
        report(&mut lab, web, "log", Phase::Restarting);
        if has_recovered {
            report(&mut lab, web, "log", Phase::Running);
        }
        lab.pass(MINUTE);
        lab.settle_in_time();
        assert_eq!(lab.in_slot(web, 1).id, task, "no update is under way");
        assert_eq!(survives(&mut lab, web, new_image, &["log"]), is_excused, "{after:?} {has_recovered}");
    }
}

#[test]
fn a_sidecar_that_fails_after_the_monitor_time_keeps_its_task() {
    let (mut lab, web) = lab(Level::KNOWN);
    lab.pass(MINUTE);
    lab.update(web, new_image);
    lab.settle();
    let task = lab.in_slot(web, 1).id;
    lab.pass(lab.service(web).spec.update.monitor);
    report(&mut lab, web, "proxy", Phase::Restarting);
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, lab.in_slot(web, 1).id), (UpdateState::Completed, task));
}

#[test]
fn nothing_says_that_a_sidecar_has_worked_in_a_task_from_before_the_upgrade() {
    let (mut lab, web) = lab(Level(7));
    lab.describe(1, |it| it.level = Level::KNOWN);
    lab.propose(Command::RaiseLevel { level: Level::KNOWN }).unwrap();
    lab.pass(MINUTE);
    assert!(survives(&mut lab, web, new_image, &["proxy"]));
}
