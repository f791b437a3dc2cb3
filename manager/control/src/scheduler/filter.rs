//! The rules for the nodes on which a task may run, each with its refusal.

use shoal_common::{
    NetworkId,
    limits::TASKS_PER_HOST_MAX,
    network::Driver,
    node::{Availability, Liveness},
    port::Protocol,
    service::{Mount, Placement, ServiceSpec},
    setting::CREATE_ONCE,
};
use shoal_state::{Node, State};

use crate::board::{Board, Replaced, ports};

/// Why a node does not fit. Rules and messages use this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    Down,
    Unknown,
    Drained,
    Paused,
    /// The node's version does not know the cluster's feature level, so it gets no assignments.
    Outdated,
    /// The host has acted on entries that the log has lost, so it gets no assignments.
    OtherHistory,
    /// The index of the first constraint that does not hold.
    Constraint(usize),
    /// The image does not exist for the node's platform.
    Platform,
    /// A network that the node has no parent link for.
    Network(NetworkId),
    /// The index of the first mount whose path the host lacks.
    Path(usize),
    /// The index of the first mount whose path is on a network file system on other hosts, and not on this one.
    Unmounted(usize),
    /// The host has not said yet whether it has the paths of the mounts.
    Unchecked,
    Memory,
    Cpu,
    /// What is left belongs to slots that are [between two tasks](super::resting).
    Kept,
    /// The first of the needed host ports that is in use.
    Port(u16, Protocol),
    /// The index of the first needed generic resource of which too few are free.
    Generic(usize),
    /// The node has reached `max_replicas_per_node`.
    Full,
    /// The node has as many tasks as any host may have.
    Crowded,
    /// Another slot has its volume there, and the service has enough hosts to give each slot its own.
    Shares,
}

/// Checks the rules whose result does not change while tasks are placed.
pub(crate) fn standing(state: &State, node: &Node, placement: &Placement) -> Result<(), Refusal> {
    standing_at(node.availability, state, node, placement)
}

/// Like [`standing`], as if the node had this availability.
pub(crate) fn standing_at(
    availability: Availability,
    state: &State,
    node: &Node,
    placement: &Placement,
) -> Result<(), Refusal> {
    match node.liveness {
        Liveness::Down => return Err(Refusal::Down),
        Liveness::Unknown => return Err(Refusal::Unknown),
        Liveness::Ready => {}
    }
    match availability {
        Availability::Drain => return Err(Refusal::Drained),
        Availability::Pause => return Err(Refusal::Paused),
        Availability::Active => {}
    }
    if state.admits(&node.description).is_err() {
        return Err(Refusal::Outdated);
    }
    if node.machines.lost_generation.is_some() {
        return Err(Refusal::OtherHistory);
    }
    match unmet(node, placement) {
        Some(index) => Err(Refusal::Constraint(index)),
        None if !node.description.runs_any(&placement.platforms) => Err(Refusal::Platform),
        None => Ok(()),
    }
}

/// Checks the rules that depend on what tasks use up, such as ports and resources, and on what hosts have.
pub(crate) fn check_capacity(
    board: &Board<'_>,
    node: &Node,
    spec: &ServiceSpec,
    old: Option<Replaced<'_>>,
) -> Result<(), Refusal> {
    check_paths(board.state, node, spec)?;
    let (left, needs) = (board.left(node, old), spec.resources.reservations);
    // Of the networks that services can use, only a macvlan may be missing on a node.
    let is_beyond = |id: &NetworkId| {
        let driver = board.state.networks.get(id).map(|network| &network.spec.driver);
        driver.is_some_and(|driver| matches!(driver, Driver::Macvlan(_)) && !driver.reaches(node.id))
    };
    if let Some(attachment) = spec.networks.iter().find(|a| is_beyond(&a.network)) {
        return Err(Refusal::Network(attachment.network));
    }
    if let Some(port) = ports(spec).find(|port| board.has_port(node.id, port, old)) {
        return Err(Refusal::Port(port.host_port, port.protocol));
    }
    if let Err(kind) = board.choose(node, &spec.generic, old) {
        return Err(Refusal::Generic(spec.generic.0.keys().take_while(|other| *other != kind).count()));
    }
    if board.live(node.id) >= TASKS_PER_HOST_MAX && old.and_then(|old| old.freed_on(node.id)).is_none() {
        Err(Refusal::Crowded)
    } else if needs.memory_bytes > left.memory_bytes {
        Err(Refusal::Memory)
    } else if needs.nano_cpus > left.nano_cpus {
        Err(Refusal::Cpu)
    } else {
        Ok(())
    }
}

/// Checks that the host has the paths that the spec mounts, unless the mount creates its path.
pub(crate) fn check_paths(state: &State, node: &Node, spec: &ServiceSpec) -> Result<(), Refusal> {
    let is_checked = |(_, mount): &(usize, &Mount)| mount.checked_path().is_some();
    for (index, mount) in spec.mounts().enumerate().filter(is_checked) {
        match state.host_path(node.id, mount) {
            None => return Err(Refusal::Unchecked),
            Some(_) if state.lacks_network_disk(node.id, spec, mount) => return Err(Refusal::Unmounted(index)),
            Some(path) if !path.exists && !mount.bind.create_source => return Err(Refusal::Path(index)),
            Some(path) if !path.exists => check_creation(state, spec, index, mount)?,
            Some(_) => {}
        }
    }
    Ok(())
}

/// With [`CREATE_ONCE`], no empty directory takes the place of what another host has, even if that host is down.
fn check_creation(state: &State, spec: &ServiceSpec, index: usize, mount: &Mount) -> Result<(), Refusal> {
    if !CREATE_ONCE.items(&spec.labels).any(|path| Some(path) == mount.host_source()) {
        return Ok(());
    }
    for other in state.nodes.values().filter(|other| unmet(other, &spec.placement).is_none()) {
        match state.host_path(other.id, mount) {
            Some(path) if path.exists => return Err(Refusal::Path(index)),
            None if standing(state, other, &spec.placement).is_ok() => return Err(Refusal::Unchecked),
            Some(_) | None => {}
        }
    }
    Ok(())
}

/// The first constraint that the node does not meet.
pub(crate) fn unmet(node: &Node, placement: &Placement) -> Option<usize> {
    placement.constraints.iter().position(|constraint| !node.meets(constraint))
}
