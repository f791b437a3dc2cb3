//! Turns the policy rules of services into the addresses that the endpoints on this host may talk to.

use ipnet::IpNet;
use shoal_common::{
    Name, NetworkId, ServiceId, WorkloadId,
    assignment::{Endpoints, ServiceAssignment},
    one_off,
    policy::Allowed,
    port::ExposedPort,
    task::Endpoint,
};
use std::collections::BTreeMap;

use super::{Context, cache::Cache};
use crate::{
    nft::{self, Chain, End, Peers, Table},
    shared::Shared,
};

/// The name and the rules of each service of a network.
#[derive(Debug, PartialEq)]
pub(super) struct Rules(BTreeMap<ServiceId, (Name, Allowed)>);

/// The cached chains of the previous policy table.
pub(super) type Chains = Cache<String, Peers, Shared<Chain>>;

impl Rules {
    pub(super) fn of(cx: &Context<'_>, id: NetworkId) -> Self {
        let services = cx.assignment.services.range((id, ServiceId(0))..=(id, ServiceId(u64::MAX)));
        let rules = |service: &ServiceAssignment| {
            // The rules of others take a one-off for its base.
            let base = service.owner.as_ref().and_then(|owner| one_off::base_in(&owner.stack, &service.name));
            (base.unwrap_or_else(|| service.name.clone()), service.allowed.clone())
        };
        Self(services.map(|((_, id), service)| (*id, rules(service))).collect())
    }

    /// Builds the network's policy table. An endpoint without a service gets no chain, so all its packets are dropped.
    pub(super) fn table(&self, endpoints: &Endpoints, here: &[(WorkloadId, Endpoint)], chains: &mut Chains) -> Table {
        let mut addresses: BTreeMap<&Name, Vec<IpNet>> = BTreeMap::new();
        for row in endpoints.values() {
            if let Some((name, _)) = row.service.and_then(|service| self.0.get(&service)) {
                addresses.entry(name).or_default().extend(row.endpoint.addresses().map(IpNet::from));
            }
        }
        let tasks = |(name, port): (&Name, Option<ExposedPort>)| -> Vec<_> {
            addresses.get(name).into_iter().flatten().map(|address| (*address, port)).collect()
        };
        let mut local: BTreeMap<ServiceId, Vec<&Endpoint>> = BTreeMap::new();
        for (service, endpoint) in here.iter().filter_map(|(id, it)| Some((endpoints.get(id)?.service?, it))) {
            local.entry(service).or_default().push(endpoint);
        }
        let mut permits = nft::Permits::default();
        chains.evict_unused();
        for (id, own) in local {
            let Some((name, allowed)) = self.0.get(&id) else { continue };
            let clients = allowed.from.iter().map(|rule| (&rule.service, rule.port));
            let servers = self.0.values().flat_map(|(server, of)| {
                of.from.iter().filter(|rule| rule.service == *name).map(move |rule| (server, rule.port))
            });
            let outside = allowed.to.iter().map(|rule| (rule.net, rule.port));
            for (kind, end, peers, by_address) in [
                ("clients", End::Client, clients.flat_map(tasks).collect::<Peers>(), &mut permits.clients),
                ("servers", End::Server, servers.flat_map(tasks).collect(), &mut permits.servers),
                ("outside", End::Server, outside.collect(), &mut permits.outside),
            ] {
                let name = format!("svc{}_{kind}", id.0);
                let chain = chains.get(name.clone(), peers, |peers| nft::permitted(name, end, peers).into());
                by_address.extend(own.iter().flat_map(|it| it.addresses()).map(|address| (address, chain.clone())));
            }
        }
        nft::policy(&permits)
    }
}
