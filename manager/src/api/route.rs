//! Lists routes, and selects the lines of their access logs.

use shoal_common::{
    route::{is_below, split_address},
    user::Right,
};
use shoal_proto::pb;
use shoal_state::Object;

use super::{caller::Caller, find, logs};
use crate::{Manager, refusal::Refusal};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    _: pb::ListRoutesRequest,
) -> Result<pb::ListRoutesReply, Refusal> {
    let state = caller.read(manager).await?;
    Ok(pb::ListRoutesReply { routes: shoal_diagnosis::routes::summaries(state.whole(), state.rights()) })
}

pub(super) async fn logs(
    manager: &Manager,
    caller: Caller,
    asked: pb::RouteLogsRequest,
) -> Result<logs::Lines, Refusal> {
    let state = caller.read(manager).await?;
    let mut filter = pb::AccessFilter::default();
    let own = || state.services.values().flat_map(|it| it.spec.routes.iter().map(move |route| (it, route)));
    if let Some(service) = state.find_service(&asked.route) {
        filter.services.push(service.spec.name.to_string());
    } else if !asked.route.is_empty() {
        let is_routed =
            |(host, path): &(_, String)| own().any(|(_, it)| it.host == *host && is_below(it.path.as_bytes(), path));
        let address = split_address(&asked.route).ok().filter(is_routed);
        let (host, path) = address.ok_or_else(|| find::unknown("route or service", &asked.route))?;
        filter.route = format!("{host}{path}");
    }
    if filter.services.is_empty() && !state.rights().has(Right::View, Object::All) {
        filter.services = state.services.values().map(|it| it.spec.name.to_string()).collect();
        // An empty list would select the lines of all services.
        if filter.services.is_empty() {
            return Ok(Box::pin(futures::stream::empty()));
        }
    }
    logs::of_proxies(manager, state.whole(), &asked, filter)
}
