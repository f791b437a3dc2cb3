//! Makes sequences of commands that both engines accept. They avoid the differences that `docs/networking.md` lists. The
//! model here predicts no answer.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::collections::{BTreeMap, BTreeSet};

const STEPS: usize = 24;
const NETWORKS: usize = 3;
const NAMES: [&str; 4] = ["ada", "bob", "cat", "dan"];
/// Only aliases have this name.
const SHARED: &str = "web";
const LINKED: &str = "friend";

pub(super) struct Step {
    pub(super) command: String,
    /// The containers that run afterwards.
    pub(super) askers: Vec<Asker>,
}

pub(super) struct Asker {
    pub(super) name: &'static str,
    pub(super) mark: String,
    pub(super) asks_for: Vec<&'static str>,
}

#[derive(Clone)]
struct Container {
    mark: usize,
    /// The name that it had at its start, while it runs.
    runs_as: Option<&'static str>,
    /// Each with its alias there.
    networks: BTreeMap<usize, Option<&'static str>>,
    linked: Option<&'static str>,
}

#[derive(Clone, Default)]
struct Model {
    networks: usize,
    containers: BTreeMap<&'static str, Container>,
}

pub(super) fn of(seed: u64) -> Vec<Step> {
    let (mut random, mut model, mut steps) = (StdRng::seed_from_u64(seed), Model::default(), Vec::new());
    while steps.len() < STEPS {
        let mut next = model.clone();
        if let Some(command) = next.change(&mut random, steps.len()).filter(|_| next.has_clear_names()) {
            model = next;
            steps.push(Step { command, askers: model.askers() });
        }
    }
    steps
}

impl Model {
    fn change(&mut self, random: &mut StdRng, mark: usize) -> Option<String> {
        let [name, other] = [NAMES.choose(random)?, NAMES.choose(random)?].map(|it| *it);
        let (network, kind) = (random.random_range(0..NETWORKS), random.random_range(0..14));
        let alias = *[None, Some(SHARED), Some(other)].choose(random)?;
        let flags = |alias_flag: &str, is_fixed: bool| {
            let ip = is_fixed.then(|| format!(" --ip 10.6{network}.0.{}", 100 + mark));
            String::from_iter(alias.map(|it| format!(" {alias_flag} {it}")).into_iter().chain(ip))
        };
        if network >= self.networks {
            let internal = if network == NETWORKS - 1 { " --internal" } else { "" };
            self.networks += 1;
            return (network < self.networks)
                .then(|| format!("network create --subnet 10.6{network}.0.0/24{internal} n{network}"));
        }
        let is_linked = |name| self.containers.values().any(|it| it.linked == Some(name));
        let (may_rename, is_there) = (!is_linked(name) && !self.containers.contains_key(other), |it: &Container| {
            it.networks.contains_key(&network)
        });
        let linked = Some(other).filter(|it| kind < 5 && self.containers.get(it).is_some_and(is_there));
        let Some(it) = self.containers.get_mut(name) else {
            self.containers
                .insert(name, Container { mark, runs_as: Some(name), networks: [(network, alias)].into(), linked });
            let link = linked.map(|it| format!(" --link {it}:{LINKED}")).unwrap_or_default();
            return Some(format!(
                "run -d --name {name} --network n{network}{}{link} --stop-signal KILL page sh -c 'echo m{mark} >/www/index.html; httpd -f -h /www'",
                flags("--network-alias", random.random()),
            ));
        };
        match kind {
            0..=2 => it.runs_as.take().map(|_| format!("stop {name}")),
            3..=5 => it.runs_as.replace(name).is_none().then(|| format!("start {name}")),
            6..=7 if may_rename => {
                let renamed = self.containers.remove(name)?;
                self.containers.insert(other, renamed);
                Some(format!("rename {name} {other}"))
            }
            8..=10 => {
                let command = format!("network connect{} n{network} {name}", flags("--alias", random.random()));
                it.networks.insert(network, alias).is_none().then_some(command)
            }
            11..=12 if it.networks.len() > 1 => {
                it.networks.remove(&network).map(|_| format!("network disconnect n{network} {name}"))
            }
            13 => self.containers.remove(name).map(|_| format!("rm -f {name}")),
            _ => None,
        }
    }

    fn running(&self) -> impl Iterator<Item = (&'static str, &Container)> {
        self.containers.iter().filter(|(_, it)| it.runs_as.is_some()).map(|(name, it)| (*name, it))
    }

    /// Each running owner of a name, with the network on which it is an alias.
    fn owners(&self, wanted: &str) -> Vec<(&Container, Option<usize>)> {
        let named = self.running().filter(|(name, _)| *name == wanted).map(|(_, it)| (it, None));
        let aliases = self.running().flat_map(|(_, it)| it.networks.iter().map(move |on| (it, on)));
        named
            .chain(aliases.filter(|(_, (_, alias))| **alias == Some(wanted)).map(|(it, (on, _))| (it, Some(*on))))
            .collect()
    }

    /// Whether each name has one running owner, or only aliases on one network.
    fn has_clear_names(&self) -> bool {
        NAMES
            .iter()
            .chain([&SHARED])
            .all(|name| BTreeSet::from_iter(self.owners(name).iter().map(|it| it.1)).len() <= 1)
    }

    fn askers(&self) -> Vec<Asker> {
        let asker = |(name, it): (&'static str, &Container)| {
            let is_near = |(owner, on): &(&Container, Option<usize>)| {
                let mut shared = owner.networks.keys().filter(|network| it.networks.contains_key(network));
                shared.any(|network| on.is_none_or(|on| on == *network))
            };
            // A renamed container keeps its old name as its hostname.
            let is_clear = |wanted: &&str| it.runs_as != Some(*wanted) || self.owners(wanted).iter().any(is_near);
            let asks_for = NAMES.into_iter().chain([SHARED, LINKED]).filter(is_clear).collect();
            Asker { name, mark: format!("m{}", it.mark), asks_for }
        };
        self.running().map(asker).collect()
    }
}
