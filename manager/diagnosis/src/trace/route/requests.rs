//! What the hosts of a route are asked to send and to capture.

use shoal_common::NodeId;
use shoal_proto::pb;
use std::{collections::BTreeSet, net::IpAddr};

use super::{CLOSED_PORT, Route, RouteKind};
use crate::trace::{end::End, policy::PolicyDecision};

impl Route {
    /// The probes that the host of the source has to send.
    pub fn probe_request(&self, first_port: u32) -> pb::ProbeRequest {
        pb::ProbeRequest { workload: self.from.workload(), targets: self.targets(first_port) }
    }

    /// The ingress node, and the probes with which it measures the packet sizes that reach the hosts of the backends.
    pub fn mesh_probe_request(&self) -> Option<(NodeId, pb::ProbeRequest)> {
        let (ingress, others) = self.mesh_hosts()?;
        let target = |end: &End| pb::ProbeTarget {
            address: end.vtep.clone(),
            port: CLOSED_PORT.into(),
            is_udp: true,
            source_port: 0,
            tries_sizes: true,
        };
        Some((ingress.node, pb::ProbeRequest { workload: 0, targets: others.into_iter().map(target).collect() }))
    }

    /// On a shared network, there is one probe for each backend, and then one for the VIP. Any other route has a single
    /// probe.
    pub(crate) fn targets(&self, first_port: u32) -> Vec<pb::ProbeTarget> {
        let may_ping = |decision: &Option<PolicyDecision>| decision.as_ref().is_none_or(|it| it.allows_pings);
        let direct = self
            .backends
            .iter()
            .filter(|_| self.shared_network().is_some())
            .map(|it| (it.address, may_ping(&it.decision)));
        let whole = match self.kind {
            RouteKind::Direct(_) => None,
            RouteKind::Vip(..) => Some((self.address, false)),
            RouteKind::Published { .. } | RouteKind::Host | RouteKind::Outside => {
                Some((self.address, may_ping(&self.decision)))
            }
        };
        let target = |(source_port, (address, tries_sizes)): (u32, (IpAddr, bool))| pb::ProbeTarget {
            address: address.to_string(),
            port: self.port.into(),
            is_udp: self.is_udp,
            source_port,
            tries_sizes,
        };
        (first_port..).zip(direct.chain(whole)).map(target).collect()
    }

    /// Returns the ingress node of a published port, and the other hosts to which it forwards connections.
    pub(crate) fn mesh_hosts(&self) -> Option<(&End, Vec<&End>)> {
        let RouteKind::Published { ingress, .. } = &self.kind else { return None };
        let mut hosts = BTreeSet::from([ingress.node]);
        let others: Vec<&End> = self.backends.iter().map(|it| &it.end).filter(|end| hosts.insert(end.node)).collect();
        (!others.is_empty()).then_some((ingress, others))
    }

    /// The hosts that should see the packets.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let ingress = if let RouteKind::Published { ingress, .. } = &self.kind { Some(ingress) } else { None };
        self.ends().chain(ingress).map(|end| end.node).collect()
    }

    fn ends(&self) -> impl Iterator<Item = &End> {
        self.backends.iter().map(|it| &it.end).chain([&self.from])
    }

    pub fn capture_request(&self, node: NodeId, first_port: u32) -> pb::WitnessRequest {
        let workloads: BTreeSet<u64> = self.ends().filter(|end| end.node == node).map(End::workload).collect();
        let is_overlay = self.shared_network().is_some_and(|it| it.vni.is_some());
        let remote = self.backends.iter().filter(|it| is_overlay && node == self.from.node && it.end.node != node);
        pb::WitnessRequest {
            first_port,
            networks: self.shared_network().map(|it| it.id.0).into_iter().collect(),
            workloads: workloads.into_iter().collect(),
            addresses: remote.map(|it| it.address.to_string()).collect(),
            peers: self.ends().chain(self.mesh_hosts().map(|it| it.0)).map(|end| end.vtep.clone()).collect(),
        }
    }
}
