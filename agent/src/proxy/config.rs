//! Derives what the proxy serves from the host's assignment.

use shoal_common::assignment::{Assignment, RouteBackend};
use shoal_plan::route_target;
use shoal_proxy::{Backend, Config, Share};

/// `None` if this host runs no proxy.
pub(crate) fn of(assignment: &Assignment) -> Option<Config> {
    let own = assignment.node.as_ref()?.proxy.as_ref()?;
    let (cluster, thumbprint, trusted) = (own.cluster.clone(), own.thumbprint.clone(), own.trusted.clone());
    let mut config = Config { cluster, thumbprint, trusted, ..Config::default() };
    for (row, routes) in assignment.ingress.values().filter_map(|row| Some((row, row.routes.as_ref()?))) {
        let backend = |it: &RouteBackend| {
            let name = format!("{}.{}", routes.service, it.slot);
            Some(Backend { name, addr: route_target(assignment, row, it)?, is_h2c: it.is_h2c, serves: it.serves })
        };
        for (route, backends) in &routes.routes {
            let site = config.sites.entry(route.host.clone()).or_default();
            site.is_ordered = route.host.is_ordered(own.authority);
            site.redirects |= site.is_ordered || route.certificate.is_some();
            site.shares.push(Share {
                path: route.path.clone(),
                service: routes.service.to_string(),
                weight: route.weight,
                backends: backends.iter().filter_map(backend).collect(),
            });
        }
    }
    Some(config)
}
