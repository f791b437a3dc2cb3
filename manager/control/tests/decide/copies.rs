//! Which upload the assignment names for a writable copy.

use shoal_common::{
    NodeId,
    copy::{CopyAssignment, FileStatus, Sent, Statuses},
    service::{Mount, RestartCondition, ServiceSpec},
    setting::{ONE_OFF, SENT_FILES},
    task::TaskState,
};
use shoal_state::{Command, assignment};

use crate::{
    data::mount,
    lab::Lab,
    stacks::{change, deploy, id, rollback, service, up},
};

fn with(name: &str, upload: &str) -> ServiceSpec {
    let mut code: Mount = mount("shop_copy-");
    code.volume.subpath = "content".to_owned();
    SENT_FILES.set(&mut code.volume.labels, upload.to_owned());
    service(name, 1, vec![code])
}

fn job(name: &str, upload: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { job: Some(Default::default()), ..with(name, upload) };
    spec.restart.condition = RestartCondition::None;
    spec
}

fn assigned(lab: &Lab) -> Option<CopyAssignment> {
    assignment(&lab.state, NodeId(1))?.node?.copies.into_values().next()
}

fn upload(lab: &Lab) -> String {
    assigned(lab).map(|it| it.sent.upload).unwrap_or_default()
}

fn only(lab: &mut Lab, spec: &ServiceSpec) {
    let mut command = deploy(&[spec], false);
    if let Command::DeployStack { spec, .. } = &mut command {
        spec.is_partial = true;
    }
    change(lab, command).unwrap();
    lab.settle_in_time();
}

#[test]
fn no_start_of_a_service_that_is_behind_changes_the_files() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&with("shop_web", "1"), &with("shop_worker", "1")]);
    only(&mut lab, &with("shop_web", "2"));
    lab.update(id(&lab, "shop_worker"), |spec| spec.forced += 1);
    lab.settle_in_time();
    assert_eq!(upload(&lab), "2");

    // The worker's task has loaded the newer files, and its spec does not change.
    let tainted = lab.in_slot(id(&lab, "shop_worker"), 1).id;
    change(&mut lab, rollback()).unwrap();
    lab.settle_in_time();
    assert_eq!(upload(&lab), "1");
    assert_ne!(lab.in_slot(id(&lab, "shop_worker"), 1).id, tainted);
    change(&mut lab, rollback()).unwrap();
    assert_eq!(upload(&lab), "2", "a rollback to a release of one service has that one's files");
}

#[test]
fn the_files_go_back_with_the_last_service_that_is_no_job() {
    let mut lab = Lab::new(1);
    for version in ["1", "2"] {
        up(&mut lab, &[&job("shop_migrate", version), &with("shop_web", version), &with("shop_worker", version)]);
    }
    let jobs = lab.tasks(id(&lab, "shop_migrate")).len();
    lab.roll_back(id(&lab, "shop_web"));
    assert_eq!(upload(&lab), "2");
    lab.roll_back(id(&lab, "shop_worker"));
    assert!(upload(&lab) == "1" && !assigned(&lab).unwrap().awaits_start);
    lab.settle_in_time();
    assert_eq!((upload(&lab).as_str(), lab.tasks(id(&lab, "shop_migrate")).len()), ("1", jobs));
}

#[test]
fn the_files_go_back_with_the_slots_of_a_paused_update() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&with("shop_web", "1")]);
    change(&mut lab, deploy(&[&with("shop_web", "2")], false)).unwrap();
    assert!(assigned(&lab).unwrap().awaits_start);
    lab.settle();
    lab.report(lab.in_slot(id(&lab, "shop_web"), 1).id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(upload(&lab), "1");
    up(&mut lab, &[&with("shop_web", "2")]);
    assert!(upload(&lab) == "2" && !assigned(&lab).unwrap().awaits_start);
}

#[test]
fn the_files_of_a_one_off_command_last_until_the_next_deploy() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&with("shop_web", "1"), &with("shop_worker", "1")]);
    only(&mut lab, &with("shop_web", "2"));
    for (name, own, expected) in [("shop_worker-run-1", "1", "2"), ("shop_worker-run-2", "draft", "draft")] {
        let mut spec = job(name, own);
        ONE_OFF.set(&mut spec.container.labels, "shop_worker".to_owned());
        lab.propose(Command::CreateService { spec: spec.into() }).unwrap();
        assert_eq!(upload(&lab), expected);
    }
    only(&mut lab, &with("shop_web", "2"));
    assert_eq!(upload(&lab), "2");
}

#[test]
fn what_git_says_changes_no_service_and_no_rollback() {
    let mut lab = Lab::new(1);
    let sent = |upload: &str, status| Sent {
        rules: None,
        upload: upload.to_owned(),
        statuses: Statuses::new([(String::new(), status)].into()).ok(),
        overwrites: false,
    };
    let mut versions = Vec::new();
    for files in [sent("1", FileStatus::Ignored), sent("2", FileStatus::Modified), sent("2", FileStatus::Committed)] {
        let mut command = deploy(&[&with("shop_web", &files.upload)], false);
        if let Command::DeployStack { spec, .. } = &mut command {
            spec.copies.insert("shop_copy-/content".parse().unwrap(), files.clone());
        }
        change(&mut lab, command).unwrap();
        lab.settle_in_time();
        assert_eq!(assigned(&lab).unwrap().sent, files);
        versions.push(lab.service(id(&lab, "shop_web")).version);
    }
    assert_eq!(versions[1], versions[2]);
    change(&mut lab, rollback()).unwrap();
    assert_eq!(assigned(&lab).unwrap().sent, sent("1", FileStatus::Ignored));
    change(&mut lab, Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    assert!(lab.state.copies.is_empty());
}
