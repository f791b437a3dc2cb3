//! Containers of other runtimes.

use shoal_common::{
    Level, NetworkId, NodeId, WorkloadId,
    container::{Attachment, PortSpec},
    guest::{GuestSpec, Wiring},
    network::NetworkSpec,
    node::Liveness,
};
use shoal_state::{Command, Outcome, Rejection, Reply, assignment};

use crate::world::{World, guest, network, run};

fn take(w: &mut World, node: u64, spec: GuestSpec) -> Outcome {
    w.apply(Command::TakeGuest { node: NodeId(node), spec: Box::new(spec) })
}

fn taken(w: &mut World, node: u64, spec: GuestSpec) -> WorkloadId {
    match take(w, node, spec) {
        Ok(Reply::Guest(id)) => id,
        other => panic!("{other:?}"),
    }
}

fn blue(w: &mut World) -> NetworkId {
    w.network(NetworkSpec { attachable: true, ..network("blue", &["10.20.0.0/24"]) })
}

fn address(w: &World, guest: WorkloadId) -> String {
    w.state.guests[&guest].assigned.endpoint.v4.unwrap().to_string()
}

#[test]
fn a_repeated_request_gets_the_same_guest() {
    let mut w = World::three_nodes();
    let blue = blue(&mut w);
    let spec = guest("c1", "eth0", "boot", Attachment::to(blue));
    let first = taken(&mut w, 2, spec.clone());
    assert_eq!(taken(&mut w, 2, spec.clone()), first);
    assert_ne!(taken(&mut w, 3, spec), first, "keys of different hosts have nothing in common");
    assert_ne!(taken(&mut w, 2, guest("c2", "eth0", "boot", Attachment::to(blue))), first);
    assert_eq!(w.state.guests.len(), 3);
}

#[test]
fn a_container_that_is_created_again_keeps_its_address() {
    let mut w = World::three_nodes();
    let blue = blue(&mut w);
    let first = taken(&mut w, 2, guest("c1", "eth0", "boot", Attachment::to(blue)));
    let had = address(&w, first);
    let other = GuestSpec { netns: "/run/netns/other".into(), ..guest("c1", "eth0", "boot", Attachment::to(blue)) };
    let second = taken(&mut w, 2, other);
    assert_eq!((address(&w, second), w.state.guests.len()), (had, 1));
    assert_ne!(second, first, "its links are new ones");
    let release = |w: &mut World, node, id| w.apply(Command::ReleaseGuests { node: NodeId(node), guests: vec![id] });
    assert_eq!(
        release(&mut w, 2, first),
        Ok(Reply::Made(0)),
        "a late release of the old one does not reach the new one"
    );
    assert_eq!(release(&mut w, 3, second), Ok(Reply::Made(0)), "another host has no say");
    assert_eq!(release(&mut w, 2, second), Ok(Reply::Made(1)));
    assert!(w.state.guests.is_empty());
}

#[test]
fn a_reboot_frees_what_guests_held() {
    let mut w = World::three_nodes();
    let blue = blue(&mut w);
    let fixed = Attachment { v4: Some([10, 20, 0, 77].into()), ..Attachment::to(blue) };
    taken(&mut w, 2, guest("old", "eth0", "first", fixed.clone()));
    taken(&mut w, 2, guest("older", "eth0", "first", Attachment::to(blue)));
    let elsewhere = taken(&mut w, 3, guest("old", "eth0", "first", Attachment::to(blue)));
    let refused = take(&mut w, 2, guest("new", "eth0", "first", fixed.clone())).unwrap_err().to_string();
    assert_eq!(refused, "address 10.20.0.77 is in use by guest old");
    let new = taken(&mut w, 2, guest("new", "eth0", "second", fixed));
    assert_eq!(w.state.guests.keys().copied().collect::<Vec<_>>(), [elsewhere, new]);
}

#[test]
fn a_guest_is_an_endpoint_like_any_other() {
    let mut w = World::three_nodes();
    let blue = blue(&mut w);
    let named = Attachment { aliases: vec!["db".parse().unwrap(), "db-0".parse().unwrap()], ..Attachment::to(blue) };
    let port = PortSpec {
        host_ip: None,
        host_port: Some(8080),
        container_port: 80,
        protocol: Default::default(),
        host_port_last: None,
    };
    let spec = GuestSpec { ports: vec![port], ..guest("c1", "eth0", "boot", named) };
    let id = taken(&mut w, 2, spec.clone());
    let spec_of_web = Box::new(run("web", vec![Attachment::to(blue)]));
    w.apply(Command::CreateContainer { node: NodeId(3), spec: spec_of_web }).unwrap();
    let (here, there) = (assignment(&w.state, NodeId(2)).unwrap(), assignment(&w.state, NodeId(3)).unwrap());
    assert_eq!((here.guests[&id].ports[0].host_port, there.guests.len()), (8080, 0));
    let seen = &there.endpoints[&blue][&id];
    assert_eq!((seen.node, seen.aliases.join(" "), seen.serving), (NodeId(2), "db db-0 c1".to_owned(), true));
    let refused = w.apply(Command::RemoveNetwork { network: blue }).unwrap_err().to_string();
    assert!(refused.contains("guest db (c1) of w2"), "{refused}");
    let green = w.network(NetworkSpec { attachable: true, ..network("green", &[]) });
    let again = GuestSpec { ports: spec.ports.clone(), ..guest("c1", "eth1", "boot", Attachment::to(green)) };
    let again = taken(&mut w, 2, again);
    assert!(w.state.guests[&again].assigned.ports.is_empty(), "the port leads to the container already");
    let other = GuestSpec { key: guest("c2", "eth0", "boot", Attachment::to(blue)).key, ..spec.clone() };
    let refused = take(&mut w, 2, other).unwrap_err().to_string();
    assert_eq!(refused, "port 8080/tcp of the host is in use by guest db (c1)");
    w.apply(Command::ReleaseGuests { node: NodeId(2), guests: vec![id] }).unwrap();
    assert_eq!(w.state.guests[&again].assigned.ports[0].host_port, 8080, "now the port leads over its other network");
    taken(&mut w, 2, spec);
    assert_eq!(w.state.guests[&again].assigned.ports.len(), 1, "and that does not change when the first is back");
    w.apply(Command::SetLiveness { nodes: vec![(NodeId(2), Liveness::Down)] }).unwrap();
    w.apply(Command::RemoveNode { node: NodeId(2), force: false }).unwrap();
    assert!(w.state.guests.is_empty());
}

#[test]
fn a_guest_of_a_silent_host_keeps_its_address_and_does_not_serve() {
    let mut w = World::at(Level(8));
    let blue = blue(&mut w);
    let [id, _] =
        [2, 3].map(|node| taken(&mut w, node, guest(&format!("c{node}"), "eth0", "boot", Attachment::to(blue))));
    let seen = |w: &World| {
        let row = &assignment(&w.state, NodeId(3)).unwrap().endpoints[&blue][&id];
        (row.serving, row.keeps_name)
    };
    let set = |w: &mut World, to| w.apply(Command::SetLiveness { nodes: vec![(NodeId(2), to)] }).unwrap();
    set(&mut w, Liveness::Down);
    assert_eq!(seen(&w), (true, false), "a host of 0.4 may read the row");
    w.upgrade();
    assert_eq!(seen(&w), (false, true));
    set(&mut w, Liveness::Ready);
    assert_eq!(seen(&w), (true, false));
    set(&mut w, Liveness::Down);
    assert_eq!(seen(&w), (false, true));
}

#[test]
fn a_network_must_suit_the_container_and_its_host() {
    let mut w = World::three_nodes();
    let closed = w.network(network("closed", &[]));
    let refused = take(&mut w, 2, guest("c1", "eth0", "boot", Attachment::to(closed)));
    assert!(matches!(refused, Err(Rejection::NotAttachable { .. })), "{refused:?}");
    let blue = blue(&mut w);
    let twin = NetworkSpec { attachable: true, allow_overlap: true, ..network("twin", &["10.20.0.0/25"]) };
    let twin = w.network(twin);
    taken(&mut w, 2, guest("c1", "eth0", "boot", Attachment::to(blue)));
    let refused = take(&mut w, 2, guest("c1", "eth1", "boot", Attachment::to(twin)));
    assert!(matches!(refused, Err(Rejection::OverlapInService { .. })), "{refused:?}");
    assert!(matches!(
        take(&mut w, 9, guest("c1", "eth0", "boot", Attachment::to(blue))),
        Err(Rejection::NotFound { .. })
    ));
}

#[test]
fn ports_lead_over_a_network_that_has_a_way_in() {
    let mut w = World::three_nodes();
    let sealed = w.network(NetworkSpec { attachable: true, internal: true, ..network("sealed", &[]) });
    let blue = blue(&mut w);
    let port = PortSpec {
        host_ip: None,
        host_port: None,
        container_port: 80,
        protocol: Default::default(),
        host_port_last: None,
    };
    let on = |network, link| GuestSpec { ports: vec![port], ..guest("c1", link, "boot", Attachment::to(network)) };
    let (first, second) = (taken(&mut w, 2, on(sealed, "eth0")), taken(&mut w, 2, on(blue, "eth1")));
    assert_eq!([first, second].map(|id| w.state.guests[&id].assigned.ports.len()), [0, 1]);
    let green = w.network(NetworkSpec { attachable: true, ..network("green", &[]) });
    let theirs = GuestSpec { wiring: Wiring::Theirs, ..guest("c1", "eth2", "boot", Attachment::to(green)) };
    let third = taken(&mut w, 2, theirs);
    w.apply(Command::ReleaseGuests { node: NodeId(2), guests: vec![second] }).unwrap();
    assert!(w.state.guests[&third].assigned.ports.is_empty(), "another plugin connects this link");
}
