//! Decides how the host's input rules count for its published ports (`agent/plan/src/admission.rs`).

use shoal_common::{condition::Condition, finding::Code};
use shoal_plan::{
    Listener,
    firewall::{ClosedPorts, Hook, Ruleset, closed_ports, judges_clients},
    nft::Admission,
};

use super::Reconciler;

impl Reconciler {
    /// Updates the facts that follow from the rules of other programs, and returns whether one has changed.
    pub(super) async fn observe_input_rules(&mut self) -> bool {
        let Ok(tables) = self.kernel.foreign_rules().await else { return false };
        let is_unfiltered = !tables.iter().any(|table| table.filters_at(Hook::Input));
        let admission = if !judges_clients(&tables) {
            Admission::Everybody
        } else if self.can_readmit().await {
            Admission::ByInputRules
        } else {
            let Ok(closed) = self.closed_by(&tables, self.ports.listeners().keys()).await else { return false };
            let each = |it: ClosedPorts| {
                let ClosedPorts { transport, ports, closure, .. } = it;
                closure.certain.into_iter().flat_map(move |ip| ports.clone().map(move |port| (ip, transport, port)))
            };
            Admission::Except(closed.into_iter().flat_map(each).collect())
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

    /// Those of these ports that the tables certainly close on the link of the default route.
    async fn closed_by(
        &self,
        tables: &[Ruleset],
        ports: impl Iterator<Item = &Listener>,
    ) -> Result<Vec<ClosedPorts>, shoal_kernel::Error> {
        let host = self.kernel.host_facts(self.facts.vtep).await?;
        let mut inlets = self.kernel.inlets().await?;
        inlets.retain(|link, _| link == host.way_out.as_ref().unwrap_or(&host.link));
        let readmits = self.has_readmitted && judges_clients(tables);
        let mut closed = closed_ports(tables, ports.filter_map(Listener::port_for_others), &inlets, readmits);
        closed.retain(|it| !it.closure.certain.is_empty());
        Ok(closed)
    }

    /// Those of these ports that the input rules close now. There are none if the rules cannot be read.
    pub(super) async fn closed_now(&self, ports: &[Listener]) -> Vec<ClosedPorts> {
        let tables = self.kernel.foreign_rules().await.unwrap_or_default();
        if tables.is_empty() { Vec::new() } else { self.closed_by(&tables, ports.iter()).await.unwrap_or_default() }
    }

    pub(super) fn missing_modules(&self) -> Option<Condition> {
        let why = "the input rules cannot judge the clients of published ports, so each port is open or closed to all of them: \
                   the kernel needs the modules nft_dup_ipv4, nft_dup_ipv6, nft_fwd_netdev, sch_ingress, cls_bpf and act_mirred";
        let is_concerned = matches!(self.facts.admission, Admission::Except(_)) && !self.ports.listeners().is_empty();
        is_concerned.then(|| Condition::warning(Code::ModuleMissing, why))
    }
}
