//! Traces and findings in a cluster that is encrypted, or waits for that.

use shoal_common::{
    node::NodeDescription,
    tunnel::{HostTunnel, PublicKey},
};
use shoal_proto::pb::tunnel_packet::Kind;

use super::*;

const VTEPS: [&str; 2] = ["192.168.7.1", "192.168.7.2"];
/// Where m1 and w2 see each other. A router has changed the address of m1.
const SEEN_AT: [&str; 2] = ["203.0.113.9:50000", "192.168.7.2:4789"];

fn describe(state: &mut State, node: u64, change: impl FnOnce(&mut NodeDescription)) {
    let mut node = state.nodes[&NodeId(node)].clone();
    change(&mut node.description);
    state.nodes.insert(node.id, node);
}

fn waiting() -> State {
    let mut state = cluster();
    apply(&mut state, Command::SetEncrypted { is_on: true });
    for (node, vtep) in (1_u8..).zip(VTEPS) {
        let tunnel = HostTunnel { passes_trial: true, ..HostTunnel::with(PublicKey([node; 32])) };
        describe(&mut state, node.into(), |it| {
            (it.vtep, it.tunnel, it.supports_mesh) = (vtep.parse().unwrap(), Some(tunnel), true)
        });
    }
    state
}

fn encrypted() -> State {
    let mut state = waiting();
    apply(&mut state, Command::SwitchToTunnels);
    assert!(state.is_encrypted());
    state
}

/// A packet between the hosts: its sender (0 is m1), its kind, its index, and whether it reaches the other's link.
type Sent = (usize, Kind, u32, bool);

/// Traces a packet that enters the tunnel on m1, and is not seen again.
fn lost_in_tunnel(sent: &[Sent], change: impl FnOnce(&mut [pb::TunnelReport; 2], &mut Vec<String>)) -> pb::TraceReply {
    let mut tunnels = [0, 1].map(|own: usize| {
        let other = 1 - own;
        let peer = pb::ObservedPeer { key: format!("key{other}"), at: SEEN_AT[other].into(), has_session: true };
        // Other hosts' traffic proves nothing.
        let bystander = |is_outgoing| pb::TunnelPacket {
            kind: Kind::Data.into(),
            index: 90 + u32::from(is_outgoing),
            is_outgoing,
            other: "192.168.7.3:4789".into(),
        };
        pb::TunnelReport {
            key: format!("key{own}"),
            peers: [(VTEPS[other].to_owned(), peer)].into(),
            packets: vec![bystander(false), bystander(true)],
            is_partial: false,
            watched_ms: 1500,
        }
    });
    for (from, kind, index, arrives) in sent.iter().copied() {
        let packet = |is_outgoing, other: usize| pb::TunnelPacket {
            kind: kind.into(),
            index,
            is_outgoing,
            other: SEEN_AT[other].into(),
        };
        tunnels[from].packets.push(packet(true, 1 - from));
        tunnels[1 - from].packets.extend(arrives.then(|| packet(false, from)));
    }
    let mut tables = vec!["inet filter".to_owned()];
    change(&mut tunnels, &mut tables);
    traced_in(encrypted(), &[], 3, Outcome::Silent, |evidence| {
        for (report, tunnel) in evidence.reports.values_mut().flatten().zip(tunnels) {
            into_tunnel(report);
            (report.tunnel, report.tables) = (Some(tunnel), tables.clone());
        }
    })
}

fn into_tunnel(report: &mut pb::WitnessReply) {
    report.sightings.iter_mut().filter(|it| it.is_encapsulated).for_each(|it| it.set_place(Place::Tunnel));
}

fn said(trace: &pb::TraceReply) -> String {
    format!("{} {}", trace.code, hops_in(trace, "broken").join(", ")).trim_end().to_owned()
}

#[test]
fn the_packets_of_wireguard_name_the_host_that_loses_them() {
    let (asks, answers) = ((0, Kind::Initiation, 1, true), (1, Kind::Response, 2, true));
    let cases: [(&[Sent], &str); 9] = [
        (&[], "PathBroken tunnel m1"),
        (&[(0, Kind::Data, 2, false)], "PathBroken underlay w2"),
        (&[(0, Kind::Data, 2, true)], "FirewallBlocks firewall w2"),
        (&[(0, Kind::Initiation, 1, false)], "PathBroken underlay w2"),
        (&[asks], "FirewallBlocks firewall w2"),
        (&[asks, (1, Kind::Response, 2, false)], "PathBroken underlay m1"),
        (&[asks, answers], "FirewallBlocks firewall m1"),
        // The data belongs to a session that w2 has lost.
        (&[(0, Kind::Data, 7, true), asks, answers], "FirewallBlocks firewall m1"),
        (&[asks, answers, (0, Kind::Data, 2, false)], "PathBroken underlay w2"),
    ];
    for (sent, expected) in cases {
        assert_eq!(said(&lost_in_tunnel(sent, |_, _| {})), expected, "{sent:?}");
    }
    assert_eq!(said(&lost_in_tunnel(&[asks], |_, tables| tables.clear())), "PathBroken firewall w2");
}

#[test]
fn a_host_without_a_session_is_blamed_only_if_its_handshake_was_due() {
    for (watched_ms, expected) in [(1500, "PathBroken underlay"), (6000, "PathBroken tunnel m1")] {
        let trace = lost_in_tunnel(&[], |[m1, _], _| {
            m1.watched_ms = watched_ms;
            m1.peers.values_mut().for_each(|peer| peer.has_session = false);
        });
        assert_eq!(said(&trace), expected);
    }
}

#[test]
fn a_wrong_key_is_not_taken_for_a_firewall() {
    let check = |change: fn(&mut [pb::TunnelReport; 2]), host: &str, words: &str| {
        let trace = lost_in_tunnel(&[(0, Kind::Initiation, 1, true)], |tunnels, _| change(tunnels));
        assert_eq!(said(&trace), format!("KernelDiffers tunnel {host}"));
        assert!(trace.message.starts_with(words), "{trace:?}");
    };
    check(|[_, w2]| w2.key.push('x'), "m1", "m1 has a wrong key for w2");
    check(|[m1, _]| m1.key.push('x'), "w2", "w2 has a wrong key for m1");
    check(|[_, w2]| w2.peers.clear(), "w2", "the tunnel of w2 has no key for m1");
    check(|[_, w2]| w2.key.clear(), "w2", "no tunnel runs on w2");
}

#[test]
fn a_tunnel_that_was_not_watched_in_full_leaves_both_causes_open() {
    let of_last_release = traced_in(encrypted(), &[], 3, Outcome::Silent, |evidence| {
        evidence.reports.values_mut().flatten().for_each(into_tunnel);
    });
    for trace in [of_last_release, lost_in_tunnel(&[], |[m1, _], _| m1.is_partial = true)] {
        assert_eq!(said(&trace), "PathBroken underlay w2");
        assert!(trace.message.ends_with("or its firewall drops WireGuard"), "{trace:?}");
    }
}

#[test]
fn a_cluster_that_waits_is_a_finding_that_names_the_host() {
    let mut state = waiting();
    describe(&mut state, 2, |it| it.tunnel = Some(HostTunnel::with(PublicKey([2; 32]))));
    let it = snapshot(state, healthy());
    let [finding] = findings(&it, it.state.rights(Principal::Root)).try_into().unwrap();
    assert!(finding.is(Code::NotEncrypted) && finding.message.contains("4789 must be open between w2"), "{finding:?}");
}

#[test]
fn a_host_needs_a_tunnel_only_in_an_encrypted_cluster() {
    let mut state = encrypted();
    assert_eq!(codes(&snapshot(state.clone(), healthy())), [""; 0]);
    describe(&mut state, 2, |it| it.tunnel = None);
    assert_eq!(codes(&snapshot(state.clone(), healthy())), ["TunnelMissing w2"]);
    apply(&mut state, Command::SetEncrypted { is_on: false });
    assert_eq!(codes(&snapshot(state, healthy())), [""; 0]);
}

#[test]
fn a_broken_path_is_blamed_on_routers_only_if_both_ends_are_behind_one() {
    for hidden in [vec![1], vec![2], vec![1, 2]] {
        let mut state = encrypted();
        for node in &hidden {
            describe(&mut state, *node, |it| it.tunnel.as_mut().unwrap().peer.is_behind_nat = true);
        }
        describe(&mut state, 2, |it| it.conditions = vec![Condition::warning(Code::PathBroken, "nothing")]);
        let path =
            pb::ProbedPath { network: BLUE.0, peer: 1, code: Code::PathBroken.to_string(), ..Default::default() };
        let it = snapshot(state, pb::Checkup { paths: vec![path], ..healthy() });
        let [finding] = findings(&it, it.state.rights(Principal::Root)).try_into().unwrap();
        assert_eq!(finding.remedy.starts_with("w2 and m1 are behind NAT"), hidden.len() == 2, "{finding:?}");
    }
}

#[test]
fn the_overview_has_the_transport() {
    let shown = [cluster(), waiting(), encrypted()].map(|state| {
        let it = snapshot(state, healthy());
        crate::overview::without_findings(&it, it.state.rights(Principal::Root)).transport
    });
    assert_eq!(shown, ["plain", "waiting", "encrypted"]);
}
