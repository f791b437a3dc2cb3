//! **Law K.** A host hangs without noticing it, so it sends heartbeats and reports no stall. Within [`BOUND_SECONDS`], no stateless
//! replica waits any more for that host to start or stop it.

use shoal_common::{
    service::Mode,
    task::{DesiredState, TaskState},
};
use shoal_state::Task;

use super::World;

/// The minute that a host has to act, the grace period of a stop, and time to notice.
const BOUND_SECONDS: u64 = 80;

impl World {
    /// In a copy of this world, one host hangs, and the operator scales the stateless service up or down.
    pub(super) fn hang_unnoticed(&self) -> Result<(), String> {
        let mut world = self.fork();
        let Some(web) = self.lab.state.services.named("web") else { return Ok(()) };
        if web.spec.placement.replace_after.is_some() || world.random.below(3) != 0 {
            return Ok(());
        }
        let index = world.random.below(world.hosts.len());
        let host = &mut world.hosts[index];
        // A host reports its stall some time after `hung_since`.
        (host.is_hung, host.hung_since) = (true, self.clock + 2 * BOUND_SECONDS);
        let node = host.node;

        let replicas = [0, 6][world.random.below(2)];
        world.ledger.note_update(&self.lab.state, web.id);
        world.lab.update(web.id, |spec| spec.mode = Mode::Replicated { replicas });
        world.pass(1)?;
        let tasks = world.lab.state.tasks_of_service(web.id);
        let awaited = Vec::from_iter(tasks.filter(|task| task.node == node && waits(task)).map(|task| task.id));
        if awaited.is_empty() {
            return Ok(());
        }
        world.pass(BOUND_SECONDS)?;
        match awaited.iter().filter_map(|id| world.lab.state.tasks.get(id)).find(|task| waits(task)) {
            Some(task) => Err(format!("law K: {} still waits for {node:?}: {:?}", task.id, task.status)),
            None => Ok(()),
        }
    }
}

fn waits(task: &Task) -> bool {
    match task.desired {
        DesiredState::Running => task.status.state == TaskState::Assigned,
        DesiredState::Shutdown => !task.status.state.is_terminal(),
    }
}
