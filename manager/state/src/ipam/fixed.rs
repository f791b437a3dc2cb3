//! Addresses that a user has chosen for a service ([`FixedAddresses`]).
//!
//! They become its VIP. Without a VIP they are reserved for its only task, and that reservation outlasts everything but the
//! service. A change that cannot have them is refused. On an overlay, they follow the slot away from a silent host.
//!
//! A service that release 0.4 has deployed from a file may lack them. It goes on with automatic ones until its next deploy.

use shoal_common::{
    Invalid, Level, NetworkId, Timestamp,
    network::Driver,
    service::{EndpointMode, FixedAddresses, NetworkAttachment, ServiceSpec},
    task::{Endpoint, Slot},
};
use std::net::IpAddr;

use super::addresses::holder;
use crate::{
    reply::Rejection,
    state::{Reservation, Service, SlotKey, State, Task, Vip},
};

fn field(ip: IpAddr) -> &'static str {
    if ip.is_ipv4() { "ip" } else { "ip6" }
}

fn taken(ip: IpAddr, holder: String) -> Rejection {
    Rejection::AddressTaken { address: ip.to_string(), holder }
}

/// Whether the task is of this service, or of a removed one whose place it has taken.
fn is_own(task: &Task, service: &Service) -> bool {
    task.service_name == service.spec.name || service.replaces.contains(&task.service)
}

/// Whether the fixed addresses of an attachment, or their meaning, differ from those of the spec before.
fn is_changed(attachment: &NetworkAttachment, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> bool {
    let meaning = |it: &ServiceSpec| (it.endpoint_mode, it.has_one_task());
    let mut same = before.filter(|it| meaning(it) == meaning(spec)).into_iter().flat_map(|it| &it.networks);
    !same.any(|it| (it.network, it.fixed) == (attachment.network, attachment.fixed))
}

impl State {
    /// Whether fixed addresses on this network are those of a VIP.
    fn fixes_vip(&self, service: &Service, network: NetworkId) -> bool {
        service.spec.endpoint_mode == EndpointMode::Vip
            && self.networks.get(&network).is_some_and(|it| it.spec.driver == Driver::Overlay)
    }

    /// The addresses that the spec names for the service's only task.
    fn fixed_for_task(&self, service: &Service, network: NetworkId) -> Option<FixedAddresses> {
        let fixed = service.attachment(network).map(|it| it.fixed).filter(|it| !it.is_unset())?;
        (service.spec.has_one_task() && !self.fixes_vip(service, network)).then_some(fixed)
    }

    /// Whether one of these addresses of a task or a reservation is a fixed address of the service.
    pub(crate) fn is_fixed(
        &self,
        service: &Service,
        network: NetworkId,
        mut addresses: impl Iterator<Item = IpAddr>,
    ) -> bool {
        self.fixed_for_task(service, network).is_some_and(|fixed| addresses.any(|ip| fixed.contains(ip)))
    }

    pub(super) fn fixed_reservation(&self, service: &Service, network: NetworkId) -> Option<(SlotKey, Reservation)> {
        let fixed = self.fixed_for_task(service, network)?;
        let mut all = self.reservations.of_service(network, service.id);
        all.find(|(_, it)| it.addresses().any(|ip| fixed.contains(ip))).map(|(key, it)| (key, *it))
    }

    fn task_with_address(&self, service: &Service, network: NetworkId, ip: IpAddr) -> Option<&Task> {
        let has_it =
            |task: &&Task| task.endpoints.iter().any(|it| it.network == network && it.addresses().any(|own| own == ip));
        self.tasks_of_network(network).filter(|task| is_own(task, service)).find(has_it)
    }

    /// Refuses automatic addresses for a task whose service requires its fixed ones. The caller has found that they do not pass to it.
    pub(super) fn refuse_without_required(&self, service: &Service, network: NetworkId) -> Result<(), Rejection> {
        let Some(fixed) = self.fixed_for_task(service, network).filter(|it| it.is_required) else { return Ok(()) };
        let is_reserved = self.fixed_reservation(service, network).is_some();
        let awaited = fixed.addresses().find_map(|ip| {
            let holder = match self.task_with_address(service, network, ip) {
                Some(task) => Some(match self.silent_node(task) {
                    Some(node) => self.may_still_run(&format!("task {}", task.name()), node.id),
                    None => format!("task {}", task.name()),
                }),
                None => self.holder_outside_pool(network, ip).filter(|_| is_reserved),
            };
            Some(taken(ip, holder?))
        });
        awaited.map_or(Ok(()), Err)
    }

    /// Whether the service's next task takes its fixed addresses from a task that is given up. All other hosts of an overlay then
    /// lead them to the new task, so the old one is cut off.
    pub fn follows_slot(&self, service: &Service, network: NetworkId) -> bool {
        self.level >= Level::V0_5
            && self.is_overlay(network)
            && self.fixed_for_task(service, network).is_some_and(|it| it.is_required)
    }

    /// Whether the address of this task must not be exchanged for another.
    pub(crate) fn is_required_by(&self, task: &Task, network: NetworkId, ip: IpAddr) -> bool {
        let fixed = self.services.get(&task.service).and_then(|service| self.fixed_for_task(service, network));
        fixed.is_some_and(|fixed| fixed.is_required && fixed.contains(ip))
    }

    /// Names a holder that the pool does not show: an ended task that may still run, or something on a LAN.
    fn holder_outside_pool(&self, network: NetworkId, ip: IpAddr) -> Option<String> {
        let on_lan = self.networks.get(&network).and_then(|it| self.lan_of(it)?.holder(ip));
        let unconfirmed = self.reservations.unconfirmed.get(&(network, ip));
        (on_lan.map(|holder| self.described(holder, ip)))
            .or_else(|| unconfirmed.map(|end| self.may_still_run(&end.task.to_string(), end.node)))
    }

    /// Why a service could not take this address now.
    fn obstacle(&self, id: NetworkId, ip: IpAddr) -> Option<Rejection> {
        let network = self.networks.get(&id)?;
        let unsuitable =
            |why: String| Some(Invalid::because(field(ip), ip, format!("network {} {why}", network.name())).into());
        let Some(pool) = network.pools.iter().find(|pool| pool.subnet().net.addr().is_ipv4() == ip.is_ipv4()) else {
            return unsuitable("has no subnet of that address family".to_owned());
        };
        if !pool.offers(ip) {
            return unsuitable(format!("needs an address {}", pool.has()));
        }
        if pool.is_used(ip) && self.idle_reservations(id, &|reserved| reserved == ip).next().is_none() {
            return Some(taken(ip, self.holder_of(id, ip)));
        }
        self.lan_of(network).and_then(|lan| lan.holder(ip)).map(|holder| taken(ip, self.described(holder, ip)))
    }

    /// Takes the VIP of a service: its fixed addresses as far as they are free, and otherwise automatic ones.
    pub(crate) fn take_vip(&mut self, network: NetworkId, service: &Service) -> Result<Vip, Rejection> {
        let fixed = service.attachment(network).map(|it| it.fixed).unwrap_or_default();
        let is_free = |ip: IpAddr| {
            let is_given_up = self.reservations.unconfirmed.get(&(network, ip)).is_some_and(|end| end.is_given_up);
            !is_given_up && self.obstacle(network, ip).is_none()
        };
        let (v4, v6) = (fixed.v4.filter(|ip| is_free((*ip).into())), fixed.v6.filter(|ip| is_free((*ip).into())));
        let is_full = self.check_free_address(network, &[]).is_err();
        let added =
            self.networks.get(&network).filter(|_| is_full).and_then(|it| it.pools[0].first_added(&it.spec.spared));
        let v4 = v4.or(added.and_then(|ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None }));
        let (v4, v6) = self.take_addresses(network, &holder(&service.spec.name), v4, v6)?;
        Ok(Vip { v4, v6 })
    }

    /// Reserves the fixed addresses of the service's task, as far as they are free.
    pub(crate) fn reserve_fixed(&mut self, network: NetworkId, service: &Service, since: Timestamp) {
        let Some(fixed) = self.fixed_for_task(service, network) else { return };
        let is_free = |ip: IpAddr| self.obstacle(network, ip).is_none();
        let (v4, v6) = (fixed.v4.filter(|ip| is_free((*ip).into())), fixed.v6.filter(|ip| is_free((*ip).into())));
        let wanted = Vec::from_iter(FixedAddresses { v4, v6, ..fixed }.addresses());
        if wanted.is_empty() || self.check_free_address(network, &wanted).is_err() {
            return;
        }
        let (key, name) = ((network, service.id, Slot::Replica(1)), &service.spec.name);
        self.end_reservation(key, name);
        let (v4, v6) = self.take_addresses(network, &holder(name), v4, v6).expect("these addresses are free");
        self.reservations.slots.insert(key, Reservation { v4, v6, task: None, since });
    }

    /// Makes these addresses the last that the network gives out by itself, so that the services of one deploy do not take them
    /// from each other.
    pub(crate) fn spare(&mut self, network: NetworkId, fixed: FixedAddresses) {
        for ip in fixed.addresses() {
            let pools = self.networks.get_mut(&network).into_iter().flat_map(|it| &mut it.pools);
            pools.for_each(|pool| _ = pool.take_exactly(ip) && pool.release(ip));
        }
    }

    /// The attachments whose required addresses a change from `before` has to provide.
    fn newly_fixed(spec: &ServiceSpec, before: Option<&ServiceSpec>) -> impl Iterator<Item = NetworkAttachment> {
        let changed = spec.networks.iter().filter(move |it| !it.fixed.is_unset() && is_changed(it, spec, before));
        let can_hold = spec.has_one_task() || spec.endpoint_mode == EndpointMode::Vip;
        changed.cloned().map(move |mut it| {
            // A rollback to a version of release 0.4 keeps the addresses that the service has.
            let required = FixedAddresses { is_required: true, ..it.fixed };
            let mut earlier = before.into_iter().flat_map(|it| &it.networks);
            it.fixed.is_required |= can_hold && earlier.any(|had| (had.network, had.fixed) == (it.network, required));
            it
        })
    }

    /// Whether a live task of the service lacks an address that this change gives to its task, or has one that becomes its VIP.
    pub(crate) fn renumbers_task(&self, service: &Service, spec: &ServiceSpec) -> bool {
        let endpoints = || self.tasks_of_service(service.id).filter(|it| it.is_live()).flat_map(|it| &it.endpoints);
        let mut changed = Self::newly_fixed(spec, Some(&service.spec)).filter(|it| it.fixed.is_required);
        self.level >= Level::V0_5
            && changed.any(|NetworkAttachment { network, fixed, .. }| {
                let is_vip = spec.endpoint_mode == EndpointMode::Vip && self.is_overlay(network);
                let is_wrong =
                    |it: &Endpoint| fixed.addresses().any(|ip| it.addresses().any(|own| own == ip) == is_vip);
                endpoints().any(|it| it.network == network && is_wrong(it))
            })
    }

    /// Gives up the VIPs and reservations that stand in the way of changed fixed addresses, and reserves those of the task.
    pub(crate) fn make_way_for_fixed(&mut self, service: &mut Service, before: &ServiceSpec) {
        for NetworkAttachment { network, fixed, .. } in Vec::from_iter(Self::newly_fixed(&service.spec, Some(before))) {
            if !fixed.is_required || self.level < Level::V0_5 {
                continue;
            }
            let lacks_one = |vip: &&Vip| fixed.addresses().any(|ip| vip.addresses().all(|own| own != ip));
            let is_for_task = self.fixed_for_task(service, network).is_some();
            if let Some(vip) = service.vips.get(&network).filter(|vip| is_for_task || lacks_one(vip)).copied() {
                service.vips.remove(&network);
                self.release_vip(network, &service.spec.name, vip);
            }
            let own = self.reservations.of_service(network, service.id).filter(|(_, it)| {
                let held = fixed.addresses().filter(|ip| it.addresses().any(|own| own == *ip)).count();
                if is_for_task { held < fixed.addresses().count() } else { held > 0 }
            });
            for key in Vec::from_iter(own.map(|(key, _)| key)) {
                self.end_reservation(key, &service.spec.name);
            }
            if self.fixed_reservation(service, network).is_none() {
                self.reserve_fixed(network, service, service.updated);
            }
        }
    }

    /// Whether the service has no VIP on this network yet, because a task of its own still has that address.
    pub(crate) fn awaits_vip(&self, service: &Service, network: NetworkId) -> bool {
        let fixed = service.attachment(network).map(|it| it.fixed).filter(|_| self.level >= Level::V0_5);
        let is_held = |ip| self.task_with_address(service, network, ip).is_some();
        !service.vips.contains_key(&network) && fixed.is_some_and(|it| it.addresses().any(is_held))
    }

    /// Releases the endpoint of a task that has ended, if its address has to become a VIP, and takes that. Returns whether it has.
    pub(super) fn pass_to_vip(&mut self, task: &Task, endpoint: &Endpoint) -> bool {
        let network = endpoint.network;
        let mut lacking =
            self.services_of_network(network).filter(|it| self.level >= Level::V0_5 && !it.vips.contains_key(&network));
        let waits = |it: &&Service| {
            self.wants_vip(it, network)
                && it.attachment(network).is_some_and(|it| endpoint.addresses().any(|ip| it.fixed.contains(ip)))
        };
        let Some(mut service) = lacking.find(waits).cloned() else { return false };
        drop(lacking);
        self.release_addresses(network, &holder(&task.service_name), endpoint.addresses());
        let vip = self.take_vip(network, &service).expect("the task has freed an address of each family");
        service.vips.insert(network, vip);
        self.services.insert(service.id, service);
        true
    }

    /// Refuses the change from `before` to this stored service, unless that has each address that the change fixes.
    pub fn check_fixed(&self, service: &Service, before: Option<&ServiceSpec>) -> Result<(), Rejection> {
        for NetworkAttachment { network, fixed, .. } in Self::newly_fixed(&service.spec, before) {
            fixed
                .addresses()
                .filter(|_| fixed.is_required)
                .try_for_each(|ip| self.check_address(service, network, ip))?;
            let Some(mac) = fixed.mac else { continue };
            let has_it = |it: &&Service| {
                it.id != service.id && it.attachment(network).is_some_and(|it| it.fixed.mac == Some(mac))
            };
            if let Some(other) = self.services_of_network(network).find(has_it) {
                return Err(Rejection::AddressTaken { address: mac.to_string(), holder: holder(&other.spec.name) });
            }
            let own = self.tasks_of_network(network).filter(|task| is_own(task, service));
            if own.flat_map(|it| &it.endpoints).all(|it| it.mac != mac) {
                self.refuse_mac_on(network, mac)?;
            }
        }
        Ok(())
    }

    fn check_address(&self, service: &Service, network: NetworkId, ip: IpAddr) -> Result<(), Rejection> {
        let name = &service.spec.name;
        let has_it = match service.vips.get(&network) {
            Some(vip) => vip.addresses().any(|own| own == ip),
            None if !service.spec.has_one_task() && !self.fixes_vip(service, network) => {
                let or = if self.is_overlay(network) {
                    "; for several, write 'endpoint_mode: vip' under 'deploy', or give --endpoint-mode vip"
                } else {
                    ""
                };
                let why = format!(
                    "it is that of the only task of {name}, which needs one replica, and the order stop-first for updates and rollbacks{or}"
                );
                return Err(Invalid::because(field(ip), ip, why).into());
            }
            None => {
                self.fixed_reservation(service, network).is_some_and(|(_, it)| it.addresses().any(|own| own == ip))
                    || self.task_with_address(service, network, ip).is_some()
            }
        };
        if has_it {
            return Ok(());
        }
        let held = self.obstacle(network, ip).or_else(|| Some(taken(ip, self.holder_outside_pool(network, ip)?)));
        let why =
            || format!("{name} keeps another address until all hosts run release 0.5, or the network has none left");
        Err(held.unwrap_or_else(|| Invalid::because(field(ip), ip, why()).into()))
    }

    /// Checks that the service's next task can have its MAC address, and that all hosts take its fixed address for the network's.
    pub(super) fn check_ready_for_task(&self, service: &Service, network: NetworkId) -> Result<(), Rejection> {
        let Some(fixed) = service.attachment(network).map(|it| it.fixed).filter(|it| !it.is_unset()) else {
            return Ok(());
        };
        let (pool, own) = (&self.network(network)?.pools[0], self.fixed_for_task(service, network));
        if let Some(ip) = own.and_then(|it| it.addresses().find(|ip| pool.is_unconfirmed(*ip))) {
            return Err(Invalid::because(field(ip), ip, "a host has yet to confirm the larger subnet").into());
        }
        fixed.mac.map_or(Ok(()), |mac| self.refuse_mac_on(network, mac))
    }
}
