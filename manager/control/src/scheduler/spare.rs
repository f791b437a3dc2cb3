//! Checks that an update that starts new tasks first has free capacity for them.

use shoal_common::{
    Invalid,
    node::Availability,
    service::{Mode, ServiceSpec, UpdateOrder},
};
use shoal_state::State;

use super::filter;

/// Refuses `start-first` if the limit of tasks per node leaves no capacity for one extra task. Nodes that are down
/// count, because they may return.
pub fn check_spare_capacity(state: &State, spec: &ServiceSpec) -> Result<(), Invalid> {
    let (Mode::Replicated { replicas }, most) = (spec.mode, spec.placement.max_replicas_per_node) else {
        return Ok(());
    };
    let takes = |node: &&shoal_state::Node| {
        node.availability != Availability::Drain && filter::unmet(node, &spec.placement).is_none()
    };
    let nodes = state.nodes.values().filter(takes).count() as u64;
    if most == 0 || nodes == 0 || u64::from(replicas) < nodes * u64::from(most) {
        return Ok(());
    }
    for (field, policy) in [("update-order", &spec.update), ("rollback-order", &spec.rollback)] {
        if policy.order == UpdateOrder::StartFirst {
            let expected = format!(
                "stop-first, or fewer replicas: {nodes} hosts with at most {most} tasks each have no capacity for a new \
             task beside the {replicas} old ones"
            );
            return Err(Invalid::new(field, policy.order, expected));
        }
    }
    Ok(())
}
