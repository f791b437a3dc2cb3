//! The kernel entries that the endpoints of an overlay need on this host. They are updated incrementally.

use shoal_common::{
    MacAddr, NodeId, ServiceId, Vtep,
    assignment::{EndpointAssignment, Endpoints, MapDelta},
    tunnel::TunnelPeer,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use super::cache::Cache;
use crate::{
    nft::{self, Backend},
    shared::{Set, Shared},
    world::{Fdb, Neighbour},
};

#[derive(Debug, Default)]
pub(super) struct Members {
    endpoints: Endpoints,
    /// The services with a VIP.
    vips: BTreeSet<ServiceId>,
    pub(super) fdb: Set<Fdb>,
    pub(super) macs: Set<MacAddr>,
    pub(super) neighbours: Set<Neighbour>,
    /// The other hosts, and how many endpoints each has.
    hosts: BTreeMap<(Vtep, NodeId, Option<TunnelPeer>), u32>,
    /// The addresses of all endpoints.
    pub(super) alive: Set<Backend>,
    /// The addresses of the endpoints that get new connections through a VIP.
    pub(super) leads: Set<Backend>,
    /// The addresses in `leads`, by service and by family (`true` is IPv4).
    backends: BTreeMap<(ServiceId, bool), nft::Backends>,
    /// The chains of the backends.
    pub(super) chains: Cache<String, Shared<nft::Addresses>, Shared<nft::Chain>>,
    pub(super) permits: super::policy::Chains,
}

impl Members {
    pub(super) fn follow(&mut self, now: &Endpoints, vips: BTreeSet<ServiceId>, own: NodeId) {
        if self.vips != vips {
            *self = Self { vips, ..Self::default() };
        }
        let before = mem::replace(&mut self.endpoints, now.clone());
        let MapDelta { upsert, remove } = MapDelta::between_shared(&before, now);
        // Remove before adding, because another endpoint may have taken over an address.
        for row in remove.iter().chain(upsert.keys()).filter_map(|id| before.get(id)) {
            self.remove(row, own);
        }
        for row in upsert.values() {
            self.add(row, own);
        }
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = Vtep> {
        self.hosts.keys().map(|(vtep, ..)| *vtep)
    }

    pub(super) fn tunnels(&self) -> impl Iterator<Item = (NodeId, Vtep, TunnelPeer)> {
        self.hosts.keys().filter_map(|(vtep, node, tunnel)| Some((*node, *vtep, (*tunnel)?)))
    }

    pub(super) fn backends(&self, service: ServiceId, is_v4: bool) -> nft::Backends {
        self.backends.get(&(service, is_v4)).cloned().unwrap_or_default()
    }

    /// The service whose VIPs lead to this endpoint, if it serves.
    fn behind(&self, row: &EndpointAssignment) -> Option<ServiceId> {
        row.service.filter(|service| row.serving && self.vips.contains(service))
    }

    fn add(&mut self, row: &EndpointAssignment, own: NodeId) {
        let mac = row.endpoint.mac;
        for ip in row.endpoint.addresses() {
            self.alive.insert(nft::whole(ip));
            if let Some(service) = self.behind(row) {
                self.leads.insert(nft::whole(ip));
                self.backends.entry((service, ip.is_ipv4())).or_default().insert(ip);
            }
        }
        if row.node != own {
            self.fdb.insert(Fdb { mac, dst: row.vtep });
            self.macs.insert(mac);
            self.neighbours.extend(neighbours(row));
            *self.hosts.entry((row.vtep, row.node, row.tunnel)).or_default() += 1;
        }
    }

    fn remove(&mut self, row: &EndpointAssignment, own: NodeId) {
        let mac = row.endpoint.mac;
        for ip in row.endpoint.addresses() {
            self.alive.remove(&nft::whole(ip));
            if let Some(backends) = self.behind(row).and_then(|service| self.backends.get_mut(&(service, ip.is_ipv4())))
            {
                self.leads.remove(&nft::whole(ip));
                backends.remove(ip);
            }
        }
        if row.node != own {
            self.fdb.remove(&Fdb { mac, dst: row.vtep });
            self.macs.remove(&mac);
            for neighbour in neighbours(row) {
                self.neighbours.remove(&neighbour);
            }
            let host = (row.vtep, row.node, row.tunnel);
            if let Some(endpoints) = self.hosts.get_mut(&host) {
                *endpoints -= 1;
                if *endpoints == 0 {
                    self.hosts.remove(&host);
                }
            }
        }
    }
}

fn neighbours(row: &EndpointAssignment) -> impl Iterator<Item = Neighbour> {
    let mac = row.endpoint.mac;
    row.endpoint.addresses().map(move |ip: IpAddr| Neighbour { ip, mac })
}
