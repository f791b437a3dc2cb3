//! Offers a request to one task after another, until one answers.
//!
//! A request goes to another task if no byte of it was written. After that, it does so only if it is idempotent and has no
//! body, so no task ever acts twice on a request that must not be repeated.

use hyper::{
    Request, Response, StatusCode, Uri, Version,
    body::{Body as _, Incoming},
    header::{CONTENT_LENGTH, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING},
};
use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::time::{sleep, timeout};

use crate::{
    activity::{millis, now_ms},
    budget::Reservation,
    exchange::Exchange,
    guard, head,
    refusal::{BAD_TARGET, NO_ROUTE, OVERLOADED, Refusal},
    sticky::Affinity,
    table::Table,
    task::{Failure, Lease, Task},
    upload::{Progress, Upload},
};

/// How long a request waits for a task that takes it.
const HOLD: Duration = Duration::from_secs(10);
/// The pause before a request is offered again to tasks that have just refused a connection.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a request is written again. It may be the cause of the failures.
const MAX_REPEATS: u32 = 2;
/// How long memory is reserved for an answer. Requests that take longer, such as long polls, would else hold most of the budget.
const RESERVED_FOR: Duration = Duration::from_secs(1);
static PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

pub(crate) const NO_TASK: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "No task of this route takes the request.\n");
pub(crate) const NO_ANSWER: Refusal = Refusal(StatusCode::BAD_GATEWAY, "The task has given no valid answer.\n");
const NEW_GUARD: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "The route has got a new guard during the request.\n");
const TOO_LATE: Refusal =
    Refusal(StatusCode::GATEWAY_TIMEOUT, "The task has not answered within the route's timeout.\n");

impl Exchange {
    pub(crate) async fn pass_on(
        &mut self,
        mut table: Arc<Table>,
        authority: &HeaderValue,
        mut request: Request<Upload>,
        affinity: Option<&Affinity>,
        mut now: u64,
    ) -> Result<Response<Incoming>, Refusal> {
        let is_repeatable = request.method().is_idempotent() && request.body().is_end_stream();
        let (progress, limit) = (request.body().progress(), self.options.as_ref().and_then(|it| it.timeout));
        limit.inspect(|limit| self.client.account.activity.allow_silence(*limit));
        let (mut deadline, mut repeats, mut has_failed) = (now + millis(HOLD), 0, false);
        loop {
            let stripped = self.choose(&table, authority, affinity, now, has_failed)?;
            // A request that takes long must not keep an old table, with all its tasks.
            drop(table);
            has_failed = false;
            let reserved = self.reserve_answer()?;
            if let Some(lease) = &mut self.lease
                && let Err(why) = lease.connect(now).await
            {
                (has_failed, self.error) = (true, Some(format!("Cannot connect to {}: {why}", lease.task.name).into()));
            }
            match self.lease.as_mut().filter(|_| !has_failed) {
                Some(lease) => {
                    address(&mut request, &self.uri, authority, stripped.as_deref(), lease.task.is_h2c)?;
                    let again = (is_repeatable && repeats < MAX_REPEATS).then(|| without_body(&request));
                    let (task, has_reserved) = (Arc::clone(&lease.task), reserved.is_some());
                    let sent = tokio::select! {
                        biased;
                        sent = lease.send(request) => sent,
                        () = given_up(&task, again.is_some()) => Err(Failure::Broken("It has ended, or its host is down.".to_owned())),
                        () = async { Box::pin(late(limit, progress.as_deref())).await }, if limit.is_some() => Err(Failure::Late),
                        never = async { Box::pin(release_later(reserved)).await }, if has_reserved => never,
                    };
                    if let Some(fault) = progress.as_ref().and_then(|it| it.fault.get()).filter(|_| sent.is_err()) {
                        self.error = None;
                        return Err(*fault);
                    }
                    if let Some(tally) = lease.tally.as_ref().filter(|_| !matches!(sent, Err(Failure::Unsent(_)))) {
                        tally.count(!sent.as_ref().is_ok_and(|response| response.status().as_u16() < 500));
                    }
                    self.error = None;
                    request = match sent {
                        Ok(response) => return Ok(response),
                        Err(Failure::Unsent(unsent)) => *unsent,
                        Err(Failure::Late) => return Err(TOO_LATE),
                        Err(Failure::Broken(why)) => {
                            (repeats, deadline, self.error) = (repeats + 1, now_ms() + millis(HOLD), Some(why.into()));
                            again.ok_or(NO_ANSWER)?
                        }
                    };
                }
                None if has_failed => {
                    self.lease.iter().flat_map(|lease| &lease.tally).for_each(|tally| tally.count(true))
                }
                None => {
                    let mut tables = self.client.shared.table.subscribe();
                    let _ = Box::pin(timeout(RETRY_PAUSE, tables.changed())).await;
                }
            }
            (table, now) = (self.client.shared.table(), now_ms());
            if now >= deadline {
                self.lease = None;
                return Err(NO_TASK);
            }
        }
    }

    /// Gives the lease back if the budget has no room for the answer.
    fn reserve_answer(&mut self) -> Result<Option<Reservation>, Refusal> {
        if self.lease.is_none() || !self.client.account.must_reserve() {
            return Ok(None);
        }
        let reserved = self.client.account.reserve_answer();
        self.lease.take_if(|_| reserved.is_none());
        reserved.map(Some).ok_or(OVERLOADED)
    }

    /// Takes a lease, if a task is usable. Returns the path that is stripped for that task.
    ///
    /// Avoided tasks are tried only if there is no other, and not right after a failure.
    fn choose(
        &mut self,
        table: &Table,
        authority: &HeaderValue,
        affinity: Option<&Affinity>,
        now: u64,
        has_failed: bool,
    ) -> Result<Option<String>, Refusal> {
        let site = head::name(authority).and_then(|name| table.site(&name)).ok_or(NO_ROUTE)?;
        let route = site.route(&head::comparable(self.uri.path())).ok_or(NO_ROUTE)?;
        // This table may be newer than the one by which the request was admitted.
        if site.has_guards && !guard::of(site, route, self.uri.path())?.iter().all(|it| self.guards.contains(it)) {
            return Err(NEW_GUARD);
        }
        let chance = rand::random();
        let among = |is_usable: &dyn Fn(&Task) -> bool| match affinity {
            Some(affinity) => route.choose_for(affinity, is_usable),
            None => route.choose(chance, is_usable),
        };
        let chosen = among(&|task| !task.is_avoided(now)).or_else(|| among(&|_| !has_failed));
        let meter = chosen.map_or(route.meter(), |(share, _)| &share.meter);
        if !self.meter.as_ref().is_some_and(|own| Arc::ptr_eq(own, meter)) {
            self.meter = Some(Arc::clone(meter));
        }
        self.lease = chosen.map(|(_, task)| {
            let mut lease = Lease::new(Arc::clone(task), self.client.worker);
            // A visitor who chooses the task could make a new version look broken.
            lease.tally = route.tally(task).filter(|_| affinity.is_none());
            lease
        });
        // Visitors get the page of a route at once when no task is about to return.
        let has_page = self.options.as_ref().is_some_and(|options| options.page.is_some());
        if has_page && route.empty_since_ms.is_some_and(|since| now >= since + millis(HOLD)) {
            return Err(NO_TASK);
        }
        Ok(chosen.filter(|(share, _)| share.strips).map(|_| route.path.clone()))
    }
}

async fn release_later<Never>(reserved: Option<Reservation>) -> Never {
    sleep(RESERVED_FOR).await;
    drop(reserved);
    std::future::pending().await
}

async fn given_up(task: &Task, can_be_repeated: bool) {
    task.gone.cancelled().await;
    // Only the daemon of the task's host may be gone, so an answer may still come.
    if !can_be_repeated {
        Box::pin(sleep(HOLD)).await;
    }
}

/// Ends when the task has had `limit` for its answer. The time in which it waits for the client does not count.
async fn late(limit: Option<Duration>, progress: Option<&Progress>) {
    let (limit, sent) = (limit.map_or(0, millis), now_ms());
    loop {
        let (now, taken) = (now_ms(), progress.map_or(0, |progress| progress.taken_ms.load(Relaxed)));
        match (taken.clamp(sent, now) + limit).checked_sub(now).filter(|left| *left > 0) {
            Some(left) => sleep(Duration::from_millis(left)).await,
            None => return,
        }
    }
}

/// Writes the name, the path and the length of the body as the task's protocol has them. `uri` is the client's.
fn address(
    request: &mut Request<Upload>,
    uri: &Uri,
    authority: &HeaderValue,
    stripped: Option<&str>,
    is_h2c: bool,
) -> Result<(), Refusal> {
    if is_h2c || stripped.is_some() || request.uri().authority().is_some() || request.uri().path() != uri.path() {
        let target = uri.path_and_query().map_or("/", |it| it.as_str());
        let new = match stripped {
            Some(prefix) => Uri::builder().path_and_query(head::without_prefix(target, prefix)),
            None => Uri::builder().path_and_query(target),
        };
        let new = if is_h2c { new.scheme("http").authority(authority.as_bytes()) } else { new };
        *request.uri_mut() = new.build().map_err(|_| BAD_TARGET)?;
    }
    *request.version_mut() = if is_h2c { Version::HTTP_2 } else { Version::HTTP_11 };
    let is_chunked = !request.body().is_end_stream() && !request.headers().contains_key(CONTENT_LENGTH);
    let headers = request.headers_mut();
    if let Some(prefix) = stripped {
        headers.insert(&PREFIX, prefix.try_into().map_err(|_| BAD_TARGET)?);
    }
    if is_h2c {
        headers.remove(HOST);
        return Ok(());
    }
    headers.insert(HOST, authority.clone());
    // Without this, hyper would send a GET without its body.
    if is_chunked {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    Ok(())
}

fn without_body(request: &Request<Upload>) -> Request<Upload> {
    let mut copy = Request::new(Upload::default());
    (*copy.method_mut(), *copy.uri_mut()) = (request.method().clone(), request.uri().clone());
    *copy.headers_mut() = request.headers().clone();
    copy
}
