//! What proves a new version, and what takes a proof back.

use std::time::Duration;

use shoal_common::{
    ServiceId,
    node::Liveness,
    service::{FailureAction, ReplaceAfter, ServiceSpec, UpdateOrder, UpdatePolicy, UpdateState},
    task::TaskState,
};
use shoal_control::release::{
    old_tasks_to_ask, pause_for_lost_page, precedents, requests_for, tasks_to_ask_for_pages, tasks_to_prove,
};
use shoal_state::{Command, StackService, StackSpec, TaskChange};

use crate::lab::Lab;

const MONITOR: Duration = Duration::from_secs(5);

fn updating(replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(3);
    let web = lab.create("web", replicas, |spec| {
        spec.update = UpdatePolicy { order: UpdateOrder::StartFirst, ..UpdatePolicy::default() };
        change(spec);
    });
    lab.settle_in_time();
    lab.update(web, |spec| spec.container.image = "new".to_owned());
    lab.settle();
    (lab, web)
}

fn new_ones(lab: &Lab, web: ServiceId) -> usize {
    lab.running(web).iter().filter(|task| task.spec.container.image == "new").count()
}

fn after_the_monitor_time(lab: &mut Lab, web: ServiceId) -> usize {
    lab.pass(MONITOR);
    lab.settle();
    new_ones(lab, web)
}

#[test]
fn a_late_crash_fails_an_update_that_is_under_way() {
    for (action, end) in
        [(FailureAction::Pause, UpdateState::Paused), (FailureAction::Rollback, UpdateState::RollbackCompleted)]
    {
        let (mut lab, web) = updating(2, |spec| spec.update.failure_action = action);
        assert_eq!(after_the_monitor_time(&mut lab, web), 2);
        lab.pass(Duration::from_secs(3));
        lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!((lab.update_status(web).0, lab.running(web).len(), new_ones(&lab, web)), (end, 2, 0));
    }
}

#[test]
fn a_worker_that_exits_with_0_after_the_watch_refutes_nothing() {
    let (mut lab, web) = updating(2, |_| {});
    after_the_monitor_time(&mut lab, web);
    lab.report(lab.in_slot(web, 1).id, TaskState::Complete);
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, new_ones(&lab, web)), (UpdateState::Completed, 2));
}

#[test]
fn batches_double_and_the_next_hosts_prepare_before_their_turn() {
    let (mut lab, web) = updating(10, |spec| spec.update.doubles = true);
    assert_eq!((new_ones(&lab, web), lab.state.preparations.len()), (1, 4));
    assert_eq!([(); 3].map(|()| after_the_monitor_time(&mut lab, web)), [3, 7, 10]);
}

#[test]
fn a_fresh_health_check_ends_the_watch_and_the_next_slot_waits_for_it() {
    let (mut lab, web) = updating(2, |spec| spec.container.health.interval = Some(Duration::from_secs(600)));
    for slots in [1, 2] {
        assert_eq!(tasks_to_prove(lab.service(web), &lab.state, lab.now).count(), 0);
        assert_eq!(after_the_monitor_time(&mut lab, web), slots);
        let due = tasks_to_prove(lab.service(web), &lab.state, lab.now);
        let changes = due.map(|task| TaskChange::Prove { task: task.id }).collect();
        lab.propose(Command::Orchestrate { changes }).unwrap();
        lab.settle();
    }
    assert_eq!(lab.update_status(web).0, UpdateState::Completed);
}

#[test]
fn a_new_task_must_answer_what_the_old_version_does_and_what_its_user_names() {
    let routes = ["a.test:80", "a.test/api:80", "host=b.test,port=80,check=/up", "host=c.test,port=80,check=none"];
    let (mut lab, web) = updating(1, |spec| spec.routes = routes.map(|route| route.parse().unwrap()).into());
    assert_eq!((new_ones(&lab, web), old_tasks_to_ask(lab.service(web), &lab.state).count()), (0, 1));
    let started = lab.service(web).update.as_ref().unwrap().started;
    let routes = ["a.test".to_owned(), "c.test".to_owned()].into();
    lab.propose(Command::Orchestrate {
        changes: vec![TaskChange::NoteAnswered { service: web, started, routes, found: [].into() }],
    })
    .unwrap();
    lab.settle();
    let new = lab.running(web).into_iter().find(|task| task.spec.container.image == "new").unwrap();
    let asked = new.start_checks.routes.iter().map(|check| format!("{}{}", check.host, check.path));
    assert_eq!(Vec::from_iter(asked), ["a.test/", "b.test/up"]);
}

#[test]
fn a_new_service_must_answer_what_others_answer_at_its_routes_until_it_has_served() {
    let mut lab = Lab::new(1);
    lab.create("web", 1, |spec| spec.routes = vec!["a.test:80".parse().unwrap()]);
    lab.settle_in_time();
    let routes =
        ["host=a.test,port=80,weight=5", "a.test/api:80", "host=a.test,path=/rpc,port=80,protocol=h2c", "b.test:80"];
    let new = lab.create("new", 1, |spec| spec.routes = routes.map(|route| route.parse().unwrap()).into());
    lab.settle();
    let service = lab.service(new);
    assert_eq!(service.spec.routes.iter().filter(|route| service.is_pending(route)).count(), 3);
    let mut asked =
        Vec::from_iter(precedents(service, &lab.state).iter().map(|it| (it.address.clone(), it.is_set_by(404))));
    asked.sort();
    assert_eq!(asked, [("a.test".to_owned(), true), ("a.test/api".to_owned(), false)]);
    assert_eq!(lab.state.tasks_of_service(new).count(), 0);

    let noted = TaskChange::NoteAnswered {
        service: new,
        started: service.created,
        routes: ["a.test".to_owned()].into(),
        found: [].into(),
    };
    lab.propose(Command::Orchestrate { changes: vec![noted] }).unwrap();
    lab.settle();
    let first = lab.in_slot(new, 1);
    assert_eq!((first.start_checks.routes.len(), &lab.service(new).pending_routes), (1, &None));
    lab.report(first.id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(lab.in_slot(new, 1).start_checks.routes, []);
}

#[test]
fn pending_routes_follow_changes_and_depend_on_no_hosts_silence() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 1, |spec| spec.routes = vec!["a.test:80".parse().unwrap()]);
    lab.settle_in_time();
    let old = lab.in_slot(web, 1).node.unwrap();
    lab.update(web, |spec| spec.placement.replace_after = Some(ReplaceAfter::Never));
    lab.liveness(old.0, Liveness::Down);
    lab.lead_on();
    let api = lab.create("api", 1, |spec| spec.routes = vec!["a.test/api:80".parse().unwrap()]);
    lab.update(api, |spec| spec.routes = vec!["a.test/v1:80".parse().unwrap()]);
    assert!(lab.service(api).is_pending(&lab.service(api).spec.routes[0]));
    lab.pass(MONITOR * 2);
    lab.lead_on();
    let first = lab.in_slot(api, 1).clone();
    lab.liveness(first.node.unwrap().0, Liveness::Down);
    lab.lead_on();
    lab.report(first.id, TaskState::Running);
    assert_eq!(lab.service(api).pending_routes, None);
}

#[test]
fn a_server_that_exits_with_0_replaces_no_task() {
    let servers: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.routes = vec!["host=a.test,port=80,check=none".parse().unwrap()],
        |spec| spec.container.health.test = Some(shoal_common::health::HealthTest::Shell("pg_isready".to_owned())),
    ];
    for server in servers {
        let (mut lab, web) = updating(2, |spec| {
            server(spec);
            spec.restart.condition = shoal_common::service::RestartCondition::OnFailure;
        });
        let new = lab.running(web).into_iter().find(|task| task.spec.container.image == "new").unwrap().id;
        lab.report(new, TaskState::Complete);
        lab.settle_in_time();
        let found = (lab.update_status(web).0, lab.running(web).len(), new_ones(&lab, web));
        assert_eq!(found, (UpdateState::Paused, 2, 0));
    }
}

#[test]
fn a_slot_does_not_return_by_itself_from_a_version_that_has_run_on_its_data() {
    use shoal_common::service::{Mount, MountSource};
    for (stays_on_data, expected) in [(true, "new"), (false, "busybox")] {
        let (mut lab, db) = updating(1, |spec| {
            spec.update = UpdatePolicy { stays_on_data, ..UpdatePolicy::default() };
            spec.container.mounts.push(Mount::new(MountSource::Volume("rows".parse().unwrap()), "/data"));
        });
        lab.report(lab.in_slot(db, 1).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!(
            (lab.update_status(db).0, lab.in_slot(db, 1).spec.container.image.as_str()),
            (UpdateState::Paused, expected)
        );
    }
}

#[test]
fn a_writable_copy_keeps_a_failed_version_only_if_the_image_has_changed() {
    use shoal_common::{
        service::{Mount, MountSource},
        setting::SENT_FILES,
    };
    let copy = |upload: &str| {
        let mut mount = Mount::new(MountSource::Volume("code".parse().unwrap()), "/code");
        SENT_FILES.set(&mut mount.volume.labels, upload.to_owned());
        vec![mount]
    };
    for (image, expected) in [("busybox", "good"), ("new", "bad")] {
        let mut lab = Lab::new(1);
        let web =
            lab.create("web", 1, |spec| (spec.update.stays_on_data, spec.container.mounts) = (true, copy("good")));
        lab.settle_in_time();
        lab.update(web, |spec| (spec.container.image, spec.container.mounts) = (image.to_owned(), copy("bad")));
        lab.settle();
        lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
        lab.settle_in_time();
        assert_eq!(lab.in_slot(web, 1).spec.container.mounts, copy(expected));
    }
}

#[test]
fn a_new_image_stays_on_the_host_that_has_the_old_layers() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 1, |_| {});
    lab.settle_in_time();
    let host = lab.in_slot(web, 1).node;
    let [other, spare] = [("other", 3), ("spare", 3)].map(|(name, replicas)| lab.create(name, replicas, |_| {}));
    lab.settle_in_time();
    for id in [other, spare] {
        let there = format!("node.id=={}", host.unwrap());
        lab.update(id, |spec| spec.placement.constraints = vec![there.parse().unwrap()]);
    }
    lab.settle_in_time();
    lab.update(web, |spec| spec.container.image = "new".to_owned());
    lab.settle_in_time();
    assert_eq!((new_ones(&lab, web), lab.in_slot(web, 1).node), (1, host));
}

#[test]
fn a_version_that_stays_on_its_data_is_still_checked_after_the_pause_and_in_later_updates() {
    use shoal_common::service::{Mount, MountSource};
    let (mut lab, web) = updating(1, |spec| {
        spec.routes = vec!["a.test:80".parse().unwrap()];
        spec.update = UpdatePolicy { stays_on_data: true, ..UpdatePolicy::default() };
        spec.container.mounts.push(Mount::new(MountSource::Volume("rows".parse().unwrap()), "/data"));
    });
    let (started, routes) = (lab.service(web).update.as_ref().unwrap().started, ["a.test".to_owned()].into());
    lab.propose(Command::Orchestrate {
        changes: vec![TaskChange::NoteAnswered { service: web, started, routes, found: [].into() }],
    })
    .unwrap();
    lab.settle();
    lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, lab.in_slot(web, 1).start_checks.routes.len()), (UpdateState::Paused, 1));
    lab.update(web, |spec| spec.container.image = "newer".to_owned());
    lab.settle();
    let task = lab.in_slot(web, 1);
    assert_eq!((task.spec.container.image.as_str(), task.start_checks.routes.len()), ("newer", 1));
}

/// The old version answers all routes below 400.
fn note_found(lab: &mut Lab, web: ServiceId) {
    let service = lab.service(web);
    let started = service.update.as_ref().unwrap().started;
    let routes = std::collections::BTreeSet::from_iter(service.spec.routes.iter().map(|route| route.address()));
    let noted = TaskChange::NoteAnswered { service: web, started, found: routes.clone(), routes };
    let command = Command::Orchestrate { changes: vec![noted] };
    assert_eq!(command.level(), shoal_common::Level::V0_5);
    lab.propose(command).unwrap();
    lab.settle();
}

/// The routes at which the newest task of this image must not lose its page.
fn held(lab: &Lab, web: ServiceId, image: &str) -> Vec<String> {
    let tasks = lab.state.tasks_of_service(web).filter(|task| task.spec.container.image == image);
    let checks = &tasks.max_by_key(|task| task.id).unwrap().start_checks.routes;
    checks.iter().filter_map(|check| Some(check.found_at.as_ref()?.address())).collect()
}

#[test]
fn a_new_task_must_keep_the_pages_of_routes_that_keep_their_guard() {
    let old = ["a.test:80", "b.test:80", "host=c.test,redirect=a.test"];
    let new = ["a.test:81", "host=b.test,port=80,allow=192.0.2.0/24", "c.test:80", "d.test:80"];
    let mut lab = Lab::new(1);
    let web = lab.create("web", 1, |spec| spec.routes = old.map(|route| route.parse().unwrap()).into());
    lab.settle_in_time();
    lab.update(web, |spec| {
        spec.container.image = "new".to_owned();
        spec.routes = new.map(|route| route.parse().unwrap()).into();
    });
    note_found(&mut lab, web);
    assert_eq!(held(&lab, web, "new"), ["a.test"]);
}

#[test]
fn a_version_that_stays_on_its_data_serves_without_its_page_but_the_next_one_must_have_it() {
    use shoal_common::service::{Mount, MountSource};
    let (mut lab, web) = updating(1, |spec| {
        spec.routes = vec!["a.test:80".parse().unwrap()];
        spec.update = UpdatePolicy { stays_on_data: true, ..UpdatePolicy::default() };
        spec.container.mounts.push(Mount::new(MountSource::Volume("rows".parse().unwrap()), "/data"));
    });
    note_found(&mut lab, web);
    assert_eq!(held(&lab, web, "new"), ["a.test"]);
    lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, held(&lab, web, "new").len()), (UpdateState::Paused, 0));
    lab.update(web, |spec| spec.container.image = "newer".to_owned());
    lab.settle();
    assert_eq!(held(&lab, web, "newer"), ["a.test"]);
}

#[test]
fn the_rollback_of_a_stack_may_lose_a_page() {
    let mut lab = Lab::new(1);
    let model = lab.create("model", 1, |_| {});
    let deploy = |lab: &mut Lab, image: &str| {
        let mut spec = ServiceSpec { name: "shop_web".parse().unwrap(), ..lab.service(model).spec.clone() };
        (spec.container.image, spec.routes) = (image.to_owned(), vec!["a.test:80".parse().unwrap()]);
        let services = vec![StackService { spec, networks: vec![], after: vec![], fixed: Default::default() }];
        let (name, spec) = ("shop".parse().unwrap(), Box::new(StackSpec { services, ..StackSpec::default() }));
        lab.propose(Command::DeployStack { name, spec, prune: false, unnamed: None, commit: None }).unwrap();
    };
    deploy(&mut lab, "old");
    lab.settle_in_time();
    let web = lab.state.find_service("shop_web").unwrap().id;
    deploy(&mut lab, "new");
    note_found(&mut lab, web);
    assert_eq!(held(&lab, web, "new"), ["a.test"]);
    lab.settle_in_time();
    lab.propose(Command::RollBackStack { name: "shop".parse().unwrap(), to: None }).unwrap();
    note_found(&mut lab, web);
    assert_eq!((lab.in_slot(web, 1).spec.container.image.as_str(), held(&lab, web, "old").len()), ("old", 0));
}

#[test]
fn a_restart_is_not_judged_by_the_checks_of_an_update_that_the_task_has_passed() {
    let routes = ["a.test:80", "host=b.test,port=80,check=/up"];
    let (mut lab, web) = updating(1, |spec| spec.routes = routes.map(|route| route.parse().unwrap()).into());
    note_found(&mut lab, web);
    lab.settle_in_time();
    assert_eq!(held(&lab, web, "new").len(), 2);
    let task = lab.in_slot(web, 1).id;
    lab.propose(Command::RestartTask { task, grace: None }).unwrap();
    let named = routes[1].parse::<shoal_common::route::Route>().unwrap().request().unwrap();
    assert_eq!(lab.state.tasks[&task].start_checks.routes, [named]);
}

#[test]
fn a_resumed_update_pauses_again_if_the_version_that_stays_still_lacks_its_page() {
    use shoal_common::service::{Mount, MountSource};
    let (mut lab, web) = updating(1, |spec| {
        spec.routes = vec!["a.test:80".parse().unwrap()];
        spec.update = UpdatePolicy { stays_on_data: true, ..UpdatePolicy::default() };
        spec.container.mounts.push(Mount::new(MountSource::Volume("rows".parse().unwrap()), "/data"));
    });
    note_found(&mut lab, web);
    lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    lab.settle_in_time();
    lab.pass(MONITOR * 4);
    let task = lab.in_slot(web, 1).clone();
    lab.update(web, |_| {});
    lab.settle();
    assert_eq!(lab.update_status(web).0, UpdateState::Updating);
    let due = Vec::from_iter(tasks_to_ask_for_pages(lab.service(web), &lab.state, lab.now).map(|it| it.id));
    assert_eq!(due, [task.id]);
    assert!(pause_for_lost_page(lab.service(web), &task, &[200]).is_none());
    let changes = Vec::from_iter(pause_for_lost_page(lab.service(web), &task, &[404]));
    lab.propose(Command::Orchestrate { changes }).unwrap();
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, lab.in_slot(web, 1).id), (UpdateState::Paused, task.id));

    lab.update(web, |_| {});
    lab.pass(MONITOR * 4);
    lab.settle_in_time();
    assert_eq!((lab.update_status(web).0, lab.in_slot(web, 1).id), (UpdateState::Completed, task.id));
}

#[test]
fn the_old_version_is_also_asked_for_its_own_page_if_the_route_names_another() {
    let mut lab = Lab::new(1);
    let web = lab.create("web", 1, |spec| spec.routes = vec!["a.test:80".parse().unwrap()]);
    lab.settle_in_time();
    let old = lab.in_slot(web, 1).clone();
    lab.update(web, |spec| {
        spec.container.image = "new".to_owned();
        spec.routes = vec!["host=a.test,port=80,check=/typo".parse().unwrap()];
    });
    let asked = requests_for(lab.service(web), &old).into_iter().map(|(_, check)| check.path);
    assert_eq!(Vec::from_iter(asked), ["/typo", "/"]);
}

#[test]
fn a_new_service_must_keep_the_page_of_an_address_that_it_takes_over_but_not_of_a_subpath() {
    let mut lab = Lab::new(1);
    lab.create("web", 1, |spec| spec.routes = vec!["a.test:80".parse().unwrap()]);
    lab.settle_in_time();
    let routes = ["host=a.test,port=80,weight=5,check=/up", "a.test/api:80"];
    let new = lab.create("new", 1, |spec| {
        spec.container.image = "new".to_owned();
        spec.routes = routes.map(|route| route.parse().unwrap()).into();
    });
    let asked = precedents(lab.service(new), &lab.state);
    assert_eq!(Vec::from_iter(asked.iter().filter(|it| it.is_same_page).map(|it| it.request.path.as_str())), ["/up"]);
    let routes = std::collections::BTreeSet::from_iter(asked.into_iter().map(|it| it.address));
    let started = lab.service(new).created;
    let changes = vec![TaskChange::NoteAnswered { service: new, started, found: routes.clone(), routes }];
    lab.propose(Command::Orchestrate { changes }).unwrap();
    lab.settle();
    assert_eq!(held(&lab, new, "new"), ["a.test"]);
}
