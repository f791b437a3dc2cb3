//! The last look before `up` says that a stack is up: its servers run this deploy, none of its new tasks goes on failing, and
//! its routes answer.

use futures::future::join_all;
use shoal_client::{
    Client,
    convergence::{LaterFailure, later_failure, why_ended},
    findings::last_words,
    services, slots,
};
use shoal_common::{
    finding::Code,
    route::{Check, Route},
};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep};

use crate::{
    command::stack::converge::{Accepted, Converged},
    failure::{Exit, Failure},
    out,
    progress::follow::Unconverged,
};

/// How long a route may go on failing, because a service behind it may still be starting.
const ERRORS_MAX: Duration = Duration::from_secs(20);
/// How many requests a canary gets on average. It gets none once in 3,000 times.
const CANARY_REQUESTS: u32 = 8;
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The URLs that had a good answer before the deploy, each with its status.
#[derive(Debug, Default)]
pub(super) struct Answered(BTreeMap<String, u32>);

enum Answer {
    /// A status below 500, or 0 if no proxy has answered.
    Good(u32),
    Error(String),
    None(String),
    /// The managers could not ask.
    Unknown,
}

impl Answered {
    /// Asks for the routes of the request.
    pub(super) async fn now(client: &Client, request: &pb::DeployStackRequest) -> Self {
        let urls = BTreeSet::from_iter(request.services.iter().flat_map(urls));
        let answers = join_all(Vec::from_iter(urls.iter().map(|url| ask(client, url)))).await;
        let good = |(url, answer)| if let Answer::Good(status) = answer { Some((url, status)) } else { None };
        Self(urls.into_iter().zip(answers).filter_map(good).collect())
    }

    /// Whether one of the routes of this service had an answer.
    pub(super) fn had(&self, all: &[pb::Service], name: &str) -> bool {
        let specs = all.iter().filter_map(|it| it.spec.as_ref()).filter(|spec| spec.name == name);
        specs.flat_map(urls).any(|url| self.0.contains_key(&url))
    }

    pub(super) fn has(&self, route: &Route) -> bool {
        url(route).is_some_and(|url| self.0.contains_key(&url))
    }

    /// Asks for a canary's URL until it has probably had a request, and judges only its own answers.
    async fn canary_fault(&self, client: &Client, service: &str, route: Route) -> Option<String> {
        let url = url(&route).filter(|url| self.0.contains_key(url))?;
        let requests = CANARY_REQUESTS * 100 / route.weight.map(u32::from).filter(|weight| *weight > 0)?;
        let end = Instant::now() + ERRORS_MAX;
        loop {
            let mut fault = None;
            for _ in 0..requests {
                if let Some(reply) = trace(client, &url).await.filter(|reply| has_failed_at(reply, service))
                    && let Answer::Error(why) | Answer::None(why) = answer(reply)
                {
                    fault = Some(why);
                }
                if fault.is_some() || Instant::now() > end + ERRORS_MAX {
                    break;
                }
            }
            let why = fault?;
            if Instant::now() >= end {
                return Some(format!("{url} answered before this deploy, and now fails at its canary: {why}"));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// An answer with an error is only a warning if there was no good one before, because some APIs always have one at their root.
    async fn fault(&self, client: &Client, route: &Route) -> Option<String> {
        let (url, end) = (url(route)?, Instant::now() + ERRORS_MAX);
        let was_found = self.0.get(&url).is_some_and(|status| (1..400).contains(status));
        loop {
            let answer = match ask(client, &url).await {
                // A wrong list of hosts, or an empty document root, looks like this.
                Answer::Good(status @ (400 | 404)) if was_found && matches!(route.check, Check::Path(_)) => {
                    Answer::Error(format!("it answers with {status}"))
                }
                answer => answer,
            };
            match answer {
                Answer::Good(status @ 400..) if was_found => {
                    out::note(format!("warning: {url} answered before this deploy, and now answers with {status}"));
                    return None;
                }
                Answer::Good(_) | Answer::Unknown => return None,
                Answer::Error(why) if !self.0.contains_key(&url) => {
                    out::note(format!(
                        "warning: {url} fails: {why}; if it should, give its route check=PATH or check=none"
                    ));
                    return None;
                }
                Answer::Error(_) | Answer::None(_) if Instant::now() < end => sleep(ASK_EVERY).await,
                Answer::None(why) => return Some(format!("{url} does not answer: {why}")),
                Answer::Error(why) => return Some(format!("{url} answered before this deploy, and now fails: {why}")),
            }
        }
    }
}

pub(super) fn routes(spec: &pb::ServiceSpec) -> impl Iterator<Item = Route> {
    spec.routes.iter().flat_map(|it| it.parse())
}

fn url(route: &Route) -> Option<String> {
    route.request_at_proxy().map(|request| format!("https://{}{}", request.host, request.path))
}

fn urls(spec: &pb::ServiceSpec) -> impl Iterator<Item = String> {
    routes(spec).filter_map(|route| url(&route))
}

async fn trace(client: &Client, url: &str) -> Option<pb::TraceReply> {
    let asked = pb::TraceRequest { from: url.to_owned(), is_brief: true, ..Default::default() };
    Some(client.diagnosis().trace(asked).await.ok()?.into_inner())
}

async fn ask(client: &Client, url: &str) -> Answer {
    trace(client, url).await.map_or(Answer::Unknown, answer)
}

fn has_failed_at(reply: &pb::TraceReply, service: &str) -> bool {
    reply.failed_task().rsplit_once('.').is_some_and(|(of, _)| of == service)
}

fn answer(pb::TraceReply { code, message, status, .. }: pb::TraceReply) -> Answer {
    match code.parse() {
        Ok(Code::RouteUnanswered | Code::NothingListens | Code::ListensOnLoopback) => Answer::None(message),
        Ok(Code::RouteFailing) => Answer::Error(message),
        // The request comes before the certificate.
        Ok(Code::CertificateMissing) => Answer::Good(status),
        _ if code.is_empty() => Answer::Good(status),
        _ => Answer::Unknown,
    }
}

/// The services that are not well. `now` has those of `accepted`, in the same order.
pub(super) async fn faults(
    client: &Client,
    accepted: &Accepted,
    now: &[pb::Service],
    converged: &Converged,
    answered: &Answered,
) -> Vec<(String, Unconverged)> {
    let each = accepted.services.iter().zip(now).map(|((name, deployed), now)| async move {
        let spec = now.spec.as_ref()?;
        // Each run of a scheduled job has a version of its own.
        let (why, is_of_service) = if now.spec_version != deployed.spec_version && now.next_run_ms == 0 {
            (format!("somebody has changed service {name} during this deploy"), false)
        } else if let Some(why) = lasting_failure(client, name, deployed, converged).await {
            (why, true)
        } else if has_ended(client, now).await {
            let look = format!("see 'shoal service logs {name}'");
            (format!("service {name} should go on, but its program has ended: {look}"), true)
        } else {
            let asked = routes(spec).map(|route| async move {
                match route.weight {
                    None => answered.fault(client, &route).await,
                    Some(_) if accepted.changed.contains(name) => answered.canary_fault(client, name, route).await,
                    Some(_) => None,
                }
            });
            (join_all(Vec::from_iter(asked)).await.into_iter().flatten().next()?, true)
        };
        Some((name.clone(), Unconverged { failure: Failure::new(Exit::NotConverged, why), is_of_service }))
    });
    join_all(Vec::from_iter(each)).await.into_iter().flatten().collect()
}

/// A line for each address of these services that is left without a task.
pub(super) async fn down(client: &Client, names: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    for service in
        services::list(client, &[]).await.unwrap_or_default().iter().filter(|it| it.wanted > 0 && it.running == 0)
    {
        let Some(spec) = service.spec.as_ref().filter(|spec| names.contains(&spec.name)) else { continue };
        let needs_task = |it: &Route| {
            it.weight.is_none() && it.options.redirect.is_none() && !service.pending_routes.contains(&it.address())
        };
        let down = routes(spec).filter(needs_task);
        lines.extend(down.map(|route| format!("https://{} is down: no task of {} runs", route.address(), spec.name)));
    }
    lines
}

/// Describes a new task that had converged, and goes on failing since.
async fn lasting_failure(client: &Client, name: &str, deployed: &pb::Service, converged: &Converged) -> Option<String> {
    match later_failure(client, name, deployed.spec_version, converged.get(name)?).await? {
        LaterFailure::Once(task) => {
            out::note(format!("warning: {} has failed once during this deploy: {}", task.name, why_ended(&task)));
            None
        }
        LaterFailure::Lasting(task) => {
            let why = format!("service {name} has failed since its start: {}: {}", task.name, why_ended(&task));
            Some(why + &last_words(client, name, deployed.spec_version).await)
        }
    }
}

/// Whether the service has ended for good while `up` waited for others.
async fn has_ended(client: &Client, service: &pb::Service) -> bool {
    let is_ended = |task: &pb::Task| task.slot_state() == pb::SlotState::Ended;
    let should_serve = service.wanted > 0 && service.spec.as_ref().is_some_and(|spec| spec.job.is_none());
    should_serve
        && service.running == 0
        && slots::tasks(client, service).await.is_ok_and(|all| all.iter().any(is_ended))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_canary_is_blamed_only_for_its_own_tasks() {
        let reply = |failed_task: Option<&str>| pb::TraceReply {
            message: "on m1, shop_next.1 answers with 500".to_owned(),
            failed_task: failed_task.map(str::to_owned),
            ..Default::default()
        };
        assert!(has_failed_at(&reply(Some("shop_next.1")), "shop_next"));
        for other in [None, Some(""), Some("shop_web.1"), Some("shop_next.old.1")] {
            assert!(!has_failed_at(&reply(other), "shop_next"), "{other:?}");
        }
    }
}
