//! Where the host listens for its published ports, and what it leaves to other programs of the host.

use crate::fixture::cluster::{BLUE, BRIDGE, Cluster, LAN, QUIET, WEB, as_guest, facts, published};
use shoal_common::{
    LogIndex, NodeId, WorkloadId,
    assignment::{Assignment, FormerIngress, IngressAssignment, IngressHost},
    port::{IngressPort, Protocol},
};
use shoal_plan::{Desired, HostFacts, Listener, ListenerTargets, Listeners, Ns, Publisher, desired, nft::Family};
use std::{collections::BTreeSet, sync::Arc};

fn local(assignment: &Assignment) -> BTreeSet<WorkloadId> {
    let containers = assignment.containers.keys().chain(assignment.guests.keys());
    assignment.tasks.keys().chain(containers).copied().collect()
}

fn lines(assignment: &Assignment) -> Vec<String> {
    let line = |(listener, behind): (Listener, ListenerTargets)| {
        let publisher = match behind.publisher {
            Publisher::Container(id) => id.to_string(),
            Publisher::Service(id) => id.to_string(),
        };
        let to: Vec<String> = behind.to.iter().map(ToString::to_string).collect();
        format!("{} {}: {publisher} at {}", listener.transport, listener.at, to.join(" "))
    };
    Listeners::clone(&Desired::default().listeners(assignment, &facts(1), &local(assignment)))
        .into_iter()
        .map(line)
        .collect()
}

fn table_of(assignment: &Assignment, facts: &HostFacts) -> String {
    let world = desired(assignment, facts, &local(assignment));
    let table = &world.namespaces[&Ns::Host].tables[&Family::Inet];
    table.chains.iter().map(|chain| chain.to_string()).collect()
}

#[test]
fn every_published_port_has_a_listener_that_may_lead_to_the_other_address_family() {
    let tcp = |ip: &str, at| published(ip, at, 80, Protocol::Tcp);
    let cluster = Cluster::default()
        .run_at(31, &[BRIDGE], &[tcp("", 8080), tcp("127.0.0.1", 8081), published("", 53, 5353, Protocol::Udp)])
        .run_at(33, &[LAN], &[tcp("", 8082), tcp("::1", 8083), tcp("192.0.2.1", 8084)])
        .run_at(34, &[QUIET], &[tcp("", 8085)])
        .run_at(35, &[BLUE], &[tcp("", 8086), tcp("", 8087)]);
    assert_eq!(
        lines(&cluster.assignment(1)),
        [
            "tcp 0.0.0.0:8080: task-31 at 172.20.7.31:80",
            "tcp 0.0.0.0:8082: task-33 at 172.20.8.33:80",
            "tcp 0.0.0.0:8086: task-35 at 240.0.32.11:41429",
            "tcp 0.0.0.0:8087: task-35 at 240.0.32.11:41429",
            "tcp 127.0.0.1:8081: task-31 at 172.20.7.31:80",
            "tcp 192.0.2.1:8084: task-33 at 172.20.8.33:80",
            "tcp [::]:8080: task-31 at [fd00:70::1f]:80",
            "tcp [::]:8082: task-33 at 172.20.8.33:80",
            "tcp [::]:8086: task-35 at [fd73:686f:616c::200b]:41429",
            "tcp [::]:8087: task-35 at [fd73:686f:616c::200b]:41429",
            "tcp [::1]:8083: task-33 at 172.20.8.33:80",
            "udp 0.0.0.0:53: task-31 at 172.20.7.31:5353",
            "udp [::]:53: task-31 at [fd00:70::1f]:5353",
        ]
    );
}

#[test]
fn a_port_of_a_service_has_a_listener_on_every_host() {
    let ports = vec![IngressPort { port: 8080, target: 80, protocol: Protocol::Tcp, binding: None }];
    let host = |last: u8| {
        (
            NodeId(last.into()),
            IngressHost { v4: Some([192, 0, 2, last].into()), v6: None, tasks: 1, is_silent: false, mesh: None },
        )
    };
    let of_both = |(node, host): (NodeId, IngressHost)| (node, IngressHost { v6: "2001:db8::7".parse().ok(), ..host });
    let mut far = Cluster::default();
    far.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports: ports.clone(),
            hosts: [host(2), host(3)].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    let elsewhere = "svc-1 at 192.0.2.2:8080 192.0.2.3:8080";
    assert_eq!(
        lines(&far.assignment(1)),
        [format!("tcp 0.0.0.0:8080: {elsewhere}"), format!("tcp [::]:8080: {elsewhere}")]
    );
    let mut near = Cluster::default().with(11, 1, WEB, &[BRIDGE]);
    near.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports: ports.clone(),
            hosts: [host(1), host(2)].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    assert_eq!(
        lines(&near.assignment(1)),
        ["tcp 0.0.0.0:8080: svc-1 at 172.20.7.11:80", "tcp [::]:8080: svc-1 at [fd00:70::b]:80"]
    );
    // Tasks without IPv6 on both hosts: neither host sends IPv6 connections to the other.
    let mut four = Cluster::default().with(11, 1, WEB, &[LAN]);
    four.ingress.insert(
        WEB,
        IngressAssignment {
            routes: Default::default(),
            former: Default::default(),
            ports,
            hosts: [of_both(host(1)), of_both(host(2))].into(),
            encrypted: false,
            own: Default::default(),
        },
    );
    let four = four.assignment(1);
    let to = "svc-1 at 172.20.8.11:80";
    assert_eq!(lines(&four), [format!("tcp 0.0.0.0:8080: {to}"), format!("tcp [::]:8080: {to}")]);
    assert!(!table_of(&four, &facts(1)).contains("2001:db8::7"));
}

#[test]
fn a_port_leads_to_the_tasks_whose_version_has_it_at_the_target_of_that_version() {
    let (old, new) = (LogIndex(1), LogIndex(2));
    let port = |port, target| IngressPort { port, target, protocol: Protocol::Tcp, binding: None };
    let host = |last: u8, tasks| {
        (
            NodeId(last.into()),
            IngressHost { v4: Some([192, 0, 2, last].into()), v6: None, tasks, is_silent: false, mesh: None },
        )
    };
    // Node 2 has a task of the old version, and node 3 one of each. `here` are the versions of this host's tasks.
    let listening = |here: &[LogIndex]| {
        let mut cluster = Cluster::default();
        for last in (11..).take(here.len()) {
            cluster = cluster.with(last, 1, WEB, &[BRIDGE]);
        }
        let old_here = here.iter().filter(|version| **version == old).count() as u32;
        let tasks = [(NodeId(1), old_here), (NodeId(2), 1), (NodeId(3), 1)].into();
        let ingress = IngressAssignment {
            ports: vec![port(8080, 81), port(8082, 82)],
            hosts: [host(1, here.len() as u32), host(2, 1), host(3, 2)].into(),
            former: [(old, FormerIngress { ports: vec![port(8080, 80), port(8079, 79)], tasks })].into(),
            ..IngressAssignment::default()
        };
        cluster.ingress.insert(WEB, ingress);
        let mut assignment = cluster.assignment(1);
        for (id, version) in (11..).map(WorkloadId).zip(here) {
            Arc::make_mut(assignment.tasks.get_mut(&id).unwrap()).spec_version = *version;
        }
        let v4 = |line: String| Some(line.strip_prefix("tcp 0.0.0.0:")?.replace("svc-1 at ", ""));
        lines(&assignment).into_iter().filter_map(v4).collect::<Vec<_>>()
    };
    let old_elsewhere = "8079: 192.0.2.2:8079 192.0.2.3:8079";
    assert_eq!(
        listening(&[]),
        [old_elsewhere, "8080: 192.0.2.2:8080 192.0.2.3:8080 192.0.2.3:8080", "8082: 192.0.2.3:8082"]
    );
    assert_eq!(listening(&[new]), [old_elsewhere, "8080: 172.20.7.11:81", "8082: 172.20.7.11:82"]);
    assert_eq!(
        listening(&[old, new]),
        ["8079: 172.20.7.11:79", "8080: 172.20.7.11:80 172.20.7.12:81", "8082: 172.20.7.12:82"]
    );
}

#[test]
fn a_host_forwards_to_other_hosts_for_as_long_as_connections_may_lead_there() {
    let ports = vec![IngressPort { port: 8080, target: 80, protocol: Protocol::Tcp, binding: None }];
    let host = |last: u8, tasks| {
        (
            NodeId(last.into()),
            IngressHost { v4: Some([192, 0, 2, last].into()), v6: None, tasks, is_silent: false, mesh: None },
        )
    };
    let with_task = Cluster::default().with(11, 1, WEB, &[BRIDGE]);
    for (mut cluster, hosts, has_mesh_ports) in [
        (with_task.clone(), vec![host(1, 1), host(2, 1)], true),
        (Cluster::default(), vec![host(2, 0)], true),
        (with_task, vec![host(1, 1)], false),
    ] {
        cluster.ingress.insert(
            WEB,
            IngressAssignment {
                routes: Default::default(),
                former: Default::default(),
                ports: ports.clone(),
                hosts: hosts.into_iter().collect(),
                encrypted: false,
                own: Default::default(),
            },
        );
        let assignment = cluster.assignment(1);
        let world = desired(&assignment, &facts(1), &local(&assignment));
        let own = &world.namespaces[&Ns::Host];
        assert_eq!((own.forwards.v4, !own.mesh_ports.is_empty()), (true, has_mesh_ports));
    }
}

#[test]
fn a_port_of_another_program_gets_no_rules() {
    let tcp = |at| published("", at, 80, Protocol::Tcp);
    let assignment = Cluster::default().run_at(31, &[BRIDGE], &[tcp(8080), tcp(8081)]).assignment(1);
    let closed = [Listener { transport: shoal_plan::nft::Protocol::Tcp, at: "0.0.0.0:8080".parse().unwrap() }];
    let facts = HostFacts { closed: closed.into(), ..facts(1) };
    let text = table_of(&assignment, &facts);
    assert!(!text.contains("8080 : 172.20.7.31"), "{text}");
    assert!(text.contains("8081 : 172.20.7.31") && text.contains("8080 : fd00:70::1f"), "{text}");
    // The host still asks for the port, because the program that has it may end.
    assert!(Desired::default().listeners(&assignment, &facts, &local(&assignment)).contains_key(&closed[0]));
}

#[test]
fn a_port_of_a_guest_is_left_to_its_runtime_and_has_rules() {
    let tcp = published("", 8080, 80, Protocol::Tcp);
    let assignment = as_guest(Cluster::default().run_at(31, &[BRIDGE], &[tcp]).assignment(1), 31);
    assert_eq!(lines(&assignment), [""; 0]);
    let text = table_of(&assignment, &facts(1));
    assert!(text.contains("8080 : 172.20.7.31"), "{text}");
}
