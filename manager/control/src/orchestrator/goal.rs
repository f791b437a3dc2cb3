//! The goal of a slot: which version its task should have, and where it may run.
//!
//! Updates, rollbacks, drains, constraints, rebalancing and moves of volumes do nothing but change goals.
//! [`super::replace`] takes the slots there.

use std::fmt;

use shoal_common::{
    LogIndex, NodeId,
    data::SlotName,
    node::Availability,
    service::{Constraint, Mode, Placement, ServiceSpec},
    task::Slot,
};
use shoal_state::{Data, Node, Service, State, Task};

use crate::{board::TaskView, drain::neighbours, scheduler::filter, slot_data::is_tied};

#[derive(Debug, Clone, Copy)]
pub(super) struct Goal<'a> {
    /// The version of the slot's next task.
    pub(super) version: LogIndex,
    /// The slot's last good version. It differs from `version` while an update tries a new one.
    pub(super) good: LogIndex,
    /// Whether a running task of another version has to be replaced.
    pub(super) replaces_others: bool,
    /// The node to which a rebalance or a move of data takes the slot.
    pub(super) node: Option<NodeId>,
    /// The slot's data that is being moved.
    pub(super) moved: Option<&'a Data>,
    pub(super) state: &'a State,
}

/// Why a task does not meet the goal of its slot.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause<'a> {
    DataMoves(&'a Data),
    /// It has a volume without a name of its own, although its slot has this data for that path.
    LacksData(&'a Data),
    Drained(&'a Node),
    Unmet(&'a Node, &'a Constraint),
    /// Other hosts do not reach its host's overlays.
    Unreached(&'a Node),
    Outdated,
    Uneven,
}

impl<'a> Goal<'a> {
    /// `is_left` says that the present update has given up on this slot.
    pub(super) fn of(service: &'a Service, slot: Slot, is_left: bool, state: &'a State) -> Self {
        let is_paused = service.update.as_ref().is_some_and(|update| update.state.is_paused());
        let advances = service.awaits.is_empty() && !is_paused && !is_left;
        let good = state.good_version(service, slot);
        let version = if advances { service.spec_version } else { good };
        let spec = service.spec_at(version).filter(|spec| state.may_have_data(spec));
        let mut data =
            spec.into_iter().flat_map(|spec| state.data_of(SlotName { service: spec.name.clone(), slot }, spec));
        let moved = data.find(|data| data.lease.is_some());
        Self { version, good, replaces_others: advances, node: moved.and_then(|data| data.lease?.to), moved, state }
    }

    /// Why a task that has a node must be replaced. A task is held to the constraints of its own version. Reservations
    /// and `max_replicas_per_node` only count when it is placed.
    pub(super) fn missed_by(&self, service: &'a Service, view: &TaskView<'a>) -> Option<Cause<'a>> {
        let node = view.node?;
        let placement = service.spec_at(view.task.spec_version).map(|spec| &spec.placement);
        let may_leave = || {
            matches!(view.task.slot, Slot::Replica(_))
                && service.spec.job.is_none()
                && !is_tied(service, self.state)
                && !has_tied_neighbour(view.task, self.state)
        };
        let is_outdated = view.task.spec_version != self.version && (self.replaces_others || !view.is_running());
        match self.moved {
            Some(data) if data.node == node.id => Some(Cause::DataMoves(data)),
            _ if node.availability == Availability::Drain => Some(Cause::Drained(node)),
            _ if is_outdated => Some(Cause::Outdated),
            _ if self.node.is_some_and(|wanted| wanted != node.id) => Some(Cause::Uneven),
            _ => placement
                .and_then(|it| Cause::unmet(node, it))
                .or_else(|| self.state.data_lacked_by(view.task).map(Cause::LacksData))
                .or_else(|| (self.is_unreached(view) && may_leave()).then_some(Cause::Unreached(node))),
        }
    }

    pub(super) fn is_unreached(&self, view: &TaskView<'_>) -> bool {
        view.node.is_some_and(|node| self.state.is_unreachable_on(node, view.task.service, &view.task.networks))
    }
}

/// Whether a task that cannot leave the host shares a network with this one. It may be its database, which the task would not
/// reach from elsewhere.
fn has_tied_neighbour(task: &Task, state: &State) -> bool {
    // A global service, such as a log shipper, is on the next host too.
    let is_elsewhere = |service: &Service| {
        service.spec.mode == Mode::Global
            && state.tasks_of_service(service.id).any(|other| other.is_serving() && other.node != task.node)
    };
    let stays = |service: &Service| {
        (is_tied(service, state) || service.spec.placement.names_one_host()) && !is_elsewhere(service)
    };
    let others = task.node.into_iter().flat_map(|node| neighbours(state, node, task));
    others
        .filter(|other| other.is_live() && other.service != task.service)
        .any(|other| state.services.get(&other.service).is_some_and(stays))
}

impl<'a> Cause<'a> {
    pub(super) fn unmet(node: &'a Node, placement: &'a Placement) -> Option<Self> {
        Some(Self::Unmet(node, placement.constraints.get(filter::unmet(node, placement)?)?))
    }

    /// The message of the task once it has been ended for this cause.
    pub(super) fn ending(&self, is_newer: bool) -> String {
        match self {
            Self::Outdated if is_newer => "replaced by a newer version of its service".to_owned(),
            Self::Outdated => "replaced by the last good version of its service".to_owned(),
            Self::Uneven => "moved to spread the tasks evenly".to_owned(),
            Self::DataMoves(_) | Self::LacksData(_) | Self::Drained(_) | Self::Unmet(..) | Self::Unreached(_) => {
                self.to_string()
            }
        }
    }
}

impl fmt::Display for Cause<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DataMoves(data) => write!(f, "its {} is being moved", data.storage.described()),
            Self::LacksData(data) => write!(f, "its slot's data is in {} on {}", data.storage.described(), data.host),
            Self::Drained(node) => write!(f, "{} is drained", node.description.hostname),
            Self::Unmet(node, constraint) => write!(f, "{} does not meet {constraint}", node.description.hostname),
            Self::Unreached(node) => {
                write!(f, "other hosts do not reach the overlays of {}", node.description.hostname)
            }
            Self::Outdated => f.write_str("its service has another version"),
            Self::Uneven => f.write_str("its service is being rebalanced"),
        }
    }
}

/// The service as the scheduler sees it for a task of a former version. The tasks and the hosts that suit them come from
/// that version, and all else, such as the scale, from the present one.
pub(super) fn at_version(service: &Service, spec_version: LogIndex, former: &ServiceSpec) -> Service {
    let ServiceSpec { container, sidecars, networks, resources, publish, generic, placement, .. } = former.clone();
    let Placement { constraints, platforms, .. } = placement;
    let placement = Placement { constraints, platforms, ..service.spec.placement.clone() };
    let spec =
        ServiceSpec { container, sidecars, networks, resources, publish, generic, placement, ..service.spec.clone() };
    Service { spec, spec_version, ..service.clone() }
}
