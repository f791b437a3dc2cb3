//! Addresses that a user has chosen for a service ([`FixedAddresses`]).
//!
//! A service takes them when it first needs addresses on a network, and never later, so nothing is renumbered. They become its
//! VIP. Without a VIP they are reserved for its only task, and that reservation outlasts everything but the service. While the
//! last task may still run on another host, the next one gets automatic addresses, or waits if the fixed ones are required.

use shoal_common::{
    Name, NetworkId, Timestamp,
    network::Driver,
    service::{EndpointMode, FixedAddresses, Mode, ServiceSpec, UpdateOrder},
    task::Slot,
};
use std::net::IpAddr;

use super::addresses::holder;
use crate::{
    reply::Rejection,
    state::{Reservation, Service, SlotKey, State, Task, Vip},
};

/// Why a service does not have an address that its spec names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unmet {
    /// It has no VIP there, and several of its tasks may run at once.
    SeveralTasks,
    /// The network does not give out this address. The text says which ones it does.
    Unsuitable(String),
    /// This holder has it, or may still have it.
    Taken(String),
    /// The service had another address before the spec named this one, or while this one was taken.
    HasAnother,
    /// It is free and reserved, but the present task has started without it.
    ForNextTask,
}

impl Unmet {
    /// The reason in words, with the way out if there is one.
    pub fn reason(&self, service: &Name) -> String {
        match self {
            Self::SeveralTasks => {
                "without a virtual IP, that needs one replica, and the order stop-first for updates and rollbacks"
                    .to_owned()
            }
            Self::Unsuitable(why) => why.clone(),
            Self::Taken(holder) => format!("it is in use by {holder}"),
            Self::HasAnother => format!(
                "a service keeps the address that it has; 'shoal down' or 'shoal service rm {service}' gives that up"
            ),
            Self::ForNextTask => {
                format!("it was in use when the task started; 'shoal service update --force {service}' tries again")
            }
        }
    }

    /// The whole message for a service that works without the address.
    pub fn described(&self, service: &Name, network: &Name, ip: IpAddr) -> String {
        format!("{service} has an automatic address on network {network}, and not {ip}: {}", self.reason(service))
    }
}

/// Whether the service never has two tasks that should run.
fn has_one_task(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Mode::Replicated { replicas: 0 | 1 })
        && [spec.update, spec.rollback].iter().all(|policy| policy.order == UpdateOrder::StopFirst)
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
        (has_one_task(&service.spec) && !self.fixes_vip(service, network)).then_some(fixed)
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

    /// The task that has this address, if it is of this service or of a removed one whose place it has taken.
    fn task_with_address(&self, service: &Service, network: NetworkId, ip: IpAddr) -> Option<&Task> {
        let has_it =
            |task: &&Task| task.endpoints.iter().any(|it| it.network == network && it.addresses().any(|own| own == ip));
        let is_own = |task: &&Task| task.service_name == service.spec.name || service.replaces.contains(&task.service);
        self.tasks_of_network(network).filter(is_own).find(has_it)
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
            Some(Rejection::AddressTaken { address: ip.to_string(), holder: holder? })
        });
        awaited.map_or(Ok(()), Err)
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
    fn obstacle(&self, id: NetworkId, ip: IpAddr) -> Option<Unmet> {
        let network = self.networks.get(&id)?;
        let Some(pool) = network.pools.iter().find(|pool| pool.subnet().net.addr().is_ipv4() == ip.is_ipv4()) else {
            return Some(Unmet::Unsuitable("the network has no subnet of that address family".to_owned()));
        };
        if !pool.offers(ip) {
            return Some(Unmet::Unsuitable(format!("it is not an address {}", pool.has())));
        }
        if pool.is_used(ip) && self.idle_reservations(id, &|reserved| reserved == ip).next().is_none() {
            return Some(Unmet::Taken(self.holder_of(id, ip)));
        }
        self.lan_of(network).and_then(|lan| lan.holder(ip)).map(|holder| Unmet::Taken(self.described(holder, ip)))
    }

    /// Takes the VIP of a service: its fixed addresses as far as they are free, and otherwise automatic ones.
    pub(crate) fn take_vip(&mut self, network: NetworkId, service: &Service) -> Result<Vip, Rejection> {
        let fixed = service.attachment(network).map(|it| it.fixed).unwrap_or_default();
        let is_free = |ip: IpAddr| {
            let is_given_up = self.reservations.unconfirmed.get(&(network, ip)).is_some_and(|end| end.is_given_up);
            !is_given_up && self.obstacle(network, ip).is_none()
        };
        let (v4, v6) = (fixed.v4.filter(|ip| is_free((*ip).into())), fixed.v6.filter(|ip| is_free((*ip).into())));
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

    /// Why the service does not have this fixed address. `None` if it has it.
    pub fn unmet_address(&self, service: &Service, network: NetworkId, ip: IpAddr) -> Option<Unmet> {
        let held_outside = || self.holder_outside_pool(network, ip).map(Unmet::Taken);
        let has_it = match service.vips.get(&network) {
            Some(vip) => vip.addresses().any(|own| own == ip),
            None if !has_one_task(&service.spec) => return Some(Unmet::SeveralTasks),
            None if self
                .fixed_reservation(service, network)
                .is_some_and(|(_, it)| it.addresses().any(|own| own == ip)) =>
            {
                let stays = |task: &Task| task.is_live() && task.spec_version == service.spec_version;
                let runs_without = self.tasks_of_service(service.id).any(|task| stays(task) && task.node.is_some());
                return runs_without.then(|| held_outside().unwrap_or(Unmet::ForNextTask));
            }
            None => self.task_with_address(service, network, ip).is_some(),
        };
        (!has_it).then(|| self.obstacle(network, ip).or_else(held_outside).unwrap_or(Unmet::HasAnother))
    }
}
