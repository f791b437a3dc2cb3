//! Services that share one network through `network_mode: service:KEY`. Each such group is deployed as one service with sidecars.
//!
//! The members stay separate services until then, so that each gets its image and its files like any other.

mod fold;
#[cfg(test)]
mod tests;

use shoal_common::service::{RestartCondition, as_label};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Mode, Position, Service, Spanned,
    diagnostic::Report,
    tree::{Map, Node},
};
pub use fold::unfold;

pub(crate) const MODE: &str = "service:";
/// The most services in one group: a task's own container, and its sidecars.
const MAX_MEMBERS: usize = 17;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// In the order of their start. The first owns the network, and the last is the task's own container.
    pub members: Vec<Member>,
    pub at: Position,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub key: String,
    /// The name that it would have as a service of the cluster.
    pub name: String,
    /// The keys of the members that it waits for.
    after: Vec<String>,
}

type Services = BTreeMap<String, Spanned<Service>>;

/// The key of the service whose network this one names.
pub(crate) fn shared_by(service: &Node) -> Option<&str> {
    service.get("network_mode")?.as_text()?.strip_prefix(MODE)
}

/// The end of the chain of services that begins at `key`. A circle ends anywhere.
pub(crate) fn owner<'k>(key: &'k str, next: impl Fn(&str) -> Option<&'k str>) -> &'k str {
    std::iter::successors(Some(key), |key| next(key)).take(MAX_MEMBERS).last().unwrap_or(key)
}

pub(crate) fn check_profiles(services: &Map, report: &mut Report) {
    let profiles = |service: &Node| {
        let mut list = service.get("profiles").cloned();
        BTreeSet::from_iter(list.iter_mut().flat_map(Node::items).filter_map(|it| it.as_text().map(str::to_owned)))
    };
    for (key, service) in services {
        if let Some((name, other)) = shared_by(service).and_then(|name| services.get_key_value(name))
            && profiles(service) != profiles(other)
        {
            let problem = format!("{key} shares the network of {name}, but has other profiles");
            report.error(&service.at, problem, "they run as one service, so give them the same profiles");
        }
    }
}

impl Group {
    pub(crate) fn all(services: &Services, name: &dyn Fn(&str) -> String, report: &mut Report) -> Vec<Self> {
        let next = |key: &str| services.get(key)?.network_mode.as_ref()?.strip_prefix(MODE);
        let mut sharers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (key, mode) in services.iter().filter_map(|(key, it)| Some((key, it.network_mode.as_ref()?))) {
            let owner = owner(key, next);
            if !services.contains_key(owner) {
                report.error(&mode.at, format!("there is no service {owner}"), "expected a service of this project");
            } else if next(owner).is_some() {
                report.error(&mode.at, format!("no service owns the network of {key}"), "this key is part of a cycle");
            } else {
                refuse_own_network(key, &services[key], owner, report);
                sharers.entry(owner).or_default().push(key);
            }
        }
        let groups =
            Vec::from_iter(sharers.into_iter().map(|(owner, keys)| Self::of(owner, keys, services, name, report)));
        groups.iter().for_each(|group| group.refuse_waits_through_others(services, &groups, report));
        groups
    }

    fn of(
        owner: &str,
        mut keys: Vec<&str>,
        services: &Services,
        name: &dyn Fn(&str) -> String,
        report: &mut Report,
    ) -> Self {
        let at = services[keys[0]].network_mode.as_ref().map_or(&services[owner].at, |it| &it.at).clone();
        if keys.len() >= MAX_MEMBERS {
            report.error(
                &at,
                format!("{} services share the network of {owner}", keys.len()),
                format!("the limit is {}", MAX_MEMBERS - 1),
            );
            keys.truncate(MAX_MEMBERS);
        }
        for key in keys
            .iter()
            .chain([&owner])
            .filter(|key| matches!(services[**key].deploy.mode.value, Mode::ReplicatedJob | Mode::GlobalJob))
        {
            let advice = "the services of one network start and end together; give it a network of its own";
            report.error(&services[*key].at, format!("{key} is a job, and shares a network"), advice);
        }
        if let Some((key, dependency)) = services[owner].depends_on.iter().find(|(key, _)| keys.contains(&key.as_str()))
        {
            report.error(
                &dependency.at,
                format!("{owner} cannot wait for {key}"),
                "it has the network, so it starts first",
            );
        }
        // The task ends with its own container, so that should be a program that goes on.
        let goes_on = |key: &&str| {
            let service = &services[*key];
            let condition =
                service.deploy.restart_policy.as_ref().and_then(|it| it.condition).unwrap_or(RestartCondition::Any);
            (condition == RestartCondition::Any, condition != RestartCondition::None, service.healthcheck.is_some())
        };
        keys.reverse();
        keys.sort_by_key(goes_on);
        let all = keys.clone();
        let after = |key: &str| {
            Vec::from_iter(services[key].depends_on.keys().filter(|on| all.contains(&on.as_str())).cloned())
        };
        let mut members = vec![Member { key: owner.to_owned(), name: name(owner), after: Vec::new() }];
        // A circle of dependencies has been refused.
        while let Some(ready) = keys.iter().position(|key| after(key).iter().all(|on| !keys.contains(&on.as_str()))) {
            let key = keys.remove(ready);
            members.push(Member {
                key: key.to_owned(),
                name: name(key),
                after: [vec![owner.to_owned()], after(key)].concat(),
            });
        }
        Self { members, at }
    }

    /// A group starts as a whole, so none of it can wait for a service that waits for another part of it.
    fn refuse_waits_through_others(&self, services: &Services, groups: &[Self], report: &mut Report) {
        let has = |group: &Self, key: &str| group.members.iter().any(|it| it.key == key);
        let awaited =
            |key: &str| Vec::from_iter(services.get(key).into_iter().flat_map(|it| it.depends_on.keys().cloned()));
        let mut open =
            Vec::from_iter(self.members.iter().flat_map(|it| awaited(&it.key)).filter(|key| !has(self, key)));
        let mut seen = BTreeSet::new();
        while let Some(key) = open.pop() {
            if let Some(member) = awaited(&key).into_iter().find(|on| has(self, on)) {
                let problem = format!(
                    "{key} waits for {member}, and a service of the network of {} waits for {key}",
                    self.owner().key
                );
                return report.error(
                    &self.at,
                    problem,
                    "those services start together; remove one of these dependencies",
                );
            }
            if seen.insert(key.clone()) {
                open.extend(awaited(&key));
                open.extend(
                    groups.iter().filter(|it| has(it, &key)).flat_map(|it| &it.members).map(|it| it.key.clone()),
                );
            }
        }
    }

    pub fn owner(&self) -> &Member {
        &self.members[0]
    }

    /// The member whose name the group's service has.
    pub fn main(&self) -> &Member {
        &self.members[self.members.len() - 1]
    }

    /// The names that lead to the group, besides that of its service.
    pub(crate) fn aliases(&self) -> impl Iterator<Item = String> {
        let others = self.members.iter().filter(|it| *it != self.main()).map(|it| it.name.clone());
        self.members.iter().map(|it| it.key.to_lowercase()).chain(others)
    }

    /// The group that has a member with this name.
    pub fn with<'g>(groups: &'g [Self], name: &str) -> Option<&'g Self> {
        groups.iter().find(|group| group.members.iter().any(|it| it.name == name))
    }

    /// The service of the cluster that runs the file's service with this name.
    pub fn service_of<'g>(groups: &'g [Self], name: &'g str) -> &'g str {
        Self::with(groups, name).map_or(name, |group| &group.main().name)
    }
}

impl Member {
    /// Its name among the sidecars of a task.
    pub fn sidecar(&self) -> String {
        as_label(&self.key)
    }
}

/// Docker refuses these keys too.
fn refuse_own_network(key: &str, service: &Spanned<Service>, owner: &str, report: &mut Report) {
    let has_dns = !(service.dns.is_empty() && service.dns_search.is_empty() && service.dns_opt.is_empty());
    let given = [
        ("networks", !service.networks.is_empty()),
        ("ports", !service.ports.is_empty()),
        ("hostname", service.hostname.is_some()),
        ("dns", has_dns),
        ("extra_hosts", !service.extra_hosts.is_empty()),
        ("mac_address", service.mac_address.is_some()),
        ("endpoint_mode", service.deploy.endpoint_mode.is_some()),
    ];
    for (name, _) in given.into_iter().filter(|(_, is_given)| *is_given) {
        report.error(
            &service.at,
            format!("{key} has `{name}`, but shares the network of {owner}"),
            format!("move that key to {owner}"),
        );
    }
}
