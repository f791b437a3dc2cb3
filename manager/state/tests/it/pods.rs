//! Pods, and containers that share the network of another one.

use shoal_common::{
    NodeId, WorkloadId,
    container::{Kind, Networking, Phase, RunSpec, Wanted},
};
use shoal_state::{Command, Rejection, Reply, assignment};

use crate::{
    containers::{create, report, start, world},
    world::{World, run},
};

fn pod(w: &mut World, name: &str) -> WorkloadId {
    create(w, 1, RunSpec { kind: Kind::Pod, ..run(name, vec![]) }).unwrap()
}

fn sharing(w: &mut World, node: u64, name: &str, with: WorkloadId) -> Result<WorkloadId, Rejection> {
    create(w, node, RunSpec { networking: Networking::Of(with), ..run(name, vec![]) })
}

fn wanted(w: &World, of: &[WorkloadId]) -> Vec<Wanted> {
    of.iter().map(|id| w.state.containers[id].wanted).collect()
}

fn remove(w: &mut World, container: WorkloadId, force: bool) -> Result<Reply, Rejection> {
    w.apply(Command::RemoveContainer { container, force, volumes: false })
}

#[test]
fn a_pod_starts_stops_and_goes_with_its_containers() {
    let mut w = world();
    let pod = pod(&mut w, "shop");
    let web = sharing(&mut w, 1, "web", pod).unwrap();
    let all = [pod, web, sharing(&mut w, 1, "log", web).unwrap()];
    let cut = assignment(&w.state, NodeId(1)).unwrap();
    assert_eq!(all.map(|id| cut.netns_owner(id)), [pod; 3], "log shares the network of web, which is the pod's");
    assert_eq!(cut.endpoints.values().map(|rows| rows.len()).sum::<usize>(), 1, "they have one address");

    start(&mut w, web).unwrap();
    assert_eq!(wanted(&w, &all), [Wanted::Running, Wanted::Running, Wanted::Created]);
    start(&mut w, pod).unwrap();
    assert_eq!(wanted(&w, &all), [Wanted::Running; 3]);
    assert!(matches!(remove(&mut w, pod, false), Err(Rejection::StackInUse { user, .. }) if user.as_str() == "web"));
    w.apply(Command::StopContainer { container: pod, grace: None }).unwrap();
    assert_eq!(wanted(&w, &all), [Wanted::Stopped; 3]);

    start(&mut w, pod).unwrap();
    remove(&mut w, pod, true).unwrap();
    assert_eq!(wanted(&w, &all), [Wanted::Removed; 3]);
    all.iter().for_each(|id| report(&mut w, *id, Phase::Removed));
    assert!(w.state.containers.is_empty());
}

#[test]
fn a_container_cannot_lose_the_network_that_another_one_uses() {
    let mut w = world();
    let vpn = create(&mut w, 1, run("vpn", vec![])).unwrap();
    let app = sharing(&mut w, 1, "app", vpn).unwrap();
    start(&mut w, app).unwrap();
    assert_eq!(wanted(&w, &[vpn, app]), [Wanted::Created, Wanted::Running], "only pods start with their containers");
    assert!(matches!(remove(&mut w, vpn, false), Err(Rejection::StackInUse { .. })));
    remove(&mut w, vpn, true).unwrap();
    assert_eq!(wanted(&w, &[vpn, app]), [Wanted::Removed, Wanted::Running]);
    report(&mut w, vpn, Phase::Removed);
    report(&mut w, app, Phase::Exited);
    assert!(matches!(start(&mut w, app), Err(Rejection::StackGone { container }) if container.as_str() == "app"));
    remove(&mut w, app, false).unwrap();
}

#[test]
fn a_shared_network_is_one_of_the_same_host() {
    let mut w = world();
    let host = create(&mut w, 1, RunSpec { networking: Networking::Host, ..run("host", vec![]) }).unwrap();
    let same = sharing(&mut w, 1, "same", host).unwrap();
    assert_eq!(w.state.containers[&same].spec.networking, Networking::Host);
    assert!(matches!(sharing(&mut w, 2, "far", host), Err(Rejection::Invalid(why)) if why.field == "network"));
    assert!(matches!(sharing(&mut w, 1, "none", WorkloadId(99)), Err(Rejection::NotFound { .. })));
    let nested = RunSpec { kind: Kind::Pod, networking: Networking::Of(same), ..run("nested", vec![]) };
    assert!(matches!(create(&mut w, 1, nested), Err(Rejection::Invalid(why)) if why.field == "network"));
}

#[test]
fn a_container_with_rm_stays_while_others_use_its_network() {
    let mut w = world();
    let vpn = create(&mut w, 1, RunSpec { auto_remove: true, ..run("vpn", vec![]) }).unwrap();
    let app = sharing(&mut w, 1, "app", vpn).unwrap();
    for id in [vpn, app] {
        start(&mut w, id).unwrap();
        report(&mut w, id, Phase::Running);
    }
    report(&mut w, vpn, Phase::Exited);
    assert_eq!(wanted(&w, &[vpn, app]), [Wanted::Stopped, Wanted::Running]);
    report(&mut w, app, Phase::Exited);
    assert_eq!(wanted(&w, &[vpn, app]), [Wanted::Removed, Wanted::Stopped]);
}
