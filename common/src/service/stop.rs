//! How a spec says that `compose stop` has stopped its service.

use super::{Constraint, Mode, ServiceSpec};

/// The label of a stopped service. Its value is the number of replicas that a start brings back, or [`GLOBAL`].
pub const STOPPED: &str = "shoal.stopped";
pub const GLOBAL: &str = "global";
/// On a service whose stop is not confirmed: a line for each host that had a task then, with its id, the task and its name.
pub const LAST_TASKS: &str = "shoal.stopped.tasks";
/// A global service has no number of replicas, so it stops by a constraint that no host meets.
pub const NO_HOST: &str = "node.labels.shoal-stopped==true";

impl ServiceSpec {
    /// A service that was scaled up since its stop still has the label, but does not count.
    pub fn is_stopped(&self) -> bool {
        self.labels.contains_key(STOPPED)
            && match self.mode {
                Mode::Replicated { replicas } => replicas == 0,
                Mode::Global => self.placement.constraints.contains(&no_host()),
            }
    }

    /// Stops this spec if `present` is stopped. A start then gives this spec with its own number of replicas.
    pub fn keep_stop_of(&mut self, present: &Self) {
        if !present.is_stopped() || self.is_stopped() {
            return;
        }
        let before = match &mut self.mode {
            Mode::Replicated { replicas } => std::mem::take(replicas).to_string(),
            Mode::Global => {
                self.placement.constraints.push(no_host());
                GLOBAL.to_owned()
            }
        };
        self.labels.insert(STOPPED.to_owned(), before);
        self.labels.extend(present.labels.get(LAST_TASKS).map(|tasks| (LAST_TASKS.to_owned(), tasks.clone())));
    }
}

fn no_host() -> Constraint {
    NO_HOST.parse().expect("the constraint is valid")
}
