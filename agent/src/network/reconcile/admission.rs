//! Decides how the host's input rules count for its published ports (`agent/plan/src/admission.rs`).

use shoal_common::{assignment::Assignment, condition::Condition, finding::Code};
use shoal_plan::{
    Listener,
    firewall::{ClosedPorts, Hook, closed_ports, judges_clients, restricted_ports},
    nft::Admission,
};

use super::Reconciler;
use crate::yielded;

impl Reconciler {
    /// Updates the facts that follow from the rules of other programs, and returns whether one has changed.
    pub(super) async fn observe_input_rules(&mut self, assignment: &Assignment) -> bool {
        let Ok(tables) = self.kernel.foreign_rules().await else { return false };
        let is_unfiltered = !tables.iter().any(|table| table.filters_at(Hook::Input));
        let admission = if !judges_clients(&tables) {
            Admission::Everybody
        } else if self.can_readmit().await {
            Admission::ByInputRules
        } else {
            let Ok(inlets) = self.kernel.inlets().await else { return false };
            let ports = yielded::published(assignment).into_iter().filter_map(|(_, it)| it.port_for_others());
            Admission::Except(restricted_ports(&tables, ports, &inlets))
        };
        let before = (self.facts.is_unfiltered, std::mem::replace(&mut self.facts.admission, admission));
        self.facts.is_unfiltered = is_unfiltered;
        (before.0, &before.1) != (is_unfiltered, &self.facts.admission)
    }

    /// The first check loads modules, so a host without rules never makes it.
    async fn can_readmit(&mut self) -> bool {
        if !self.has_readmitted {
            let checked = self.kernel.readmits().await;
            self.has_readmitted = checked.inspect_err(|why| tracing::debug!(%why, "cannot readmit packets")).is_ok();
        }
        self.has_readmitted
    }

    /// Those of these ports that the input rules certainly close on the link of the default route. There are none if the rules
    /// cannot be read.
    pub(super) async fn closed_now(&self, ports: &[Listener]) -> Vec<ClosedPorts> {
        let tables = self.kernel.foreign_rules().await.unwrap_or_default();
        if tables.is_empty() {
            return Vec::new();
        }
        let (Ok(host), Ok(mut inlets)) = (self.kernel.host_facts(self.facts.vtep).await, self.kernel.inlets().await)
        else {
            return Vec::new();
        };
        inlets.retain(|link, _| link == host.way_out.as_ref().unwrap_or(&host.link));
        let readmits = self.has_readmitted && judges_clients(&tables);
        let mut closed = closed_ports(&tables, ports.iter().filter_map(Listener::port_for_others), &inlets, readmits);
        closed.retain(|it| !it.closure.certain.is_empty());
        closed
    }

    pub(super) fn missing_modules(&self) -> Option<Condition> {
        let why = "the input rules cannot judge the clients of published ports, so each port is open or closed to all of them: \
                   the kernel needs the modules nft_dup_ipv4, nft_dup_ipv6, nft_fwd_netdev, sch_ingress, cls_bpf and act_mirred";
        let is_concerned = matches!(self.facts.admission, Admission::Except(_)) && !self.ports.listeners().is_empty();
        is_concerned.then(|| Condition::warning(Code::ModuleMissing, why))
    }
}
