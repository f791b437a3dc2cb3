//! Refuses settings of a service that contradict each other.

use super::{HOST_NETWORK, ServiceSpec};
use crate::{Invalid, route};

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
        self.check_routes()?;
        self.check_snapshots()?;
        self.check_updates()?;
        self.check_job()
    }

    fn check_routes(&self) -> Result<(), Invalid> {
        if self.routes.len() > route::MAX_PER_SERVICE {
            let expected = format!("at most {} for one service", route::MAX_PER_SERVICE);
            return Err(Invalid::new("route", format!("{} routes", self.routes.len()), expected));
        }
        for (n, route) in self.routes.iter().enumerate() {
            if self.job.is_some() {
                return Err(Invalid::because("route", route, "a job ends, so it cannot have a route"));
            }
            if self.routes[..n].iter().any(|other| other.has_address_of(route)) {
                return Err(Invalid::because("route", route.address(), "this name and path are given twice"));
            }
        }
        Ok(())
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
            ("route", self.routes.first().map(ToString::to_string), "no routes"),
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
