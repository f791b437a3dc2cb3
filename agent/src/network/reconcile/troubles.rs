//! What is wrong with the host's own network, beyond what a pass can repair.

use shoal_common::chain;
use shoal_plan::{
    Trouble,
    firewall::{Hook, Outside, cutting_off},
};

use super::Reconciler;

impl Reconciler {
    /// Call it right after a pass, so that the firewalls that Shoal can open are open.
    pub(super) async fn find_troubles(&mut self) {
        match self.troubles_now().await {
            Ok(now) => {
                for new in now.iter().filter(|trouble| !self.troubles.contains(trouble)) {
                    tracing::warn!(kind = ?new.kind, why = new.message, "this host's network has a problem");
                }
                self.troubles = now;
            }
            // Nothing was learned, so the last ones stay.
            Err(error) => tracing::debug!(error = chain(&error), "cannot check the host's network"),
        }
    }

    /// Whether [`shoal_plan::HostFacts::is_unfiltered`] has changed.
    pub(super) async fn observe_input_rules(&mut self) -> bool {
        let Ok(tables) = self.kernel.foreign_rules().await else { return false };
        let mut input = tables.iter().flat_map(|table| table.chains.values()).filter(|it| it.hook == Some(Hook::Input));
        let now = input.all(|chain| !chain.drops && chain.rules.is_empty());
        std::mem::replace(&mut self.facts.is_unfiltered, now) != now
    }

    pub(super) async fn troubles_now(&self) -> Result<Vec<Trouble>, shoal_kernel::Error> {
        let capacity = self.kernel.capacity().await?;
        for (_, error) in self.kernel.apply_all(&capacity.raise()).await {
            // It becomes a trouble if the table fills up.
            tracing::debug!(error = chain(&error), "cannot raise the limit of a neighbour table");
        }
        let tables = self.kernel.foreign_rules().await?;
        let mut firewall = None;
        if !tables.is_empty() {
            let host = self.kernel.host_facts(self.facts.vtep).await?;
            let outside = Outside { way_out: host.way_out.as_ref().unwrap_or(&host.link), underlay: &host.link };
            firewall = cutting_off(&tables, &self.desired, outside);
        }
        Ok(firewall.into_iter().chain(capacity.troubles(&self.troubles)).collect())
    }
}
