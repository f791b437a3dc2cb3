//! Warns when a command opens a route, and when a rollback leaves a route's `auth` or `allow` in place.

use shoal_common::route::Route;
use shoal_state::{Command, Rights, State};
use std::collections::BTreeSet;

pub(super) fn warnings(before: &State, after: &State, rights: Rights<'_>, command: &Command) -> BTreeSet<String> {
    let rolled_back: Vec<&Route> = match command {
        Command::UpdateService { spec, rollback: true, .. } => spec.routes.iter().collect(),
        Command::RollBackStack { name, to } => {
            let services = before.deploy_before(name, *to).into_iter().flat_map(|deploy| &deploy.spec.services);
            services.flat_map(|service| &service.spec.routes).collect()
        }
        _ => Vec::new(),
    };
    let warning = |route: &Route| {
        let (address, guard) = (route.address(), &route.options.guard);
        let nearest = rolled_back.iter().filter(|it| it.covers(route)).max_by_key(|it| it.path.len());
        if after.nearest_route(route).is_some() && !after.is_guarded(route) {
            Some(format!("route {address} has no auth or allow any more, so everybody can use it"))
        } else if nearest.is_some_and(|asked| asked.options.guard != *guard) {
            Some(format!("route {address} keeps its auth and allow, because a rollback does not change them"))
        } else {
            None
        }
    };
    let guarded = before.routes().filter(|(service, route)| !route.options.guard.is_open() && rights.sees(*service));
    guarded.filter_map(|(_, route)| warning(route)).collect()
}
