//! Ports that services publish, on every host or on each task's own.

use shoal_common::{
    Level, NodeId, ServiceId,
    node::{DefaultBridge, NodeDescription},
    service::{Publish, PublishMode, ServiceSpec},
    task::TaskState,
};
use shoal_state::{Command, Outcome, Rejection, Reply, TaskChange, assignment};

use crate::world::{World, description, network, service};

fn at(published: Option<u16>, mode: PublishMode) -> Publish {
    Publish { published, target: 80, protocol: Default::default(), mode, host_ip: None }
}

fn publishing(name: &str, publish: &[Publish]) -> ServiceSpec {
    ServiceSpec { publish: publish.to_vec(), ..service(name, 2, &[]) }
}

fn update(w: &mut World, id: ServiceId, publish: &[Publish]) -> Outcome {
    let (version, mut spec) = (w.state.services[&id].version, w.state.services[&id].spec.clone());
    spec.publish = publish.to_vec();
    w.apply(Command::UpdateService { service: id, version, spec: Box::new(spec), rollback: false })
}

fn shown(w: &World, id: ServiceId) -> Vec<String> {
    w.state.services[&id].ingress.iter().map(ToString::to_string).collect()
}

fn create(w: &mut World, spec: ServiceSpec) -> Result<ServiceId, Rejection> {
    match w.apply(Command::CreateService { spec: Box::new(spec) })? {
        Reply::Service(id, _) => Ok(id),
        other => panic!("{other:?}"),
    }
}

use PublishMode::{Host, Ingress};

#[test]
fn an_ingress_port_has_one_owner_and_an_automatic_one_survives_updates() {
    let mut w = World::three_nodes();
    let web = create(&mut w, publishing("web", &[at(None, Ingress), at(Some(8080), Ingress)])).unwrap();
    assert_eq!(shown(&w, web), ["*:8080->80/tcp", "*:30000->80/tcp"]);
    let taken = |outcome: Result<ServiceId, Rejection>, by: &str| match outcome {
        Err(Rejection::PortTaken { port, holder }) => assert_eq!((port.as_str(), holder.as_str()), ("8080/tcp", by)),
        other => panic!("{other:?}"),
    };
    taken(create(&mut w, publishing("api", &[at(Some(8080), Ingress)])), "service web");
    taken(create(&mut w, publishing("api", &[at(Some(8080), Host), at(Some(8080), Ingress)])), "service web");
    for mode in [Ingress, Host] {
        let vxlan = Publish { protocol: "udp".parse().unwrap(), ..at(Some(4789), mode) };
        for own in [vxlan, at(Some(2377), mode)] {
            let spec = publishing("own", &[own]);
            match mode {
                Ingress => assert!(create(&mut w, spec).unwrap_err().to_string().contains("Shoal itself"), "{own:?}"),
                // The hosts are chosen later. Then the task waits, and says why.
                Host => {
                    let id = create(&mut w, spec).unwrap();
                    w.orchestrate(vec![w.create(id, 1, Some(2))]);
                    let why = &w.state.tasks[&w.task(id, 1)].status.message;
                    assert!(why.contains("Shoal itself"), "{why}");
                    w.apply(Command::RemoveService { service: id }).unwrap();
                }
            }
        }
    }
    let udp = Publish { protocol: "udp".parse().unwrap(), ..at(Some(8080), Ingress) };
    create(&mut w, publishing("udp", &[udp])).unwrap();
    let api = create(&mut w, publishing("api", &[at(None, Ingress)])).unwrap();
    assert_eq!(shown(&w, api), ["*:30001->80/tcp"]);
    let spec_version = w.state.services[&web].spec_version;
    update(&mut w, web, &[at(None, Ingress), at(Some(9000), Ingress)]).unwrap();
    assert_eq!(shown(&w, web), ["*:9000->80/tcp", "*:30000->80/tcp"]);
    assert_eq!(w.state.services[&web].spec_version, spec_version, "no task is replaced for it");
    update(&mut w, web, &[at(Some(9000), Host)]).unwrap();
    assert!(shown(&w, web).is_empty() && w.state.services[&web].spec_version > spec_version);
    let twice = create(&mut w, publishing("late", &[at(Some(8080), Ingress), at(Some(8080), Ingress)]));
    assert!(matches!(twice, Err(Rejection::Invalid(why)) if why.to_string().contains("given twice")));
}

#[test]
fn an_update_that_publishes_the_same_keeps_its_ports_although_a_later_service_wants_them_in_host_mode() {
    let mut w = World::three_nodes();
    let publish = [at(None, Ingress), at(Some(8080), Ingress)];
    let web = create(&mut w, publishing("web", &publish)).unwrap();
    create(&mut w, publishing("late", &[at(Some(8080), Host), at(Some(30000), Host)])).unwrap();
    update(&mut w, web, &publish).unwrap();
    assert_eq!(shown(&w, web), ["*:8080->80/tcp", "*:30000->80/tcp"]);
    w.state.level = shoal_common::Level(7);
    assert!(matches!(update(&mut w, web, &publish), Err(Rejection::PortTaken { .. })));
}

#[test]
fn a_task_holds_its_host_ports_until_it_ends() {
    let mut w = World::three_nodes();
    let own = create(&mut w, publishing("own", &[at(Some(8080), Host), at(None, Host)])).unwrap();
    assert_eq!(w.orchestrate(vec![w.create(own, 1, Some(2)), w.create(own, 2, Some(2))]), 2);
    let (one, two) = (w.task(own, 1), w.task(own, 2));
    let ports: Vec<String> = w.state.tasks[&one].ports.iter().map(ToString::to_string).collect();
    assert_eq!(ports, ["8080->80/tcp", "32768->80/tcp"]);
    let waiting = &w.state.tasks[&two];
    assert_eq!((waiting.status.state, waiting.node), (TaskState::Pending, None));
    assert!(waiting.status.message.contains("8080/tcp of the host is in use by task own.1"), "{:?}", waiting.status);
    assert_eq!(assignment(&w.state, NodeId(2)).unwrap().tasks[&one].ports.len(), 2);
    assert!(matches!(
        create(&mut w, publishing("web", &[at(Some(32768), Ingress)])),
        Err(Rejection::PortTaken { holder, .. }) if holder == "task own.1"
    ));
    w.report(2, one, TaskState::Failed);
    assert!(w.state.tasks[&one].ports.is_empty());
}

#[test]
fn every_assignment_says_where_ingress_ports_lead() {
    let mut w = World::three_nodes();
    let reached = NodeDescription {
        addresses: vec!["192.0.2.2".parse().unwrap(), "2001:db8::2".parse().unwrap()],
        ..description("w2")
    };
    w.apply(Command::DescribeNode { node: NodeId(2), description: reached }).unwrap();
    let web = create(&mut w, publishing("web", &[at(Some(8080), Ingress)])).unwrap();
    w.orchestrate(vec![w.create(web, 1, Some(2)), w.create(web, 2, Some(3))]);
    let changed = |w: &World| w.state.changed_at(NodeId(1), [].into_iter());
    let before = changed(&w);
    w.report(2, w.task(web, 1), TaskState::Starting);
    assert_eq!(changed(&w), before, "nobody but its own host cares");
    w.report(2, w.task(web, 1), TaskState::Running);
    assert_eq!(changed(&w), w.state.applied);
    let told = assignment(&w.state, NodeId(1)).unwrap().ingress[&web].clone();
    assert_eq!(told.ports, w.state.services[&web].ingress);
    let (node, host) = told.hosts.clone().into_iter().next().unwrap();
    assert_eq!((node, host.tasks), (NodeId(2), 1));
    assert_eq!((host.v4, host.v6), (Some([192, 0, 2, 2].into()), Some("2001:db8::2".parse().unwrap())));
    let hosts = |w: &World| assignment(&w.state, NodeId(1)).unwrap().ingress[&web].hosts.clone();
    w.orchestrate(vec![TaskChange::Shutdown { task: w.task(web, 1), why: String::new() }]);
    assert_eq!((hosts(&w)[&NodeId(2)].tasks, changed(&w)), (0, w.state.applied), "existing connections continue");
    w.report(2, w.task(web, 1), TaskState::Shutdown);
    assert_eq!((hosts(&w).len(), changed(&w)), (0, w.state.applied), "it is reset");
    w.apply(Command::RemoveService { service: web }).unwrap();
    assert_eq!(changed(&w), w.state.applied);
    assert!(assignment(&w.state, NodeId(1)).unwrap().ingress.is_empty());
}

#[test]
fn a_task_without_a_network_is_on_its_hosts_default_bridge() {
    let mut w = World::three_nodes();
    let described = NodeDescription { default_bridge: Some(DefaultBridge::default()), ..description("w2") };
    w.apply(Command::DescribeNode { node: NodeId(2), description: described }).unwrap();
    let plain = create(&mut w, service("plain", 2, &[])).unwrap();
    w.orchestrate(vec![w.create(plain, 1, Some(2)), w.create(plain, 2, Some(3))]);
    let there = w.state.tasks[&w.task(plain, 1)].endpoints.clone();
    let bridge = w.state.networks.values().find(|n| n.spec.driver.node() == Some(NodeId(2))).unwrap().id;
    assert_eq!(there.iter().map(|e| e.network).collect::<Vec<_>>(), [bridge]);
    assert!(w.state.tasks[&w.task(plain, 2)].endpoints.is_empty(), "that host has none");
}

#[test]
fn published_ports_need_a_network_that_is_not_internal() {
    let mut w = World::three_nodes();
    let mut quiet = network("quiet", &[]);
    quiet.internal = true;
    let quiet = w.network(quiet);
    let spec = ServiceSpec { publish: vec![at(Some(80), Ingress)], ..service("web", 1, &[quiet]) };
    assert!(matches!(create(&mut w, spec), Err(Rejection::Invalid(why)) if why.field == "publish"));
}

#[test]
fn a_port_at_one_address_has_a_mesh_port_that_all_hosts_may_use() {
    let mut w = World::three_nodes();
    let bound = |ip: &str| Publish { host_ip: ip.parse().ok(), ..at(Some(8080), Ingress) };
    let web = create(&mut w, publishing("web", &[bound("127.0.0.1"), at(Some(30_000), Ingress)])).unwrap();
    assert_eq!(shown(&w, web), ["127.0.0.1:8080->80/tcp", "*:30000->80/tcp"]);
    let mesh_port = |w: &World| w.state.services[&web].ingress[0].binding.unwrap().mesh_port;
    assert_eq!(mesh_port(&w), 30_001);
    update(&mut w, web, &[bound("127.0.0.1")]).unwrap();
    assert_eq!(mesh_port(&w), 30_001, "it survives an update");

    create(&mut w, publishing("beside", &[bound("127.0.0.2")])).unwrap();
    for taken in [bound("127.0.0.1"), at(Some(8080), Ingress), at(Some(30_001), Ingress)] {
        assert!(matches!(create(&mut w, publishing("other", &[taken])), Err(Rejection::PortTaken { .. })));
    }
}

#[test]
fn a_port_keeps_its_family_and_needs_a_mesh_port_only_beside_the_other() {
    let mut w = World::three_nodes();
    let of = |ip: &str| Publish { host_ip: ip.parse().ok(), ..at(Some(8080), Ingress) };
    let mesh_ports =
        |w: &World, id| Vec::from_iter(w.state.services[&id].ingress.iter().map(|it| it.binding.unwrap().mesh_port));
    let web = create(&mut w, publishing("web", &[of("0.0.0.0")])).unwrap();
    assert_eq!((shown(&w, web), mesh_ports(&w, web)), (vec!["0.0.0.0:8080->80/tcp".to_owned()], vec![8080]));
    update(&mut w, web, &[of("0.0.0.0"), Publish { target: 81, ..of("::") }]).unwrap();
    assert_eq!(mesh_ports(&w, web), [30_000, 30_001]);
}

#[test]
fn a_port_for_both_families_is_the_port_without_an_address_from_level_9_on() {
    for (published, mut w, is_same) in [
        (Some(25), World::three_nodes(), true),
        (None, World::three_nodes(), true),
        (Some(25), World::at(Level(8)), false),
    ] {
        let of = |ip: &str| Publish { host_ip: ip.parse().ok(), ..at(published, Ingress) };
        let mail = create(&mut w, publishing("mail", &[of("")])).unwrap();
        let before = w.state.services[&mail].ingress.clone();
        update(&mut w, mail, &[of("::"), of("0.0.0.0")]).unwrap();
        let after = &w.state.services[&mail].ingress;
        assert_eq!((*after == before, after.len()), (is_same, if is_same { 1 } else { 2 }));
        update(&mut w, mail, &[of("")]).unwrap();
        assert_eq!(w.state.services[&mail].ingress, before);
    }
}
