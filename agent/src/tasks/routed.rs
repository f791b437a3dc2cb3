//! A routed task has started only when its ports are open, and it has answered the checks of its routes. It is not asked
//! again after that.

use shoal_common::{
    WorkloadId,
    assignment::TaskAssignment,
    route::{RouteCheck, is_page_lost},
};
use std::time::Duration;
use tokio::time::Instant;

use crate::{
    Host, containers,
    probes::release::{connect, status, unanswered},
};

/// The pause between two attempts in the first seconds, how long these are, and the later pause.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const FIRST_SECONDS: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(500);
/// A first answer may have to fill a cache, or compile a page.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A task that answers with an error for this long, where the old version does not, has failed.
const ERRORS_MAX: Duration = Duration::from_secs(20);

/// The result of one attempt. The texts say what the task waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reached {
    Fully,
    /// A port is closed.
    Not(String),
    /// A request has no good answer, and the program may still be loading.
    Unready(String),
    /// The program reports an error of its own.
    Broken(String),
}

#[derive(Debug, Clone)]
pub(super) struct RouteWait {
    pub(super) why: String,
    /// When the next attempt is due. `None` while one runs.
    pub(super) due: Option<Instant>,
    began: Instant,
    /// No error counts before this.
    excused_until: Instant,
    broken_since: Option<Instant>,
}

impl RouteWait {
    pub(super) fn new(start_period: Duration, now: Instant) -> Self {
        let (why, due) = ("its routed ports".to_owned(), Some(now + FIRST_PAUSE));
        Self { why, due, began: now, excused_until: now + start_period, broken_since: None }
    }

    /// Returns the verdict, once there is one.
    pub(super) fn note(&mut self, now: Instant, reached: Reached) -> Option<Result<(), String>> {
        let is_early = matches!(reached, Reached::Not(_)) && now < self.began + FIRST_SECONDS;
        self.due = Some(now + if is_early { FIRST_PAUSE } else { PAUSE });
        self.broken_since =
            matches!(reached, Reached::Broken(_)).then(|| self.broken_since.unwrap_or(now.max(self.excused_until)));
        match reached {
            Reached::Fully => return Some(Ok(())),
            Reached::Not(why) | Reached::Unready(why) | Reached::Broken(why) => self.why = why,
        }
        let is_over = self.broken_since.is_some_and(|since| now >= since + ERRORS_MAX);
        is_over.then(|| Err(format!("it has waited {} s for {}", ERRORS_MAX.as_secs(), self.why)))
    }
}

pub(super) async fn attempt(host: Host, id: WorkloadId) -> Reached {
    let Some(task) = host.assignment().tasks.get(&id).cloned() else {
        return Reached::Not("its assignment".to_owned());
    };
    // A server whose workers are killed starts others, and so never ends by itself.
    let lacks_memory = || {
        task.start_checks.routes.iter().any(|check| check.old_passes)
            && host.runtime().oom_kills(&containers::id(id)) > 0
    };
    match ask(&host, id, &task).await {
        Reached::Not(why) | Reached::Unready(why) if lacks_memory() => {
            Reached::Broken(format!("{why}; a process of it was killed at the memory limit"))
        }
        reached => reached,
    }
}

async fn ask(host: &Host, id: WorkloadId, task: &TaskAssignment) -> Reached {
    for &port in task.route_ports.keys() {
        if let Err(why) = connect(host, id, port).await {
            return Reached::Not(why);
        }
    }
    // A route may have been removed since the task was created.
    for check in task.start_checks.routes.iter().filter(|check| task.route_ports.contains_key(&check.port)) {
        let reached =
            status(host, id, check, ANSWER_TIMEOUT).await.map_or_else(Reached::Unready, |it| judge(check, it));
        if reached != Reached::Fully {
            return reached;
        }
    }
    Reached::Fully
}

fn judge(check: &RouteCheck, status: u16) -> Reached {
    let why = unanswered(check, &format!("it answers with {status}"));
    match (status, &check.found_at) {
        (_, Some(route)) if is_page_lost(status.into()) => {
            Reached::Broken(format!("{why}, unlike the old version; {}", route.how_to_give_up_page()))
        }
        (..500, _) => Reached::Fully,
        _ if check.old_passes && !(502..=504).contains(&status) => Reached::Broken(why),
        _ => Reached::Unready(why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::route::Route;

    #[test]
    fn a_task_must_not_lose_a_page_that_the_old_version_has() {
        let route: Route = "a.test:80".parse().unwrap();
        let passed = RouteCheck { old_passes: true, ..route.request().unwrap() };
        let found = RouteCheck { found_at: Some(route), ..passed.clone() };
        for status in [200, 302, 401, 410, 429] {
            assert_eq!(judge(&found, status), Reached::Fully, "{status}");
        }
        for status in [400, 403, 404] {
            assert_eq!(judge(&passed, status), Reached::Fully, "{status}");
            let Reached::Broken(why) = judge(&found, status) else { panic!("{status} passes") };
            assert!(why.contains("'host=a.test,port=80,check=none'"), "{why}");
        }
    }

    #[test]
    fn only_errors_without_a_break_end_the_wait_badly() {
        let (now, broken) = (Instant::now(), || Reached::Broken("an answer".to_owned()));
        let mut wait = RouteWait::new(Duration::ZERO, now);
        assert_eq!(wait.note(now, broken()), None);
        assert_eq!(wait.note(now + ERRORS_MAX * 5, Reached::Unready(String::new())), None);
        assert_eq!(wait.note(now + ERRORS_MAX * 6, broken()), None);
        assert_eq!(wait.clone().note(now + ERRORS_MAX * 7, Reached::Fully), Some(Ok(())));
        assert_eq!(wait.note(now + ERRORS_MAX * 7, broken()), Some(Err("it has waited 20 s for an answer".to_owned())));
    }
}
