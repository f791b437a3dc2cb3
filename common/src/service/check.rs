//! Refuses settings of a service that contradict each other.

use super::{HOST_NETWORK, ServiceSpec};
use crate::Invalid;

impl ServiceSpec<String> {
    /// Checks what a user has requested, as far as it does not depend on the cluster.
    pub fn check(&self) -> Result<(), Invalid> {
        self.resources.check("limit-memory")?;
        self.container.check_names()?;
        self.container.tuning.check_swap(&self.resources)?;
        for sidecar in &self.sidecars {
            sidecar.container.tuning.check_swap(&sidecar.resources)?;
        }
        self.check_networks()?;
        self.check_updates()?;
        self.check_job()
    }

    fn check_networks(&self) -> Result<(), Invalid> {
        if self.networks.iter().any(|attachment| attachment.network == "none") {
            return Err(Invalid::because(
                "network",
                "none",
                "every task needs a network; use an internal overlay to isolate it",
            ));
        }
        if !self.container.tuning.host.network {
            return Ok(());
        }
        let conflicts = [
            ("network", self.networks.first().map(|other| other.network.clone()), "no other network"),
            ("publish", self.publish.first().map(|port| port.target.to_string()), "no published ports"),
            ("sidecar", self.sidecars.first().map(|sidecar| sidecar.name.to_string()), "no sidecars"),
            ("sysctl", self.container.tuning.network_sysctl().map(str::to_owned), "no net.* settings"),
        ];
        match conflicts.into_iter().find_map(|(field, value, expected)| Some((field, value?, expected))) {
            Some((field, value, expected)) => {
                Err(Invalid::new(field, value, format!("{expected}, because the tasks use the network {HOST_NETWORK}")))
            }
            None => Ok(()),
        }
    }
}
