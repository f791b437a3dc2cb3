//! Finds the faults of the host's own network that only its operator can repair.

use shoal_common::{chain, condition::Condition};
use shoal_plan::{
    Ns,
    firewall::{Outside, cutting_off, dark_ports},
    nft::Family,
};
use std::collections::BTreeMap;

use super::Reconciler;

impl Reconciler {
    /// Must run right after a pass, because the pass adds accept rules to the firewalls that Shoal knows.
    pub(super) async fn find_conditions(&mut self) {
        match self.conditions_now().await {
            Ok(now) => {
                for new in now.iter().filter(|condition| !self.conditions.contains(condition)) {
                    tracing::warn!(code = new.code(), why = new.message(), "this host's network has a problem");
                }
                self.conditions = now;
            }
            // The check has failed, so the earlier conditions stay.
            Err(error) => tracing::debug!(error = chain(&error), "cannot check the host's network"),
        }
    }

    /// Updates [`shoal_plan::HostFacts::routing`], and returns whether it has changed.
    pub(super) async fn observe_other_routing(&mut self) -> bool {
        let Ok(now) = self.kernel.other_routing().await else { return false };
        std::mem::replace(&mut self.facts.routing, now) != self.facts.routing
    }

    /// What in the host's own routing keeps its published ports from working.
    async fn routing_condition(&self) -> Result<Option<Condition>, shoal_kernel::Error> {
        let table = self.desired.namespaces.get(&Ns::Host).and_then(|host| host.tables.get(&Family::Inet));
        if table.is_none_or(|table| table.leads.as_ref().is_none_or(|leads| leads.is_empty())) {
            return Ok(None);
        }
        let mut strict = BTreeMap::new();
        if !self.facts.routing.source_tables.is_empty() {
            let way_out = self.kernel.host_facts(self.facts.vtep).await?.way_out;
            let seen = self.kernel.observe(&[Ns::Host].into()).await?;
            strict = seen.namespaces.get(&Ns::Host).map(|host| host.foreign.clone()).unwrap_or_default();
            let links = self.kernel.strict_links(strict.keys().cloned().collect()).await?;
            strict.retain(|link, _| links.contains(link) && Some(link) != way_out.as_ref() && link.as_str() != "lo");
        }
        Ok(self.facts.routing.condition(&strict))
    }

    pub(super) async fn conditions_now(&self) -> Result<Vec<Condition>, shoal_kernel::Error> {
        let capacity = self.kernel.capacity().await?;
        for (_, error) in self.kernel.apply_all(&capacity.raise()).await {
            // The host reports a condition if the table fills up.
            tracing::debug!(error = chain(&error), "cannot raise the limit of a neighbour table");
        }
        let tables = self.kernel.foreign_rules().await?;
        let mut firewall = None;
        if !tables.is_empty() {
            let host = self.kernel.host_facts(self.facts.vtep).await?;
            let outside = Outside { way_out: host.way_out.as_ref().unwrap_or(&host.link), underlay: &host.link };
            firewall =
                cutting_off(&tables, &self.desired, outside).or_else(|| dark_ports(&tables, &self.desired, outside));
        }
        Ok(firewall
            .into_iter()
            .chain(self.missing_modules())
            .chain(self.routing_condition().await?)
            .chain(capacity.conditions(&self.conditions))
            .collect())
    }
}
