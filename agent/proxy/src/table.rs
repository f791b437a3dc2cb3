//! The routes as requests use them: finds a request's route, and chooses its task.

use hyper::Uri;
use ipnet::IpNet;
use shoal_common::route::{Guard, HostName, Options, is_below};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, SocketAddr},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use crate::{
    activity::{millis, now_ms},
    config::{self, Backend, Config},
    meter::{Meter, RedirectLoop, RouteCounts},
    sample::{Sample, Tally},
    sticky::Affinity,
    task::Task,
};

/// How long the requests at a task may delay its end. The managers wait 3 s for a host.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(2500);

/// How long a service is sampled after the last call for it.
const SAMPLED_FOR: Duration = Duration::from_secs(8);

type TaskKey = (String, SocketAddr, bool);

#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) cluster: String,
    pub(crate) thumbprint: Option<String>,
    trusted: Vec<IpNet>,
    proxy_protocol: bool,
    sites: HashMap<HostName, Site>,
    /// Each task, and since when it has not served. It keeps its connections and its load from one table to the next.
    tasks: HashMap<TaskKey, (Arc<Task>, Option<u64>)>,
    meters: BTreeMap<(String, String), Arc<Meter>>,
}

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) is_ordered: bool,
    pub(crate) redirects: bool,
    pub(crate) has_guards: bool,
    /// The longest path comes first.
    pub(crate) routes: Vec<Route>,
}

#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) path: String,
    /// Those of its first share. `None` if they are the default.
    pub(crate) options: Option<Arc<Options>>,
    /// Those of all its shares.
    pub(crate) guards: Vec<Arc<Guard>>,
    /// Since when no task has served.
    pub(crate) empty_since_ms: Option<u64>,
    checks: Vec<String>,
    /// There is at least one. Those without a weight come first.
    shares: Vec<Share>,
}

#[derive(Debug)]
pub(crate) struct Share {
    pub(crate) meter: Arc<Meter>,
    pub(crate) strips: bool,
    /// In thousandths of a percent.
    weight: u32,
    serving: Vec<Arc<Task>>,
    /// The id of its sample, and one tally for each task of `serving`.
    sample: (u64, Vec<Arc<Tally>>),
}

impl Table {
    /// The table that follows `before`. It tells the tasks that are no longer in it.
    pub(crate) fn after(before: &Table, config: Config, workers: usize) -> Self {
        let Config { cluster, thumbprint, trusted, proxy_protocol, sites } = config;
        let mut table = Self { cluster, thumbprint, trusted, proxy_protocol, ..Self::default() };
        for (host, config::Site { is_ordered, redirects, mut shares }) in sites {
            shares.sort_by(|a, b| {
                (Reverse(a.path.len()), &a.path, a.weight).cmp(&(Reverse(b.path.len()), &b.path, b.weight))
            });
            let routes = shares.chunk_by(|a, b| a.path == b.path).map(|same| table.route(before, &host, same, workers));
            let routes = Vec::from_iter(routes);
            let has_guards = routes.iter().any(|route| !route.guards.is_empty());
            table.sites.insert(host, Site { is_ordered, redirects, has_guards, routes });
        }
        let gone = before.tasks.iter().filter(|(key, _)| !table.tasks.contains_key(*key));
        gone.for_each(|(_, (task, _))| task.gone.cancel());
        table
    }

    fn route(&mut self, before: &Table, host: &HostName, same: &[config::Share], workers: usize) -> Route {
        let path = same[0].path.clone();
        let taken: u32 = same.iter().filter_map(|share| share.weight).map(u32::from).sum();
        let unweighted = u32::try_from(same.iter().filter(|share| share.weight.is_none()).count()).unwrap_or(1).max(1);
        let shares = same.iter().map(|share| {
            let key = (format!("{host}{path}"), share.service.clone());
            let meter =
                before.meters.get(&key).cloned().unwrap_or_else(|| Meter::new(key.0.clone(), key.1.clone()).into());
            self.meters.insert(key, Arc::clone(&meter));
            // With nothing left over, a service without a weight still takes over when the others have no task.
            let rest = (100_u32.saturating_sub(taken) * 1000 / unweighted).max(1);
            let serving =
                Vec::from_iter(share.backends.iter().filter_map(|backend| self.task(before, backend, workers)));
            // A sample goes on while its tasks are the same, whatever happens to other routes.
            let is_same = |old: &&Share| {
                Arc::ptr_eq(&old.meter, &meter)
                    && old.serving.iter().map(Arc::as_ptr).eq(serving.iter().map(Arc::as_ptr))
            };
            let had = before
                .sites
                .get(host)
                .into_iter()
                .flat_map(|site| &site.routes)
                .flat_map(|it| &it.shares)
                .find(is_same);
            let new = || (rand::random(), serving.iter().map(|_| Arc::default()).collect());
            let sample = had.map_or_else(new, |old| old.sample.clone());
            let weight = share.weight.map_or(rest, |percent| u32::from(percent) * 1000);
            Share { meter, strips: share.options.strips, weight, serving, sample }
        });
        let shares = Vec::from_iter(shares);
        let old = before.sites.get(host).and_then(|site| site.routes.iter().find(|old| old.path == path));
        let is_empty = shares.iter().all(|share| share.serving.is_empty());
        let guards = BTreeSet::from_iter(same.iter().map(|share| &share.options.guard).filter(|it| !it.is_open()));
        Route {
            options: Some(&same[0].options).filter(|it| **it != Options::default()).cloned().map(Arc::new),
            guards: guards.into_iter().cloned().map(Arc::new).collect(),
            empty_since_ms: is_empty.then(|| old.and_then(|old| old.empty_since_ms).unwrap_or_else(now_ms)),
            checks: same.iter().filter_map(|share| share.check.clone()).collect(),
            path,
            shares,
        }
    }

    /// Adds a task, and returns it if it serves.
    fn task(&mut self, before: &Table, backend: &Backend, workers: usize) -> Option<Arc<Task>> {
        let (task, _) =
            self.tasks.entry((backend.name.clone(), backend.addr, backend.is_h2c)).or_insert_with_key(|key| {
                let (task, left) =
                    before.tasks.get(key).cloned().unwrap_or_else(|| (Task::new(backend, workers).into(), None));
                (task, (!backend.serves).then(|| left.unwrap_or_else(now_ms)))
            });
        backend.serves.then(|| Arc::clone(task))
    }

    pub(crate) fn trusts(&self, peer: IpAddr) -> bool {
        self.trusted.iter().any(|net| net.contains(&peer))
    }

    pub(crate) fn reads_preamble_of(&self, peer: IpAddr) -> bool {
        self.proxy_protocol && self.trusts(peer)
    }

    pub(crate) fn has_site(&self, name: &str) -> bool {
        self.sites.contains_key(name)
    }

    /// A name that has a site of its own never falls to a wildcard, whatever its paths are.
    pub(crate) fn site(&self, name: &str) -> Option<&Site> {
        self.sites.get(name).or_else(|| self.sites.get(HostName::wildcard_of(name)?.as_str()))
    }

    pub(crate) fn redirect_loops(&self) -> Vec<RedirectLoop> {
        self.meters.values().filter_map(|meter| meter.redirect_loop()).collect()
    }

    pub(crate) fn is_draining(&self) -> bool {
        let is_recent = |left: u64| now_ms() < left + millis(DRAIN_TIMEOUT);
        self.tasks.values().any(|(task, left)| task.load() > 0 && left.is_some_and(is_recent))
    }

    pub(crate) fn counts(&self) -> Vec<RouteCounts> {
        self.meters.values().map(|meter| meter.counts()).collect()
    }

    /// Begins or prolongs the sampling of a service, and returns what has been counted in this table.
    pub(crate) fn sample(&self, service: &str) -> Vec<Sample> {
        let shares = self.sites.values().flat_map(|site| &site.routes).flat_map(|route| &route.shares);
        let sample = |Share { meter, serving, sample: (id, tallies), .. }: &Share| {
            meter.sampled_until_ms.store(now_ms() + millis(SAMPLED_FOR), Relaxed);
            Sample {
                id: *id,
                tasks: serving.iter().zip(tallies).map(|(task, tally)| tally.answers(task.addr)).collect(),
            }
        };
        shares.filter(|share| share.meter.service == service).map(sample).collect()
    }
}

impl Site {
    pub(crate) fn route(&self, path: &[u8]) -> Option<&Route> {
        self.routes.iter().find(|route| is_below(path, &route.path))
    }
}

impl Route {
    /// The meter for requests that reach no task.
    pub(crate) fn meter(&self) -> &Arc<Meter> {
        &self.shares[0].meter
    }

    pub(crate) fn is_checked_at(&self, uri: &Uri) -> bool {
        uri.path_and_query().is_some_and(|target| self.checks.iter().any(|check| check == target.as_str()))
    }

    pub(crate) fn strips(&self) -> bool {
        self.shares.iter().any(|share| share.strips)
    }

    /// Whether small bodies are collected. A task of h2c does not wait for one client while others need it.
    pub(crate) fn collects(&self) -> bool {
        !self.options.as_ref().is_some_and(|options| options.is_unbuffered) && !self.has_h2c()
    }

    pub(crate) fn has_h2c(&self) -> bool {
        self.shares.iter().filter_map(|share| share.serving.first()).any(|task| task.is_h2c)
    }

    /// Where the answer of a chosen task is counted. `None` unless its service is sampled.
    pub(crate) fn tally(&self, task: &Arc<Task>) -> Option<Arc<Tally>> {
        let sampled = self.shares.iter().filter(|share| share.meter.is_sampled());
        let mut tallies = sampled.flat_map(|share| share.serving.iter().zip(&share.sample.1));
        tallies.find(|(other, _)| Arc::ptr_eq(other, task)).map(|(_, tally)| Arc::clone(tally))
    }

    /// Chooses a service by the weights, and then the less busy of two of its tasks. Only `is_usable` tasks count.
    pub(crate) fn choose(&self, chance: [u32; 3], is_usable: impl Fn(&Task) -> bool) -> Option<(&Share, &Arc<Task>)> {
        let share = self.share(chance[0], &is_usable)?;
        let (tasks, count) = (&share.serving, share.serving.len());
        let first = chance[1] as usize % count;
        let step = if share.meter.is_sampled() { 0 } else { 1 + chance[2] as usize % (count - 1).max(1) };
        let second = (first + step) % count;
        let from = |start: usize| tasks[start..].iter().chain(&tasks[..start]).find(|task| is_usable(task));
        [from(first)?, from(second)?].into_iter().min_by_key(|task| task.load()).map(|task| (share, task))
    }

    /// Chooses the task of a sticky route's visitor.
    pub(crate) fn choose_for(
        &self,
        visitor: &Affinity,
        is_usable: &dyn Fn(&Task) -> bool,
    ) -> Option<(&Share, &Arc<Task>)> {
        let shares = self.shares.iter().filter(|share| share.weight > 0);
        let mut all = shares.flat_map(|share| share.serving.iter().map(move |task| (share, task)));
        all.find(|(_, task)| visitor.names(task.id) && is_usable(task)).or_else(|| {
            let share = self.share(visitor.chance(), &is_usable)?;
            let usable = share.serving.iter().filter(|task| is_usable(task));
            usable.max_by_key(|task| visitor.score(task.id)).map(|task| (share, task))
        })
    }

    fn share(&self, chance: u32, is_usable: &impl Fn(&Task) -> bool) -> Option<&Share> {
        let able = || self.shares.iter().filter(|share| share.serving.iter().any(|task| is_usable(task)));
        let mut point = chance.checked_rem(able().map(|share| share.weight).sum())?;
        able().find(|share| point.checked_sub(share.weight).map(|rest| point = rest).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::Lease;
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    /// Each share has a path, a service, a weight, and its tasks: `+` serves, `-` is ending.
    fn config(shares: &[(&str, &str, Option<u8>, &str)]) -> Config {
        let shares = shares.iter().map(|(path, service, weight, tasks)| {
            let backends = tasks.chars().zip(1_u16..).map(|(sign, n)| Backend {
                name: format!("{service}.{n}"),
                id: n.into(),
                addr: ([127, 0, 0, 1], n).into(),
                is_h2c: false,
                serves: sign == '+',
            });
            config::Share {
                path: (*path).into(),
                service: (*service).into(),
                weight: *weight,
                backends: backends.collect(),
                ..Default::default()
            }
        });
        let site = config::Site { shares: shares.collect(), ..Default::default() };
        Config { sites: [("a".parse().unwrap(), site)].into(), ..Config::default() }
    }

    fn percentages(table: &Table, is_usable: impl Fn(&Task) -> bool) -> Vec<(String, u32)> {
        let (route, mut dice) = (table.site("a").unwrap().route(b"/").unwrap(), StdRng::seed_from_u64(1));
        let mut counts: BTreeMap<String, u32> = BTreeMap::new();
        for (_, task) in (0..100_000).filter_map(|_| route.choose(dice.random(), &is_usable)) {
            *counts.entry(task.name.clone()).or_default() += 1;
        }
        counts.into_iter().map(|(name, count)| (name, (count + 500) / 1000)).filter(|(_, share)| *share > 0).collect()
    }

    #[test]
    fn a_sample_outlives_changes_of_other_routes() {
        let first = Table::after(&Table::default(), config(&[("", "a", None, "++")]), 1);
        let second = Table::after(&first, config(&[("", "a", None, "++"), ("/b", "b", None, "+")]), 1);
        let third = Table::after(&second, config(&[("", "a", None, "+++")]), 1);
        let [first, second, third] = [first, second, third].map(|table| table.sample("a")[0].id);
        assert!(first == second && second != third);
    }

    #[test]
    fn the_longest_path_of_whole_segments_wins() {
        let table = Table::after(
            &Table::default(),
            config(&[("/api", "b", None, ""), ("", "a", None, ""), ("/api/v2", "c", None, "")]),
            1,
        );
        let service = |path: &str| table.site("a").unwrap().route(path.as_bytes()).unwrap().meter().service.clone();
        assert_eq!(
            ["/", "/apis", "/api", "/api/", "/api/v2x", "/api/v2/x"].map(service),
            ["a", "a", "b", "b", "b", "c"]
        );
    }

    #[test]
    fn weights_are_shares_among_the_services_that_have_a_task() {
        let shares = |main, canary, weight| {
            let table = Table::after(
                &Table::default(),
                config(&[("", "new", Some(weight), canary), ("", "old", None, main)]),
                1,
            );
            Vec::from_iter(percentages(&table, |_| true).iter().map(|(name, share)| format!("{name}={share}")))
                .join(" ")
        };
        assert_eq!(shares("++-", "+", 10), "new.1=10 old.1=45 old.2=45");
        assert_eq!(shares("+", "-", 10), "old.1=100");
        assert_eq!(shares("", "+", 10), "new.1=100");
        assert_eq!(shares("+", "+", 100), "new.1=100");
        assert_eq!(shares("+", "", 100), "old.1=100");
        assert_eq!(shares("", "+", 0), "");
    }

    #[test]
    fn a_busy_task_gets_its_equal_share_while_its_service_is_sampled() {
        let table = Table::after(&Table::default(), config(&[("", "a", None, "++")]), 1);
        let route = table.site("a").unwrap().route(b"/").unwrap();
        let (_, busy) = route.choose([0; 3], |_| true).unwrap();
        let _lease = Lease::new(Arc::clone(busy), 0);
        assert!(route.tally(busy).is_none());
        route.meter().sampled_until_ms.store(u64::MAX, Relaxed);
        assert_eq!(percentages(&table, |_| true), [("a.1".to_owned(), 50), ("a.2".to_owned(), 50)]);
        route.tally(busy).unwrap().count(true);
        assert_eq!(Vec::from_iter(table.sample("a")[0].tasks.iter().map(|it| it.failures)), [1, 0]);
    }

    #[test]
    fn a_task_keeps_its_load_over_tables_and_drains() {
        let first = Table::after(&Table::default(), config(&[("", "a", None, "++")]), 1);
        let (_, busy) = first.site("a").unwrap().route(b"/").unwrap().choose([0; 3], |_| true).unwrap();
        let lease = Lease::new(Arc::clone(busy), 0);
        let second = Table::after(&first, config(&[("", "a", None, "++")]), 1);
        assert_eq!(percentages(&second, |_| true), [("a.2".to_owned(), 100)]);
        assert_eq!(percentages(&second, |task| task.name == "a.1"), [("a.1".to_owned(), 100)]);
        let third = Table::after(&second, config(&[("", "a", None, "-+")]), 1);
        assert!(!second.is_draining() && third.is_draining() && !busy.gone.is_cancelled());
        drop(lease);
        assert!(!third.is_draining());
        Table::after(&third, Config::default(), 1);
        assert!(busy.gone.is_cancelled());
    }
}
