//! The routing mesh.

use crate::fixture::cluster::{BLUE, Cluster, WEB, wanted};
use shoal_common::{
    NodeId,
    assignment::{IngressAssignment, IngressHost},
    port::{IngressPort, Protocol},
    task::TaskState,
};
use shoal_plan::{Flow, Ns, World, mesh, nft::Family};
use std::{net::SocketAddr, sync::Arc};

/// The world of node 1, which has no task, while node 2 has `tasks`.
fn ingress_node(tasks: u32, is_in_mesh: bool, encrypted: bool) -> World {
    let server = IngressHost { v4: Some([192, 0, 2, 2].into()), v6: None, tasks, is_silent: false, mesh: None };
    let ports = vec![IngressPort { port: 8080, target: 80, protocol: Protocol::Tcp, binding: None }];
    let row = IngressAssignment { ports, hosts: [(NodeId(2), server)].into(), encrypted, ..Default::default() };
    wanted(
        &Cluster { ingress: [(WEB, row)].into(), is_in_mesh, ..Cluster::default() }
            .with(11, 2, WEB, &[BLUE])
            .assignment(1),
    )
}

fn target(world: &World) -> SocketAddr {
    let leads = world.namespaces[&Ns::Host].tables[&Family::Inet].leads.as_ref().unwrap();
    assert_eq!(leads.len(), 1);
    leads.iter().map(|lead| SocketAddr::new(lead.ip, lead.port.unwrap())).next().unwrap()
}

#[test]
fn a_connection_outlives_the_way_that_it_took() {
    let ways = [ingress_node(1, false, false), ingress_node(1, true, false), ingress_node(1, true, true)];
    assert_eq!(ways.each_ref().map(|way| target(way).ip().to_string()), ["192.0.2.2", "248.0.32.2", "252.0.32.2"]);
    for (before, after) in ways.iter().zip(&ways[1..]) {
        let open = Flow {
            transport: Protocol::Tcp,
            to: ([192, 0, 2, 1], 8080).into(),
            answers: target(before),
            opening: false,
        };
        let host = &after.namespaces[&Ns::Host];
        assert!(!host.tables[&Family::Inet].is_stray(&open, None));
        assert!(!host.tables[&Family::Inet].is_stray(&Flow { opening: true, ..open }, None));
        let has_neighbour = host.links[&mesh::link()].neighbours.iter().any(|it| it.ip == open.answers.ip());
        assert_eq!(has_neighbour, mesh::contains(open.answers.ip()));
    }
}

#[test]
fn the_links_of_an_ingress_node_do_not_grow_with_the_tasks() {
    let [few, many] = [1, 500].map(|tasks| ingress_node(tasks, true, true));
    for ns in [Ns::Host, Ns::Mesh, Ns::Tunnel] {
        assert_eq!(few.namespaces[&ns].links, many.namespaces[&ns].links);
    }
    assert_eq!(target(&few), target(&many));
}

#[test]
fn the_route_port_of_a_restart_opens_only_once_the_task_works() {
    let with = |is_restart, known| {
        let mut assignment = Cluster::default().with(11, 1, WEB, &[BLUE]).assignment(1);
        let task = Arc::make_mut(assignment.tasks.values_mut().next().unwrap());
        (task.route_ports, task.is_restart, task.known) = ([(80, 61_000)].into(), is_restart, known);
        format!("{:?}", wanted(&assignment)).contains("61000")
    };
    let cases = [(false, TaskState::Assigned), (true, TaskState::Assigned), (true, TaskState::Running)];
    assert_eq!(cases.map(|(is_restart, known)| with(is_restart, known)), [true, false, true]);
}
