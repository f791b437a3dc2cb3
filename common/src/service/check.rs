//! Refuses settings of a service that contradict each other.

use super::{HOST_NETWORK, NO_NETWORK, ServiceSpec};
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
        if let Some(mac) = self.networks.iter().find_map(|it| it.fixed.mac).filter(|_| !self.has_one_task()) {
            let why = "only one task can have it, which needs one replica, and the order stop-first for updates and rollbacks";
            return Err(Invalid::because("mac-address", mac, why));
        }
        let (is_host, is_none) = (self.container.tuning.host.network, self.container.tuning.has_no_network);
        if !is_host && !is_none {
            return Ok(());
        }
        let used = if is_host { HOST_NETWORK } else { NO_NETWORK };
        let other = self.networks.first().map(|other| other.network.clone());
        let conflicts = [
            ("network", other.or((is_host && is_none).then(|| NO_NETWORK.to_owned())), "no other network"),
            ("publish", self.publish.first().map(|port| port.target.to_string()), "no published ports"),
            ("route", self.routes.first().map(ToString::to_string), "no routes"),
            ("sidecar", self.sidecars.first().filter(|_| is_host).map(|it| it.name.to_string()), "no sidecars"),
            (
                "sysctl",
                self.container.tuning.network_sysctl().filter(|_| is_host).map(str::to_owned),
                "no net.* settings",
            ),
        ];
        match conflicts.into_iter().find_map(|(field, value, expected)| Some((field, value?, expected))) {
            Some((field, value, expected)) => {
                Err(Invalid::new(field, value, format!("{expected}, because the tasks use the network {used}")))
            }
            None => Ok(()),
        }
    }
}
