//! Records findings for the webhook, posts the queued notices, and calls the URL of heartbeats.

use shoal_common::user::Principal;
use shoal_diagnosis::{
    findings::findings,
    notify::{Watch, message::Event},
};
use shoal_rt::{Backoff, Paced};
use shoal_state::{
    State,
    command::{Hook, NotifyChange, SecretUrl},
};
use std::{future::pending, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

use super::propose;
use crate::{Manager, api::diagnosis::Diagnosis, webhook};

/// The pause between two checks of the state.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause between two examinations. Each collects the reports of all hosts, so it grows with their number.
const EXAMINE_PAUSE: Duration = Duration::from_secs(5);
const EXAMINE_PAUSE_PER_HOST: Duration = Duration::from_millis(5);
/// How long a notice waits for others, so that they share a message. This also limits the rate of messages.
const GROUP_WAIT: Duration = Duration::from_secs(5);
const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_LIMIT: Duration = Duration::from_secs(300);
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(60);
/// How soon the first failed heartbeats are repeated.
const HEARTBEAT_RETRY: Duration = Duration::from_secs(10);
/// This many failed calls in a row are a finding.
const FAILURES_SHOWN: u32 = 3;

/// Serves a URL while it is set. Setting it again ends any pause.
pub(super) async fn run(manager: Manager, diagnosis: Diagnosis, hook: Hook) {
    loop {
        let set = manager.consensus.state().borrow().notifications.urls.get(&hook).cloned();
        let serve = async {
            let Some((url, _)) = set.clone() else { return pending().await };
            let receiver = Receiver { manager: &manager, hook, url, failures: 0 };
            match hook {
                Hook::Notify => tokio::join!(examine(&manager, &diagnosis), receiver.post_notices()).0,
                Hook::Heartbeat => receiver.send_heartbeats().await,
            }
        };
        tokio::select! {
            () = serve => {}
            () = until(&manager, |state| state.notifications.urls.get(&hook) != set.as_ref()) => {}
        }
    }
}

async fn until(manager: &Manager, holds: impl Fn(&State) -> bool) {
    let mut states = Paced::new(manager.consensus.state(), PAUSE);
    while !holds(&states.borrow_and_update()) {
        if states.changed().await.is_err() {
            // The manager is ending, and its duties with it.
            pending::<()>().await;
        }
    }
}

async fn examine(manager: &Manager, diagnosis: &Diagnosis) {
    let (begin, mut watch) = (Instant::now(), Watch::default());
    loop {
        let it = diagnosis.examine(manager).await;
        let pause = EXAMINE_PAUSE + EXAMINE_PAUSE_PER_HOST.mul_f64(it.state.nodes.len() as f64);
        // Findings read every task, which would hold up the async workers.
        let deciding = tokio::task::spawn_blocking(move || {
            (watch.decide(&it, &findings(&it, it.state.rights(Principal::Root)), begin.elapsed()), watch)
        });
        let decided = deciding.await.inspect_err(|error| tracing::error!(%error, "cannot compute the findings"));
        let change;
        (change, watch) = decided.unwrap_or_default();
        if let Some(change) = change {
            propose(manager, change.into()).await;
        }
        sleep(pause).await;
    }
}

struct Receiver<'a> {
    manager: &'a Manager,
    hook: Hook,
    url: SecretUrl,
    /// How many calls in a row have failed.
    failures: u32,
}

impl Receiver<'_> {
    async fn post_notices(mut self) {
        let (manager, mut backoff) = (self.manager, Backoff::new(RETRY_FIRST, RETRY_LIMIT));
        loop {
            until(manager, |state| !state.notifications.queue.is_empty()).await;
            sleep(GROUP_WAIT).await;
            // A deposed leader would repeat what its successor posts.
            let Ok(state) = manager.consensus.read().await else { continue };
            let queue = state.notifications.queue.iter();
            let events = Vec::from_iter(queue.map(|(number, it)| ((*number, it.at), Event::of(&it.incident))));
            if events.is_empty() {
                continue;
            }
            let (body, through) = webhook::body(&state, manager.node, events);
            drop(state);
            match self.call(Some(body)).await {
                Ok(()) => {
                    backoff.reset();
                    while !propose(manager, NotifyChange::Deliver { through }.into()).await {
                        sleep(GROUP_WAIT).await;
                    }
                }
                Err(failure) => sleep(backoff.delay().max(failure.retry_after.unwrap_or_default())).await,
            }
        }
    }

    async fn send_heartbeats(mut self) {
        loop {
            let begin = Instant::now();
            // A read succeeds only after a majority has answered.
            let has_quorum = self.manager.consensus.read().await.is_ok();
            let is_done = has_quorum && (self.call(None).await.is_ok() || self.failures >= FAILURES_SHOWN);
            sleep_until(begin + if is_done { HEARTBEAT_PERIOD } else { HEARTBEAT_RETRY }).await;
        }
    }

    /// Also records for `doctor` whether the calls keep failing.
    async fn call(&mut self, body: Option<serde_json::Value>) -> Result<(), webhook::Failure> {
        let (hook, result) = (self.hook, webhook::call(&self.url, body).await);
        self.failures = if result.is_ok() { 0 } else { self.failures.saturating_add(1) };
        if let Err(failure) = &result {
            tracing::warn!(why = failure.why, "cannot call the URL of --{}", hook.flag());
            if self.failures < FAILURES_SHOWN && failure.retry_after.is_none_or(|pause| pause < RETRY_LIMIT) {
                return result;
            }
        }
        let why = result.as_ref().err().map(|failure| failure.why.clone());
        let is_recorded = self.manager.consensus.state().borrow().notifications.faults.get(&hook) == why.as_ref();
        if !is_recorded {
            propose(self.manager, NotifyChange::SetFault { hook, why }.into()).await;
        }
        result
    }
}
