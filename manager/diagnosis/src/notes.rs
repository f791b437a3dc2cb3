//! What works as it was deployed, and may still surprise its user.

use shoal_common::{finding::Code, service::RestartCondition, setting};
use shoal_control::{SlotState, slot_states};
use shoal_proto::pb;
use shoal_state::{Service, State};
use std::collections::BTreeMap;

pub(crate) fn of_service(state: &State, service: &Service) -> impl Iterator<Item = pb::Finding> {
    let note = |code: Code, message| pb::Finding::new(code.as_str(), "", service.spec.name.as_str(), message);
    let completed = completed(state, service).map(|message| note(Code::TaskCompleted, message));
    let automatic = automatic(state, service).map(|message| note(Code::AddressNotFixed, message));
    [completed, automatic].into_iter().flatten()
}

/// The first fixed address that the service lacks.
fn automatic(state: &State, service: &Service) -> Option<String> {
    service.spec.networks.iter().find_map(|it| {
        let (ip, unmet) =
            it.fixed.addresses().find_map(|ip| Some((ip, state.unmet_address(service, it.network, ip)?)))?;
        Some(unmet.described(&service.spec.name, state.networks.get(&it.network)?.name(), ip))
    })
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
        service::{EndpointMode, Mode},
        task::{Slot, TaskState},
    };
    use shoal_state::{Command, TaskReport};
    use std::net::IpAddr;

    use super::*;
    use crate::fixture::{BLUE, apply, cluster, create, spec, start};

    #[test]
    fn a_service_without_its_fixed_address_is_named() {
        for mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
            let (mut state, mut spec) = (cluster(), spec(Mode::Replicated { replicas: 1 }));
            let IpAddr::V4(free) = state.networks[&BLUE].pools[0].clone().take().unwrap() else { panic!() };
            (spec.endpoint_mode, spec.networks[0].fixed.v4) = (mode, Some(free));
            for (name, notes) in [("first", 0), ("second", 1)] {
                spec.name = name.parse().unwrap();
                let id = create(&mut state, spec.clone());
                start(&mut state, id, Slot::Replica(1), 2);
                assert_eq!(of_service(&state, &state.services[&id]).count(), notes, "{mode} {name}");
            }
        }
    }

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
