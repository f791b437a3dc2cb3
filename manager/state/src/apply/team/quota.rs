//! Quotas. They count what a stack's specs ask for, and not what runs, so a deploy is refused at once.

use shoal_common::{
    Invalid,
    container::{Kind, Wanted},
    quota::{Quota, Resource},
    service::{Mode, Resources},
    user::Stacks,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    reply::{Outcome, Rejection, Reply},
    rights::Object,
    state::{Container, Network, Service, State},
    table::sides,
};

/// How many quotas a cluster may have.
const MAX_QUOTAS: usize = 10_000;

/// What a service, a standalone container or a network counts for.
struct Demand<'a> {
    object: Object<'a>,
    /// How many tasks or containers it has.
    copies: u64,
    /// The resources of each container of one copy.
    containers: Vec<Resources>,
    is_network: bool,
}

impl<'a> Demand<'a> {
    /// A global service counts one task for every host, whatever its constraints are.
    fn of_service(state: &State, service: &'a Service) -> Self {
        let copies = match service.spec.mode {
            Mode::Replicated { replicas } => replicas.into(),
            Mode::Global => state.nodes.len() as u64,
        };
        let containers = service.spec.sidecars.iter().map(|it| it.resources).chain([service.spec.resources]).collect();
        Self { object: service.into(), copies, containers, is_network: false }
    }

    /// A container that was stopped, or has ended, counts again when it is started.
    fn of_container(container: &'a Container) -> Self {
        let counts = matches!(container.wanted, Wanted::Created | Wanted::Running) && container.spec.kind != Kind::Pod;
        let object = Object::Named(container.spec.name.as_str());
        Self { object, copies: counts.into(), containers: vec![container.spec.resources], is_network: false }
    }

    fn of_network(network: &'a Network) -> Self {
        Self { object: Object::Network(network), copies: 0, containers: Vec::new(), is_network: true }
    }

    /// The limit and the reservation of each container.
    fn bounds(&self, resource: Resource) -> impl Iterator<Item = (u64, u64)> {
        self.containers.iter().filter_map(move |Resources { limits, reservations, pids_limit: _ }| match resource {
            Resource::Memory => Some((limits.memory_bytes, reservations.memory_bytes)),
            Resource::Cpus => Some((limits.nano_cpus, reservations.nano_cpus)),
            Resource::Tasks | Resource::Networks => None,
        })
    }

    fn amount(&self, resource: Resource) -> u64 {
        match resource {
            Resource::Tasks => self.copies,
            Resource::Networks => self.is_network.into(),
            Resource::Memory | Resource::Cpus => {
                let each = self.bounds(resource).map(|(limit, reserved)| limit.max(reserved));
                each.fold(0, u64::saturating_add).saturating_mul(self.copies)
            }
        }
    }

    /// How many containers may take any amount.
    fn unlimited(&self, resource: Resource) -> u64 {
        self.copies * self.bounds(resource).filter(|(limit, _)| *limit == 0).count() as u64
    }
}

impl State {
    pub(in crate::apply) fn set_quota(&mut self, stacks: &Stacks, limits: &BTreeMap<Resource, Option<u64>>) -> Outcome {
        let mut quota = self.quotas.remove(stacks).unwrap_or_default();
        quota.retain(|resource, _| !limits.contains_key(resource));
        quota.extend(limits.iter().filter_map(|(resource, most)| Some((*resource, (*most)?))));
        if !quota.is_empty() {
            self.quotas.insert(stacks.clone(), quota);
        }
        if self.quotas.len() > MAX_QUOTAS {
            return Err(Invalid::because("stack", stacks, format!("a cluster has at most {MAX_QUOTAS} quotas")).into());
        }
        Ok(Reply::Done)
    }

    /// How much of each resource these stacks have together.
    pub fn usage(&self, stacks: &Stacks) -> Quota {
        let services = self.services.values().map(|service| Demand::of_service(self, service));
        let containers = self.containers.values().map(|container| Demand::of_container(container));
        // A network that has left its stack is about to be removed.
        let networks = self.networks.values().filter(|it| !it.spec.driver.is_default_bridge());
        let networks = networks.filter(|it| !self.leaving.contains(&it.id)).map(Demand::of_network);
        let mut usage: Quota = Resource::ALL.map(|resource| (resource, 0)).into();
        for demand in services.chain(containers).chain(networks).filter(|it| self.is_among(it.object, stacks)) {
            usage.iter_mut().for_each(|(resource, sum)| *sum = sum.saturating_add(demand.amount(*resource)));
        }
        usage
    }

    fn is_among(&self, object: Object<'_>, stacks: &Stacks) -> bool {
        self.stacks_of(object).into_iter().any(|stack| stacks.contain(stack))
    }

    /// Refuses a change that takes a stack beyond a quota. A stack that is beyond it already may stay there, or shrink.
    pub(in crate::apply) fn check_quotas(&self, before: &State) -> Result<(), Rejection> {
        if self.quotas.is_empty() {
            return Ok(());
        }
        let services = before.services.diff(&self.services);
        let services = services.map(|row| sides(&row).map(|it| it.map(|it| Demand::of_service(self, it))));
        let containers = before.containers.diff(&self.containers);
        let containers = containers.map(|row| sides(&row).map(|it| it.map(|it| Demand::of_container(it))));
        let networks = before.networks.diff(&self.networks).map(|row| sides(&row).map(|it| it.map(Demand::of_network)));
        let mut grown = BTreeSet::new();
        for [old, new] in services.chain(containers).chain(networks) {
            let Some(new) = new else { continue };
            let own = self.stacks_of(new.object);
            for (stacks, quota) in self.quotas.iter().filter(|(stacks, _)| own.iter().any(|it| stacks.contain(it))) {
                // A container that is renamed may come from another stack.
                let old = old.as_ref().filter(|old| before.is_among(old.object, stacks));
                for resource in quota.keys().copied() {
                    if new.unlimited(resource) > old.map_or(0, |old| old.unlimited(resource)) {
                        return Err(without_limit(new.object, stacks, resource).into());
                    }
                    if new.amount(resource) > old.map_or(0, |old| old.amount(resource)) {
                        grown.insert(stacks);
                    }
                }
            }
        }
        grown.into_iter().try_for_each(|stacks| self.check_quota(before, stacks))
    }

    fn check_quota(&self, before: &State, stacks: &Stacks) -> Result<(), Rejection> {
        let (has, needs) = (before.usage(stacks), self.usage(stacks));
        match self.quotas[stacks].iter().find(|(resource, most)| needs[resource] > has[resource].max(**most)) {
            Some((resource, most)) => Err(Rejection::OverQuota {
                stacks: stacks.to_string(),
                resource: resource.to_string(),
                has: resource.figure(has[resource]).into(),
                needs: resource.figure(needs[resource]).into(),
                most: resource.figure(*most).into(),
            }),
            None => Ok(()),
        }
    }
}

fn without_limit(object: Object<'_>, stacks: &Stacks, resource: Resource) -> Invalid {
    let flags = if resource == Resource::Cpus { "--limit-cpu or --cpus" } else { "--limit-memory or --memory" };
    let reason = format!(
        "stack {stacks} has a quota of {resource}, so each of its containers needs a limit: set \
         deploy.resources.limits.{resource} in a stack file, or give {flags}"
    );
    Invalid::because(format!("limit of {resource} of {}", object.name().unwrap_or_default()), "none", reason)
}
