//! Which containers may have their queries sent to upstream servers. A queried name can carry data (CVE-2024-29018), so only
//! those may that can also connect to something outside.

use shoal_common::{
    NetworkId, ServiceId, WorkloadId,
    assignment::{Assignment, Endpoints, NetworkAssignment, NetworkKind},
    gateway::{Exit, Way, has_way_out},
    policy::PolicyMode,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::scope::Scope;

/// Where the networks of one host lead.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exits(BTreeMap<NetworkId, NetworkExit>);

#[derive(Debug, Clone)]
struct NetworkExit {
    exit: Exit,
    families: [bool; 2],
    /// Only for a network that enforces its policy.
    egress: Option<Egress>,
}

#[derive(Debug, Clone)]
struct Egress {
    endpoints: Endpoints,
    /// Those that have an outgoing rule.
    services: BTreeSet<ServiceId>,
}

impl Egress {
    fn has_rule_for(&self, task: Option<WorkloadId>) -> bool {
        task.and_then(|task| self.endpoints.get(&task)?.service).is_some_and(|it| self.services.contains(&it))
    }
}

impl Exits {
    pub(crate) fn of(assignment: &Assignment) -> Self {
        let egress = |id: NetworkId| {
            let services = assignment.services.range((id, ServiceId(0))..=(id, ServiceId(u64::MAX)));
            let services = services.filter(|(_, row)| !row.allowed.to.is_empty()).map(|((_, service), _)| *service);
            Egress {
                endpoints: assignment.endpoints.get(&id).cloned().unwrap_or_default(),
                services: services.collect(),
            }
        };
        let of = |id: NetworkId, network: &NetworkAssignment| NetworkExit {
            exit: Exit::of(network.internal, matches!(network.kind, NetworkKind::Macvlan { .. })),
            families: Way::families_of(network.subnets.iter().map(|subnet| subnet.net)),
            egress: (network.policy == PolicyMode::Enforce).then(|| egress(id)),
        };
        Self(assignment.networks.iter().map(|(id, network)| (*id, of(*id, network))).collect())
    }

    /// A network that is still unknown counts as one without a way out. Queries to a container's own servers leave from its
    /// namespace, where the policy judges them like its other packets.
    pub(crate) fn let_out(&self, scope: &Scope) -> bool {
        let is_shut = |egress: &Egress| scope.servers.is_empty() && !egress.has_rule_for(scope.task);
        let way = |it: &NetworkExit| Way {
            exit: it.exit,
            families: it.families,
            is_shut: it.egress.as_ref().is_some_and(is_shut),
        };
        has_way_out(scope.networks.iter().filter_map(|id| self.0.get(id)).map(way))
    }
}
