//! The last look before `up` says that a stack is up: its servers run this deploy, none of its new tasks goes on failing, and
//! its routes answer.

use futures::future::{join_all, try_join_all};
use shoal_client::{
    Client,
    convergence::{LaterFailure, later_failure, why_ended},
    findings::last_words,
    request_id, services, slots,
    state::{Outcome, has_failed},
};
use shoal_common::{
    finding::Code,
    route::{Route, is_page_found, is_page_lost},
};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use tonic::Status;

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
/// Each question is a request to a proxy, and a stack may have thousands of routes.
static QUESTIONS: Semaphore = Semaphore::const_new(128);
/// Set once no manager has answered a question in time. The questions behind it are then tried only once.
static HAS_GIVEN_UP: AtomicBool = AtomicBool::new(false);

/// How the stack answered before the deploy.
#[derive(Debug, Default)]
pub(super) struct Answered {
    /// The URLs that had a good answer.
    good: BTreeSet<String>,
    /// The URLs that must not lose their page. They had it before the deploy, or before the failed release that it replaces.
    found: BTreeSet<String>,
    /// Whether a failed release has lost a page that this deploy does not ask for.
    omits_lost_page: bool,
    last_release: Option<pb::Release>,
}

enum Answer {
    /// A status below 500, or 0 if no proxy has answered.
    Good(u32),
    Error(String),
    None(String),
    /// The managers know no way to ask, as for a route without a task.
    Unknown,
}

impl Answered {
    /// Asks for the routes of the request. `present` are the services before the deploy.
    pub(super) async fn now(
        client: &Client,
        request: &pb::DeployStackRequest,
        present: &[pb::Service],
    ) -> Result<Self, Status> {
        let new = Vec::from_iter(request.services.iter().flat_map(routes));
        let old = Vec::from_iter(present.iter().filter_map(|it| it.spec.as_ref()).flat_map(routes));
        let is_replaced = |old: &&Route| new.iter().any(|it| it.continues(old) && it.replaces_check_of(old));
        let urls = BTreeSet::from_iter(new.iter().chain(old.iter().filter(is_replaced)).filter_map(Route::check_url));
        let replies = try_join_all(Vec::from_iter(urls.iter().map(|url| trace(client, url)))).await?;
        let replies = BTreeMap::from_iter(urls.into_iter().zip(replies).filter_map(|(url, it)| Some((url, it?))));
        let asked = pb::ListStacksRequest { stacks: vec![request.name.clone()], with_releases: true };
        let stack = client.control().list_stacks(asked).await.ok().and_then(|it| it.into_inner().stacks.pop());
        Ok(Self::of(&new, &old, &replies, &stack.unwrap_or_default()))
    }

    fn of(new: &[Route], old: &[Route], replies: &BTreeMap<String, pb::TraceReply>, stack: &pb::Stack) -> Self {
        // A check's path may belong to another route.
        let reply = |route: &Route| replies.get(&route.check_url()?).filter(|it| it.to == route.address());
        let was_found = |route: &Route| {
            reply(route).is_some_and(|it| is_page_found(it.status))
                || route.check_url().is_some_and(|url| stack.found_before.contains(&url))
        };
        let keeps_page = |route: &Route, old: &Route| {
            route.continues(old)
                && (was_found(route) || (route.replaces_check_of(old) && reply(route).is_some() && was_found(old)))
        };
        let found = new.iter().filter(|route| old.iter().any(|old| keeps_page(route, old)));
        let found = BTreeSet::from_iter(found.filter_map(Route::check_url));
        let good = replies.iter().filter(|(_, reply)| matches!(answer(pb::TraceReply::clone(reply)), Answer::Good(_)));
        Self {
            good: good.map(|(url, _)| url.clone()).collect(),
            omits_lost_page: stack.found_before.iter().any(|url| !found.contains(url)),
            found,
            last_release: stack.releases.last().cloned(),
        }
    }

    /// The number of the release that is to blame if this deploy fails. A deploy without a change cannot break a good release.
    pub(super) fn release_after(&self, reply: &pb::StackReply) -> Option<u64> {
        let last = self.last_release.as_ref();
        match reply.changes.iter().all(|it| matches!(Outcome::of(it), Some(Outcome::Kept | Outcome::Left))) {
            true => last.filter(|it| has_failed(it)).map(|it| it.number),
            false => Some(last.map_or(1, |it| it.number + 1)),
        }
    }

    /// Whether a deploy that passes shows that this release, which had failed before it, works after all.
    pub(super) fn clears(&self, release: u64) -> bool {
        !self.omits_lost_page && self.last_release.as_ref().is_some_and(|last| last.number == release)
    }

    /// Tells the managers, so that a rollback returns to the release only if it has passed.
    pub(super) async fn mark_release(&self, client: &Client, stack: &str, release: u64, has_passed: bool) {
        let found_before = self.found.iter().cloned().collect();
        let request = pb::FailReleaseRequest {
            name: stack.to_owned(),
            request_id: request_id(),
            release,
            found_before,
            has_passed,
        };
        if let Err(status) = client.control().fail_release(request).await {
            let what = match has_passed {
                true => "still counts as failed",
                false => "is not marked as failed, so skip it with 'shoal stack rollback --to'",
            };
            out::note(format!("warning: release {release} {what}: {}", status.message()));
        }
    }

    /// Turns an answer that has lost the page of the URL into an error.
    fn judge(&self, route: &Route, url: &str, answer: Answer) -> Answer {
        match answer {
            Answer::Good(status) if is_page_lost(status) && self.found.contains(url) => {
                Answer::Error(format!("it answers with {status}; {}", route.how_to_give_up_page()))
            }
            answer => answer,
        }
    }

    fn has_url(&self, url: &str) -> bool {
        self.good.contains(url) || self.found.contains(url)
    }

    /// Whether one of the routes of this service had an answer.
    pub(super) fn had(&self, all: &[pb::Service], name: &str) -> bool {
        let specs = all.iter().filter_map(|it| it.spec.as_ref()).filter(|spec| spec.name == name);
        specs.flat_map(urls).any(|url| self.has_url(&url))
    }

    pub(super) fn has(&self, route: &Route) -> bool {
        route.check_url().is_some_and(|url| self.has_url(&url))
    }

    /// Asks for a canary's URL until it has probably had a request, and judges only its own answers.
    async fn canary_fault(&self, client: &Client, service: &str, route: Route) -> Result<Option<String>, Status> {
        let url = route.check_url().filter(|url| self.has_url(url));
        let Some((url, weight)) = url.zip(route.weight.map(u32::from).filter(|weight| *weight > 0)) else {
            return Ok(None);
        };
        let requests = CANARY_REQUESTS * 100 / weight;
        // One turn for all its requests, so that no wait for other routes uses up their time.
        let (_turn, end) = (QUESTIONS.acquire().await, Instant::now() + ERRORS_MAX);
        loop {
            let mut fault = None;
            for _ in 0..requests {
                if let Some(reply) = trace_now(client, &url).await?.filter(|reply| has_failed_at(reply, service))
                    && let Answer::Error(why) | Answer::None(why) = self.judge(&route, &url, answer(reply))
                {
                    fault = Some(why);
                }
                if fault.is_some() || Instant::now() > end + ERRORS_MAX {
                    break;
                }
            }
            let Some(why) = fault else { return Ok(None) };
            if Instant::now() >= end {
                return Ok(Some(format!("{url} answered before this deploy, and now fails at its canary: {why}")));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// An answer with an error is only a warning if there was no good one before, because some APIs always have one at their root.
    async fn fault(&self, client: &Client, route: &Route) -> Result<Option<String>, Status> {
        let (Some(url), mut end) = (route.check_url(), None) else { return Ok(None) };
        loop {
            let answer = trace(client, &url).await?.map_or(Answer::Unknown, answer);
            // The first question may have waited for its turn.
            let end = *end.get_or_insert_with(|| Instant::now() + ERRORS_MAX);
            match self.judge(route, &url, answer) {
                Answer::Good(status @ 400..) if self.found.contains(&url) => {
                    out::note(format!("warning: {url} answered before this deploy, and now answers with {status}"));
                    return Ok(None);
                }
                Answer::Good(_) | Answer::Unknown => return Ok(None),
                Answer::Error(why) if !self.has_url(&url) => {
                    out::note(format!(
                        "warning: {url} fails: {why}; if it should, give its route check=PATH or check=none"
                    ));
                    return Ok(None);
                }
                Answer::Error(_) | Answer::None(_) if Instant::now() < end => sleep(ASK_EVERY).await,
                Answer::None(why) => return Ok(Some(format!("{url} does not answer: {why}"))),
                Answer::Error(why) => {
                    return Ok(Some(format!("{url} answered before this deploy, and now fails: {why}")));
                }
            }
        }
    }
}

pub(super) fn routes(spec: &pb::ServiceSpec) -> impl Iterator<Item = Route> {
    spec.routes.iter().flat_map(|it| it.parse())
}

fn urls(spec: &pb::ServiceSpec) -> impl Iterator<Item = String> {
    routes(spec).filter_map(|route| route.check_url())
}

async fn trace(client: &Client, url: &str) -> Result<Option<pb::TraceReply>, Status> {
    let _turn = QUESTIONS.acquire().await;
    trace_now(client, url).await
}

/// `None` if the managers refuse the question, as they do if there is no such route. Fails if no manager has answered it.
async fn trace_now(client: &Client, url: &str) -> Result<Option<pb::TraceReply>, Status> {
    use tonic::Code::{FailedPrecondition, InvalidArgument, NotFound, PermissionDenied};
    let end = Instant::now() + ERRORS_MAX;
    loop {
        let asked = pb::TraceRequest { from: url.to_owned(), is_brief: true, ..Default::default() };
        match client.diagnosis().trace(asked).await {
            Ok(reply) => return Ok(Some(reply.into_inner())),
            Err(status)
                if [NotFound, PermissionDenied, InvalidArgument, FailedPrecondition].contains(&status.code()) =>
            {
                return Ok(None);
            }
            Err(status) if Instant::now() >= end || HAS_GIVEN_UP.load(Ordering::Relaxed) => {
                HAS_GIVEN_UP.store(true, Ordering::Relaxed);
                return Err(status);
            }
            Err(_) => sleep(ASK_EVERY).await,
        }
    }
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
                    Some(_) => Ok(None),
                }
            });
            // A fault counts before a question without an answer.
            let found = join_all(Vec::from_iter(asked)).await.into_iter().filter_map(Result::transpose);
            match found.min_by_key(Result::is_err)? {
                Ok(fault) => (fault, true),
                Err(status) => (format!("the routes of service {name} were not checked: {}", status.message()), false),
            }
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
    fn only_a_route_that_had_its_page_behind_the_same_guard_can_lose_it() {
        // The old route, its status, whether a failed release has lost the page, the new route, and whether 404 fails.
        for (old, status, was_lost, new, fails) in [
            ("a.test:80", 200, false, "a.test:81", true),
            ("a.test:80", 302, false, "host=a.test,port=80,check=/up", true),
            ("a.test:80", 200, false, "host=a.test,port=80,weight=5", true),
            ("a.test:80", 404, true, "a.test:80", true),
            ("a.test:80", 404, true, "host=a.test,port=80,allow=192.0.2.0/24", false),
            ("a.test:80", 404, false, "a.test:80", false),
            ("a.test:80", 0, false, "a.test:80", false),
            ("a.test:80", 200, false, "a.test/api:80", false),
            ("a.test:80", 200, false, "host=a.test,port=80,auth=users", false),
            ("host=a.test,redirect=b.test", 308, false, "a.test:80", false),
        ] {
            let [old, new] = [old, new].map(|it| [it.parse::<Route>().unwrap()]);
            let url = new[0].check_url().unwrap();
            let reply = pb::TraceReply { to: old[0].address(), status, ..Default::default() };
            let stack = pb::Stack { found_before: Vec::from_iter(was_lost.then(|| url.clone())), ..Default::default() };
            let answered = Answered::of(&new, &old, &[(url.clone(), reply)].into(), &stack);
            let judged = answered.judge(&new[0], &url, Answer::Good(404));
            assert_eq!(matches!(judged, Answer::Error(_)), fails, "{} with {status}, then {}", old[0], new[0]);
        }
    }

    #[test]
    fn another_check_has_to_find_its_page_if_the_old_one_did() {
        // The status of the old check, the new route, where a proxy leads its check, and whether 404 fails.
        for (status, new, to, fails) in [
            (200, "host=a.test,port=80,check=/typo", "a.test", true),
            (404, "host=a.test,port=80,check=/typo", "a.test", false),
            (200, "host=a.test,port=80,check=/typo", "a.test/typo", false),
            (200, "host=a.test,port=80,check=/typo,weight=5", "a.test", false),
        ] {
            let [old, new] = ["a.test:80", new].map(|it| [it.parse::<Route>().unwrap()]);
            let reply = |route: &Route, to: &str, status: u32| {
                (route.check_url().unwrap(), pb::TraceReply { to: to.to_owned(), status, ..Default::default() })
            };
            let replies = [reply(&old[0], "a.test", status), reply(&new[0], to, 404)].into();
            let answered = Answered::of(&new, &old, &replies, &pb::Stack::default());
            assert_eq!(answered.found.contains("https://a.test/typo"), fails, "{status}, then {} at {to}", new[0]);
        }
    }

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
