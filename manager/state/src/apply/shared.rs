//! Containers that share the network stack of a pod, a task or another container.

use shoal_common::{
    Invalid, NodeId, WorkloadId,
    container::{Kind, Networking, Wanted},
};
use std::{sync::Arc, time::Duration};

use crate::{
    reply::{Outcome, Rejection},
    state::{Container, State},
};

impl State {
    /// The network stack of a task or another container on this host. That container may itself share the stack of a
    /// third one.
    pub(super) fn shared_stack(&self, node: NodeId, other: WorkloadId) -> Result<Networking, Rejection> {
        if self.tasks.get(&other).is_some_and(|task| task.is_live() && task.node == Some(node)) {
            return Ok(Networking::Of(other));
        }
        let other = self.living_container(other)?;
        if other.node != node {
            let (here, there) = (self.node_name(node), self.node_name(other.node));
            let expected = format!("a container on {here}, but that one is on {there}");
            return Err(Invalid::new("network", format!("container:{}", other.spec.name), expected).into());
        }
        Ok(match other.spec.networking {
            stack @ (Networking::Host | Networking::Of(_)) => stack,
            Networking::None | Networking::Own(_) => Networking::Of(other.id),
        })
    }

    /// The containers that share the network stack of this one.
    pub fn sharing(&self, container: &Container) -> impl Iterator<Item = &Container> {
        let stack = container.id;
        self.containers_of_node(container.node).filter(move |c| c.spec.networking.shared() == Some(stack))
    }

    /// An exited `--rm` container is removed once the last container that uses its network is gone.
    pub(super) fn remove_unused(&mut self, stack: Option<WorkloadId>) {
        let Some(owner) = stack.and_then(|id| self.containers.get(&id)) else { return };
        if owner.spec.auto_remove && owner.wanted == Wanted::Stopped && !self.sharing(owner).any(Container::is_up) {
            let owner = Container { wanted: Wanted::Removed, ..Container::clone(owner) };
            self.containers.insert(owner.id, Arc::new(owner));
        }
    }

    /// The containers of a pod. Any other container has none.
    fn members(&self, pod: &Container) -> Vec<WorkloadId> {
        let is_there = |c: &&Container| pod.spec.kind == Kind::Pod && c.wanted != Wanted::Removed;
        self.sharing(pod).filter(is_there).map(|c| c.id).collect()
    }

    /// Starts a pod with its containers, and a container with its pod. `again`: also restarts what already runs.
    pub(super) fn start_container(&mut self, id: WorkloadId, again: bool) -> Outcome {
        let container = self.living_container(id)?;
        self.refuse_down(container.node)?;
        if let Some(stack) = container.spec.networking.shared()
            && !self.tasks.get(&stack).is_some_and(|task| task.is_live())
        {
            let gone = |_| Rejection::StackGone { container: container.spec.name.clone() };
            if self.living_container(stack).map_err(gone)?.spec.kind == Kind::Pod {
                self.start_one(stack, false)?;
            }
        }
        let started = self.start_one(id, again)?;
        for member in self.members(&container) {
            self.start_one(member, again)?;
        }
        Ok(started)
    }

    /// Stops a pod with its containers.
    pub(super) fn stop_container(&mut self, id: WorkloadId, grace: Option<Duration>) -> Outcome {
        for member in self.members(&self.living_container(id)?) {
            self.stop_one(member, grace)?;
        }
        self.stop_one(id, grace)
    }

    /// Removes a pod with its containers. Whatever else shares the network of a removed container ends.
    pub(super) fn remove_container(&mut self, id: WorkloadId, force: bool, volumes: bool) -> Outcome {
        let container = self.living_container(id)?;
        let user = self.sharing(&container).find(|user| user.is_up()).map(|user| user.spec.name.clone());
        if let Some(user) = user.filter(|_| !force) {
            return Err(Rejection::StackInUse { container: container.spec.name, user });
        }
        for member in self.members(&container) {
            self.remove_one(member, force, volumes)?;
        }
        self.remove_one(id, force, volumes)
    }
}
