//! The part of an assignment that the resolver needs. The first message has all of it, and later ones only the changes. So a new
//! container costs only a small message.

use shoal_common::assignment::{Assignment, AssignmentDelta};
use std::sync::Arc;

use super::wire::Request;

/// The part of an assignment that a [`shoal_dns::Zone`] is made from.
pub(super) fn of(assignment: &Assignment) -> Assignment {
    let has_links = |spec: &shoal_common::container::RunSpec| spec.attachments().iter().any(|a| !a.links.is_empty());
    let linked = assignment.containers.iter().filter(|(_, container)| has_links(&container.spec));
    Assignment {
        generation: assignment.generation,
        node: assignment.node.clone(),
        networks: assignment.networks.clone(),
        endpoints: assignment.endpoints.clone(),
        services: assignment.services.clone(),
        containers: linked.map(|(id, container)| (*id, Arc::clone(container))).collect(),
        ..Assignment::default()
    }
}

/// The message that updates a resolver from `held` to `names`. `None` if nothing has changed.
pub(super) fn request(held: Option<&Assignment>, names: &Arc<Assignment>) -> Option<Request> {
    let Some(held) = held else { return Some(Request::SetAssignment(Arc::clone(names))) };
    let delta = AssignmentDelta::between(held, names);
    (!delta.changes_nothing(held)).then(|| Request::Change(Box::new(delta)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{WorkloadId, task::TaskState};

    #[test]
    fn a_process_is_sent_only_what_it_lacks_and_what_has_a_name() {
        let told = |tasks: &[u64], generation| Arc::new(of(&fixture::assignment(generation, tasks)));
        let first = told(&[1, 2], 1);
        assert!(matches!(request(None, &first), Some(Request::SetAssignment(all)) if all == first));
        let Some(Request::Change(delta)) = request(Some(&first), &told(&[1, 2, 3], 2)) else {
            panic!("something changed")
        };
        let endpoints = &delta.endpoints[&fixture::NETWORK];
        assert_eq!((endpoints.upsert.len(), endpoints.remove.len()), (1, 0));
        // The managers send the host's own report back to it.
        let mut starting = fixture::assignment(3, &[1, 2]);
        Arc::make_mut(starting.tasks.get_mut(&WorkloadId(1)).unwrap()).known = TaskState::Starting;
        assert!(request(Some(&first), &Arc::new(of(&starting))).is_none());
    }
}
