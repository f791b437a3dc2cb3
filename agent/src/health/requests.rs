//! Finds the routes whose requests mostly fail at this host's proxy. It does no I/O.

use shoal_proxy::RouteCounts;
use std::collections::VecDeque;

/// How many requests are judged at least. The newest count, so a busy route that was mended is soon well again.
const REQUESTS_MIN: u64 = 10;
/// For how many rounds a request counts.
const ROUNDS: usize = 30;

/// The proxy's counters in each of the last rounds, the newest first.
#[derive(Debug, Default)]
pub(crate) struct Requests(VecDeque<Vec<RouteCounts>>);

impl Requests {
    pub(crate) fn note(&mut self, counts: Vec<RouteCounts>) {
        self.0.push_front(counts);
        self.0.truncate(ROUNDS);
    }

    /// The name of each failing route's service, and a sentence.
    pub(crate) fn failing(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.front().into_iter().flatten().filter_map(|now| {
            let total = |counts: &RouteCounts| counts.classes.iter().sum::<u64>();
            let since = |round: &Vec<RouteCounts>| {
                // A proxy lists its counters in this order.
                let at = round.binary_search_by(|it| (&it.route, &it.service).cmp(&(&now.route, &now.service)));
                let (requests, failures) = at.map_or((0, 0), |at| (total(&round[at]), round[at].classes[4]));
                // A new proxy counts from zero.
                Some((total(now).checked_sub(requests)?, now.classes[4].checked_sub(failures)?))
            };
            let (requests, failures) =
                self.0.iter().map_while(since).find(|(requests, _)| *requests >= REQUESTS_MIN)?;
            let why = || format!("{failures} of the last {requests} requests for {} have failed", now.route);
            (failures * 2 > requests).then(|| (now.service.as_str(), why()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_route_fails_while_most_of_its_newest_requests_do() {
        let mut requests = Requests::default();
        let mut after = |good, bad| {
            let (route, service, classes) = ("a.test".to_owned(), "web".to_owned(), [0, good, 0, 0, bad]);
            requests.note(vec![RouteCounts { route, service, classes, buckets: Default::default(), micros: 0 }]);
            Vec::from_iter(requests.failing().map(|(_, why)| why)).concat()
        };
        assert_eq!(after(1000, 0), "");
        assert_eq!(after(1000, 6), "");
        assert_eq!(after(1001, 12), "12 of the last 13 requests for a.test have failed");
        assert_eq!(after(1020, 12), "");
        assert_eq!(after(0, 2), "");
    }
}
