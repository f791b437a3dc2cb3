//! The names of one network: its part of the assignment, with indexes.
//!
//! A changed endpoint changes only its own rows of the indexes, and the records of a name are assembled for each query.
//! Some tasks get their DNS records before they are healthy. They count as serving here, but not behind a VIP.

use hickory_proto::rr::Name;
use imbl::OrdMap;
use ipnet::IpNet;
use shoal_common::{
    ServiceId, WorkloadId,
    assignment::{EndpointAssignment, Endpoints, MapDelta, NetworkAssignment, NetworkKind, ServiceAssignment},
    owner::Owner,
    service::EndpointMode,
    task::default_hostname,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, OnceLock},
};

use crate::{
    instance::{Instance, port},
    labels::Labels,
};

mod slots;
mod statics;
mod tasks;

use statics::Statics;
pub(crate) use tasks::Task;

pub(crate) type Services = BTreeMap<ServiceId, Arc<ServiceAssignment>>;

/// The names of one network. Its maps share unchanged rows with earlier versions, except for the map of services.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) name: Box<[u8]>,
    pub(crate) subnets: Vec<IpNet>,
    /// Whether names lead only to IPv4 addresses.
    ipv6_is_outgoing: bool,
    /// Whether each team finds only its own containers here, as on a host's default bridge.
    separates_teams: bool,
    endpoints: Endpoints,
    services: Services,
    /// The owners of each name. The key is [`Labels::key`], without the network's name.
    names: OrdMap<Arc<[u8]>, Arc<[NameOwner]>>,
    /// The serving endpoints of each service.
    instances: OrdMap<(ServiceId, WorkloadId), Arc<Instance>>,
    pointers: OrdMap<IpAddr, Name>,
    statics: Arc<Statics>,
    /// The hosts of the endpoints, computed on first use.
    hosts: OnceLock<BTreeSet<IpAddr>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NameOwner {
    precedence: Precedence,
    of: OwnerId,
    /// Whether a user has chosen a name with dots, which may be a public one.
    is_dotted: bool,
}

/// Whose name an answer is. Of all networks of the asker, the first kind answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// The name is of the asker's own stack, or it is root's and the asker is in no stack.
    #[default]
    Own,
    Roots,
    OtherTeams,
}

/// The kind of a name. The highest kind takes precedence, and names of the same kind are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Alias,
    Task,
    Service,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnerId {
    Endpoint(WorkloadId),
    Service(ServiceId),
    /// All serving endpoints of a service, in either mode: `tasks.web`.
    Tasks(ServiceId),
}

/// What one name stands for on one network.
#[derive(Debug, Clone, Default)]
pub(crate) struct Entry<'z> {
    pub(crate) v4: Vec<Ipv4Addr>,
    pub(crate) v6: Vec<Ipv6Addr>,
    /// Services with this name.
    pub(crate) offers: Vec<Offer<'z>>,
    pub(crate) rank: Rank,
    /// The stack whose name it is.
    pub(crate) stack: Option<&'z shoal_common::Name>,
    pub(crate) presence: Presence,
}

/// What is behind a name. Within one stack, the first kind answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Presence {
    #[default]
    Running,
    /// An endpoint on a silent host. It may still run, so it answers if nothing else does.
    Silent,
    /// A service or a task that does not serve. It keeps its name, because a program may resolve that only at its start.
    Idle,
    /// A standalone container that does not run. It only keeps other stacks from the name.
    Stopped,
}

/// A service with named ports, and the endpoints that serve them.
#[derive(Debug, Clone)]
pub(crate) struct Offer<'z> {
    network: &'z Network,
    service: ServiceId,
}

impl Entry<'_> {
    fn add(&mut self, v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>) {
        self.v4.extend(v4);
        self.v6.extend(v6);
    }
}

impl<'z> Offer<'z> {
    /// The port of `_name._protocol`.
    pub(crate) fn port(&self, name: &[u8], protocol: &[u8]) -> Option<u16> {
        port(&self.network.services.get(&self.service)?.ports, name, protocol)
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = &'z Instance> + use<'z> {
        self.network.instances(self.service)
    }
}

impl Network {
    /// The names after a change of the assignment. `before` has the previous names of the same network.
    pub(crate) fn after(
        before: Option<&Self>,
        network: &NetworkAssignment,
        endpoints: &Endpoints,
        services: Services,
    ) -> Self {
        let name = network.name.as_str().as_bytes();
        // Start over if the network was renamed, because the PTR records contain its name.
        let mut now = before.filter(|before| *before.name == *name).cloned().unwrap_or_else(|| Self {
            name: name.into(),
            subnets: Vec::new(),
            ipv6_is_outgoing: false,
            separates_teams: false,
            endpoints: Endpoints::new(),
            services: Services::new(),
            names: OrdMap::new(),
            instances: OrdMap::new(),
            pointers: OrdMap::new(),
            statics: Arc::default(),
            hosts: OnceLock::new(),
        });
        now.subnets = network.subnets.iter().map(|s| s.net).collect();
        now.ipv6_is_outgoing = network.ipv6_is_outgoing;
        now.separates_teams = matches!(&network.kind, NetworkKind::Bridge(bridge) if bridge.is_default);
        if !now.statics.are_of(network) {
            now.statics = Statics::of(network).into();
        }
        now.follow_endpoints(endpoints);
        now.follow_services(services);
        now
    }

    fn follow_endpoints(&mut self, now: &Endpoints) {
        let before = mem::replace(&mut self.endpoints, now.clone());
        let MapDelta { upsert, remove } = MapDelta::between_shared(&before, now);
        if !(upsert.is_empty() && remove.is_empty()) {
            self.hosts = OnceLock::new();
        }
        // Remove before adding, because another endpoint may have taken over an address.
        for id in remove.iter().chain(upsert.keys()) {
            let Some(row) = before.get(id) else { continue };
            names_of(*id, row).iter().for_each(|(name, owner)| self.remove_owner(name, *owner));
            self.unpoint(row.endpoint.addresses());
            if let Some(service) = row.service {
                self.instances.remove(&(service, *id));
            }
        }
        for (id, row) in upsert {
            names_of(id, &row).iter().for_each(|(name, owner)| self.add_owner(name, *owner));
            let Some(task_name) = Labels::parse(&row.task_name) else { continue };
            self.point(row.endpoint.addresses(), &task_name);
            if let Some(service) = row.service.filter(|_| row.is_named()) {
                let (v4, v6) = (row.endpoint.v4, row.endpoint.v6);
                self.instances.insert((service, id), Arc::new(Instance { target: task_name.to_name(), v4, v6 }));
            }
        }
    }

    fn follow_services(&mut self, now: Services) {
        let before = mem::replace(&mut self.services, now.clone());
        let MapDelta { upsert, remove } = MapDelta::between(&before, &now);
        for id in remove.iter().chain(upsert.keys()) {
            let Some(service) = before.get(id) else { continue };
            names_of_service(*id, service).iter().for_each(|(name, owner)| self.remove_owner(name, *owner));
            self.unpoint(vips(service));
        }
        for (id, service) in upsert {
            names_of_service(id, &service).iter().for_each(|(name, owner)| self.add_owner(name, *owner));
            if let Some(name) = Labels::parse(service.name.as_str()) {
                self.point(vips(&service), &name);
            }
        }
    }

    fn add_owner(&mut self, name: &Labels, owner: NameOwner) {
        let key = name.wire(0..name.count());
        let owners = self.names.get(key).into_iter().flat_map(|owners| owners.iter().copied()).chain([owner]).collect();
        self.names.insert(key.into(), owners);
    }

    fn remove_owner(&mut self, name: &Labels, owner: NameOwner) {
        let key = name.wire(0..name.count());
        let owners = self.names.get(key).into_iter().flat_map(|owners| owners.iter().copied());
        let left: Arc<[NameOwner]> = owners.filter(|other| *other != owner).collect();
        if left.is_empty() {
            self.names.remove(key);
        } else {
            self.names.insert(key.into(), left);
        }
    }

    fn point(&mut self, addresses: impl Iterator<Item = IpAddr>, name: &Labels) {
        let network = std::str::from_utf8(&self.name).expect("a network's name is ASCII");
        let Some(name) = name.under(network).map(|n| n.to_name()) else { return };
        self.pointers.extend(addresses.map(|ip| (ip, name.clone())));
    }

    fn unpoint(&mut self, addresses: impl Iterator<Item = IpAddr>) {
        addresses.for_each(|ip| drop(self.pointers.remove(&ip)));
    }

    fn instances<'z>(&'z self, service: ServiceId) -> impl Iterator<Item = &'z Instance> + use<'z> {
        self.instances
            .range((service, WorkloadId(0))..=(service, WorkloadId(u64::MAX)))
            .map(|(_, instance)| &**instance)
    }

    fn stack_of(&self, of: OwnerId) -> Option<&Owner> {
        match of {
            OwnerId::Endpoint(id) => self.endpoints.get(&id)?.owner.as_ref(),
            OwnerId::Service(id) | OwnerId::Tasks(id) => self.services.get(&id)?.owner.as_ref(),
        }
    }

    /// How a name counts for the container that `asks`. `None`: it does not exist for that container.
    fn rank(&self, name: &NameOwner, asks: Option<WorkloadId>) -> Option<Rank> {
        self.rank_by(self.stack_of(name.of), name.is_dotted, asks)
    }

    fn rank_by(&self, giver: Option<&Owner>, is_dotted: bool, asks: Option<WorkloadId>) -> Option<Rank> {
        let asker = asks.and_then(|id| self.stack_of(OwnerId::Endpoint(id)));
        let (team, own_team) = (Owner::team(giver), Owner::team(asker));
        // With a name such as pay.example.com, one team would get the connections of another.
        if team != own_team && (self.separates_teams || (is_dotted && team.is_some() && own_team.is_some())) {
            return None;
        }
        Some(match (giver, asker) {
            (Some(giver), Some(asker)) if giver.stack == asker.stack => Rank::Own,
            _ if team.is_some() => Rank::OtherTeams,
            (_, None) => Rank::Own,
            (_, Some(_)) => Rank::Roots,
        })
    }

    /// Whether the container that `asks` may know of this endpoint.
    pub(crate) fn shows(&self, id: WorkloadId, asks: Option<WorkloadId>) -> bool {
        self.rank(&NameOwner { precedence: Precedence::Task, of: OwnerId::Endpoint(id), is_dotted: false }, asks)
            .is_some()
    }

    /// The querying container (`asks`) finds itself even before it serves.
    fn runs(&self, of: OwnerId, asks: Option<WorkloadId>) -> bool {
        match of {
            OwnerId::Endpoint(id) => asks == Some(id) || self.endpoints.get(&id).is_some_and(|row| row.has_own_names()),
            OwnerId::Service(id) | OwnerId::Tasks(id) => self.instances(id).next().is_some(),
        }
    }

    fn presence(&self, of: OwnerId, asks: Option<WorkloadId>) -> Presence {
        let is_silent = |id| self.endpoints.get(&id).is_some_and(|row| row.keeps_name && !row.is_named());
        match of {
            OwnerId::Endpoint(id) if asks != Some(id) && is_silent(id) => Presence::Silent,
            _ if self.runs(of, asks) => Presence::Running,
            OwnerId::Endpoint(id) if self.endpoints.get(&id).is_some_and(|row| row.service.is_none()) => {
                Presence::Stopped
            }
            OwnerId::Endpoint(_) | OwnerId::Service(_) | OwnerId::Tasks(_) => Presence::Idle,
        }
    }

    /// The owners that answer for a name, with their rank. `None` if the name has no owner.
    ///
    /// Rank and precedence choose the stack, whatever runs. So no name passes to another stack because its owner is down.
    /// Within that stack, the owners that run come first.
    fn owners(&self, name: &[u8], asks: Option<WorkloadId>) -> Option<(Rank, Vec<&NameOwner>)> {
        let all = self.names.get(name)?;
        let rank = all.iter().filter_map(|owner| self.rank(owner, asks)).min()?;
        if let [only] = &all[..] {
            return Some((rank, vec![only]));
        }
        let mut owners = Vec::from_iter(all.iter().filter(|owner| self.rank(owner, asks) == Some(rank)));
        let stack = |owner: &NameOwner| self.stack_of(owner.of).map(|it| &it.stack);
        let counts = |owner: &&&NameOwner| stack(owner).is_some() || self.presence(owner.of, asks) != Presence::Stopped;
        if let Some(highest) = owners.iter().filter(counts).map(|owner| owner.precedence).max() {
            let first = owners.iter().filter(counts).filter(|owner| owner.precedence == highest);
            let stacks = BTreeSet::from_iter(first.map(|owner| stack(owner)));
            owners.retain(|owner| stacks.contains(&stack(owner)));
        }
        let order = |owner: &NameOwner| (self.presence(owner.of, asks), Reverse(owner.precedence));
        let first = owners.iter().map(|owner| order(owner)).min()?;
        owners.retain(|owner| order(owner) == first);
        Some((rank, owners))
    }

    /// Looks up a name. `None` if it has no owner.
    pub(crate) fn entry(&self, name: &[u8], asks: Option<WorkloadId>) -> Option<Entry<'_>> {
        let Some((rank, owners)) = self.owners(name, asks) else { return self.static_entry(name, asks) };
        let first = owners.first()?.of;
        let (stack, presence) = (self.stack_of(first).map(|it| &it.stack), self.presence(first, asks));
        let mut entry = Entry { rank, stack, presence, ..Entry::default() };
        for owner in owners {
            match owner.of {
                OwnerId::Endpoint(id) => {
                    let row = self.endpoints.get(&id).filter(|_| self.runs(owner.of, asks));
                    row.into_iter().for_each(|row| entry.add(row.endpoint.v4, row.endpoint.v6));
                }
                OwnerId::Service(id) | OwnerId::Tasks(id) => {
                    let service = self.services.get(&id)?;
                    let is_plain = owner.of == OwnerId::Service(id);
                    let asker = asks.filter(|_| is_plain && service.resolves_to_self);
                    let own = asker.and_then(|asker| self.endpoints.get(&asker)).filter(|row| row.service == Some(id));
                    // Without a VIP, a task that serves is among the instances.
                    if let Some(own) = own.filter(|own| service.mode == EndpointMode::Vip || !own.is_named()) {
                        entry.add(own.endpoint.v4, own.endpoint.v6);
                    }
                    if !is_plain || service.mode == EndpointMode::DnsRr {
                        self.instances(id).for_each(|instance| entry.add(instance.v4, instance.v6));
                    } else if own.is_none() {
                        // Tasks that have switched IPv6 off cannot answer at the VIP of that family.
                        let has_v6 =
                            |_: &Ipv6Addr| !self.runs(owner.of, None) || self.instances(id).any(|it| it.v6.is_some());
                        entry.add(service.vip4, service.vip6.filter(has_v6));
                    }
                    entry.offers.push(Offer { network: self, service: id });
                }
            }
        }
        if self.ipv6_is_outgoing {
            entry.v6.clear();
        }
        Some(entry)
    }

    pub(crate) fn pointer(&self, ip: IpAddr, asks: Option<WorkloadId>) -> Option<&Name> {
        let is_hidden = self.separates_teams && self.task_at(ip).is_some_and(|task| !self.shows(task.id, asks));
        self.pointers.get(&ip).filter(|_| !is_hidden)
    }
}

fn vips(service: &ServiceAssignment) -> impl Iterator<Item = IpAddr> + use<> {
    service.vip4.map(IpAddr::from).into_iter().chain(service.vip6.map(IpAddr::from))
}

/// The DNS names of an endpoint. Skips aliases that are not valid domain names, because no query can contain them.
fn names_of(id: WorkloadId, row: &EndpointAssignment) -> Vec<(Labels, NameOwner)> {
    if row.is_host {
        return Vec::new();
    }
    let owner = |precedence, is_dotted| NameOwner { precedence, of: OwnerId::Endpoint(id), is_dotted };
    let mut names = Vec::from_iter(Labels::parse(&row.task_name).map(|name| (name, owner(Precedence::Task, false))));
    // A task without a hostname from its user gets the default one.
    let hostname = (row.service.is_some() && row.aliases.is_empty()).then(|| default_hostname(&row.task_name));
    for alias in row.aliases.iter().chain(&hostname).filter_map(|alias| Labels::parse(alias)) {
        if names.iter().all(|(name, _)| name.key() != alias.key()) {
            let is_dotted = alias.count() > 1;
            names.push((alias, owner(Precedence::Alias, is_dotted)));
        }
    }
    names
}

fn names_of_service(id: ServiceId, service: &ServiceAssignment) -> Vec<(Labels, NameOwner)> {
    let own = service.name.as_str();
    let aliases: BTreeSet<&str> =
        service.aliases.iter().map(|alias| alias.as_str()).filter(|alias| *alias != own).collect();
    let names = aliases.into_iter().map(|alias| (alias, Precedence::Alias)).chain([(own, Precedence::Service)]);
    let mut owners = Vec::new();
    for (name, precedence) in names {
        let is_dotted = name.contains('.');
        let tasks = Labels::parse(&format!("{TASKS}.{name}"));
        let both = [(Labels::parse(name), OwnerId::Service(id)), (tasks, OwnerId::Tasks(id))];
        owners.extend(both.into_iter().filter_map(|(name, of)| Some((name?, NameOwner { precedence, of, is_dotted }))));
    }
    owners
}

/// The prefix of the name for all endpoints of a service.
pub(crate) const TASKS: &str = "tasks";
