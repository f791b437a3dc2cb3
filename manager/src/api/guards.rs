//! Warns when a command opens a route, and when a rollback leaves a route's `auth` or `allow` in place.

use shoal_common::route::{Route, nearest};
use shoal_state::{Command, Rights, State};
use std::collections::BTreeSet;

pub(super) fn warnings(before: &State, after: &State, rights: Rights<'_>, command: &Command) -> BTreeSet<String> {
    if before.routes().all(|(_, route)| route.options.guard.is_open()) {
        return BTreeSet::new();
    }
    let (before, after) = (&before.once_pruned(), &after.once_pruned());
    let rolled_back: Vec<&Route> = match command {
        Command::UpdateService { spec, rollback: true, .. } => spec.routes.iter().collect(),
        Command::RollBackStack { name, to } => {
            let services = before.deploy_before(name, *to).into_iter().flat_map(|deploy| &deploy.spec.services);
            services.flat_map(|service| &service.spec.routes).collect()
        }
        _ => Vec::new(),
    };
    let (old, new) = (before.sites(), after.sites());
    let warning = |route: &Route| {
        let (address, was) = (route.address(), old.guard_at(route).filter(|guard| !guard.is_open())?);
        let is = new.guard_at(route)?;
        let lost = [
            ("auth", was.auth.is_some() && is.auth.is_none()),
            ("allow", !was.allowed.is_empty() && is.allowed.is_empty()),
        ];
        let lost = Vec::from_iter(lost.into_iter().filter_map(|(key, is_lost)| is_lost.then_some(key)));
        if !lost.is_empty() {
            let consequence = if is.is_open() { ", so everybody can use it" } else { "" };
            Some(format!("route {address} has no {} any more{consequence}", lost.join(" or ")))
        } else if nearest(&rolled_back, route).is_some_and(|asked| asked.options.guard != was) {
            Some(format!("route {address} keeps its auth and allow, because a rollback does not change them"))
        } else {
            None
        }
    };
    // Only the requests for a name whose routes change can meet other guards.
    let changed = [(before, after), (after, before)].into_iter().flat_map(|(one, other)| {
        one.routed().filter(|it| other.services.get(&it.id).is_none_or(|same| same.spec.routes != it.spec.routes))
    });
    let seen = changed.filter(|service| rights.sees(*service)).flat_map(|service| &service.spec.routes);
    seen.chain(rolled_back.iter().copied()).filter_map(warning).collect()
}
