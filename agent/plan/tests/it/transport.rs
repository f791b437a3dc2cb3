//! The tunnel of an encrypted cluster.

use crate::fixture::{
    cluster::{BLUE, CLIENT, Cluster, WEB, facts, lines, wanted},
    model::Model,
    transport::{encrypted, peer, plain, with_duty, with_nat},
};
use shoal_common::{
    NodeId,
    assignment::{Assignment, IngressAssignment, IngressHost},
    port::{IngressPort, Protocol},
    tunnel::TunnelDuty,
};
use shoal_plan::{
    Link, Ns, Peer, World, mesh, names,
    nft::{Family, Match},
};
use std::collections::BTreeSet;

/// The assignment of node 1, which shares an overlay with node 2.
fn pair() -> Assignment {
    Cluster::default().with(11, 1, CLIENT, &[BLUE]).with(21, 2, WEB, &[BLUE]).assignment(1)
}

fn tunnel(world: &World) -> Option<&Link> {
    world.namespaces.get(&Ns::Tunnel)?.links.get(&names::tunnel()).map(|link| &**link)
}

#[test]
fn a_host_has_a_tunnel_only_while_it_has_a_peer_and_is_no_copy() {
    let at = (facts(2).vtep, 4789).into();
    let other = Peer { key: peer(NodeId(2)).key, ip: facts(2).vtep, at, is_quiet: true };
    let world = wanted(&encrypted(pair()));
    assert_eq!(Vec::from_iter(tunnel(&world).unwrap().peers.iter().copied()), [other]);
    let moved = TunnelDuty::Carry { vtep: facts(3).vtep, is_behind_nat: false };
    for (case, assignment) in [
        ("idle", encrypted(Cluster::default().with(21, 2, WEB, &[BLUE]).assignment(1))),
        ("alone", encrypted(Cluster::default().with(11, 1, CLIENT, &[BLUE]).assignment(1))),
        ("withdrawn", with_duty(encrypted(pair()), TunnelDuty::Withdrawn)),
        ("known at another address", with_duty(encrypted(pair()), moved)),
        ("plain", plain(pair())),
    ] {
        assert_eq!(tunnel(&wanted(&assignment)), None, "{case}");
    }
}

#[test]
fn only_a_host_behind_nat_sends_keepalives() {
    let is_quiet = |hidden| tunnel(&wanted(&with_nat(pair(), hidden))).unwrap().peers.iter().all(|it| it.is_quiet);
    assert_eq!([1, 2].map(is_quiet), [false, true]);
}

#[test]
fn a_peer_behind_nat_keeps_the_endpoint_that_its_packets_have_shown() {
    for (hidden, is_kept) in [(2, true), (3, false)] {
        let (world, mut model) = (wanted(&with_nat(pair(), hidden)), Model::default());
        model.reach(&world);
        // Its session has ended, so it does not count as answering.
        let link = model.world.namespaces.get_mut(&Ns::Tunnel).unwrap().links.get_mut(&names::tunnel()).unwrap();
        let learned = link.peers.iter().map(|it| Peer { at: ([203, 0, 113, 9], 40_000).into(), ..*it }).collect();
        link.peers = learned;
        let ops = model.plan(&world);
        assert_eq!(ops.is_empty(), is_kept, "{:#?}", lines(&ops));
    }
}

#[test]
fn after_the_turns_one_link_leads_to_both_halves_of_the_mesh() {
    let server = IngressHost { v4: Some([192, 0, 2, 2].into()), v6: None, tasks: 1, is_silent: false, mesh: None };
    let ports = vec![IngressPort { port: 8080, target: 80, protocol: Protocol::Tcp, binding: None }];
    let row = IngressAssignment { ports, hosts: [(NodeId(2), server)].into(), encrypted: true, ..Default::default() };
    let cluster =
        Cluster { ingress: [(WEB, row)].into(), is_in_mesh: true, ..Cluster::default() }.with(21, 2, WEB, &[BLUE]);
    let entries = |world: &World, is_encrypted: bool| {
        let link = world.namespaces[&Ns::Mesh].links.get(&names::mesh_vxlan(is_encrypted));
        BTreeSet::from_iter(link.into_iter().flat_map(|link| link.fdb.iter().copied()))
    };
    let neighbours = |world: &World| world.namespaces[&Ns::Host].links[&mesh::link()].neighbours.clone();
    let guards_half = |world: &World| {
        let rules = world.namespaces[&Ns::Mesh].tables[&Family::Bridge].chains.iter().flat_map(|it| &it.rules);
        rules.flat_map(|rule| &rule.matches).any(|it| matches!(it, Match::FromNet(net) if mesh::contains(net.addr())))
    };
    // Node 1 passes clients on, and node 2 serves them.
    for node in [1, 2] {
        let before = wanted(&cluster.assignment(node));
        let [clear, sealed] = [false, true].map(|half| entries(&before, half));
        assert!(!sealed.is_empty() && clear.is_disjoint(&sealed) && guards_half(&before));
        for (after, is_encrypted) in
            [(encrypted(cluster.assignment(node)), true), (plain(cluster.assignment(node)), false)]
        {
            let after = wanted(&after);
            assert_eq!(entries(&after, is_encrypted), &clear | &sealed);
            assert!(entries(&after, !is_encrypted).is_empty() && !guards_half(&after));
            assert_eq!(neighbours(&after), neighbours(&before));
        }
    }
}
