//! Containers of other runtimes: Shoal adds its link to their namespaces, and leaves everything else there alone.

use crate::fixture::{
    cluster::{BLUE, BRIDGE, CLIENT, Cluster, LAN, RED, SEALED, WIRE, as_guest, facts, wanted},
    model::Model,
};
use shoal_common::{
    LinkName, Mtu, NetworkId, WorkloadId,
    assignment::{Assignment, GuestAssignment},
    container::Attachment,
    guest::{GuestKey, GuestSpec},
};
use shoal_plan::{Link, LinkKind, Namespace, Ns, Op, Route, World, desired, names};
use std::{collections::BTreeSet, sync::Arc};

/// Gives each task of the node to a guest with the same number and endpoints. All are links of one container.
fn as_guests(cluster: &Cluster) -> Assignment {
    let mut assignment = cluster.assignment(1);
    for (nth, (id, task)) in std::mem::take(&mut assignment.tasks).into_iter().enumerate() {
        let endpoint = task.endpoints[0].clone();
        let spec = GuestSpec {
            key: GuestKey { container: "c1".parse().unwrap(), link: format!("net{nth}").parse().unwrap() },
            netns: "/run/netns/c1".into(),
            inode: 1,
            boot: "boot".into(),
            attachment: Attachment::to(endpoint.network),
            ports: vec![],
            wiring: Default::default(),
            leases: vec![],
        };
        assignment.guests.insert(id, Arc::new(GuestAssignment { spec, endpoint, ports: vec![] }));
    }
    assignment
}

fn world(assignment: &Assignment) -> World {
    desired(assignment, &facts(1), &assignment.guests.keys().copied().collect())
}

fn container(networks: &[NetworkId]) -> Assignment {
    let joined = networks.iter().zip(11..).fold(Cluster::default(), |all, (on, id)| all.with(id, 1, CLIENT, &[*on]));
    as_guests(&joined)
}

/// The namespace as its runtime created it: with a link of another plugin, and a default route through that.
fn created(route: bool) -> Namespace {
    let (other, via): (LinkName, _) = ("eth0".parse().unwrap(), Some([192, 0, 2, 1].into()));
    let mut namespace = Namespace { loopback_up: true, ..Namespace::default() };
    namespace.links.insert(other.clone(), Link::new(LinkKind::Other("tun".into()), Mtu::ETHERNET).into());
    if route {
        namespace.routes.insert(Route { to: "0.0.0.0/0".parse().unwrap(), via, link: other });
    }
    namespace
}

fn routes_of(world: &World, guest: u64) -> Vec<String> {
    world.namespaces[&Ns::Guest(WorkloadId(guest))].routes.iter().map(|r| format!("{} dev {}", r.to, r.link)).collect()
}

#[test]
fn a_guest_is_connected_to_every_kind_of_network() {
    for network in [BLUE, SEALED, BRIDGE, LAN, WIRE] {
        let world = wanted(&as_guest(Cluster::default().run(31, 1, &[network]).assignment(1), 31));
        let mut model = Model::default();
        let refused = model.apply_all(&model.plan(&world));
        assert!(refused.is_empty(), "{network}: {refused:#?}");
        assert_eq!(model.differences(&world), [""; 0], "{network}");
    }
}

#[test]
fn a_guest_gets_its_link_and_what_is_there_stays() {
    let wanted = world(&container(&[BLUE]));
    let guest = Ns::Guest(WorkloadId(11));
    for has_route in [false, true] {
        let mut kernel = Model::default();
        kernel.world.namespaces.insert(guest, created(has_route).into());
        kernel.reach(&wanted);
        let now = &kernel.world.namespaces[&guest];
        assert!(now.links.contains_key(&"eth0".parse().unwrap()), "the other plugin's link is gone");
        assert_eq!(now.links[&"net0".parse().unwrap()].addresses.len(), 2);
        let ours = now.routes.iter().filter(|r| r.link.as_str() == "net0" && r.to.prefix_len() == 0).count();
        assert_eq!(ours, if has_route { 1 } else { 2 }, "IPv4 has a default route already: {has_route}");

        // Whoever changes the link's settings may do so. Only the link itself comes back.
        let links = &mut kernel.world.namespaces.get_mut(&guest).unwrap().links;
        links.get_mut(&"net0".parse().unwrap()).unwrap().mtu = 1400.try_into().unwrap();
        assert_eq!(kernel.plan(&wanted), []);
        let refused = kernel.apply(&Op::DelLink { ns: guest, link: "net0".parse().unwrap() });
        assert_eq!(refused, Ok(()));
        kernel.reach(&wanted);
    }
}

#[test]
fn the_first_network_with_a_way_out_has_the_default_routes_of_a_container() {
    // Red is internal, and its subnet is that of blue.
    let assignment = container(&[RED, BLUE, BLUE]);
    let wanted = world(&assignment);
    assert_eq!(routes_of(&wanted, 11), Vec::<String>::new());
    assert_eq!(routes_of(&wanted, 12), ["0.0.0.0/0 dev net1", "::/0 dev net1"]);
    assert_eq!(routes_of(&wanted, 13), Vec::<String>::new());
    let mut without = assignment;
    without.guests.remove(&WorkloadId(12));
    assert_eq!(routes_of(&world(&without), 13), ["0.0.0.0/0 dev net2", "::/0 dev net2"]);
}

#[test]
fn a_link_of_the_runtime_with_the_same_name_is_not_deleted() {
    let wanted = world(&container(&[BLUE]));
    let guest = Ns::Guest(WorkloadId(11));
    let mut taken = created(false);
    let other = Link::new(LinkKind::Veth { peer: None }, Mtu::ETHERNET);
    taken.links.insert("net0".parse().unwrap(), other.into());
    let mut kernel = Model::default();
    kernel.world.namespaces.insert(guest, taken.into());
    let all: BTreeSet<Ns> = kernel.everything(&wanted);
    let ops = shoal_plan::plan(&wanted, &kernel.observe(&all), &all);
    assert!(!ops.iter().any(|op| matches!(op, Op::DelLink { ns, .. } if *ns == guest)), "{ops:?}");
    let port = names::port(WorkloadId(11));
    assert!(ops.iter().any(|op| matches!(op, Op::AddVeth { link, .. } if *link == port)), "and adding ours says why");
}
