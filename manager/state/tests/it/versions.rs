//! The former versions of services, and what their tasks keep until they have ended.

use shoal_common::{
    Level, LogIndex, NetworkId, NodeId, ServiceId,
    assignment::Assignment,
    file::{Content, FileKind},
    policy::PolicyMode,
    service::{Job, Publish, PublishMode, ServiceSpec, UpdateState},
    task::{Slot, TaskState},
    unnamed::SwarmSlot,
};
use shoal_state::{Command, Outcome, Rejection, TaskChange};
use std::sync::Arc;

use crate::world::{World, network, secret, service};

fn enforcing(w: &mut World, name: &str) -> NetworkId {
    let network = w.network(network(name, &[]));
    w.apply(Command::SetPolicy { network, mode: PolicyMode::Enforce }).unwrap();
    network
}

/// A service `web` with one port, to which `client` may connect.
fn web(networks: &[NetworkId], (published, target): (u16, u16), client: &str) -> ServiceSpec {
    let (published, mode) = (Some(published), PublishMode::Ingress);
    let publish = vec![Publish { published, target, protocol: Default::default(), mode, host_ip: None }];
    let mut spec = ServiceSpec { publish, ..service("web", 1, networks) };
    spec.container.image = format!("web:{target}");
    spec.allowed.from.insert(client.parse().unwrap());
    spec
}

/// Creates the service with a running task on node 2, and returns it with its version.
fn running(w: &mut World, spec: ServiceSpec) -> (ServiceId, LogIndex) {
    let id = w.service(spec);
    w.orchestrate(vec![w.create(id, 1, Some(2))]);
    w.report(2, w.task(id, 1), TaskState::Running);
    (id, w.state.services[&id].spec_version)
}

fn change(w: &mut World, service: ServiceId, spec: ServiceSpec, rollback: bool) {
    let version = w.state.services[&service].version;
    w.apply(Command::UpdateService { service, version, spec: Box::new(spec), rollback }).unwrap();
}

fn step(w: &mut World, service: ServiceId, to: UpdateState) {
    let version = w.state.services[&service].version;
    assert_eq!(w.orchestrate(vec![TaskChange::StepUpdate { service, version, to, why: String::new() }]), 1);
}

fn stop(w: &mut World, service: ServiceId) {
    w.orchestrate(vec![TaskChange::Shutdown { task: w.task(service, 1), why: String::new() }]);
}

fn retires(w: &mut World, service: ServiceId, spec_version: LogIndex) -> bool {
    w.orchestrate(vec![TaskChange::Retire { service, spec_version }]) == 1
}

fn seen(w: &World) -> Assignment {
    shoal_state::assignment(&w.state, NodeId(2)).unwrap()
}

fn clients(w: &World, network: NetworkId, service: ServiceId) -> Vec<String> {
    seen(w).services[&(network, service)].allowed.from.iter().map(ToString::to_string).collect()
}

/// Each published port, with its target in this version and the number of tasks on node 2 that serve it.
fn ports(w: &World, service: ServiceId, version: LogIndex) -> Vec<(u16, Option<u16>, u32)> {
    let row = &seen(w).ingress[&service];
    let all = row.all_ports().into_iter();
    all.map(|port| (port.port, row.index().target(port, version), row.index().serving(port, NodeId(2)))).collect()
}

#[test]
fn a_task_keeps_the_ports_vips_and_rules_of_its_version_until_it_has_ended() {
    let mut w = World::three_nodes();
    let (blue, red) = (enforcing(&mut w, "blue"), enforcing(&mut w, "red"));
    let (id, old) = running(&mut w, web(&[blue], (8080, 80), "early"));
    let vip = w.state.services[&id].vips[&blue];

    change(&mut w, id, web(&[blue], (8080, 81), "early"), false);
    let never_ran = w.state.services[&id].spec_version;
    assert_eq!(ports(&w, id, old), [(8080, Some(80), 1)]);
    assert_eq!(ports(&w, id, never_ran), [(8080, Some(81), 1)]);
    change(&mut w, id, web(&[red], (9090, 82), "late"), false);
    assert!(retires(&mut w, id, never_ran) && !retires(&mut w, id, old));
    assert_eq!(ports(&w, id, old), [(9090, None, 0), (8080, Some(80), 1)]);

    stop(&mut w, id);
    step(&mut w, id, UpdateState::Completed);
    assert!(!retires(&mut w, id, old), "its task is still stopping");
    assert_eq!(seen(&w).services[&(blue, id)].vip4, vip.v4);
    assert_eq!(clients(&w, blue, id), ["early", "late"]);
    assert!(w.apply(Command::RemoveNetwork { network: blue }).is_err());

    w.report(2, w.task(id, 1), TaskState::Shutdown);
    assert!(retires(&mut w, id, old));
    w.orchestrate(vec![w.create(id, 1, Some(2))]);
    assert_eq!(ports(&w, id, w.state.services[&id].spec_version), [(9090, Some(82), 0)]);
    assert_eq!(clients(&w, red, id), ["late"]);
    w.apply(Command::RemoveNetwork { network: blue }).unwrap();
}

#[test]
fn the_ending_task_of_a_removed_service_keeps_its_rules_and_its_slot() {
    let mut w = World::three_nodes();
    let blue = enforcing(&mut w, "blue");
    let (removed, _) = running(&mut w, web(&[blue], (8080, 80), "early"));
    let task = w.task(removed, 1);
    w.apply(Command::RemoveService { service: removed }).unwrap();
    let row = &seen(&w).services[&(blue, removed)];
    assert!(row.is_removed && row.vip4.is_none() && seen(&w).ingress.is_empty());
    assert_eq!(clients(&w, blue, removed), ["early"]);

    let again = w.service(web(&[blue], (8080, 80), "late"));
    assert_eq!(w.orchestrate(vec![w.create(again, 1, Some(2))]), 0);
    w.report(2, task, TaskState::Shutdown);
    assert_eq!(w.orchestrate(vec![w.create(again, 1, Some(2))]), 1);
    assert_eq!(seen(&w).services.keys().collect::<Vec<_>>(), [&(blue, again)]);
}

#[test]
fn a_secret_is_in_use_while_a_task_has_it_and_returns_with_a_rollback() {
    let mut w = World::three_nodes();
    let (kind, name, content) = (FileKind::Secret, secret("key").name, Content(b"old".into()));
    let (labels, template) = (Default::default(), false);
    w.apply(Command::CreateFile { kind, name: name.clone(), labels, content: content.clone(), template }).unwrap();
    let remove = |w: &mut World| -> Outcome { w.apply(Command::RemoveFiles { kind, names: vec![name.clone()] }) };
    let mut with_secret = service("db", 1, &[]);
    with_secret.container.files = vec![secret("key")];
    let (db, _) = running(&mut w, with_secret);

    change(&mut w, db, service("db", 1, &[]), false);
    assert!(matches!(remove(&mut w), Err(Rejection::FileInUse { .. })));
    stop(&mut w, db);
    assert!(matches!(remove(&mut w), Err(Rejection::FileInUse { .. })), "the slot may return to it");
    step(&mut w, db, UpdateState::Completed);
    remove(&mut w).unwrap();
    assert!(w.state.files.is_empty());

    let earlier = w.state.services[&db].rollback_spec().unwrap().clone();
    change(&mut w, db, earlier, true);
    assert_eq!(w.state.files[&(kind, name)].versions[&1].content, content);
}

#[test]
fn a_job_that_is_rolled_back_runs_again_only_if_it_had_not_completed() {
    for (end, is_done) in [(TaskState::Complete, true), (TaskState::Failed, false)] {
        let mut w = World::three_nodes();
        let first = ServiceSpec { job: Some(Job { max_concurrent: 0, schedule: None }), ..service("migrate", 1, &[]) };
        let (job, _) = running(&mut w, first.clone());
        w.report(2, w.task(job, 1), end);
        let mut second = first.clone();
        second.container.image = "migrate:2".into();
        change(&mut w, job, second, false);
        // The state must know of the completion without the task.
        assert_eq!(w.orchestrate(vec![TaskChange::Forget { task: w.task(job, 1) }]), 1);

        change(&mut w, job, first.clone(), true);
        assert_eq!(w.state.services[&job].has_completed_before(), is_done);
        change(&mut w, job, ServiceSpec { forced: 1, ..first }, false);
        assert!(!w.state.services[&job].has_completed_before(), "a user wants it to run");
    }
}

#[test]
fn an_update_that_was_paused_before_level_6_leaves_its_slots_their_good_version() {
    let mut w = World::at(Level(5));
    let (id, good) = running(&mut w, web(&[], (8080, 80), "early"));
    change(&mut w, id, web(&[], (8080, 81), "early"), false);
    step(&mut w, id, UpdateState::Paused);
    let mut expected = seen(&w);

    w.upgrade();
    // The host only learns the policy by which it restarts the task while no manager answers, and that it keeps its volumes.
    let task = Arc::make_mut(expected.tasks.get_mut(&w.task(id, 1)).unwrap());
    assert_eq!(task.data.swarm.replace(SwarmSlot::Distinct), None);
    assert_eq!(task.restart.replace(w.state.services[&id].spec.restart), None);
    assert_eq!((seen(&w).tasks, seen(&w).ingress), (expected.tasks, expected.ingress), "the host has nothing to do");
    w.report(2, w.task(id, 1), TaskState::Failed);
    let slot = Slot::Replica(1);
    assert_eq!(w.state.good_version(&w.state.services[&id], slot), good);
    assert!(!retires(&mut w, id, good));
    let node = Some(NodeId(3));
    w.orchestrate(vec![TaskChange::Create { service: id, spec_version: good, slot, node, why_pending: String::new() }]);
    let next = &w.state.tasks[&w.task(id, 1)];
    assert_eq!((next.node, next.spec.container.image.as_str()), (node, "web:80"));
}
