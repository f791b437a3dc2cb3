//! Lists routes, and selects the lines of their access logs.

use futures::{StreamExt as _, TryStreamExt as _, future::ready};
use serde::Deserialize;
use shoal_common::{
    ServiceId, Timestamp,
    route::{is_below, split_address},
    user::Right,
};
use shoal_diagnosis::routes::{kept, summaries};
use shoal_proto::pb;
use shoal_rt::clock;
use shoal_state::{Object, State};
use std::collections::BTreeMap;

use super::{caller::Caller, find, logs};
use crate::{Manager, refusal::Refusal, routes::pem};

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    _: pb::ListRoutesRequest,
) -> Result<pb::ListRoutesReply, Refusal> {
    let state = caller.read(manager).await?;
    let (mut routes, sources) = (summaries(state.whole(), state.rights()), state.whole().certificate_sources());
    for route in &mut routes {
        let name = route.route.split('/').next().unwrap_or_default();
        let Some((host, domain)) = state.whole().domains.get_key_value(name) else { continue };
        route.issuer = domain.certificate().and_then(pem::issuer).unwrap_or_default();
        route.kept = sources.get(host).and_then(|wanted| kept(domain, wanted, clock::now())).unwrap_or_default();
    }
    Ok(pb::ListRoutesReply { routes })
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
    if state.rights().has(Right::View, Object::All) {
        return logs::of_proxies(manager, state.whole(), &asked, filter);
    }
    if filter.services.is_empty() {
        filter.services = state.services.values().map(|it| it.spec.name.to_string()).collect();
        // An empty list would select the lines of all services.
        if filter.services.is_empty() {
            return Ok(Box::pin(futures::stream::empty()));
        }
    }
    let since =
        state.services.values().map(|it| (it.spec.name.to_string(), (it.id, state.rights().sees_name_since(it))));
    let (own, states) = (OwnLines { caller, since: since.collect() }, manager.consensus.state());
    let lines = logs::of_proxies(manager, state.whole(), &asked, filter)?;
    Ok(lines.try_filter(move |reply| ready(!reply.gap.is_empty() || own.has(&states.borrow(), &reply.line))).boxed())
}

/// The lines that a user of some stacks may read. A line has only the name of its service, and another team may have had
/// that name before, or may get it while the user follows the log.
struct OwnLines {
    caller: Caller,
    /// The user's services when the call began, and since when their names are the user's.
    since: BTreeMap<String, (ServiceId, Timestamp)>,
}

impl OwnLines {
    fn has(&self, state: &State, line: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct Line {
            time_ms: u64,
            service: String,
        }
        let Ok(Line { time_ms, service: name }) = serde_json::from_slice(line) else { return false };
        let Some((id, since)) = self.since.get(&name) else { return false };
        let present = state.services.named(&name).map_or(Object::Service(*id, &name), Object::from);
        time_ms >= since.0 && state.rights(self.caller.actor.principal).sees(present)
    }
}
