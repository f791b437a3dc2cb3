//! Stacks: one entry of the log for all of their objects.

use shoal_common::{
    Name,
    file::{Content, FileKind},
    network::NetworkSpec,
    policy::PolicyMode,
    service::{Job, ServiceSpec, UpdateState},
    task::TaskState,
};
use shoal_state::{
    Command, Did, FileSpec, Outcome, Rejection, Reply, StackNetwork, StackService, StackSpec, UpdateStatus,
};

use crate::world::{World, network, service};

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

/// A service `shop_db` with a secret, on the network `shop_default`.
fn shop(content: &str) -> StackSpec {
    let secret = FileSpec {
        kind: FileKind::Secret,
        name: "shop_key".parse().unwrap(),
        labels: Default::default(),
        content: Content(content.as_bytes().to_vec()),
        template: false,
    };
    let mut db = service("shop_db", 1, &[]);
    db.container.files = vec![crate::world::secret("shop_key")];
    StackSpec {
        networks: vec![network("shop_default", &[])],
        files: vec![secret],
        services: vec![on_own(db)],
        ..StackSpec::default()
    }
}

fn on_own(spec: ServiceSpec) -> StackService {
    StackService {
        spec,
        networks: vec![(StackNetwork::Own(name("shop_default")), vec![])],
        after: vec![],
        fixed: Default::default(),
    }
}

fn deploy(w: &mut World, spec: StackSpec, prune: bool) -> Outcome {
    w.apply(Command::DeployStack { name: name("shop"), spec: Box::new(spec), prune, unnamed: None, commit: None })
}

#[test]
fn a_stack_takes_over_nothing_that_it_has_not_created() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("one"), false).unwrap();
    let StackSpec { networks, files, services, .. } = shop("two");
    let none = StackSpec::default;
    for (what, spec) in [
        ("secret shop_key", StackSpec { files, ..none() }),
        ("network shop_default", StackSpec { networks, ..none() }),
        ("service shop_db", StackSpec { services, ..none() }),
    ] {
        let refused = w.apply(Command::DeployStack {
            name: name("blog"),
            spec: Box::new(spec),
            prune: false,
            unnamed: None,
            commit: None,
        });
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.starts_with(&format!("{what} belongs to stack shop, so stack blog cannot have it")),
            "{refused}"
        );
    }
    deploy(&mut w, shop("two"), false).unwrap();

    // A user replaces the stack's secret with another one of the same name.
    let service = w.state.find_service("shop_db").unwrap().id;
    w.apply(Command::RemoveService { service }).unwrap();
    let FileSpec { kind, name: key, labels, content, template } = shop("mine").files.remove(0);
    w.apply(Command::RemoveFiles { kind, names: vec![key.clone()] }).unwrap();
    w.apply(Command::CreateFile { kind, name: key.clone(), labels, content, template }).unwrap();
    let refused = deploy(&mut w, shop("two"), false).unwrap_err().to_string();
    assert!(refused.contains("was created without a stack") && refused.contains("external: true"), "{refused}");
    w.apply(Command::RemoveStack { name: name("shop") }).unwrap();
    assert!(w.state.files.contains_key(&(kind, key)));
}

#[test]
fn a_stack_lets_go_of_what_its_file_calls_external() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("one"), false).unwrap();
    let network = w.state.find_network("shop_default", None).unwrap().id;
    let mut external = StackSpec { networks: vec![], files: vec![], ..shop("one") };
    external.services[0].networks[0].0 = StackNetwork::Existing(network);
    assert_eq!(done(deploy(&mut w, external, true)), ["service shop_db Kept"]);
    assert_eq!(done(w.apply(Command::RemoveStack { name: name("shop") })), ["service shop_db Removed"]);
    assert!(w.state.files.len() == 1 && w.state.networks.contains_key(&network));
}

/// What was done, as words: `secret shop_key Created`.
fn done(outcome: Outcome) -> Vec<String> {
    match outcome {
        Ok(Reply::Stack(changes)) => changes.iter().map(|c| format!("{} {} {:?}", c.kind, c.name, c.did)).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_second_deploy_of_the_same_changes_nothing() {
    let mut w = World::three_nodes();
    let first = done(deploy(&mut w, shop("one"), false));
    assert_eq!(first, ["secret shop_key Created", "network shop_default Created", "service shop_db Created"]);
    let before = w.state.services.clone();
    let second = done(deploy(&mut w, shop("one"), true));
    assert_eq!(second, ["secret shop_key Kept", "network shop_default Kept", "service shop_db Kept"]);
    assert!(w.state.services == before);
    let rotated = done(deploy(&mut w, shop("two"), true));
    assert_eq!(rotated, ["secret shop_key Changed", "network shop_default Kept", "service shop_db Changed"]);
    let db = w.state.services.values().next().unwrap();
    assert_eq!((db.spec.container.files[0].version, db.earlier.len()), (2, 1), "one version for one deploy");
}

#[test]
fn a_deploy_that_fails_leaves_the_old_stack() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("one"), false).unwrap();
    let before = w.state.clone();
    let mut broken = shop("two");
    broken.services.push(on_own(ServiceSpec { container: Default::default(), ..service("shop_web", 1, &[]) }));
    assert!(matches!(deploy(&mut w, broken, true), Err(Rejection::Invalid(_))));
    assert!(w.state.services == before.services && w.state.files == before.files && w.state.stacks == before.stacks);
}

#[test]
fn what_is_no_longer_in_the_file_goes_with_prune_only_and_once_the_rest_runs() {
    let mut w = World::three_nodes();
    let mut both = shop("one");
    both.services.push(on_own(service("shop_web", 1, &[])));
    deploy(&mut w, both.clone(), false).unwrap();
    assert!(done(deploy(&mut w, shop("one"), false)).contains(&"service shop_web Left".to_owned()));
    assert!(done(deploy(&mut w, shop("one"), true)).contains(&"service shop_web Leaving".to_owned()));
    assert!(done(deploy(&mut w, both, true)).contains(&"service shop_web Kept".to_owned()));

    deploy(&mut w, shop("one"), true).unwrap();
    assert_eq!(w.state.services.len(), 2);
    let db = w.state.find_service("shop_db").unwrap().id;
    let started = w.create(db, 1, Some(2));
    w.orchestrate(vec![started]);
    let task = w.task(db, 1);
    w.report(2, task, TaskState::Running);
    assert_eq!(w.state.services.keys().collect::<Vec<_>>(), [&db], "the rest runs");
    assert_eq!(w.state.stacks[&name("shop")].services, [db].into());

    // It went back to an earlier version once. That is no reason to wait.
    let mut both = shop("one");
    both.services.push(on_own(service("shop_web", 0, &[])));
    deploy(&mut w, both, false).unwrap();
    let mut db = w.state.services[&db].clone();
    db.update = Some(UpdateStatus {
        good: None,
        answered: None,
        found: None,
        follows_restart: false,
        watched_sidecars: Default::default(),
        state: UpdateState::RollbackCompleted,
        started: db.updated,
        since: db.updated,
        message: String::new(),
        after: task,
        back_to: None,
    });
    w.state.services.insert(db.id, db);
    assert!(done(deploy(&mut w, shop("one"), true)).contains(&"service shop_web Removed".to_owned()));
    assert_eq!(w.state.services.len(), 1);

    let external = StackSpec { files: vec![], ..shop("one") };
    let mut shared = w.clone();
    let mut backup = service("backup", 1, &[]);
    backup.container.files = vec![crate::world::secret("shop_key")];
    shared.service(backup);
    let unused = StackSpec { services: vec![on_own(service("shop_db", 1, &[]))], ..external.clone() };
    let refused = deploy(&mut shared, unused, true).unwrap_err().to_string();
    assert!(refused.contains("backup"), "its secret is in use: {refused}");

    // A secret that the file uses without defining it is external: it stays, but leaves the stack.
    assert_eq!(done(deploy(&mut w, external, true)), ["network shop_default Kept", "service shop_db Kept"]);
    assert!(w.state.files.contains_key(&(FileKind::Secret, "shop_key".parse().unwrap())));
    assert!(w.state.stacks[&name("shop")].files.is_empty());
}

#[test]
fn a_network_keeps_its_policy_until_the_stack_names_another() {
    let mut w = World::three_nodes();
    let of = |internal, mode: Option<PolicyMode>| StackSpec {
        networks: vec![NetworkSpec { internal, ..network("shop_default", &[]) }],
        policies: mode.map(|mode| (name("shop_default"), mode)).into_iter().collect(),
        ..StackSpec::default()
    };
    for (spec, did, mode) in [
        (of(false, Some(PolicyMode::Enforce)), Did::Created, PolicyMode::Enforce),
        (of(false, None), Did::Kept, PolicyMode::Enforce),
        (of(true, None), Did::Changed, PolicyMode::Enforce),
        (of(true, Some(PolicyMode::Learn)), Did::Changed, PolicyMode::Learn),
        (of(true, Some(PolicyMode::Learn)), Did::Kept, PolicyMode::Learn),
    ] {
        let Ok(Reply::Stack(changes)) = deploy(&mut w, spec, false) else { panic!("refused") };
        let id = w.state.find_network("shop_default", None).unwrap().id;
        assert_eq!((changes[0].did, w.state.policy_of(id)), (did, mode));
    }
}

#[test]
fn a_changed_network_needs_no_users() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("one"), false).unwrap();
    let mut other = shop("one");
    other.networks = vec![NetworkSpec { internal: true, ..network("shop_default", &[]) }];
    let refused = deploy(&mut w, other.clone(), false).unwrap_err().to_string();
    assert_eq!(
        refused,
        "network shop_default cannot change internal from false to true while it is in use by service shop_db; to keep \
         them running, add a new network with another name and subnet to all of them, and then take the old one away \
         (in a stack: two deploys); or remove them first, as 'shoal down' and 'shoal stack rm' do"
    );
    let idle = StackSpec { services: vec![], ..other };
    w.apply(Command::RemoveStack { name: name("shop") }).unwrap();
    assert!(w.state.networks.values().all(|n| n.name().as_str() != "shop_default"), "no task had started");
    deploy(&mut w, idle, false).unwrap();
}

#[test]
fn a_stack_can_be_deployed_again_while_its_old_tasks_end() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("one"), false).unwrap();
    let db = *w.state.services.keys().next().unwrap();
    let started = w.create(db, 1, Some(2));
    w.orchestrate(vec![started]);
    let task = w.task(db, 1);
    w.report(2, task, TaskState::Running);
    let (id, vni) =
        w.state.networks.values().find(|n| n.name().as_str() == "shop_default").map(|n| (n.id, n.vni)).unwrap();
    let removed = done(w.apply(Command::RemoveStack { name: name("shop") }));
    assert_eq!(removed, ["service shop_db Removed", "secret shop_key Removed", "network shop_default Removed"]);
    assert!(w.state.networks.contains_key(&id), "a task is still on it");
    deploy(&mut w, shop("one"), false).unwrap();
    assert_eq!(w.state.networks[&id].vni, vni);
    w.report(2, task, TaskState::Shutdown);
    assert!(w.state.networks.contains_key(&id), "the new stack has it");
    w.apply(Command::RemoveStack { name: name("shop") }).unwrap();
    assert!(!w.state.networks.contains_key(&id));
}

#[test]
fn a_rollback_brings_back_the_last_deploy_that_has_not_failed() {
    let mut w = World::three_nodes();
    let roll_back = |w: &mut World| w.apply(Command::RollBackStack { name: name("shop"), to: None });
    let with = |content: &str, more: &str| {
        let mut spec = shop(content);
        spec.services.push(on_own(service(more, 0, &[])));
        spec
    };
    let end = |w: &mut World, state| {
        let db = w.state.find_service("shop_db").unwrap().id;
        let live = w.state.tasks_of_service(db).find(|task| task.is_live()).map(|task| task.id);
        if let Some(task) = live {
            w.orchestrate(vec![shoal_state::TaskChange::Shutdown { task, why: String::new() }]);
            w.report(2, task, TaskState::Shutdown);
        }
        w.orchestrate(vec![w.create(db, 1, Some(2))]);
        w.report(2, w.task(db, 1), state);
    };
    let secret =
        |w: &World| w.state.files.values().next().unwrap().versions.values().next_back().unwrap().content.0.clone();

    deploy(&mut w, with("one", "shop_left"), false).unwrap();
    assert!(matches!(roll_back(&mut w), Err(Rejection::NoEarlierDeploy { .. })));
    for _ in 0..2 {
        deploy(&mut w, with("good", "shop_pruned"), false).unwrap();
    }
    end(&mut w, TaskState::Running);
    for content in ["bad", "worse"] {
        deploy(&mut w, with(content, "shop_added"), false).unwrap();
        end(&mut w, TaskState::Failed);
    }
    let pruned = w.state.find_service("shop_pruned").unwrap().id;
    w.apply(Command::RemoveService { service: pruned }).unwrap();

    let Ok(Reply::Stack(changes)) = roll_back(&mut w) else { panic!("it is refused") };
    let services = changes.iter().filter(|change| change.kind == "service");
    let did: Vec<String> = services.map(|change| format!("{} {}", change.name, change.did)).collect();
    assert_eq!(did, ["shop_db changed", "shop_pruned created", "shop_added leaving", "shop_left left"]);
    assert_eq!(secret(&w), b"good");
    assert!(matches!(roll_back(&mut w), Err(Rejection::NoEarlierDeploy { .. })), "all others have failed");
}

#[test]
fn a_rollback_restarts_no_task_whose_secret_is_right_and_runs_no_completed_job() {
    let mut w = World::three_nodes();
    let with = |content: &str| {
        let mut job =
            ServiceSpec { job: Some(Job { max_concurrent: 0, schedule: None }), ..service("shop_job", 1, &[]) };
        job.container.image = format!("migrate:{content}");
        let mut spec = shop(content);
        spec.services.push(on_own(job));
        spec
    };
    deploy(&mut w, with("good"), false).unwrap();
    let [db, job] = ["shop_db", "shop_job"].map(|name| w.state.find_service(name).unwrap().id);
    w.orchestrate(vec![w.create(db, 1, Some(2)), w.create(job, 1, Some(2))]);
    w.report(2, w.task(db, 1), TaskState::Running);
    w.report(2, w.task(job, 1), TaskState::Complete);
    let good = w.state.services[&db].spec_version;

    deploy(&mut w, with("bad"), false).unwrap();
    assert_ne!(w.state.services[&db].spec_version, good);
    assert!(!w.state.services[&job].has_completed_before());
    w.apply(Command::RollBackStack { name: name("shop"), to: None }).unwrap();
    assert_eq!(w.state.services[&db].spec_version, good);
    assert!(w.state.services[&job].has_completed_before());
}

#[test]
fn an_object_with_the_label_of_a_stack_is_a_member_and_the_stack_ends_with_the_last_one() {
    let mut w = World::three_nodes();
    let labels = shoal_common::name::Labels::from([("com.docker.stack.namespace".to_owned(), "shop".to_owned())]);
    let create = |w: &mut World| w.service(ServiceSpec { labels: labels.clone(), ..service("shop_db", 1, &[]) });
    let service = create(&mut w);
    assert!(w.state.stacks.contains_key(&name("shop")));
    w.apply(Command::RemoveService { service }).unwrap();
    assert!(!w.state.stacks.contains_key(&name("shop")));

    create(&mut w);
    w.network(NetworkSpec { labels: labels.clone(), ..network("shop_default", &[]) });
    let FileSpec { kind, name: key, content, template, .. } = shop("one").files.remove(0);
    w.apply(Command::CreateFile { kind, name: key, labels: labels.clone(), content, template }).unwrap();
    let mut same = shop("two");
    same.networks[0].labels = labels;
    deploy(&mut w, same, false).unwrap();
    w.apply(Command::RemoveStack { name: name("shop") }).unwrap();
    assert!(w.state.services.is_empty() && w.state.files.is_empty());
}

#[test]
fn a_rollback_to_a_listed_release_brings_back_its_secret() {
    let mut w = World::three_nodes();
    for content in ["1", "2", "2", "3", "4", "5", "6", "7"] {
        deploy(&mut w, shop(content), false).unwrap();
    }
    let mut roll_back = |to| w.apply(Command::RollBackStack { name: name("shop"), to: Some(to) });
    assert!(roll_back(2).is_err() && roll_back(8).is_err());
    roll_back(3).unwrap();
    let secret = w.state.files.values().next().unwrap().versions.values().next_back().unwrap();
    assert_eq!(secret.content.0, b"3");
    let releases = &w.state.deploys[&name("shop")].releases;
    let restorable = releases.iter().filter(|it| it.deploy.is_some()).map(|it| (it.number, it.restores));
    assert_eq!(Vec::from_iter(restorable), [(4, None), (5, None), (6, None), (7, None), (8, Some(3))]);
}

#[test]
fn a_rollback_to_a_partial_deploy_brings_back_the_rest_of_the_stack_too() {
    let mut w = World::three_nodes();
    deploy(&mut w, shop("good"), false).unwrap();
    let mut tool = on_own(service("shop_tool", 0, &[]));
    tool.spec.container.files = vec![crate::world::secret("shop_key")];
    deploy(&mut w, StackSpec { services: vec![tool], files: vec![], is_partial: true, ..shop("") }, false).unwrap();
    deploy(&mut w, shop("bad"), false).unwrap();
    let part = StackSpec { networks: vec![network("shop_tools", &[])], is_partial: true, ..Default::default() };
    deploy(&mut w, part.clone(), false).unwrap();
    let services = vec![on_own(service("shop_cache", 0, &[]))];
    deploy(&mut w, StackSpec { services, is_for_one_off: true, ..part }, false).unwrap();
    assert_eq!(w.state.deploys[&name("shop")].releases.len(), 3);
    w.apply(Command::RollBackStack { name: name("shop"), to: None }).unwrap();
    let secret = w.state.files.values().next().unwrap().versions.values().next_back().unwrap();
    assert_eq!(secret.content.0, b"good");
}

#[test]
fn the_rollback_of_a_failed_release_is_listed_even_if_it_changes_no_service() {
    let mut w = World::three_nodes();
    let with_image = |image: &str| {
        let mut web = on_own(service("shop_web", 1, &[]));
        web.spec.container.image = image.to_owned();
        StackSpec { services: vec![web], files: vec![], ..shop("") }
    };
    deploy(&mut w, with_image("good"), false).unwrap();
    let good = w.state.services.named("shop_web").unwrap().spec.clone();
    deploy(&mut w, with_image("bad"), false).unwrap();
    let found_before = Default::default();
    w.apply(Command::FailRelease { name: name("shop"), release: 2, found_before, has_passed: false }).unwrap();
    let (service, version) = w.state.services.named("shop_web").map(|it| (it.id, it.version)).unwrap();
    w.apply(Command::UpdateService { service, version, spec: Box::new(good), rollback: true }).unwrap();
    w.apply(Command::RollBackStack { name: name("shop"), to: None }).unwrap();
    let releases = w.state.deploys[&name("shop")].releases.iter().map(|it| (it.has_failed, it.restores));
    assert_eq!(Vec::from_iter(releases), [(false, None), (true, None), (false, Some(1))]);
}

#[test]
fn a_rollback_skips_a_release_that_up_has_marked_while_it_was_the_last_one() {
    for (release, expected) in [(2, "1"), (1, "2")] {
        let mut w = World::three_nodes();
        deploy(&mut w, shop("1"), false).unwrap();
        deploy(&mut w, shop("2"), false).unwrap();
        w.apply(Command::FailRelease {
            name: name("shop"),
            release,
            found_before: Default::default(),
            has_passed: false,
        })
        .unwrap();
        deploy(&mut w, shop("3"), false).unwrap();
        assert!(!w.state.deploy_has_failed(&name("shop")));
        assert_eq!(w.state.deploys[&name("shop")].releases[1].has_failed, release == 2);
        w.apply(Command::RollBackStack { name: name("shop"), to: None }).unwrap();
        let secret = w.state.files.values().next().unwrap().versions.values().next_back().unwrap();
        assert_eq!(secret.content.0, expected.as_bytes());
    }
}

#[test]
fn a_marked_release_stays_failed_until_up_has_seen_it_pass() {
    let mut w = World::three_nodes();
    let mark = |w: &mut World, has_passed: bool| {
        let found_before = Default::default();
        w.apply(Command::FailRelease { name: name("shop"), release: 2, found_before, has_passed }).unwrap();
    };
    deploy(&mut w, shop("1"), false).unwrap();
    deploy(&mut w, shop("2"), false).unwrap();
    mark(&mut w, false);
    for is_partial in [false, true] {
        deploy(&mut w, StackSpec { is_partial, ..shop("2") }, false).unwrap();
        assert!(w.state.deploy_has_failed(&name("shop")));
        assert!(w.state.deploy_before(&name("shop"), None).is_ok());
    }
    mark(&mut w, true);
    assert!(!w.state.deploy_has_failed(&name("shop")));
}
