//! The names of one network: its part of the assignment, with indexes.
//!
//! A changed endpoint changes only its own rows of the indexes, and the records of a name are assembled for each query.
//! Some tasks get their DNS records before they are healthy. They count as serving here, but not behind a VIP.

use hickory_proto::rr::Name;
use imbl::OrdMap;
use ipnet::IpNet;
use shoal_common::{
    ServiceId, WorkloadId,
    assignment::{EndpointAssignment, Endpoints, MapDelta, NetworkAssignment, ServiceAssignment},
    service::EndpointMode,
    task::default_hostname,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, OnceLock},
};

use crate::{
    instance::{Instance, port},
    labels::Labels,
};

mod tasks;

pub(crate) use tasks::Task;

pub(crate) type Services = BTreeMap<ServiceId, Arc<ServiceAssignment>>;

/// The names of one network. Its maps share unchanged rows with earlier versions, except for the map of services.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) name: Box<[u8]>,
    pub(crate) subnets: Vec<IpNet>,
    pub(crate) internal: bool,
    endpoints: Endpoints,
    services: Services,
    /// The owners of each name. The key is [`Labels::key`], without the network's name.
    names: OrdMap<Arc<[u8]>, Arc<[NameOwner]>>,
    /// The serving endpoints of each service.
    instances: OrdMap<(ServiceId, WorkloadId), Arc<Instance>>,
    pointers: OrdMap<IpAddr, Name>,
    /// The hosts of the endpoints, computed on first use.
    hosts: OnceLock<BTreeSet<IpAddr>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NameOwner {
    precedence: Precedence,
    of: OwnerId,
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
            internal: false,
            endpoints: Endpoints::new(),
            services: Services::new(),
            names: OrdMap::new(),
            instances: OrdMap::new(),
            pointers: OrdMap::new(),
            hosts: OnceLock::new(),
        });
        now.subnets = network.subnets.iter().map(|s| s.net).collect();
        now.internal = network.internal;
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
            for (name, precedence) in names_of(row) {
                self.remove_owner(&name, NameOwner { precedence, of: OwnerId::Endpoint(*id) });
            }
            self.unpoint(row.endpoint.addresses());
            if let Some(service) = row.service {
                self.instances.remove(&(service, *id));
            }
        }
        for (id, row) in upsert {
            for (name, precedence) in names_of(&row) {
                self.add_owner(&name, NameOwner { precedence, of: OwnerId::Endpoint(id) });
            }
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

    /// The owners of a name that take precedence. `None` if the name has no owner.
    fn owners(&self, name: &[u8]) -> Option<impl Iterator<Item = &NameOwner>> {
        let owners = self.names.get(name)?;
        let precedence = owners.iter().map(|owner| owner.precedence).max()?;
        Some(owners.iter().filter(move |owner| owner.precedence == precedence))
    }

    /// Looks up a name. `None` if it has no owner. The querying container (`asks`) finds itself even before it serves.
    pub(crate) fn entry(&self, name: &[u8], asks: Option<WorkloadId>) -> Option<Entry<'_>> {
        let mut entry = Entry::default();
        for owner in self.owners(name)? {
            match owner.of {
                OwnerId::Endpoint(id) => {
                    let row = self.endpoints.get(&id).filter(|row| row.is_named() || asks == Some(id));
                    row.into_iter().for_each(|row| entry.add(row.endpoint.v4, row.endpoint.v6));
                }
                OwnerId::Service(id) | OwnerId::Tasks(id) => {
                    let service = self.services.get(&id)?;
                    if owner.of == OwnerId::Service(id) && service.mode == EndpointMode::Vip {
                        entry.add(service.vip4, service.vip6);
                    } else {
                        self.instances(id).for_each(|instance| entry.add(instance.v4, instance.v6));
                    }
                    entry.offers.push(Offer { network: self, service: id });
                }
            }
        }
        Some(entry)
    }

    pub(crate) fn pointer(&self, ip: IpAddr) -> Option<&Name> {
        self.pointers.get(&ip)
    }
}

fn vips(service: &ServiceAssignment) -> impl Iterator<Item = IpAddr> + use<> {
    service.vip4.map(IpAddr::from).into_iter().chain(service.vip6.map(IpAddr::from))
}

/// The DNS names of an endpoint. Skips aliases that are not valid domain names, because no query can contain them.
fn names_of(row: &EndpointAssignment) -> Vec<(Labels, Precedence)> {
    let mut names: Vec<(Labels, Precedence)> =
        Labels::parse(&row.task_name).into_iter().map(|name| (name, Precedence::Task)).collect();
    // A task without a hostname from its user gets the default one.
    let hostname = (row.service.is_some() && row.aliases.is_empty()).then(|| default_hostname(&row.task_name));
    for alias in row.aliases.iter().chain(&hostname).filter_map(|alias| Labels::parse(alias)) {
        if names.iter().all(|(name, _)| name.key() != alias.key()) {
            names.push((alias, Precedence::Alias));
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
        let tasks = Labels::parse(&format!("{TASKS}.{name}"));
        let both = [(Labels::parse(name), OwnerId::Service(id)), (tasks, OwnerId::Tasks(id))];
        owners.extend(both.into_iter().filter_map(|(name, of)| Some((name?, NameOwner { precedence, of }))));
    }
    owners
}

/// The prefix of the name for all endpoints of a service.
pub(crate) const TASKS: &str = "tasks";
