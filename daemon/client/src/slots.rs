//! How the slots of a service stand, for commands that look once.

use shoal_common::{service::RestartCondition, task::TaskState};
use shoal_proto::pb::{self, SlotState};
use tonic::Status;

use crate::{Client, convergence::restart, state::TaskExt as _, wait};

/// The tasks of a service, each with its `slot_state`.
pub async fn tasks(client: &Client, service: &pb::Service) -> Result<Vec<pb::Task>, Status> {
    wait::tasks(client, service.spec.as_ref().map_or("", |spec| &spec.name), "").await
}

/// Whether nothing runs, and `up` or `compose start` has to start the service again. A slot that has used up its attempts needs a
/// user's decision.
pub fn has_ended(service: &pb::Service, tasks: &[pb::Task]) -> bool {
    let starts_again = |task: &pb::Task| {
        task.slot_state() == SlotState::Ended
            && (task.state() == Some(TaskState::Complete) || restart(service) == RestartCondition::None)
    };
    tasks.iter().any(starts_again) && tasks.iter().all(|task| task.state().is_some_and(TaskState::is_terminal))
}
