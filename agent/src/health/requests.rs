//! Finds the routes whose requests mostly fail at this host's proxy. It does no I/O.
//!
//! A route fails until its tasks answer well again, or until it is removed. A lack of requests says nothing about it.

use shoal_common::assignment::RoutesAssignment;
use shoal_proxy::RouteCounts;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many requests are judged at least. The newest count, so a busy route that was mended is soon well again.
const REQUESTS_MIN: u64 = 10;
/// For how many rounds a request counts.
const ROUNDS: usize = 30;

#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The proxy's counters in each of the last rounds, the newest first.
    rounds: VecDeque<Vec<RouteCounts>>,
    /// By route and service.
    failing: BTreeMap<(String, String), Outage>,
}

#[derive(Debug, Default)]
struct Outage {
    /// The last counts in which most requests had failed.
    counts: Counts,
    /// Whether these are the counts of the newest requests.
    is_recent: bool,
    /// Whether the last round with good or failed answers had at least as many good ones.
    has_recovered: bool,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    requests: u64,
    failures: u64,
    good: u64,
}

impl Requests {
    /// `counts` is empty if the proxy has not answered.
    pub(crate) fn note(&mut self, counts: Vec<RouteCounts>) {
        let counts = if counts.is_empty() { self.rounds.front().cloned().unwrap_or_default() } else { counts };
        self.rounds.truncate(ROUNDS - 1);
        for now in &counts {
            let since = || self.rounds.iter().map_while(|round| Counts::since(round, now));
            let failed = since().find(|it| it.requests >= REQUESTS_MIN).filter(|it| it.failures * 2 > it.requests);
            let key = (now.route.clone(), now.service.clone());
            if let Some(counts) = failed {
                self.failing.entry(key.clone()).or_default().counts = counts;
            }
            let Some(outage) = self.failing.get_mut(&key) else { continue };
            let Counts { failures, good, .. } = since().next().unwrap_or_else(|| Counts::of(now));
            if good + failures > 0 {
                outage.has_recovered = good >= failures;
            }
            outage.is_recent = failed.is_some();
        }
        self.failing.retain(|_, outage| outage.is_recent || !outage.has_recovered);
        self.rounds.push_front(counts);
    }

    /// Forgets each route that this host's proxy no longer passes on to tasks. It could never get a good answer.
    pub(crate) fn retain<'a>(&mut self, proxied: impl Iterator<Item = &'a RoutesAssignment>) {
        if self.failing.is_empty() {
            return;
        }
        let mut kept = BTreeSet::new();
        for RoutesAssignment { service, routes } in proxied {
            let to_tasks = routes.iter().filter(|(route, _)| route.options.redirect.is_none());
            kept.extend(to_tasks.map(|(route, _)| (route.address(), service.to_string())));
        }
        self.failing.retain(|key, _| kept.contains(key));
    }

    /// The name of each failing route's service, and a sentence.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (&str, String)> {
        self.failing.iter().map(|((route, service), outage)| {
            let Counts { requests, failures, .. } = outage.counts;
            let why = match outage.is_recent {
                true => format!("{failures} of the last {requests} requests for {route} have failed"),
                false => format!(
                    "{failures} of {requests} requests for {route} have failed, and no recovery was seen since; if it \
                     works again, 'shoal trace URL' ends this finding"
                ),
            };
            (service.as_str(), why)
        })
    }
}

impl Counts {
    fn of(all: &RouteCounts) -> Self {
        Self { requests: all.classes.iter().sum(), failures: all.classes[4], good: all.good }
    }

    /// What a route's counters have gained since an earlier round. `None` if a new proxy has begun to count from zero.
    fn since(round: &[RouteCounts], now: &RouteCounts) -> Option<Self> {
        // A proxy lists its counters in this order.
        let at = round.binary_search_by(|it| (&it.route, &it.service).cmp(&(&now.route, &now.service)));
        let (before, now) = (at.map(|at| Self::of(&round[at])).unwrap_or_default(), Self::of(now));
        Some(Self {
            requests: now.requests.checked_sub(before.requests)?,
            failures: now.failures.checked_sub(before.failures)?,
            good: now.good.checked_sub(before.good)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Requests {
        /// Notes the proxy's totals: the good answers of tasks, its own redirects, and the failures.
        fn after(&mut self, good: u64, redirects: u64, bad: u64) -> String {
            let (route, service, classes) = ("a.test".to_owned(), "web".to_owned(), [0, good, redirects, 0, bad]);
            self.note(vec![RouteCounts { route, service, classes, good, buckets: Default::default(), micros: 0 }]);
            self.said()
        }

        fn said(&self) -> String {
            Vec::from_iter(self.failing().map(|(_, why)| why)).concat()
        }
    }

    /// The route has failed 12 times after 5 good answers, and has had no visitor for a long time.
    fn deserted() -> Requests {
        let mut requests = Requests::default();
        assert_eq!(requests.after(5, 0, 0), "");
        for _ in 0..ROUNDS * 3 {
            assert_ne!(requests.after(5, 0, 12), "");
        }
        requests
    }

    #[test]
    fn a_route_fails_while_most_of_its_newest_requests_do() {
        let mut requests = Requests::default();
        assert_eq!(requests.after(1000, 0, 0), "");
        assert_eq!(requests.after(1000, 0, 6), "");
        assert_eq!(requests.after(1001, 0, 12), "12 of the last 13 requests for a.test have failed");
        assert_eq!(requests.after(1020, 0, 12), "");
        assert_eq!(requests.after(0, 0, 2), "");
    }

    #[test]
    fn only_a_good_answer_ends_a_failure() {
        let mut requests = deserted();
        assert!(requests.said().starts_with("12 of 12 requests for a.test have failed, and no recovery"));
        assert_ne!(requests.after(5, 100, 12), "", "the proxy redirects to HTTPS without a task");
        assert_ne!(requests.after(6, 100, 14), "", "most answers still fail");
        assert_eq!(requests.after(7, 100, 14), "");
    }

    #[test]
    fn one_good_answer_among_recent_failures_counts_once_those_are_old() {
        let mut requests = Requests::default();
        requests.after(0, 0, 0);
        requests.after(0, 0, 12);
        assert_ne!(requests.after(1, 0, 12), "");
        for _ in 0..ROUNDS {
            requests.after(1, 0, 12);
        }
        assert_eq!(requests.said(), "");
    }

    #[test]
    fn a_failure_outlasts_a_silent_proxy_and_a_new_one() {
        let mut requests = deserted();
        requests.note(Vec::new());
        assert_ne!(requests.said(), "");
        assert_ne!(requests.after(5, 0, 12), "");
        assert_ne!(requests.after(0, 0, 0), "");
        assert_eq!(requests.after(1, 0, 0), "");
        assert_eq!(deserted().after(1, 0, 0), "", "the first answer of a new proxy counts");
    }

    #[test]
    fn a_failure_ends_with_its_route() {
        for (service, route, stays) in [
            ("web", "a.test:80", true),
            ("web", "b.test:80", false),
            ("api", "a.test:80", false),
            ("web", "host=a.test,redirect=b.test", false),
        ] {
            let (mut requests, routes) = (deserted(), vec![(route.parse().unwrap(), Vec::new())]);
            requests.retain([RoutesAssignment { service: service.parse().unwrap(), routes }].iter());
            assert_eq!(!requests.said().is_empty(), stays, "{service} {route}");
        }
    }
}
