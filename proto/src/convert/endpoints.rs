//! The endpoints of networks in an assignment. Those of each network are encoded as a separate message, so that one
//! encoding serves all hosts on the network.

use crate::pb;
use prost::{Message as _, bytes::Bytes};
use shoal_common::{
    Invalid, MacAddr, NetworkId, NodeId, ServiceId, Vtep, WorkloadId,
    assignment::{EndpointAssignment, Endpoints, MapDelta},
    owner::Owner,
    task::Endpoint,
    tunnel::TunnelPeer,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use super::field::{Inside, gone, id, map, not_empty, parsed, required};

type Rows = MapDelta<WorkloadId, Arc<EndpointAssignment>>;

/// A smaller change than this part of a network repeats its keys.
const HELD_ROWS_PER_CHANGE: usize = 256;

/// The endpoints of one network, or what has changed in them, as [`pb::Assignment`] and [`pb::AssignmentDelta`] hold them.
/// A key takes half as many bytes as a row, so it is left out if the host knows it from the rows that it has `held`, or from
/// an earlier row.
pub fn network_endpoints(network: NetworkId, held: &Endpoints, rows: Rows) -> Bytes {
    // To find a key, both sides read all held rows. That must cost in proportion to the change.
    let is_worth_it = held.len() <= rows.upsert.len() * HELD_ROWS_PER_CHANGE;
    let with_keys = rows.upsert.values().filter(|row| is_worth_it && row.tunnel.is_some());
    let mut known = tunnels(held, with_keys.map(|row| row.node));
    let entry = |(task, row): (WorkloadId, Arc<EndpointAssignment>)| {
        let has_known_tunnel =
            is_worth_it && row.tunnel.is_some_and(|tunnel| known.insert(row.node, tunnel) == Some(tunnel));
        let entry = endpoint_entry((task, row));
        pb::EndpointAssignment { tunnel: entry.tunnel.filter(|_| !has_known_tunnel), has_known_tunnel, ..entry }
    };
    let rows = pb::NetworkEndpoints {
        network: network.0,
        endpoints: rows.upsert.into_iter().map(entry).collect(),
        gone: rows.remove.into_iter().map(|task| task.0).collect(),
    };
    rows.encode_to_vec().into()
}

/// The tunnels that the rows of a network give for these nodes.
fn tunnels(held: &Endpoints, nodes: impl Iterator<Item = NodeId>) -> HashMap<NodeId, TunnelPeer> {
    let nodes = BTreeSet::from_iter(nodes);
    if nodes.is_empty() {
        return HashMap::new();
    }
    held.values().filter(|row| nodes.contains(&row.node)).filter_map(|row| Some((row.node, row.tunnel?))).collect()
}

pub(super) fn endpoints(
    held: &BTreeMap<NetworkId, Endpoints>,
    networks: Vec<Bytes>,
) -> Result<BTreeMap<NetworkId, Rows>, Invalid> {
    let mut all = BTreeMap::new();
    for (i, on_wire) in networks.into_iter().enumerate() {
        let field = format!("endpoints[{i}]");
        let rows = pb::NetworkEndpoints::decode(on_wire)
            .map_err(|error| Invalid::new(&field, error, "the endpoints of a network"))?;
        let network = id("network", rows.network, NetworkId).inside(&field)?;
        let named = rows.endpoints.iter().filter(|e| e.has_known_tunnel).map(|e| NodeId(e.node));
        let mut known = held.get(&network).map(|held| tunnels(held, named)).unwrap_or_default();
        let upsert = map("endpoints", rows.endpoints, |e| endpoint(network, e, &mut known)).inside(&field)?;
        let remove = gone("gone", rows.gone, |task| id("id", task, WorkloadId)).inside(&field)?;
        if all.insert(network, Rows { upsert, remove }).is_some() {
            return Err(Invalid::because(field, network, "this network is given twice"));
        }
    }
    Ok(all)
}

fn endpoint(
    network: NetworkId,
    e: pb::EndpointAssignment,
    known: &mut HashMap<NodeId, TunnelPeer>,
) -> Result<(WorkloadId, Arc<EndpointAssignment>), Invalid> {
    let node = id("node", e.node, NodeId)?;
    let tunnel = match e.has_known_tunnel {
        true => Some(required("tunnel", known.get(&node).copied())?),
        false => e.tunnel.map(TryInto::try_into).transpose()?,
    };
    known.extend(tunnel.map(|tunnel| (node, tunnel)));
    let v4 = ip::<4, Ipv4Addr>("v4", &e.v4)?;
    let v6 = ip::<16, Ipv6Addr>("v6", &e.v6)?;
    let mac = match <[u8; 6]>::try_from(&*e.mac) {
        Ok(mac) => MacAddr(mac),
        Err(_) if e.mac.is_empty() => derived(v4, v6)
            .ok_or_else(|| Invalid::new("mac", "", "a MAC address, or an IP address to derive it from"))?,
        Err(_) => return Err(Invalid::new("mac", format!("{:x?}", e.mac), "6 bytes, or none")),
    };
    let value = EndpointAssignment {
        endpoint: Endpoint {
            network,
            link: u8::try_from(e.link).map_err(|_| Invalid::new("link", e.link, "a number up to 255"))?,
            mac,
            v4,
            v6,
        },
        node,
        vtep: vtep(&e.vtep)?,
        tunnel,
        service: (e.service != 0).then_some(ServiceId(e.service)),
        task_name: not_empty("task_name", e.task_name, "a task's name such as web.1")?,
        aliases: e.aliases,
        serving: e.serving,
        may_filter: e.may_filter,
        early: e.early,
        keeps_name: e.keeps_name,
        is_host: e.is_host,
        owner: e.owner.map(Owner::try_from).transpose()?,
    };
    Ok((id("task", e.task, WorkloadId)?, Arc::new(value)))
}

fn endpoint_entry((task, e): (WorkloadId, Arc<EndpointAssignment>)) -> pb::EndpointAssignment {
    let EndpointAssignment {
        endpoint,
        node,
        vtep,
        tunnel,
        service,
        task_name,
        aliases,
        serving,
        may_filter,
        early,
        keeps_name,
        owner,
        is_host,
    } = Arc::unwrap_or_clone(e);
    let is_derived = derived(endpoint.v4, endpoint.v6) == Some(endpoint.mac);
    pb::EndpointAssignment {
        task: task.0,
        v4: endpoint.v4.map(|ip| ip.octets().to_vec()).unwrap_or_default(),
        v6: endpoint.v6.map(|ip| ip.octets().to_vec()).unwrap_or_default(),
        mac: if is_derived { Vec::new() } else { endpoint.mac.0.to_vec() },
        link: endpoint.link.into(),
        node: node.0,
        vtep: vtep_bytes(vtep),
        tunnel: tunnel.map(Into::into),
        has_known_tunnel: false,
        service: service.map_or(0, |s| s.0),
        task_name,
        aliases,
        serving,
        may_filter,
        early,
        keeps_name,
        is_host,
        owner: owner.map(Into::into),
    }
}

impl TryFrom<pb::Owner> for Owner {
    type Error = Invalid;

    fn try_from(owner: pb::Owner) -> Result<Self, Invalid> {
        Ok(Self { stack: parsed("owner.stack", &owner.stack)?, is_team: owner.is_team })
    }
}

impl From<Owner> for pb::Owner {
    fn from(owner: Owner) -> Self {
        Self { stack: owner.stack.into(), is_team: owner.is_team }
    }
}

pub(super) fn vtep(bytes: &[u8]) -> Result<Vtep, Invalid> {
    let vtep = match bytes.len() {
        4 => ip::<4, Ipv4Addr>("vtep", bytes)?.map(IpAddr::from),
        _ => ip::<16, Ipv6Addr>("vtep", bytes)?.map(IpAddr::from),
    };
    required("vtep", vtep)
}

pub(super) fn vtep_bytes(vtep: Vtep) -> Vec<u8> {
    match vtep {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// An address in network byte order. An empty field means that there is no address.
fn ip<const N: usize, A: From<[u8; N]>>(field: &str, bytes: &[u8]) -> Result<Option<A>, Invalid> {
    match <[u8; N]>::try_from(bytes) {
        Ok(octets) => Ok(Some(octets.into())),
        Err(_) if bytes.is_empty() => Ok(None),
        Err(_) => Err(Invalid::new(field, format!("{bytes:x?}"), format!("{N} bytes, or none"))),
    }
}

/// The MAC address that `apply` gives to an endpoint, unless the user has chosen one.
fn derived(v4: Option<Ipv4Addr>, v6: Option<Ipv6Addr>) -> Option<MacAddr> {
    v4.map(MacAddr::of_v4).or_else(|| v6.map(MacAddr::of_v6))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::{
        assignment::AssignmentDelta,
        tunnel::{PublicKey, TunnelPeer},
    };

    fn row(network: u64, address: [u8; 4]) -> Arc<EndpointAssignment> {
        Arc::new(EndpointAssignment {
            may_filter: false,
            endpoint: Endpoint {
                network: NetworkId(network),
                link: 0,
                mac: MacAddr::of_v4(address.into()),
                v4: Some(address.into()),
                v6: None,
            },
            node: NodeId(1),
            vtep: [192, 0, 2, 1].into(),
            tunnel: Some(TunnelPeer { key: PublicKey([7; 32]), is_behind_nat: true }),
            service: Some(ServiceId(9)),
            task_name: "web.1".to_owned(),
            aliases: vec![],
            serving: true,
            early: false,
            keeps_name: false,
            is_host: false,
            owner: Some(Owner { stack: "shop".parse().unwrap(), is_team: true }),
        })
    }

    #[test]
    fn endpoints_are_sent_by_network_and_arrive_unchanged() {
        let rows = |upsert: Option<Arc<EndpointAssignment>>, remove: &[u64]| Rows {
            upsert: upsert.into_iter().map(|row| (WorkloadId(5), row)).collect(),
            remove: remove.iter().copied().map(WorkloadId).collect(),
        };
        let delta = AssignmentDelta {
            endpoints: [
                (NetworkId(1), rows(Some(row(1, [10, 0, 1, 2])), &[6])),
                (NetworkId(2), rows(Some(row(2, [10, 0, 2, 2])), &[])),
                (NetworkId(3), rows(None, &[7])),
            ]
            .into(),
            ..AssignmentDelta::default()
        };
        let on_wire = pb::AssignmentDelta::from(delta.clone());
        assert_eq!(on_wire.endpoints.len(), 3);
        assert_eq!(AssignmentDelta::try_from(on_wire), Ok(delta));
    }

    #[test]
    fn every_kind_of_endpoint_arrives_unchanged() {
        let (v4, v6): (Ipv4Addr, Ipv6Addr) = ([10, 0, 1, 2].into(), "fd00::2".parse().unwrap());
        let chosen = MacAddr([2, 0, 0, 0, 0, 7]);
        for (v4, v6, mac, vtep) in [
            (Some(v4), None, MacAddr::of_v4(v4), "192.0.2.1"),
            (Some(v4), Some(v6), MacAddr::of_v4(v4), "2001:db8::1"),
            (None, Some(v6), MacAddr::of_v6(v6), "192.0.2.1"),
            (Some(v4), None, chosen, "192.0.2.1"),
            (None, None, chosen, "192.0.2.1"),
        ] {
            let mut assigned = EndpointAssignment::clone(&row(1, [10, 0, 1, 2]));
            assigned.vtep = vtep.parse().unwrap();
            assigned.endpoint = Endpoint { v4, v6, mac, ..assigned.endpoint };
            let (task, assigned) = (WorkloadId(5), Arc::new(assigned));
            let on_wire = endpoint_entry((task, Arc::clone(&assigned)));
            assert_eq!(on_wire.mac.is_empty(), mac != chosen);
            assert_eq!(endpoint(NetworkId(1), on_wire, &mut HashMap::new()), Ok((task, assigned)));
        }
    }

    #[test]
    fn an_endpoint_that_makes_no_sense_is_refused() {
        let right = endpoint_entry((WorkloadId(5), row(1, [10, 0, 1, 2])));
        let refused =
            |wrong: pb::EndpointAssignment| endpoint(NetworkId(1), wrong, &mut HashMap::new()).unwrap_err().field;
        assert_eq!(refused(pb::EndpointAssignment { v4: vec![10], ..right.clone() }), "v4");
        assert_eq!(refused(pb::EndpointAssignment { v4: vec![], ..right.clone() }), "mac");
        assert_eq!(refused(pb::EndpointAssignment { mac: vec![2], ..right.clone() }), "mac");
        assert_eq!(refused(pb::EndpointAssignment { vtep: vec![], ..right.clone() }), "vtep");
        assert_eq!(refused(pb::EndpointAssignment { vtep: vec![1; 5], ..right }), "vtep");
    }

    #[test]
    fn a_host_gets_each_key_of_a_network_once_and_again_when_it_changes() {
        let on = |node, key: Option<u8>, serving| {
            let tunnel = key.map(|key| TunnelPeer { key: PublicKey([key; 32]), is_behind_nat: false });
            Arc::new(EndpointAssignment {
                node: NodeId(node),
                tunnel,
                serving,
                ..Arc::unwrap_or_clone(row(1, [10, 0, 1, 2]))
            })
        };
        let mut held = Endpoints::new();
        for (rows, keys) in [
            (vec![on(1, Some(7), false), on(2, Some(8), false), on(1, Some(7), false)], 2),
            (vec![on(1, Some(7), true), on(2, Some(8), true), on(1, Some(7), false), on(2, Some(8), false)], 0),
            (vec![on(1, Some(9), true), on(2, Some(8), true), on(1, Some(9), true), on(3, Some(7), true)], 2),
            (vec![on(1, None, true), on(2, None, true)], 0),
            (vec![on(1, Some(9), true), on(2, Some(8), true)], 2),
        ] {
            let new = Endpoints::from_iter((1..).map(WorkloadId).zip(rows));
            let sent = Rows::between_shared(&held, &new);
            let bytes = network_endpoints(NetworkId(1), &held, sent.clone());
            let on_wire = pb::NetworkEndpoints::decode(bytes.clone()).unwrap().endpoints;
            assert_eq!(on_wire.iter().filter(|row| row.tunnel.is_some()).count(), keys, "{new:?}");
            assert_eq!(endpoints(&[(NetworkId(1), held)].into(), vec![bytes]).unwrap()[&NetworkId(1)], sent);
            held = new;
        }
        // A host that lacks the key must not take the row for one of a plain cluster.
        let bytes = network_endpoints(
            NetworkId(1),
            &held,
            Rows { upsert: [(WorkloadId(9), on(1, Some(9), true))].into(), remove: vec![] },
        );
        assert!(endpoints(&BTreeMap::new(), vec![bytes]).is_err());
    }

    #[test]
    fn duplicate_rows_are_refused() {
        let row = row(1, [10, 0, 1, 2]);
        let one = network_endpoints(
            NetworkId(1),
            &Endpoints::new(),
            MapDelta { upsert: [(WorkloadId(5), row)].into(), remove: vec![] },
        );
        assert!(endpoints(&BTreeMap::new(), vec![one.clone()]).is_ok());
        assert_eq!(endpoints(&BTreeMap::new(), vec![one.clone(), one]).unwrap_err().field, "endpoints[1]");
    }
}
