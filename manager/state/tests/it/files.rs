//! Secrets and configs.

use shoal_common::{
    LogIndex, ServiceId,
    file::{Content, FileKind, FileMount, FileName, OnChange},
    service::{ServiceSpec, UpdateState},
};
use shoal_state::{Command, Outcome, Rejection, Reply, TaskChange};

use crate::world::{World, service as of};

fn service(name: &str) -> ServiceSpec {
    of(name, 1, &[])
}

const KIND: FileKind = FileKind::Secret;

fn name() -> FileName {
    "db.password".parse().unwrap()
}

fn content(text: &str) -> Content {
    Content(text.as_bytes().to_vec())
}

fn create(w: &mut World, text: &str) -> Outcome {
    w.apply(Command::CreateFile {
        kind: KIND,
        name: name(),
        labels: Default::default(),
        content: content(text),
        template: false,
    })
}

fn update(w: &mut World, text: &str) -> Outcome {
    let content = Some(content(text));
    let (labels_add, labels_remove) = Default::default();
    w.apply(Command::UpdateFile { kind: KIND, name: name(), labels_add, labels_remove, content })
}

fn with_secret(called: &str) -> ServiceSpec {
    let mut spec = service(called);
    let mount = FileMount {
        kind: KIND,
        name: name(),
        version: 0,
        target: "/x".into(),
        uid: 0,
        gid: 0,
        mode: 0o400,
        on_change: OnChange::Restart,
    };
    spec.container.files = vec![mount];
    spec
}

fn create_service(w: &mut World, spec: ServiceSpec) -> ServiceId {
    match w.apply(Command::CreateService { spec: Box::new(spec) }) {
        Ok(Reply::Service(id, _)) => id,
        other => panic!("{other:?}"),
    }
}

fn versions(w: &World) -> Vec<u64> {
    w.state.files[&(KIND, name())].versions.keys().copied().collect()
}

#[test]
fn a_new_content_reaches_only_the_services_that_use_it() {
    let mut w = World::three_nodes();
    assert!(matches!(
        w.apply(Command::CreateService { spec: Box::new(with_secret("early")) }),
        Err(Rejection::NotFound { .. })
    ));
    create(&mut w, "one").unwrap();
    assert!(matches!(create(&mut w, "one"), Err(Rejection::FileExists { .. })));
    let (db, web) = (create_service(&mut w, with_secret("db")), create_service(&mut w, service("web")));
    let spec_version = |w: &World, id: ServiceId| w.state.services[&id].spec_version;
    let before = [spec_version(&w, db), spec_version(&w, web)];
    assert_eq!(update(&mut w, "one"), Ok(Reply::File { version: 1, services: vec![] }), "nothing is new");
    assert_eq!([spec_version(&w, db), spec_version(&w, web)], before);
    let reply = update(&mut w, "two");
    assert_eq!(reply, Ok(Reply::File { version: 2, services: vec!["db".parse().unwrap()] }));
    assert!(spec_version(&w, db) > before[0]);
    assert_eq!(spec_version(&w, web), before[1]);
}

#[test]
fn a_rollback_finds_the_old_content_and_what_nobody_can_need_is_forgotten() {
    let mut w = World::three_nodes();
    create(&mut w, "one").unwrap();
    let db = create_service(&mut w, with_secret("db"));
    for text in ["two", "three"] {
        update(&mut w, text).unwrap();
    }
    assert_eq!(versions(&w), [1, 2, 3]);
    let service = &w.state.services[&db];
    let (version, first): (LogIndex, ServiceSpec) = (service.version, service.earlier.last().unwrap().spec.clone());
    w.apply(Command::UpdateService { service: db, version, spec: Box::new(first), rollback: true }).unwrap();
    assert_eq!(w.state.services[&db].spec.container.files[0].version, 1);
    let in_use = w.apply(Command::RemoveFiles { kind: KIND, names: vec![name()] });
    assert!(matches!(in_use, Err(Rejection::FileInUse { .. })), "{in_use:?}");
    w.apply(Command::RemoveService { service: db }).unwrap();
    assert_eq!(versions(&w), [3]);
    w.apply(Command::RemoveFiles { kind: KIND, names: vec![name()] }).unwrap();
    assert!(w.state.files.is_empty());
}

#[test]
fn a_refused_rollback_is_stored_in_the_words_of_earlier_releases() {
    let mut w = World::three_nodes();
    create(&mut w, "one").unwrap();
    update(&mut w, "two").unwrap();
    let db = create_service(&mut w, with_secret("db"));
    let version = w.state.services[&db].version;
    w.apply(Command::UpdateService { service: db, version, spec: Box::new(service("db")), rollback: false }).unwrap();
    w.apply(Command::RemoveFiles { kind: KIND, names: vec![name()] }).unwrap();
    create(&mut w, "again").unwrap();
    let (version, to) = (w.state.services[&db].version, UpdateState::RollbackStarted);
    w.orchestrate(vec![TaskChange::StepUpdate { service: db, version, to, why: "db.1 failed".into() }]);
    assert_eq!(
        w.state.services[&db].update.as_ref().unwrap().message,
        "db.1 failed; it cannot be rolled back: version: \"2\" is not accepted: a version of secret db.password that the \
         managers still have"
    );
}

#[test]
fn a_running_task_gets_a_new_version_if_its_service_says_so() {
    let mut w = World::three_nodes();
    create(&mut w, "one").unwrap();
    let mut spec = with_secret("db");
    spec.container.files[0].on_change = "SIGHUP".parse().unwrap();
    let db = create_service(&mut w, spec);
    let started = w.create(db, 1, Some(2));
    w.orchestrate(vec![started]);
    let before = w.state.services[&db].spec_version;
    update(&mut w, "two").unwrap();
    let task = w.state.tasks[&w.task(db, 1)].clone();
    assert_eq!((w.state.services[&db].spec_version, task.spec.container.files[0].version), (before, 2));
    assert_eq!(task.spec_version, before);
}
