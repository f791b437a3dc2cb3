//! Counts the connections that policies have dropped on this host in the last minute. It does no I/O.

use shoal_common::{
    NetworkId,
    assignment::Assignment,
    port::{ExposedPort, Protocol},
};
use shoal_proto::pb;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

/// For how many rounds a connection counts after its last packet.
const ROUNDS: u8 = 15;
/// How many connections are remembered. Further ones are not counted.
const MAX_CONNECTIONS: usize = 10_000;
/// How many pairs of a client and a server's port are reported. The most frequent come first.
const MAX_REPORTED: usize = 32;
/// Traces send from these ports on, and name the missing rule themselves.
const FIRST_TRACE_PORT: u16 = 61_088;

/// The client, the server, and their protocol. A SYN that is sent again has the same ones.
pub(crate) type Ends = (SocketAddr, SocketAddr, Protocol);
/// The names of the client and of the server, whether the server is outside, and its port.
type Pair = (String, String, bool, ExposedPort);

#[derive(Debug, Default)]
pub(crate) struct Drops(BTreeMap<(NetworkId, Ends), (Pair, u8)>);

impl Drops {
    /// Begins the next round.
    pub(crate) fn age(&mut self) {
        self.0.retain(|_, (_, age)| {
            *age += 1;
            *age < ROUNDS
        });
    }

    /// The ends are named at once, because their addresses may be reused.
    pub(crate) fn note(&mut self, assignment: &Assignment, id: NetworkId, dropped: Vec<Ends>) {
        let network = assignment.networks.get(&id).zip(assignment.endpoints.get(&id));
        let Some((network, rows)) = network.filter(|_| !dropped.is_empty()) else { return };
        let owners = rows.values().flat_map(|row| {
            let service = row.service.and_then(|_| row.task_name.split_once('.')).map(|(service, _)| service);
            row.endpoint.addresses().map(move |address| (address, service.unwrap_or(&row.task_name)))
        });
        let names: BTreeMap<IpAddr, &str> = owners.collect();
        let pair = |(client, server, protocol): Ends| {
            let is_outside = !network.subnets.iter().any(|subnet| subnet.net.contains(&server.ip()));
            let to = if is_outside { server.ip().to_string() } else { (*names.get(&server.ip())?).to_owned() };
            let is_for_all = server.ip().is_multicast() || server.ip() == IpAddr::from([255; 4]);
            let from = names.get(&client.ip()).filter(|_| client.port() < FIRST_TRACE_PORT && !is_for_all)?;
            Some(((*from).to_owned(), to, is_outside, ExposedPort { number: server.port(), protocol }))
        };
        for ends in dropped {
            if self.0.len() < MAX_CONNECTIONS || self.0.contains_key(&(id, ends)) {
                self.0.extend(pair(ends).map(|pair| ((id, ends), (pair, 0))));
            }
        }
    }

    pub(crate) fn reported(&self) -> Vec<pb::ReportedDrops> {
        let mut counts: BTreeMap<(NetworkId, &Pair), u32> = BTreeMap::new();
        self.0.iter().for_each(|((network, _), (pair, _))| *counts.entry((*network, pair)).or_default() += 1);
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let row = |((network, pair), count): ((NetworkId, &Pair), u32)| {
            let (from, to, is_outside, port) = pair.clone();
            let connections = Some(pb::DroppedConnections { from, to, is_outside, port: port.to_string(), count });
            pb::ReportedDrops { network: network.0, connections }
        };
        counts.into_iter().take(MAX_REPORTED).map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use shoal_common::WorkloadId;

    #[test]
    fn a_connection_counts_once_and_for_a_minute() {
        let (assignment, mut drops) = (fixture::assignment(1, &[1]), Drops::default());
        let own = assignment.endpoints[&fixture::NETWORK][&WorkloadId(1)].endpoint.addresses().next().unwrap();
        let from = |port| ((own, port).into(), "198.51.100.7:443".parse().unwrap(), Protocol::Tcp);
        drops.note(&assignment, fixture::NETWORK, [40_000, 40_000, 40_001, FIRST_TRACE_PORT].map(from).into());
        for _ in 0..ROUNDS {
            let [pb::ReportedDrops { connections: Some(it), .. }] = &drops.reported()[..] else { panic!("{drops:?}") };
            assert_eq!((&*it.to, it.is_outside, &*it.port, it.count), ("198.51.100.7", true, "443/tcp", 2));
            drops.age();
        }
        assert_eq!(drops.reported(), []);
    }
}
