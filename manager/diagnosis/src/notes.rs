//! What works as it was deployed, and may still surprise its user.

use shoal_common::{finding::Code, service::RestartCondition, setting};
use shoal_control::{SlotState, slot_states};
use shoal_proto::pb;
use shoal_state::{Service, State};
use std::collections::BTreeMap;

pub(crate) fn of_service(state: &State, service: &Service) -> impl Iterator<Item = pb::Finding> {
    let note = |code: Code, message| pb::Finding::new(code.as_str(), "", service.spec.name.as_str(), message);
    let completed = completed(state, service).map(|message| note(Code::TaskCompleted, message));
    completed.into_iter()
}

/// A file that says `restart: "no"` expects the end.
fn completed(state: &State, service: &Service) -> Option<String> {
    let spec = &service.spec;
    if !setting::is_of_up(&spec.labels) || spec.job.is_some() || spec.restart.condition != RestartCondition::OnFailure {
        return None;
    }
    let states = slot_states(service, state, &BTreeMap::new());
    let mut tasks =
        states.iter().filter(|(_, it)| **it == SlotState::Completed).filter_map(|(id, _)| state.tasks.get(id));
    let (first, more) = (tasks.next()?.name(), tasks.count());
    let others = if more > 0 { format!(" (and {more} more)") } else { String::new() };
    Some(format!("{first} has ended with 0, and is not started again{others}"))
}

#[cfg(test)]
mod tests {
    use shoal_common::{
        NodeId,
        service::Mode,
        task::{Slot, TaskState},
    };
    use shoal_state::{Command, TaskReport};

    use super::*;
    use crate::fixture::{apply, cluster, create, spec, start};

    #[test]
    fn a_replica_of_a_project_that_has_ended_with_0_is_named_unless_its_file_expects_that() {
        for (condition, is_of_up, notes) in [
            (RestartCondition::OnFailure, true, 1),
            (RestartCondition::None, true, 0),
            (RestartCondition::OnFailure, false, 0),
        ] {
            let (mut state, mut spec) = (cluster(), spec(Mode::Replicated { replicas: 1 }));
            spec.restart.condition = condition;
            if is_of_up {
                setting::mark_as_of_up(&mut spec.labels);
            }
            let id = create(&mut state, spec);
            let task = start(&mut state, id, Slot::Replica(1), 2);
            assert_eq!(of_service(&state, &state.services[&id]).count(), 0);
            let ended = TaskReport {
                node: NodeId(2),
                task,
                state: TaskState::Complete,
                message: String::new(),
                exit_code: Some(0),
                start: 0,
            };
            apply(&mut state, Command::ReportStatus { reports: vec![ended] });
            assert_eq!(of_service(&state, &state.services[&id]).count(), notes, "{condition} {is_of_up}");
        }
    }
}
