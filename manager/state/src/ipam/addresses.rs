//! Takes and releases the addresses of endpoints and VIPs, and counts how many each holder has.

use shoal_common::{
    Invalid, Name, NetworkId, WorkloadId,
    container::Attachment,
    gateway,
    guest::GuestSpec,
    network::Driver,
    service::{ContainerSpec, EndpointMode, NetworkAttachment, ServiceSpec},
    task::Endpoint,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::lan::Holder;
use crate::{
    migration,
    pool::Pool,
    reply::Rejection,
    state::{Container, Network, Service, State, Task, Vip},
};

/// How many holders a message names; the others are counted.
const HOLDERS_NAMED: usize = 5;
/// How many networks one service may have. The links of a container are numbered with one byte.
const NETWORKS: usize = 255;

impl State {
    /// Checks that a task with these networks would get its addresses now.
    pub fn check_free_addresses(&self, networks: &[NetworkAttachment]) -> Result<(), Rejection> {
        networks.iter().try_for_each(|attachment| self.check_free_address(attachment.network, &[]))
    }

    /// Checks that each subnet of the network has an address that is free, or that an idle slot would give up. Subnets that
    /// contain a `spared` address are skipped.
    pub(super) fn check_free_address(&self, id: NetworkId, spared: &[IpAddr]) -> Result<(), Rejection> {
        let network = self.network(id)?;
        let is_spared = |pool: &Pool| spared.iter().any(|ip| pool.subnet().net.contains(ip));
        let lan = self.lan_of(network);
        let is_full = |pool: &Pool| lan.as_ref().map_or(pool.free() == 0, |lan| lan.next_address(pool).is_none());
        let has_idle = |pool: &Pool| self.idle_reservations(id, &|ip| pool.is_in_range(ip)).next().is_some();
        match network.pools.iter().find(|pool| !is_spared(pool) && is_full(pool) && !has_idle(pool)) {
            None => Ok(()),
            Some(full) => Err(Rejection::AddressesExhausted {
                network: network.name().clone(),
                subnet: full.subnet().net.to_string(),
                total: full.total(),
                holders: self.holders_of(id, full),
            }),
        }
    }

    pub(crate) fn network(&self, id: NetworkId) -> Result<&Network, Rejection> {
        self.networks.get(&id).ok_or_else(|| Rejection::NotFound { kind: "network".to_owned(), name: id.to_string() })
    }

    /// Lists the holders of a network's addresses, the largest first: `service web 200, service db 54`.
    fn holders_of(&self, id: NetworkId, pool: &Pool) -> String {
        let mut holders: Vec<(&String, u64)> = self
            .holders
            .range((id, String::new())..)
            .take_while(|((network, _), _)| *network == id)
            .map(|((_, name), places)| (name, *places))
            .collect();
        holders.sort_by(|(a, m), (b, n)| n.cmp(m).then(a.cmp(b)));
        let rest: u64 = holders.iter().skip(HOLDERS_NAMED).map(|(_, places)| places).sum();
        let mut named: Vec<String> =
            holders.iter().take(HOLDERS_NAMED).map(|(name, places)| format!("{name} {places}")).collect();
        if rest > 0 {
            named.push(format!("{} more {rest}", holders.len() - HOLDERS_NAMED));
        }
        // A pool that counts free addresses is full only because of its LAN.
        if pool.free() > 0 {
            let range = pool.subnet().ip_range.unwrap_or(pool.subnet().net);
            let given_up = self.lans.given_up.iter().find(|((ip, _), _)| range.contains(ip));
            let given_up = given_up.map(|((ip, id), it)| self.described(Holder::GivenUp(*id, it), *ip));
            named.push(given_up.unwrap_or_else(|| format!("hosts or other networks of its LAN {}", pool.free())));
        }
        named.join(", ")
    }

    /// Takes the IPv6 address from an endpoint whose containers have switched IPv6 off, so that no name leads to it.
    pub(crate) fn release_unusable<'a>(
        &mut self,
        endpoint: &mut Endpoint,
        containers: impl IntoIterator<Item = &'a ContainerSpec>,
    ) {
        let is_unusable =
            |_: &mut Ipv6Addr| self.level >= migration::KNOWS_WAYS && !gateway::has_ipv6(containers, endpoint.link);
        let Some(ip) = endpoint.v6.take_if(is_unusable) else { return };
        let pools = self.networks.get_mut(&endpoint.network).into_iter().flat_map(|network| &mut network.pools);
        pools.for_each(|pool| _ = pool.release(ip.into()));
    }

    /// Does that for the workloads of an earlier level. Their links never had these addresses.
    pub(crate) fn release_all_unusable(&mut self) {
        let before = self.clone();
        for task in before.tasks.values().filter(|it| it.endpoints.iter().any(|it| it.v6.is_some())) {
            let mut endpoints = task.endpoints.clone();
            endpoints.iter_mut().for_each(|it| self.release_unusable(it, task.spec.containers()));
            if endpoints != task.endpoints {
                self.tasks.insert(task.id, Task { endpoints, ..Task::clone(task) }.into());
            }
        }
        for container in before.containers.values() {
            let mut endpoints = container.endpoints.clone();
            let specs = || before.sharing(container).chain([&**container]).map(|it| &it.spec.container);
            endpoints.iter_mut().filter(|it| it.v6.is_some()).for_each(|it| self.release_unusable(it, specs()));
            if endpoints != container.endpoints {
                self.containers.insert(container.id, Container { endpoints, ..Container::clone(container) }.into());
            }
        }
    }

    /// Takes the endpoint of a container: the addresses that it requests, or else the next ones. A refusal may leave
    /// addresses taken, so the caller has to refuse its whole command.
    pub(crate) fn take_endpoint(
        &mut self,
        id: WorkloadId,
        holder: &str,
        link: u8,
        wish: &Attachment,
    ) -> Result<Endpoint, Rejection> {
        let (v4, v6) = self.take_addresses(wish.network, holder, wish.v4, wish.v6)?;
        let mac = wish.mac.unwrap_or_else(|| self.free_mac(wish.network, v4));
        let endpoint = Endpoint { network: wish.network, link, mac, v4, v6 };
        self.index_endpoint(id, &endpoint);
        Ok(endpoint)
    }

    pub(crate) fn release_endpoint(&mut self, id: WorkloadId, holder: &str, endpoint: &Endpoint) {
        self.unindex_endpoint(id, endpoint);
        self.release_addresses(endpoint.network, holder, endpoint.addresses());
    }

    pub fn tasks_of_network(&self, id: NetworkId) -> impl Iterator<Item = &Task> {
        self.tasks_by_network
            .range((id, WorkloadId(0))..=(id, WorkloadId(u64::MAX)))
            .filter_map(|(_, task)| self.tasks.get(task).map(std::sync::Arc::as_ref))
    }

    pub(crate) fn release_vip(&mut self, id: NetworkId, service: &Name, vip: Vip) {
        self.release_addresses(id, &holder(service), vip.addresses());
    }

    /// Takes an address of each family that the network has: the wanted one, or else the next. A refusal may leave
    /// addresses taken, so the caller has to refuse its whole command.
    pub(crate) fn take_addresses(
        &mut self,
        id: NetworkId,
        holder: &str,
        wanted4: Option<Ipv4Addr>,
        wanted6: Option<Ipv6Addr>,
    ) -> Result<(Option<Ipv4Addr>, Option<Ipv6Addr>), Rejection> {
        let wanted: Vec<IpAddr> = wanted4.map(IpAddr::V4).into_iter().chain(wanted6.map(IpAddr::V6)).collect();
        self.check_free_address(id, &wanted)?;
        self.make_room(id, &wanted);
        let on_lan = self.choose_on_lan(id, &wanted)?;
        let network = self.networks.get_mut(&id).expect("a network with a free address exists");
        let has = |v6: bool| network.pools.iter().any(|p| p.subnet().net.addr().is_ipv6() == v6);
        for (field, wanted, there) in
            [("ip", wanted4.map(IpAddr::V4), has(false)), ("ip6", wanted6.map(IpAddr::V6), has(true))]
        {
            if let Some(wanted) = wanted.filter(|_| !there) {
                let reason = format!("network {} has no subnet of that address family", network.spec.name);
                return Err(Invalid::because(field, wanted, reason).into());
            }
        }
        let (mut v4, mut v6) = (None, None);
        let mut taken = None;
        for pool in &mut network.pools {
            let is_v4 = pool.subnet().net.addr().is_ipv4();
            let wanted = if is_v4 { wanted4.map(IpAddr::V4) } else { wanted6.map(IpAddr::V6) };
            let ip = match wanted.or_else(|| on_lan.iter().copied().find(|ip| ip.is_ipv4() == is_v4)) {
                None => pool.take_but(&network.spec.spared).expect("a pool with a free address yields one"),
                Some(ip) if pool.is_used(ip) => {
                    taken = Some(ip);
                    break;
                }
                Some(ip) if pool.take_exactly(ip) => ip,
                Some(ip) => {
                    let field = if is_v4 { "ip" } else { "ip6" };
                    return Err(Invalid::new(field, ip, format!("an address {}", pool.has())).into());
                }
            };
            match ip {
                IpAddr::V4(ip) => v4 = Some(ip),
                IpAddr::V6(ip) => v6 = Some(ip),
            }
        }
        if let Some(ip) = taken {
            return Err(Rejection::AddressTaken { address: ip.to_string(), holder: self.holder_of(id, ip) });
        }
        self.count_holder(id, holder);
        Ok((v4, v6))
    }

    pub(super) fn count_holder(&mut self, id: NetworkId, holder: &str) {
        let places = self.holders.get(&(id, holder.to_owned())).copied().unwrap_or(0);
        self.holders.insert((id, holder.to_owned()), places + 1);
    }

    /// Takes the `wanted` addresses from idle slots, and one address of each other subnet that is full.
    fn make_room(&mut self, id: NetworkId, wanted: &[IpAddr]) {
        let pools = self.networks.get(&id).filter(|_| self.reservations.of_network(id).next().is_some());
        for nth in 0..pools.map_or(0, |network| network.pools.len()) {
            let Some(pool) = self.networks.get(&id).and_then(|network| network.pools.get(nth)).cloned() else { return };
            match wanted.iter().find(|ip| pool.subnet().net.contains(*ip)) {
                Some(wanted) if pool.is_used(*wanted) => self.end_idle_reservation(id, &|ip| ip == *wanted),
                None if pool.free() == 0 => self.end_idle_reservation(id, &|ip| pool.is_in_range(ip)),
                Some(_) | None => {}
            }
        }
    }

    /// The next address of each subnet of a macvlan network, or why a `wanted` one is taken. Other networks have their pools
    /// to themselves, and get none here.
    fn choose_on_lan(&self, id: NetworkId, wanted: &[IpAddr]) -> Result<Vec<IpAddr>, Rejection> {
        let network = self.network(id)?;
        let Some(lan) = self.lan_of(network) else { return Ok(Vec::new()) };
        match wanted.iter().find_map(|ip| Some((*ip, lan.holder(*ip)?))) {
            Some((ip, holder)) => {
                Err(Rejection::AddressTaken { address: ip.to_string(), holder: self.described(holder, ip) })
            }
            None => Ok(network.pools.iter().filter_map(|pool| lan.next_address(pool)).collect()),
        }
    }

    /// The holder of this address, for messages.
    pub fn holder_of(&self, id: NetworkId, ip: IpAddr) -> String {
        let on = |all: &[Endpoint]| all.iter().any(|e| e.network == id && e.addresses().any(|a| a == ip));
        let task = self.tasks_of_network(id).find(|t| on(&t.endpoints)).map(|t| format!("task {}", t.name()));
        let container =
            || self.containers_of_network(id).find(|c| on(&c.endpoints)).map(|c| format!("container {}", c.spec.name));
        let guest = || self.guests_of_network(id).find(|guest| guest.has(ip)).map(|g| guest_holder(&g.assigned.spec));
        let lease = || self.leases_of(id).find(|(_, lease)| lease.addresses().any(|a| a == ip)).map(|(key, _)| key);
        let lease = || lease().map(lease_holder);
        let host = || self.hosts_of_network(id).find(|(_, it)| it.addresses().any(|own| own == ip));
        let host = || host().map(|(node, _)| format!("host {}", self.hostname(node)));
        let name = |service| self.services.get(&service).map(|it| &it.spec.name);
        let slot = || self.reservations(id).find(|(.., it)| it.addresses().any(|own| own == ip));
        let slot = || slot().and_then(|(service, slot, _)| Some(format!("the next task {}.{slot}", name(service)?)));
        let has_vip = |it: &&Service| it.vips.get(&id).is_some_and(|vip| vip.addresses().any(|own| own == ip));
        let vip =
            || self.services_of_network(id).find(has_vip).map(|it| format!("the VIP of service {}", it.spec.name));
        task.or_else(container)
            .or_else(slot)
            .or_else(vip)
            .or_else(guest)
            .or_else(lease)
            .or_else(host)
            .unwrap_or_else(|| "a service's VIP".to_owned())
    }

    pub(crate) fn rename_holder(&mut self, id: NetworkId, old: &str, new: &str) {
        if let Some(places) = self.holders.remove(&(id, old.to_owned())) {
            self.holders.insert((id, new.to_owned()), places);
        }
    }

    pub(crate) fn release_addresses(&mut self, id: NetworkId, holder: &str, addresses: impl Iterator<Item = IpAddr>) {
        let network = self.networks.get_mut(&id).expect("a network outlives the addresses in use on it");
        for ip in addresses {
            let was_used = network.pools.iter_mut().any(|pool| pool.release(ip));
            assert!(was_used, "address {ip} of {holder} was in use on {id}");
        }
        self.uncount_holder(id, holder);
    }

    pub(super) fn uncount_holder(&mut self, id: NetworkId, holder: &str) {
        let key = (id, holder.to_owned());
        match self.holders.get(&key).copied() {
            Some(places) if places > 1 => drop(self.holders.insert(key, places - 1)),
            Some(_) | None => drop(self.holders.remove(&key)),
        }
    }

    /// No container can be on two networks with overlapping subnets.
    pub(crate) fn refuse_overlapping(&self, one: NetworkId, other: NetworkId) -> Result<(), Rejection> {
        let (one, other) = (self.network(one)?, self.network(other)?);
        match one.overlap(other) {
            Some((a, b)) => Err(Rejection::OverlapInService {
                first: one.name().clone(),
                second: other.name().clone(),
                subnet: a.to_string(),
                other: b.to_string(),
            }),
            None => Ok(()),
        }
    }

    /// Checks that a service's networks exist, are named once each, and can be on one host together.
    pub(crate) fn check_networks(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        if spec.networks.len() > NETWORKS && !self.has_first_rules() {
            let expected = format!("at most {NETWORKS} networks for one service");
            return Err(Invalid::new("network", spec.networks.len(), expected).into());
        }
        let mut seen: Vec<&Network> = Vec::new();
        for attachment in &spec.networks {
            let network = self.network(attachment.network)?;
            if network.spec.driver.node().is_some() {
                let driver = network.spec.driver.to_string();
                return Err(Rejection::LocalNetwork { network: network.name().clone(), driver });
            }
            if seen.iter().any(|other| other.id == network.id) {
                return Err(Invalid::because("network", network.name(), "this network is given twice").into());
            }
            for other in &seen {
                self.refuse_overlapping(other.id, network.id)?;
            }
            seen.push(network);
        }
        Ok(())
    }
}

impl State {
    /// Whether a service with this spec has a VIP on the network. Only the sandbox of an overlay translates VIPs. On
    /// other networks, the name of a service resolves to the addresses of its tasks.
    pub(crate) fn wants_vip(&self, service: &Service, network: NetworkId) -> bool {
        let is_overlay = || match self.networks.get(&network).map(|n| &n.spec.driver) {
            Some(Driver::Overlay) => true,
            Some(Driver::Bridge(_) | Driver::Macvlan(_)) | None => self.has_first_rules(),
        };
        match service.spec.endpoint_mode {
            EndpointMode::Vip => is_overlay() && service.attachment(network).is_some(),
            EndpointMode::DnsRr => false,
        }
    }
}

/// The name under which `State::holders` counts a service's addresses.
pub(super) fn holder(service: &Name) -> String {
    format!("service {service}")
}

/// The name under which `State::holders` counts a guest's addresses: `guest db (5c245c245c24)`.
pub(crate) fn guest_holder(spec: &GuestSpec) -> String {
    let id = spec.key.container.short();
    spec.attachment.aliases.first().map_or_else(|| format!("guest {id}"), |name| format!("guest {name} ({id})"))
}

/// The name under which `State::holders` counts a lease's addresses.
pub(crate) fn lease_holder(key: &str) -> String {
    format!("lease {key}")
}
