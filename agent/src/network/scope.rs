//! Which namespaces a pass observes: as few as possible.

use shoal_common::network::MacvlanMode;
use shoal_plan::{Ns, Op, World};
use std::collections::BTreeSet;

/// Namespaces whose desired state has changed.
pub(crate) fn changed(before: &World, after: &World) -> BTreeSet<Ns> {
    let all = before.namespaces.keys().chain(after.namespaces.keys());
    all.filter(|ns| before.namespaces.get(ns) != after.namespaces.get(ns)).copied().collect()
}

/// Whether the plan affects a namespace outside of `scope`. That is so in three cases:
///
/// - A veth pair must be created again, and its other end was not observed.
/// - A namespace that was correct (`done`) is gone, and with it the other ends of its links.
/// - A macvlan link in mode passthru takes all frames of one of the host's links, and the host was not observed.
pub(crate) fn is_too_narrow(ops: &[Op], scope: &BTreeSet<Ns>, done: &BTreeSet<Ns>) -> bool {
    ops.iter().any(|op| match op {
        Op::AddVeth { peer_ns, .. } => !scope.contains(peer_ns),
        Op::AddNetns { ns } => done.contains(ns),
        Op::AddMacvlan { mode: MacvlanMode::Passthru, .. } => !scope.contains(&Ns::Host),
        Op::DelNetns { .. }
        | Op::SetSysctl { .. }
        | Op::SetForwarding { .. }
        | Op::LoopbackUp { .. }
        | Op::AddBridge { .. }
        | Op::AddVxlan { .. }
        | Op::AddWireguard { .. }
        | Op::SetPeers { .. }
        | Op::AddMacvlan { .. }
        | Op::AddVlan { .. }
        | Op::Mark { .. }
        | Op::HandOver { .. }
        | Op::Impossible { .. }
        | Op::DelLink { .. }
        | Op::SetMac { .. }
        | Op::SetMtu { .. }
        | Op::SetMaster { .. }
        | Op::SetPort { .. }
        | Op::SetUp { .. }
        | Op::AddAddress { .. }
        | Op::AddLanAddress { .. }
        | Op::DelAddress { .. }
        | Op::AddFdb { .. }
        | Op::DelFdb { .. }
        | Op::AddBridgeFdb { .. }
        | Op::DelBridgeFdb { .. }
        | Op::SetNeighbour { .. }
        | Op::DelNeighbour { .. }
        | Op::AddRoute { .. }
        | Op::DelRoute { .. }
        | Op::AddRouting { .. }
        | Op::DelRouting { .. }
        | Op::AddReentry { .. }
        | Op::DelReentry { .. }
        | Op::ChangeTable { .. }
        | Op::ReplaceTable { .. }
        | Op::DelTable { .. }
        | Op::ForgetFlows { .. }
        | Op::SetFirewall { .. } => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::{Mtu, WorkloadId};
    use shoal_plan::{HostFacts, desired, plan};

    fn world(tasks: &[u64]) -> World {
        let facts = HostFacts {
            answering: Default::default(),
            routed_elsewhere: BTreeSet::new(),
            vtep: "192.0.2.1".parse().unwrap(),
            underlay_mtu: Mtu::ETHERNET,
            keeps_idle: true,
            rewrites: true,
            has_ipv6: true,
            routing: Default::default(),
            closed: BTreeSet::new(),
            is_unfiltered: false,
            admission: Default::default(),
            translated: None,
        };
        desired(&fixture::assignment(1, &[1, 2, 3]), &facts, &tasks.iter().map(|t| WorkloadId(*t)).collect())
    }

    const SANDBOX: Ns = Ns::Sandbox(fixture::NETWORK);

    #[test]
    fn a_new_task_changes_its_own_namespace_and_its_networks() {
        let (before, after) = (world(&[1, 2]), world(&[1, 2, 3]));
        let scope = changed(&before, &after);
        assert_eq!(scope, [SANDBOX, Ns::Task(WorkloadId(3))].into());
        let ops = plan(&after, &before.restrict(&scope), &scope);
        assert!(!ops.is_empty() && !is_too_narrow(&ops, &scope, &[SANDBOX].into()));
        assert!(changed(&after, &after).is_empty());
    }

    #[test]
    fn a_deleted_port_widens_the_scope_to_its_other_end() {
        let wanted = world(&[1]);
        let mut actual = wanted.clone();
        actual.namespaces.get_mut(&SANDBOX).unwrap().links.remove(&shoal_plan::names::port(WorkloadId(1)));
        let scope = [SANDBOX].into();
        assert!(is_too_narrow(&plan(&wanted, &actual.restrict(&scope), &scope), &scope, &scope));
        let scope = [SANDBOX, Ns::Task(WorkloadId(1))].into();
        assert!(!is_too_narrow(&plan(&wanted, &actual.restrict(&scope), &scope), &scope, &scope));
    }

    #[test]
    fn a_deleted_namespace_widens_the_scope() {
        let wanted = world(&[1]);
        let scope: BTreeSet<Ns> = [Ns::Task(WorkloadId(1))].into();
        let ops = plan(&wanted, &World::default(), &scope);
        assert!(is_too_narrow(&ops, &scope, &scope) && !is_too_narrow(&ops, &scope, &BTreeSet::new()));
    }
}
