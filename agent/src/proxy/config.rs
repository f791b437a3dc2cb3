//! Derives what the proxy serves from the host's assignment.

use shoal_common::{
    assignment::{Assignment, RouteBackend},
    route::HostName,
};
use shoal_plan::route_target;
use shoal_proxy::{Backend, Config, Share, Site};

/// `None` if this host runs no proxy.
pub(crate) fn of(assignment: &Assignment) -> Option<Config> {
    let own = assignment.node.as_ref()?.proxy.as_ref()?;
    let mut config = Config {
        cluster: own.cluster.clone(),
        thumbprint: own.thumbprint.clone(),
        trusted: own.trusted.clone(),
        proxy_protocol: own.proxy_protocol,
        sites: own.reserved.iter().map(|name| (name.clone(), Site::default())).collect(),
    };
    for (row, routes) in assignment.ingress.values().filter_map(|row| Some((row, row.routes.as_ref()?))) {
        let backend = |it: &RouteBackend| {
            let name = format!("{}.{}", routes.service, it.slot);
            let id = (it.node.0 << 16) | u64::from(it.port);
            Some(Backend { name, id, addr: route_target(assignment, row, it)?, is_h2c: it.is_h2c, serves: it.serves })
        };
        for (route, backends) in &routes.routes {
            let site = config.sites.entry(route.host.clone()).or_default();
            site.is_ordered = route.host.is_ordered(own.authority);
            site.redirects |= site.is_ordered || route.certificate.is_some();
            site.shares.push(Share {
                path: route.path.clone(),
                service: routes.service.to_string(),
                weight: route.weight,
                options: route.options.clone(),
                check: route.request_at_proxy().map(|request| request.path),
                backends: backends.iter().filter_map(backend).collect(),
            });
        }
    }
    // A name below a wildcard of its own stack has that certificate until it gets another.
    let has_wildcard = |name: &&HostName| {
        HostName::wildcard_of(name.as_str()).is_some_and(|wildcard| config.sites.contains_key(wildcard.as_str()))
    };
    for name in
        Vec::from_iter(config.sites.keys().filter(has_wildcard).filter(|it| !own.reserved.contains(it)).cloned())
    {
        config.sites.entry(name).or_default().redirects = true;
    }
    Some(config)
}
