//! Chooses the holder and the standby of each floating address.
//!
//! The log names two hosts, and they elect the holder between them: a host takes an address only while no machine
//! answers for it. So a failover needs no manager. But a holder that gets no assignments leads its clients to tasks that
//! are gone, so the log lets its standby take over.

use shoal_common::{
    NodeId, Timestamp,
    finding::Code,
    node::{Availability, Liveness},
    service::Placement,
};
use shoal_state::{Command, DataPath, Floating, Node, State};
use std::{collections::BTreeMap, fmt, net::IpAddr, time::Duration};

use crate::{draft::due, meets_constraints, orchestrator::silence::RESTART_TIMEOUT};

/// How long a holder that is down keeps the address, because a move breaks all connections to it.
const YIELD_AFTER: Duration = Duration::from_secs(10);

/// The next change, if an address needs other hosts.
pub fn decide(state: &State, now: Timestamp) -> Option<Command> {
    state.floating.iter().find_map(|(address, floating)| {
        let mut hosts = hosts(state, *address, floating);
        if let [holder, standby] = &mut hosts[..]
            && (yields(&state.nodes[&*holder], now) || state.is_stalled(&state.nodes[&*holder]))
            && !is_only_host(state, floating, *holder)
            && obstacle(state, &state.nodes[&*standby], *address).is_none()
        {
            std::mem::swap(holder, standby);
        }
        (state.placed(*address, floating, &hosts, now) != **floating)
            .then_some(Command::PlaceAddress { address: *address, hosts })
    })
}

/// Whether the mere passing of time may change the decision.
pub fn has_silent_holder(state: &State) -> bool {
    state.floating.keys().any(|address| state.holders(*address).any(|node| node.liveness == Liveness::Down))
}

/// Whether the address's service runs on this host, and serves on no other. Clients are then best off here, whatever is wrong
/// with the host.
fn is_only_host(state: &State, floating: &Floating, node: NodeId) -> bool {
    let service = floating.spec.service.as_ref().and_then(|name| state.find_service(name.as_str()));
    let tasks = || service.into_iter().flat_map(|service| state.tasks_of_service(service.id));
    tasks().any(|task| task.is_live() && task.node == Some(node))
        && !tasks().any(|task| task.is_serving() && task.node != Some(node))
}

fn yields(holder: &Node, now: Timestamp) -> bool {
    holder.liveness == Liveness::Down
        && due(holder.liveness_since, YIELD_AFTER, now).is_none()
        && holder.restarts.is_none_or(|at| due(at, RESTART_TIMEOUT, now).is_none())
}

/// The hosts that are in the subnet of the address and meet its constraints. Each may have an [`obstacle`].
pub fn suitable<'s>(
    state: &'s State,
    address: IpAddr,
    floating: &Floating,
) -> impl Iterator<Item = &'s Node> + use<'s> {
    let placement = Placement { constraints: floating.spec.constraints.clone(), ..Placement::default() };
    state
        .nodes
        .values()
        .filter(move |node| !node.left && node.is_on_link_of(address) && meets_constraints(node, &placement))
}

/// Why a suitable host could not take an address now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    Down,
    Drained,
    Paused,
    /// It gets no assignments, so it would not learn of its duty.
    Stalled,
    ShuttingDown,
    /// Its clients would not reach the tasks on other hosts.
    Unreached,
    Unplugged,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Down => "is down",
            Self::Drained => "is drained",
            Self::Paused => "is paused",
            Self::Stalled => "gets no assignments",
            Self::ShuttingDown => "is shutting down",
            Self::Unreached => "does not pass clients on to all tasks",
            Self::Unplugged => "has no carrier in that subnet",
        })
    }
}

/// [`Obstacle::Unplugged`] means that nothing else is in the way.
pub fn obstacle(state: &State, node: &Node, address: IpAddr) -> Option<Obstacle> {
    let description = &node.description;
    let mut subnets = description.underlay.iter().filter(|net| net.contains(&address));
    let all = [
        (node.liveness != Liveness::Ready, Obstacle::Down),
        (node.availability == Availability::Drain, Obstacle::Drained),
        (node.availability == Availability::Pause, Obstacle::Paused),
        (state.is_stalled(node), Obstacle::Stalled),
        (description.shuts_down(), Obstacle::ShuttingDown),
        (is_unreached(state, node), Obstacle::Unreached),
        (subnets.all(|net| description.unplugged.contains(net)), Obstacle::Unplugged),
    ];
    all.into_iter().find_map(|(holds, obstacle)| holds.then_some(obstacle))
}

/// A host's own word is enough if it has found a firewall rule in the way, or has no task to which it could lead clients.
fn is_unreached(state: &State, node: &Node) -> bool {
    match node.data_path {
        _ if node.description.conditions.iter().any(|condition| condition.is(Code::FirewallBlocks)) => true,
        DataPath::Whole => false,
        DataPath::Suspect => {
            !node.description.unreached.is_empty()
                && !state
                    .tasks_of_node(node.id)
                    .any(|task| task.is_serving() && state.publishing().any(|it| it.id == task.service))
        }
        DataPath::Broken | DataPath::BrokenFor(_) => true,
    }
}

fn hosts(state: &State, address: IpAddr, floating: &Floating) -> Vec<NodeId> {
    // Maps each host with a task of the service to whether one of its tasks serves. Moving the address breaks
    // connections, so the holder keeps it even while its task is only starting.
    let mut tasks: BTreeMap<NodeId, bool> = BTreeMap::new();
    let service = floating.spec.service.as_ref().and_then(|name| state.find_service(name.as_str()));
    for task in service.into_iter().flat_map(|service| state.tasks_of_service(service.id)) {
        if let Some(node) = task.node.filter(|_| !task.status.state.is_terminal()) {
            *tasks.entry(node).or_default() |= task.is_serving();
        }
    }
    let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, other) in state.floating.iter().filter(|(other, _)| **other != address) {
        other.hosts.first().into_iter().for_each(|node| *load.entry(*node).or_default() += 1);
    }
    let position = |node: &Node| floating.hosts.iter().position(|id| *id == node.id);
    let has_it = |node: &Node| position(node).is_some() && node.description.floating.contains(&address);
    let is_up = |node: &Node| node.liveness == Liveness::Ready;
    let has_task = |node: &Node| tasks.get(&node.id).is_some_and(|serves| *serves || position(node).is_some());

    let all = suitable(state, address, floating).filter(|node| node.availability != Availability::Drain);
    // A host must release the address before it is chosen again. Otherwise it might never notice that it was dropped,
    // and keep the address.
    let is_free =
        |node: &Node| obstacle(state, node, address).is_none() && !node.description.floating.contains(&address);
    // A host that has no carrier or shuts down stays while no other can replace it. After a restart of their switch or
    // after their boot, the hosts then take the address without waiting for a manager.
    let is_last_resort = |node: &Node| {
        position(node).is_some()
            && matches!(obstacle(state, node, address), Some(Obstacle::ShuttingDown | Obstacle::Unplugged))
    };
    // A host whose overlays are in doubt is better than none.
    let may_take = |node: &Node| {
        matches!(obstacle(state, node, address), None | Some(Obstacle::Unreached))
            && !node.description.floating.contains(&address)
    };
    let mut all: Vec<&Node> = all.filter(|node| may_take(node) || has_it(node) || is_last_resort(node)).collect();
    let is_better = |node: &&Node| is_free(node) && tasks.get(&node.id) == Some(&true);
    let has_better = all.iter().any(is_better);
    // Drop a holder that has no task if a better host exists. It releases the address once the log no longer names it.
    all.retain(|node| !(has_it(node) && is_up(node) && has_better && !has_task(node)));
    if all.iter().any(|node| is_free(node)) {
        all.retain(|node| !(has_it(node) && is_unreached(state, node)) || is_only_host(state, floating, node.id));
    }
    // If a host that is up reports the address, drop the hosts that are down.
    if all.iter().any(|node| has_it(node) && is_up(node)) {
        all.retain(|node| is_up(node));
    }
    all.sort_by_key(|node| {
        let cannot_take = !has_it(node) && !is_free(node);
        (
            !has_it(node),
            !has_it(node) && node.description.shuts_down(),
            cannot_take,
            !has_task(node),
            position(node).unwrap_or(usize::MAX),
            load.get(&node.id).copied(),
            node.id,
        )
    });
    // Of two hosts that are down, the second must not keep the place from a host that could take the address.
    if all.iter().take(2).all(|node| !is_up(node)) && all.iter().skip(2).any(|node| may_take(node)) {
        let first = all[0].id;
        all.retain(|node| node.id == first || is_up(node));
    }
    all.into_iter().take(2).map(|node| node.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Lab;
    use shoal_common::{Timestamp, condition::Condition, floating::FloatingSpec};

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 50));

    fn floating(lab: &mut Lab, spec: FloatingSpec) {
        for id in Vec::from_iter(lab.state.nodes.keys().copied()) {
            change(&mut lab.state, id.0, |node| node.description.underlay = vec!["198.51.100.0/24".parse().unwrap()]);
        }
        lab.state.floating.insert(
            ADDRESS,
            Floating { spec, created: Timestamp(0), hosts: Vec::new(), takeover: Default::default() }.into(),
        );
    }

    fn change(state: &mut State, id: u64, change: impl FnOnce(&mut Node)) {
        let mut node = state.nodes[&NodeId(id)].clone();
        change(&mut node);
        state.nodes.insert(node.id, node);
    }

    fn has_it(state: &mut State, id: u64, has_it: bool) {
        change(state, id, |node| node.description.floating = Vec::from_iter(has_it.then_some(ADDRESS)));
    }

    fn settled(state: &mut State) -> Vec<u64> {
        if let Some(Command::PlaceAddress { hosts, .. }) = decide(state, Timestamp(0)) {
            let placed = state.placed(ADDRESS, &state.floating[&ADDRESS], &hosts, Timestamp(0));
            state.floating.insert(ADDRESS, placed.into());
        }
        assert_eq!(decide(state, Timestamp(0)), None);
        state.floating[&ADDRESS].hosts.iter().map(|id| id.0).collect()
    }

    #[test]
    fn a_silent_holder_stays_until_the_standby_has_taken_over() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        let state = &mut lab.state;
        assert_eq!(settled(state), [1, 2]);
        has_it(state, 1, true);
        change(state, 1, |node| (node.liveness, node.liveness_since) = (Liveness::Down, Timestamp(0)));
        assert_eq!(settled(state), [1, 2]);
        has_it(state, 2, true);
        assert_eq!(settled(state), [2, 3]);
        change(state, 1, |node| node.liveness = Liveness::Ready);
        assert_eq!(settled(state), [2, 3], "it does not move back");
        has_it(state, 1, false);
        change(state, 2, |node| node.availability = Availability::Pause);
        assert_eq!(settled(state), [2, 3]);
        change(state, 2, |node| node.availability = Availability::Drain);
        assert_eq!(settled(state), [3, 1]);
    }

    #[test]
    fn a_holder_without_a_manager_yields_unless_its_daemon_is_restarting() {
        for (restarts, seconds) in [(None, 10), (Some(Timestamp(0)), 60)] {
            let mut lab = Lab::new(3);
            floating(&mut lab, FloatingSpec::default());
            let state = &mut lab.state;
            assert_eq!(settled(state), [1, 2]);
            has_it(state, 1, true);
            change(state, 1, |it| {
                (it.liveness, it.liveness_since, it.restarts) = (Liveness::Down, Timestamp(0), restarts)
            });
            assert_eq!(settled(state), [1, 2]);
            let swap = Command::PlaceAddress { address: ADDRESS, hosts: vec![NodeId(2), NodeId(1)] };
            assert_eq!([seconds - 1, seconds].map(|n| decide(state, Timestamp(n * 1000))), [None, Some(swap)]);
        }
    }

    #[test]
    fn the_address_is_taken_once_from_a_silent_holder_that_is_drained() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        lab.liveness(1, Liveness::Down);
        lab.drain(1, false);
        for is_due in [true, false] {
            assert_eq!(takes_over(&mut lab), is_due);
            has_it(&mut lab.state, 2, true);
        }
        has_it(&mut lab.state, 2, false);
        assert!(!takes_over(&mut lab), "a machine outside the cluster may have it now");
    }

    /// Whether a takeover is due once the leader has decided.
    fn takes_over(lab: &mut Lab) -> bool {
        if let Some(command) = decide(&lab.state, lab.now) {
            lab.propose(command).unwrap();
        }
        lab.state.floating[&ADDRESS].takeover.is_due
    }

    #[test]
    fn a_holder_that_has_kept_the_address_takes_it_back_from_a_silent_host() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        lab.liveness(1, Liveness::Down);
        lab.drain(1, false);
        for _ in 0..3 {
            assert!(takes_over(&mut lab));
            has_it(&mut lab.state, 2, true);
            assert!(!takes_over(&mut lab));
            lab.now = lab.now + Duration::from_secs(30);
            has_it(&mut lab.state, 2, false);
        }
    }

    #[test]
    fn a_silent_host_that_never_had_a_duty_causes_no_takeover() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        has_it(&mut lab.state, 1, false);
        assert_eq!(settled(&mut lab.state), [1, 2]);
        for has in [true, false] {
            has_it(&mut lab.state, 1, has);
            assert!(!takes_over(&mut lab));
        }
        lab.liveness(3, Liveness::Down);
        assert!(!takes_over(&mut lab));
    }

    #[test]
    fn a_holder_that_applies_no_assignments_yields() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        change(&mut lab.state, 1, |node| node.description.conditions.push(Condition::warning(Code::Stalled, "")));
        assert_eq!(settled(&mut lab.state), [2, 1]);
    }

    #[test]
    fn a_holder_that_other_hosts_do_not_reach_is_dropped() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        change(&mut lab.state, 1, |node| node.data_path = DataPath::Broken);
        assert_eq!(settled(&mut lab.state), [2, 3]);
    }

    #[test]
    fn a_host_that_others_do_not_reach_stands_by_if_no_other_can() {
        let mut lab = Lab::new(2);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        change(&mut lab.state, 1, |node| node.data_path = DataPath::Broken);
        assert_eq!(settled(&mut lab.state), [2]);
        has_it(&mut lab.state, 1, false);
        assert_eq!(settled(&mut lab.state), [2, 1]);
    }

    #[test]
    fn a_holder_whose_firewall_drops_forwarded_packets_is_dropped() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        lab.describe(1, |it| it.conditions.push(Condition::warning(Code::FirewallBlocks, "")));
        assert_eq!(settled(&mut lab.state), [2, 3]);
    }

    #[test]
    fn a_holder_without_tasks_that_reaches_none_is_dropped() {
        let mut lab = Lab::new(4);
        floating(&mut lab, FloatingSpec::default());
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        lab.describe(1, |it| it.unreached = [NodeId(4)].into());
        assert_eq!(settled(&mut lab.state), [2, 3]);
    }

    #[test]
    fn the_only_host_of_the_service_keeps_the_address() {
        type Fault = fn(&mut Node);
        let faults: [Fault; 2] = [|node| node.data_path = DataPath::Broken, |node| node.liveness = Liveness::Down];
        for fault in faults {
            let mut lab = Lab::new(3);
            lab.create("db", 1, |spec| spec.placement.constraints = vec!["node.id==node-1".parse().unwrap()]);
            lab.settle();
            floating(&mut lab, FloatingSpec { service: "db".parse().ok(), constraints: Vec::new() });
            assert_eq!(settled(&mut lab.state), [1, 2]);
            has_it(&mut lab.state, 1, true);
            assert_eq!(settled(&mut lab.state), [1, 2]);
            change(&mut lab.state, 1, fault);
            assert_eq!(decide(&lab.state, lab.now + RESTART_TIMEOUT), None);
        }
    }

    fn plug(state: &mut State, id: u64, has_carrier: bool) {
        change(state, id, |node| {
            node.description.unplugged = if has_carrier { Vec::new() } else { node.description.underlay.clone() };
        });
    }

    #[test]
    fn a_standby_that_could_not_take_the_address_is_replaced() {
        type Cause = fn(&mut Node);
        let causes: [(Obstacle, Cause); 6] = [
            (Obstacle::Down, |node| node.liveness = Liveness::Down),
            (Obstacle::Drained, |node| node.availability = Availability::Drain),
            (Obstacle::Paused, |node| node.availability = Availability::Pause),
            (Obstacle::Stalled, |node| node.description.conditions = vec![Condition::warning(Code::Stalled, "")]),
            (Obstacle::ShuttingDown, |node| {
                node.description.conditions = vec![Condition::warning(Code::ShuttingDown, "")]
            }),
            (Obstacle::Unplugged, |node| node.description.unplugged = node.description.underlay.clone()),
        ];
        for (expected, cause) in causes {
            let mut lab = Lab::new(3);
            floating(&mut lab, FloatingSpec::default());
            let state = &mut lab.state;
            assert_eq!(settled(state), [1, 2]);
            has_it(state, 1, true);
            change(state, 2, cause);
            assert_eq!(obstacle(state, &state.nodes[&NodeId(2)], ADDRESS), Some(expected));
            assert_eq!(settled(state), [1, 3], "{expected:?}");
        }
    }

    #[test]
    fn a_host_that_shuts_down_keeps_its_duty_if_no_other_can_replace_it_but_boots_with_no_takeover() {
        let mut lab = Lab::new(2);
        floating(&mut lab, FloatingSpec::default());
        let state = &mut lab.state;
        assert_eq!(settled(state), [1, 2]);
        has_it(state, 1, true);
        assert_eq!(settled(state), [1, 2]);
        change(state, 2, |node| node.liveness = Liveness::Down);
        change(state, 1, |node| node.description.conditions = vec![Condition::warning(Code::ShuttingDown, "")]);
        has_it(state, 1, false);
        assert_eq!(settled(state), [1]);
        assert!(!state.floating[&ADDRESS].takeover.is_due);
    }

    #[test]
    fn a_host_without_carrier_stays_only_while_no_other_can_replace_it() {
        let mut lab = Lab::new(3);
        floating(&mut lab, FloatingSpec::default());
        let state = &mut lab.state;
        assert_eq!(settled(state), [1, 2]);
        plug(state, 1, false);
        assert_eq!(settled(state), [2, 3]);
        plug(state, 2, false);
        assert_eq!(settled(state), [3, 2]);
        plug(state, 3, false);
        assert_eq!(settled(state), [3, 2]);
        // A wider subnet on another link reaches the address too.
        change(state, 1, |node| node.description.underlay.push("198.51.0.0/16".parse().unwrap()));
        assert_eq!(settled(state), [1, 3]);
    }

    #[test]
    fn it_goes_to_a_suitable_host_with_a_task() {
        let mut lab = Lab::new(4);
        let constraints = vec!["node.id!=node-1".parse().unwrap()];
        floating(&mut lab, FloatingSpec { service: "web".parse().ok(), constraints });
        assert_eq!(settled(&mut lab.state), [2, 3]);
        has_it(&mut lab.state, 2, true);
        lab.create("web", 1, |spec| spec.placement.constraints = vec!["node.id==node-4".parse().unwrap()]);
        lab.settle();
        assert_eq!(settled(&mut lab.state), [4, 3]);
    }

    #[test]
    fn a_standby_that_notices_the_loss_before_the_managers_keeps_the_address() {
        let mut lab = Lab::new(2);
        lab.create("web", 1, |spec| spec.placement.constraints = vec!["node.id==node-1".parse().unwrap()]);
        lab.settle();
        floating(&mut lab, FloatingSpec { service: "web".parse().ok(), constraints: Vec::new() });
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        has_it(&mut lab.state, 2, true);
        assert_eq!(settled(&mut lab.state), [1, 2]);
        change(&mut lab.state, 1, |node| node.liveness = Liveness::Down);
        assert_eq!(settled(&mut lab.state), [2]);
    }

    #[test]
    fn a_former_holder_stands_by_only_after_it_has_let_go() {
        let mut lab = Lab::new(2);
        floating(&mut lab, FloatingSpec { service: "web".parse().ok(), constraints: Vec::new() });
        assert_eq!(settled(&mut lab.state), [1, 2]);
        has_it(&mut lab.state, 1, true);
        lab.create("web", 1, |spec| spec.placement.constraints = vec!["node.id==node-2".parse().unwrap()]);
        lab.settle();
        assert_eq!(settled(&mut lab.state), [2]);
        has_it(&mut lab.state, 1, false);
        assert_eq!(settled(&mut lab.state), [2, 1]);
    }
}
