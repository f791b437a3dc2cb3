//! Services of a stack that start in an order.

use shoal_common::{
    ServiceId,
    service::{Job, Milestone, RestartCondition, ServiceSpec},
    task::TaskState,
};
use shoal_state::{Command, StackService, StackSpec, Task};

use crate::lab::{Lab, spec};

/// Deploys these services, each with what it waits for. Returns their ids.
fn deploy<const N: usize>(lab: &mut Lab, services: [(ServiceSpec, &[(&str, Milestone)]); N]) -> [ServiceId; N] {
    let names = services.each_ref().map(|(spec, _)| spec.name.to_string());
    let services = services.map(|(spec, after)| {
        let after = after.iter().map(|(name, until)| (name.parse().unwrap(), *until)).collect();
        StackService { spec, networks: vec![], after, fixed: Default::default() }
    });
    let spec = Box::new(StackSpec { services: services.into(), ..StackSpec::default() });
    lab.propose(Command::DeployStack {
        name: "shop".parse().unwrap(),
        spec,
        prune: false,
        unnamed: None,
        commit: None,
    })
    .unwrap();
    names.map(|name| lab.state.find_service(&name).unwrap().id)
}

fn image(mut spec: ServiceSpec, image: &str) -> ServiceSpec {
    spec.container.image = image.to_owned();
    spec
}

fn job(name: &str, image_is: &str) -> ServiceSpec {
    let mut job = ServiceSpec { job: Some(Job::default()), ..image(spec(name, 1), image_is) };
    job.restart.condition = RestartCondition::OnFailure;
    job
}

fn images(tasks: &[&Task]) -> Vec<String> {
    tasks.iter().map(|task| task.spec.container.image.clone()).collect()
}

#[test]
fn a_service_starts_when_the_other_one_can_be_reached_and_does_not_care_later() {
    let mut lab = Lab::new(2);
    let after = [("db", Milestone::Healthy)];
    let [db, web] = deploy(&mut lab, [(spec("db", 1), &[]), (spec("web", 2), &after)]);
    lab.lead_on();
    lab.agents_with(|_| TaskState::Starting);
    lab.lead_on();
    let waiting: Vec<_> = lab.live(web).iter().map(|t| (t.status.state, t.status.message.as_str())).collect();
    assert_eq!(waiting, [(TaskState::Pending, "waits for db to be healthy"); 2]);
    lab.settle();
    assert_eq!((lab.running(db).len(), lab.running(web).len()), (1, 2));

    lab.scale(db, 0);
    lab.settle();
    let task = lab.live(web)[0].id;
    lab.report(task, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!((lab.running(db).len(), lab.running(web).len()), (0, 2), "a restart waits for nothing");
}

#[test]
fn an_update_waits_for_its_migration_and_the_old_version_goes_on_meanwhile() {
    let mut lab = Lab::new(2);
    let after = [("migrate", Milestone::Completed)];
    let stack = |version: &str| [(job("migrate", version), &[][..]), (image(spec("web", 2), version), &after[..])];
    let [migrate, web] = deploy(&mut lab, stack("v1"));
    lab.settle();
    assert_eq!((lab.running(migrate).len(), lab.running(web).len()), (1, 0));
    let complete = |lab: &mut Lab| {
        let task = lab.running(migrate)[0].id;
        lab.report(task, TaskState::Complete);
        lab.settle_in_time();
    };
    complete(&mut lab);
    assert_eq!(images(&lab.running(web)), ["v1", "v1"]);

    deploy(&mut lab, stack("v2"));
    lab.settle();
    assert_eq!(images(&lab.running(migrate)), ["v2"]);
    let task = lab.live(web)[0].id;
    lab.report(task, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(images(&lab.running(web)), ["v1", "v1"], "the failed task was replaced by one like it");
    deploy(&mut lab, stack("v3"));
    lab.settle();
    assert_eq!(images(&lab.running(web)), ["v1", "v1"], "a second update waits too");
    complete(&mut lab);
    assert_eq!(images(&lab.running(web)), ["v3", "v3"]);
    deploy(&mut lab, stack("v3"));
    assert_eq!(lab.decide(), Default::default());
}

#[test]
fn a_forced_update_and_a_rollback_wait_for_nothing() {
    for force in [true, false] {
        let mut lab = Lab::new(2);
        let after = [("db", Milestone::Healthy)];
        let [_, web] = deploy(&mut lab, [(spec("db", 1), &[]), (image(spec("web", 1), "v1"), &after)]);
        lab.settle_in_time();
        deploy(&mut lab, [(spec("db", 1), &[]), (image(spec("web", 1), "v2"), &[("db", Milestone::Completed)])]);
        lab.settle_in_time();
        assert_eq!(images(&lab.running(web)), ["v1"], "a database never completes");
        match force {
            true => lab.update(web, |spec| spec.forced += 1),
            false => lab.roll_back(web),
        }
        lab.settle_in_time();
        assert_eq!(images(&lab.running(web)), [if force { "v2" } else { "v1" }]);
        assert!(lab.service(web).awaits.is_empty());
    }
}

#[test]
fn a_deploy_of_the_same_spec_resumes_a_paused_update() {
    let mut lab = Lab::new(1);
    let [web] = deploy(&mut lab, [(image(spec("web", 1), "v1"), &[])]);
    lab.settle_in_time();
    deploy(&mut lab, [(image(spec("web", 1), "v2"), &[])]);
    lab.settle();
    lab.report(lab.live(web)[0].id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(images(&lab.running(web)), ["v1"]);
    deploy(&mut lab, [(image(spec("web", 1), "v2"), &[])]);
    lab.settle_in_time();
    assert_eq!(images(&lab.running(web)), ["v2"]);
}

#[test]
fn a_run_that_waits_for_a_failed_migration_blocks_no_later_version() {
    let mut lab = Lab::new(1);
    let nightly = |image: &str| ServiceSpec {
        job: Some(Job { max_concurrent: 0, schedule: Some("0 3 * * *".to_owned()) }),
        ..job("nightly", image)
    };
    let after = [("migrate", Milestone::Completed)];
    let [_, id] = deploy(&mut lab, [(job("migrate", "1"), &[]), (nightly("1"), &after)]);
    lab.propose(Command::RunJob { service: id, due: lab.now }).unwrap();
    lab.settle();
    assert_eq!(lab.live(id)[0].status.state, TaskState::Pending);
    assert!(shoal_control::may_run_again(lab.service(id), &lab.state, lab.now));
    deploy(&mut lab, [(job("migrate", "2"), &[]), (nightly("2"), &after)]);
    lab.settle();
    assert_eq!(lab.live(id).len(), 0);
}

#[test]
fn under_up_a_task_gets_three_tries_after_its_database_has_restarted() {
    use shoal_common::service::UpdateState::{Completed, Paused};
    for (db, crashes, end) in [("v2", 2, Completed), ("v2", 3, Paused), ("v1", 1, Paused)] {
        let (mut lab, after) = (Lab::new(1), [("db", Milestone::Started)]);
        let stack = |db: &str, web: &str| {
            let mut web = image(spec("web", 1), web);
            web.update = shoal_common::service::UpdatePolicy { waits_for_health: true, ..Default::default() };
            [(image(spec("db", 1), db), &[][..]), (web, &after[..])]
        };
        let [_, web] = deploy(&mut lab, stack("v1", "v1"));
        lab.settle_in_time();
        deploy(&mut lab, stack(db, "v2"));
        for _ in 0..crashes {
            lab.settle();
            while images(&lab.running(web)) != ["v2"] {
                assert_ne!(lab.update_status(web).0, Paused);
                lab.pass(std::time::Duration::from_secs(1));
                lab.settle();
            }
            lab.report(lab.running(web)[0].id, TaskState::Failed);
        }
        lab.settle_in_time();
        assert_eq!(lab.update_status(web).0, end, "{db}, {crashes}");
    }
}
