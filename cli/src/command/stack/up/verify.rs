//! The last look before `up` says that a stack is up: its servers run this deploy, and its routes answer.

use futures::future::join_all;
use shoal_client::Client;
use shoal_common::{finding::Code, route::Route};
use shoal_proto::pb;

use super::ended::is_server;
use crate::{
    command::stack::converge::Accepted,
    failure::{Exit, Failure},
    out,
    progress::follow::Unconverged,
};

/// The services that are not well. `now` has those of `accepted`, in the same order.
pub(super) async fn faults(client: &Client, accepted: &Accepted, now: &[pb::Service]) -> Vec<(String, Unconverged)> {
    let each = accepted.services.iter().zip(now).map(|((name, deployed), now)| async move {
        let spec = now.spec.as_ref()?;
        // Each run of a scheduled job has a version of its own.
        let (why, is_of_service) = if now.spec_version != deployed.spec_version && now.next_run_ms == 0 {
            (format!("somebody has changed service {name} during this deploy"), false)
        } else if is_server(spec) && now.wanted > 0 && now.running == 0 {
            (
                format!(
                    "service {name} has a port or a route, but its program has ended: see 'shoal service logs {name}'"
                ),
                true,
            )
        } else {
            let asked = join_all(Vec::from_iter(spec.routes.iter().map(|route| unanswered(client, route)))).await;
            (asked.into_iter().flatten().next()?, true)
        };
        Some((name.clone(), Unconverged { failure: Failure::new(Exit::NotConverged, why), is_of_service }))
    });
    join_all(Vec::from_iter(each)).await.into_iter().flatten().collect()
}

/// Why a proxy gets no answer for the route. An answer with an error is only a warning, because some APIs always have one
/// at their root. A canary is not asked for, because another service may answer.
async fn unanswered(client: &Client, route: &str) -> Option<String> {
    let request = route.parse::<Route>().ok().filter(|route| route.weight.is_none())?.request()?;
    let url = format!("https://{}{}", request.host, request.path);
    let asked = pb::TraceRequest { from: url.clone(), is_brief: true, ..Default::default() };
    let pb::TraceReply { code, message, .. } = client.diagnosis().trace(asked).await.ok()?.into_inner();
    match code.parse().ok()? {
        Code::RouteUnanswered | Code::NothingListens | Code::ListensOnLoopback => {
            Some(format!("{url} does not answer: {message}"))
        }
        code => {
            if code == Code::RouteFailing {
                out::note(format!(
                    "warning: {url} fails: {message}; if it should, give its route check=PATH or check=none"
                ));
            }
            None
        }
    }
}
