//! Lists how the kernel differs from the assignment of one network, including problems that no pass can repair.

use shoal_common::{
    NetworkId, WorkloadId,
    assignment::{NetworkAssignment, NetworkKind},
    chain,
    finding::Code,
};
use shoal_plan::{HostFacts, Ns, Op, World, link_of, names, plan};
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::{Due, Reconciler};
use crate::{
    containers,
    network_check::{Check, Checked},
};

impl Reconciler {
    pub(super) async fn answer(&mut self, asked: Check) {
        // The caller may have gone.
        match asked {
            Check::Network { network, with_firewall, answer } => {
                let mut checked = self.check(network).await;
                if let (Ok(checked), true) = (&mut checked, with_firewall) {
                    let mut conditions = self.conditions_now().await.unwrap_or_default().into_iter();
                    checked.firewall =
                        conditions.find(|it| it.is(Code::FirewallBlocks)).map(|it| it.message().to_owned());
                }
                let _ = answer.send(checked);
            }
            Check::Ports { questions, tries_again, answer } => {
                let _ = answer.send(self.answer_ports(&questions, tries_again).await);
            }
        }
    }

    /// Lists how the kernel differs from the desired state of one network.
    async fn check(&mut self, network: NetworkId) -> Result<Checked, String> {
        self.pass(Due::These(BTreeSet::new())).await;
        let planned = self.planned.clone();
        let nothing = Checked { generation: planned.generation, ..Checked::default() };
        let Some(assigned) = planned.networks.get(&network) else { return Ok(nothing) };
        let is_on_it = |task: &&WorkloadId| planned.local_endpoints(**task).iter().any(|e| e.network == network);
        let tasks: BTreeSet<Ns> =
            self.namespaces.wanted.iter().filter(is_on_it).map(|task| containers::ns(&planned, *task)).collect();
        let is_encrypted = matches!(assigned.kind, NetworkKind::Overlay { encrypted: true, .. });
        let others = [Some(Ns::Sandbox(network)), is_encrypted.then_some(Ns::Tunnel)].into_iter().flatten();
        let others = others.filter(|ns| self.desired.namespaces.contains_key(ns));
        let own: BTreeSet<Ns> = tasks.into_iter().chain(others).collect();
        let scope: BTreeSet<Ns> = own.iter().copied().chain([Ns::Host]).collect();
        let actual = self.kernel.observe(&scope).await.map_err(|error| chain(&error))?;
        let link = link_of(network, assigned);
        let concerns = |op: &Op| match (op.ns(), op.link()) {
            // The firewall tables of the host's namespace concern every network.
            (Ns::Host, None) => true,
            (Ns::Host, Some(of)) => of == link.as_str() || !op.concerns(&self.desired).is_disjoint(&own),
            (Ns::Tunnel | Ns::Mesh | Ns::Trial | Ns::Sandbox(_) | Ns::Task(_) | Ns::Guest(_), _) => true,
        };
        let differences = plan(&self.desired, &actual, &scope);
        let differences = differences.iter().filter(|op| concerns(op)).map(Op::to_string);
        let too_large = too_large(assigned, &self.facts).map(|(mtu, carried)| {
            format!("# packets of {mtu} bytes do not fit: an overlay on this host's underlay carries at most {carried}")
        });
        let paths = self.host.health_report().borrow().paths.conditions(Some(network));
        let paths = paths.into_iter().map(|condition| format!("# {condition}"));
        let differences = differences.chain(too_large).chain(paths).collect();
        let vxlan = matches!(assigned.kind, NetworkKind::Overlay { .. }).then(|| {
            let [(desired_fdb, desired_neighbours), (actual_fdb, actual_neighbours)] =
                [entries(&self.desired, network), entries(&actual, network)];
            let vtep = self.facts.vtep.to_string();
            pb::VxlanEntries { vtep, desired_fdb, actual_fdb, desired_neighbours, actual_neighbours }
        });
        Ok(Checked { differences, vxlan, ..nothing })
    }
}

/// Counts the FDB and neighbour entries of an overlay's VXLAN link.
fn entries(world: &World, network: NetworkId) -> (u64, u64) {
    let link = world.namespaces.get(&Ns::Sandbox(network)).and_then(|sandbox| sandbox.links.get(&names::vxlan()));
    link.map_or((0, 0), |link| (link.fdb.len() as u64, link.neighbours.len() as u64))
}

/// If the underlay cannot carry the overlay's configured MTU unfragmented, returns that MTU and the largest that fits.
fn too_large(network: &NetworkAssignment, facts: &HostFacts) -> Option<(u32, u32)> {
    let NetworkKind::Overlay { encrypted, .. } = network.kind else { return None };
    let carried = facts.underlay_mtu.inside_overlay(facts.vtep, encrypted);
    network.mtu.filter(|mtu| *mtu > carried).map(|mtu| (mtu.get(), carried.get()))
}
