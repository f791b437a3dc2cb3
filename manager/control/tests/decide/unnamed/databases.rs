//! A slot in whose named volume its host has found a database.

use shoal_common::{
    service::{FailureAction, Mount, UpdatePolicy},
    unnamed::Holds,
};
use std::time::Duration;

use super::*;

fn finds(lab: &mut Lab, task: TaskId, holds: Holds) {
    let (node, volume): (_, VolumeName) = (lab.state.tasks[&task].node.unwrap(), "rows".parse().unwrap());
    let volumes = [(volume.clone(), None)];
    lab.has_volumes(node.0, volumes.clone().into());
    let instances = [(volume.clone(), lab.state.instances[&node][&volume])].into();
    let mount = WritableMount { volume: Some(volume), holds: Some(holds), ..made(MountKind::Volume) };
    let mounts = [(task, vec![mount])].into();
    lab.has(node, Inventory { volumes: volumes.into(), instances, mounts, ..Inventory::default() });
}

fn serving(holds: Holds, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId, TaskId) {
    let mut lab = Lab::new(2);
    let db = lab.create("db", 1, |spec| {
        spec.container.mounts = vec![Mount { target: "/data".to_owned(), ..mount("rows") }];
        change(spec);
    });
    lab.settle_in_time();
    let task = only(&lab, db).id;
    finds(&mut lab, task, holds);
    (lab, db, task)
}

#[test]
fn only_a_database_that_does_not_lock_its_files_overrides_start_first() {
    for holds in Holds::ALL {
        let (mut lab, db, old) = serving(holds, |spec| spec.update.order = UpdateOrder::StartFirst);
        lab.update(db, |spec| spec.forced += 1);
        lab.lead_on();
        let placed = lab.tasks(db).iter().filter(|task| task.node.is_some()).count();
        let stops_first = matches!(holds, Holds::Database | Holds::Dump);
        let expected = if stops_first { (1, DesiredState::Shutdown) } else { (2, DesiredState::Running) };
        assert_eq!((placed, lab.state.tasks[&old].desired), expected, "{holds:?}");
        lab.settle_in_time();
        assert!(only(&lab, db).is_serving() && only(&lab, db).id != old);
    }
}

#[test]
fn a_database_that_is_created_again_waits_for_the_end_of_its_last_task() {
    let (mut lab, db, _) = serving(Holds::Database, |spec| spec.update.order = UpdateOrder::StartFirst);
    let spec = lab.service(db).spec.clone();
    lab.propose(Command::RemoveService { service: db }).unwrap();
    let again = lab.create("db", 1, |it| *it = spec);
    lab.lead_on();
    assert!(lab.tasks(again).iter().all(|task| task.node.is_none()));
    lab.settle_in_time();
    assert!(only(&lab, again).is_serving());
}

#[test]
fn a_task_gets_time_for_its_first_check_once_its_host_finds_a_database() {
    let mut lab = Lab::new(1);
    let db = lab.create("db", 1, |spec| spec.container.mounts = vec![mount("rows")]);
    lab.lead_on();
    let task = lab.live(db)[0].id;
    for (holds, grace) in [(Holds::Files, Duration::ZERO), (Holds::Database, UpdatePolicy::default().timeout)] {
        finds(&mut lab, task, holds);
        assert_eq!(lab.state.tasks[&task].start_checks.grace, grace);
    }
}

#[test]
fn a_database_keeps_a_new_image_that_has_failed_on_it_but_not_a_new_setting() {
    for (holds, image, action, stays) in [
        (Holds::Database, "new", FailureAction::Pause, true),
        (Holds::Sqlite, "new", FailureAction::Pause, true),
        (Holds::Files, "new", FailureAction::Pause, false),
        (Holds::Database, "old", FailureAction::Pause, false),
        (Holds::Database, "new", FailureAction::Rollback, false),
    ] {
        let (mut lab, db, _) =
            serving(holds, |spec| (spec.container.image, spec.update.failure_action) = ("old".to_owned(), action));
        lab.update(db, |spec| (spec.container.image, spec.container.args) = (image.to_owned(), vec!["new".to_owned()]));
        lab.settle();
        lab.report(only(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!(only(&lab, db).spec.container.args == ["new"], stays, "{holds:?} {image} {action}");
    }
}
