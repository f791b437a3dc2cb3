//! Chooses the published ports that a host probes through the routing mesh, and decides when one counts as dark. It does
//! no I/O.

use shoal_common::{
    NodeId, ServiceId, Vtep, assignment::Assignment, condition::Condition, finding::Code, port::Protocol,
};
use shoal_plan::{Publisher, mesh::Side, mesh_port, nft::Ip};
use std::{collections::BTreeMap, net::SocketAddr};

use super::WorkloadCondition;

/// Every host probes, so a host with tasks gets as many probes as the cluster has hosts. New ones are therefore sent only
/// in every eighth round.
pub(super) const EVERY: usize = 8;
/// How many probes one round has for ports and for [sizes](super::sizes) together.
pub(super) const PROBES: usize = 8;
/// How many of them may go to ports.
const WAYS: usize = PROBES - 2;
/// A port counts as dark after this many failed rounds in a row. A single probe may meet a task that is just ending.
pub(super) const FAILURES: u32 = 3;

/// The way of a service's connections from this host to another one, in one address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Way {
    service: ServiceId,
    node: NodeId,
    vtep: Vtep,
    port: u16,
    /// The address inside the mesh to which this host translates a client's connection.
    pub(crate) to: SocketAddr,
}

#[derive(Debug, Default)]
pub(crate) struct Ports {
    round: usize,
    /// The ways whose last probe has failed, each with the number of its failures in a row.
    failing: BTreeMap<Way, u32>,
    /// The rounds since a probe was last answered.
    unanswered: u32,
}

/// The ways to each other host with a serving task. A service's first TCP port stands for all of its ports.
fn ways(assignment: &Assignment) -> impl Iterator<Item = Way> {
    let own = assignment.node.as_ref().and_then(|node| Some((node.id, node.mesh?.index)));
    let rows = own.into_iter().flat_map(|own| assignment.ingress.iter().map(move |row| (own, row)));
    // During an update, the tasks of a host may have other ports.
    rows.filter(|(_, (_, row))| row.former.is_empty()).flat_map(|((own, index), (service, row))| {
        let port = row.ports.iter().find(|port| port.protocol == Protocol::Tcp);
        let side = Side { index, encrypted: row.encrypted };
        let others = row.hosts.iter().filter(move |(node, host)| **node != own && host.tasks > 0);
        others.filter_map(move |(node, host)| Some((*node, host.mesh?, port?))).flat_map(move |(node, other, port)| {
            let families = [(Ip::V4, other.has_v4), (Ip::V6, other.has_v6)].into_iter().filter(|(_, has)| *has);
            families.map(move |(ip, _)| {
                let to = SocketAddr::new(side.to(ip, other.to.index), mesh_port(port));
                Way { service: *service, node, vtep: other.to.vtep, port: port.port, to }
            })
        })
    })
}

impl Ports {
    /// Chooses the ways of the next round: those that have failed, and now and then the next of all others.
    pub(crate) fn choose(&mut self, assignment: &Assignment) -> Vec<Way> {
        self.round += 1;
        let is_due = self.round.is_multiple_of(EVERY);
        if self.failing.is_empty() && !is_due {
            return Vec::new();
        }
        let (mut chosen, mut others): (Vec<Way>, Vec<Way>) =
            ways(assignment).partition(|way| self.failing.contains_key(way));
        if is_due && !others.is_empty() {
            let first = self.round / EVERY * WAYS % others.len();
            others.rotate_left(first);
            chosen.extend(others);
        }
        chosen.truncate(WAYS);
        chosen
    }

    /// Records the ways of one round, each with whether it has failed, and forgets all others.
    pub(crate) fn note(&mut self, round: &[(Way, bool)]) {
        let count = |way| (way, self.failing.get(&way).map_or(1, |before| before.saturating_add(1)));
        self.failing = round.iter().filter(|(_, has_failed)| *has_failed).map(|(way, _)| count(*way)).collect();
        self.unanswered = if self.failing.len() < round.len() { 0 } else { self.unanswered.saturating_add(1) };
    }

    /// The hosts with dark ports, if no other way has answered since they went dark. A host without tasks has no other probes.
    pub(crate) fn unreached(&self) -> impl Iterator<Item = NodeId> {
        let dark = self.failing.iter().filter(|(_, failures)| (FAILURES..=self.unanswered).contains(failures));
        dark.map(|(way, _)| way.node)
    }

    /// The hosts to which the last probe of a way has failed.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = NodeId> {
        self.failing.keys().map(|way| way.node)
    }

    /// The dark ports, except towards hosts for which `is_explained` holds.
    pub(crate) fn conditions(&self, is_explained: impl Fn(NodeId) -> bool) -> Vec<WorkloadCondition> {
        let dark = self.failing.iter().filter(|(way, failures)| **failures >= FAILURES && !is_explained(way.node));
        let condition = |Way { service, vtep, port, to, .. }: &Way| {
            let family = if to.is_ipv4() { "IPv4" } else { "IPv6" };
            let message = format!("{family} connections to port {port} that go on to {vtep} get no answer");
            WorkloadCondition {
                subject: Some(Publisher::Service(*service)),
                port: None,
                condition: Condition::warning(Code::PortDark, &message),
            }
        };
        dark.map(|(way, _)| condition(way)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_dark_after_three_failures_in_a_row_and_until_one_probe_passes() {
        let (vtep, to) = ([192, 0, 2, 2].into(), "248.0.32.2:80".parse().unwrap());
        let (way, mut ports) = (Way { service: ServiceId(1), node: NodeId(2), vtep, port: 80, to }, Ports::default());
        for (fails, is_dark) in
            [(true, false), (false, false), (true, false), (true, false), (true, true), (false, false)]
        {
            ports.note(&[(way, fails)]);
            assert_eq!(ports.unreached().count(), usize::from(is_dark));
            assert_eq!(ports.conditions(|_| false).len(), usize::from(is_dark));
            assert_eq!(ports.conditions(|node| node == NodeId(2)), []);
        }
        ports.note(&[(way, true), (Way { node: NodeId(3), ..way }, false)]);
        (0..FAILURES).for_each(|_| ports.note(&[(way, true)]));
        assert_eq!((ports.conditions(|_| false).len(), ports.unreached().count()), (1, 0));
    }
}
