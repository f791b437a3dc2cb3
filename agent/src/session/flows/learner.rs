//! Derives the rules that a network needs from its tracked connections. Pure.
//!
//! Addresses are reused, and the kernel remembers a connection for longer than its task lives. So the services of a
//! connection are looked up only once, when it is first seen.

use ipnet::IpNet;
use shoal_common::{
    Name, NetworkId,
    assignment::{Assignment, EndpointAssignment, Endpoints, MapDelta},
    policy::{AllowFrom, AllowTo, ObservedFlow, Rule},
    port::{ExposedPort, Protocol},
};
use shoal_kernel::Connection;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
};

use crate::health::CLOSED_PORT;

/// The start of Linux's range of ephemeral ports.
const FIRST_CLIENT_PORT: u16 = 32_768;

/// The client and its port, the server and its port.
type Tuple = (IpAddr, u16, IpAddr, ExposedPort);

#[derive(Debug, Default)]
pub(super) struct Learner {
    subnets: Vec<IpNet>,
    endpoints: Endpoints,
    /// The service that has each address, or has had it since the last read. It is `None` for a container without a
    /// service, and for an address that has passed from one service to another.
    owners: BTreeMap<IpAddr, Option<Name>>,
    /// Addresses that were given up since the last read.
    departed: BTreeSet<IpAddr>,
    /// The connections of the last read.
    tuples: BTreeSet<Tuple>,
    /// The observed flows, each with whether a manager has acknowledged it.
    flows: BTreeMap<ObservedFlow, bool>,
    /// How many outbound flows each service has.
    outside: BTreeMap<Name, usize>,
}

impl Learner {
    /// Must be called with every assignment, so that even a task that lives only between two reads can be named.
    pub(super) fn follow(&mut self, assignment: &Assignment, id: NetworkId) {
        let Some(network) = assignment.networks.get(&id) else { return };
        self.subnets = network.subnets.iter().map(|subnet| subnet.net).collect();
        let before = mem::replace(&mut self.endpoints, assignment.endpoints.get(&id).cloned().unwrap_or_default());
        let MapDelta { upsert, remove } = MapDelta::between_shared(&before, &self.endpoints);
        let old = remove.iter().chain(upsert.keys()).filter_map(|id| before.get(id));
        self.departed.extend(old.flat_map(|row| row.endpoint.addresses()));
        for row in upsert.values() {
            let service = service_of(row);
            for address in row.endpoint.addresses() {
                let is_doubtful = self.owners.get(&address).is_some_and(|owner| *owner != service);
                self.owners.insert(address, service.clone().filter(|_| !is_doubtful));
                if !is_doubtful {
                    self.departed.remove(&address);
                }
            }
        }
    }

    /// Records the flows of new connections. `connections` lists all that the kernel tracks now.
    pub(super) fn note(&mut self, connections: &[Connection]) {
        let before = mem::replace(&mut self.tuples, connections.iter().filter_map(tuple).collect());
        let new: BTreeSet<ObservedFlow> =
            self.tuples.difference(&before).filter_map(|tuple| self.flow_of(*tuple)).collect();
        new.into_iter().for_each(|flow| self.add(flow));
        let departed = mem::take(&mut self.departed);
        if !departed.is_empty() {
            self.owners.retain(|address, _| !departed.contains(address));
            for row in self.endpoints.values() {
                let reused = row.endpoint.addresses().filter(|address| departed.contains(address));
                self.owners.extend(reused.map(|address| (address, service_of(row))));
            }
        }
    }

    pub(super) fn unreported(&self) -> Vec<ObservedFlow> {
        self.flows.iter().filter(|(_, is_reported)| !**is_reported).map(|(flow, _)| flow.clone()).collect()
    }

    pub(super) fn acknowledged(&mut self, flows: &[ObservedFlow]) {
        self.flows.extend(flows.iter().map(|flow| (flow.clone(), true)));
    }

    /// Marks all flows as unreported, so that they are sent again.
    pub(super) fn repeat(&mut self) {
        self.flows.values_mut().for_each(|is_reported| *is_reported = false);
    }

    fn flow_of(&self, (client, _, server, port): Tuple) -> Option<ObservedFlow> {
        let (owner, port) = (|address| self.owners.get(&address)?.clone(), Some(port));
        if self.subnets.iter().any(|subnet| subnet.contains(&server)) {
            return Some(ObservedFlow {
                service: owner(server)?,
                rule: Rule::From(AllowFrom { service: owner(client)?, port }),
            });
        }
        let stays_on_link = match server {
            IpAddr::V4(ip) => ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let service = owner(client).filter(|_| !stays_on_link && !server.is_multicast())?;
        Some(ObservedFlow { service, rule: Rule::To(AllowTo { net: server.into(), port }) })
    }

    /// Keeps one flow more than the managers do, so that they notice that the limit is exceeded.
    fn add(&mut self, flow: ObservedFlow) {
        if self.flows.contains_key(&flow) || self.flows.len() > ObservedFlow::MAX {
            return;
        }
        if let Rule::To(_) = flow.rule {
            let count = self.outside.entry(flow.service.clone()).or_default();
            if *count > ObservedFlow::MAX_OUTSIDE {
                return;
            }
            *count += 1;
        }
        self.flows.insert(flow, false);
    }
}

/// Takes the service from the task's name, `SERVICE.SLOT`, because the service itself may have left the network
/// already.
fn service_of(row: &EndpointAssignment) -> Option<Name> {
    row.service.and_then(|_| row.task_name.split_once('.')?.0.parse().ok())
}

/// Returns `None` for a connection that needs no rule. Pings are ignored too: only a rule for all ports would allow
/// them.
fn tuple(connection: &Connection) -> Option<Tuple> {
    let Connection { client, client_port, server, port, is_answered } = *connection;
    let port = port?;
    // An unanswered TCP connection is ignored, but UDP traffic may go one way only.
    if port.protocol != Protocol::Udp && (!is_answered || port.number == CLOSED_PORT) {
        return None;
    }
    // For a connection that began before the learning, conntrack may mistake the server for the client.
    let is_reversed = is_answered && port.number >= FIRST_CLIENT_PORT && (1..FIRST_CLIENT_PORT).contains(&client_port);
    Some(match is_reversed {
        true => (server, port.number, client, ExposedPort { number: client_port, ..port }),
        false => (client, client_port, server, port),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, HERE, NETWORK};
    use shoal_common::WorkloadId;
    use std::sync::Arc;

    /// Each endpoint is given as its id, the last byte of its address minus ten, and its name. A name without a dot is
    /// that of a standalone container.
    fn follow(learner: &mut Learner, endpoints: &[(u64, u64, &str)]) {
        let row = |(id, at, name): &(u64, u64, &str)| {
            let row = EndpointAssignment::clone(&fixture::row(*at, HERE, true));
            let service = row.service.filter(|_| name.contains('.'));
            (WorkloadId(*id), Arc::new(EndpointAssignment { task_name: (*name).to_owned(), service, ..row }))
        };
        let mut assignment = fixture::assignment(1, &[]);
        assignment.endpoints.insert(NETWORK, endpoints.iter().map(row).collect());
        learner.follow(&assignment, NETWORK);
    }

    /// `CLIENT PORT SERVER PORT/PROTOCOL`, and a `?` if nothing has answered.
    fn connection(text: &str) -> Connection {
        let words: Vec<&str> = text.split(' ').collect();
        Connection {
            client: words[0].parse().unwrap(),
            client_port: words[1].parse().unwrap(),
            server: words[2].parse().unwrap(),
            port: words[3].parse().ok(),
            is_answered: words.len() == 4,
        }
    }

    fn learned(learner: &mut Learner, connections: &[&str]) -> Vec<String> {
        learner.note(&Vec::from_iter(connections.iter().map(|text| connection(text))));
        let flows = learner.unreported();
        learner.acknowledged(&flows);
        flows.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_connection_gives_the_narrowest_rule_that_allows_it() {
        for (connection, expected) in [
            ("10.0.1.11 40000 10.0.1.12 5432/tcp", Some("--allow-from web:5432 db")),
            ("10.0.1.12 5432 10.0.1.11 40000/tcp", Some("--allow-from web:5432 db")),
            ("10.0.1.11 40000 10.0.1.12 50051/tcp", Some("--allow-from web:50051 db")),
            ("10.0.1.11 40000 10.0.1.12 514/udp ?", Some("--allow-from web:514/udp db")),
            ("10.0.1.11 40000 192.0.2.9 443/tcp", Some("--allow-to 192.0.2.9/32:443 web")),
            ("10.0.1.11 40000 10.0.1.12 22/tcp ?", None),
            ("10.0.1.11 40000 10.0.1.12 1/tcp", None),
            ("10.0.1.11 0 10.0.1.12 icmp", None),
            ("10.0.1.11 40000 10.0.1.1 80/tcp", None),
            ("10.0.1.11 5353 224.0.0.251 5353/udp ?", None),
            ("192.0.2.9 40000 10.0.1.11 80/tcp", None),
            ("10.0.1.13 40000 10.0.1.12 5432/tcp", None),
            ("10.0.1.11 40000 10.0.1.13 80/tcp", None),
        ] {
            let learner = &mut Learner::default();
            follow(learner, &[(1, 1, "web.1"), (2, 2, "db.1"), (3, 3, "shell")]);
            assert_eq!(learned(learner, &[connection]), Vec::from_iter(expected), "{connection}");
            assert_eq!(learned(learner, &[connection]), [""; 0]);
        }
    }

    #[test]
    fn a_connection_keeps_the_names_of_its_time() {
        let [first, second, third] = [1, 2, 3].map(|n| format!("10.0.1.11 4000{n} 10.0.1.12 {n}0/tcp"));
        let (learner, db) = (&mut Learner::default(), (2, 2, "db.1"));
        follow(learner, &[db, (1, 1, "job.1")]);
        follow(learner, &[db]);
        assert_eq!(learned(learner, &[&first]), ["--allow-from job:10 db"]);
        follow(learner, &[db, (3, 1, "web.1")]);
        assert_eq!(learned(learner, &[&first]), [""; 0]);
        // The address has changed its owner, so either service may have opened the connection.
        follow(learner, &[db, (4, 1, "api.1")]);
        assert_eq!(learned(learner, &[&first, &second]), [""; 0]);
        assert_eq!(learned(learner, &[&first, &second, &third]), ["--allow-from api:30 db"]);
        learner.repeat();
        assert_eq!(learner.unreported().len(), 2);
    }

    #[test]
    fn a_crawler_leaves_room_for_the_others() {
        let learner = &mut Learner::default();
        follow(learner, &[(1, 1, "web.1"), (2, 2, "db.1")]);
        let all: Vec<String> = (2..9000).map(|port| format!("10.0.1.11 40000 192.0.2.9 {port}/tcp")).collect();
        assert_eq!(
            learned(learner, &Vec::from_iter(all.iter().map(String::as_str))).len(),
            ObservedFlow::MAX_OUTSIDE + 1
        );
        assert_eq!(learned(learner, &["10.0.1.11 40000 10.0.1.12 80/tcp"]), ["--allow-from web:80 db"]);
    }
}
