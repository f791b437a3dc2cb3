//! Detects changes of the assignment that do not affect the kernel's networking. Most do not: the managers send a host
//! its own reports back, and the health of its containers.

use shoal_common::{
    assignment::{Assignment, ContainerAssignment, NodeAssignment, TaskAssignment},
    container::Wanted,
    task::DesiredState,
};
use std::{collections::BTreeMap, sync::Arc};

use super::ports::awaits_route_ports;

/// Whether [`super::desired`] and [`super::Desired::listeners`] are the same for both assignments.
pub fn is_same_network(before: &Assignment, after: &Assignment) -> bool {
    before.node.as_ref().map(of_node) == after.node.as_ref().map(of_node)
        && before.networks == after.networks
        && before.services == after.services
        && before.endpoints == after.endpoints
        && before.tunnels == after.tunnels
        && before.ingress_nodes == after.ingress_nodes
        && are_same(&before.guests, &after.guests, |a, b| a == b)
        && are_same(&before.ingress, &after.ingress, |a, b| a == b)
        && are_same(&before.tasks, &after.tasks, |a, b| of_task(a) == of_task(b))
        && are_same(&before.containers, &after.containers, |a, b| of_container(a) == of_container(b))
}

/// Compares two maps row by row. Unchanged rows are shared, so most comparisons only check a pointer.
fn are_same<K: Ord, V>(a: &BTreeMap<K, Arc<V>>, b: &BTreeMap<K, Arc<V>>, same: impl Fn(&V, &V) -> bool) -> bool {
    let pairs = || a.iter().zip(b);
    a.len() == b.len() && pairs().all(|((k, v), (l, w))| k == l && (Arc::ptr_eq(v, w) || same(v, w)))
}

fn of_node(node: &NodeAssignment) -> impl PartialEq + '_ {
    (node.id, node.data_path_port, &node.tunnel, node.key_turn, node.mesh, &node.out_of_reach, &node.barriers)
}

fn of_task(task: &TaskAssignment) -> impl PartialEq + '_ {
    (
        task.service,
        &task.endpoints,
        &task.ports,
        (&task.route_ports, awaits_route_ports(task)),
        task.desired == DesiredState::Running,
        task.gets_traffic(),
    )
}

fn of_container(container: &ContainerAssignment) -> impl PartialEq + '_ {
    let has_own_stack = container.spec.networking.is_own();
    (has_own_stack, &container.endpoints, &container.ports, container.wanted == Wanted::Running)
}
