//! Lists the addresses of a network with their holders, and the cluster's pools with their subnets.

use ipnet::IpNet;
use serde::Serialize;
use shoal_proto::pb;
use std::net::IpAddr;
use tonic::Status;

use crate::Client;

/// The addresses in use on a network.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Addresses {
    /// In numeric order, IPv4 first.
    pub addresses: Vec<Address>,
    /// How many more are in use, whose holders the caller may not see.
    pub hidden: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Address {
    pub address: IpAddr,
    /// vip, task, reservation, container, guest, lease or host
    pub kind: String,
    pub holder: String,
    #[serde(rename = "MAC")]
    pub mac: String,
    pub node: String,
}

impl Addresses {
    pub fn of(network: &pb::Network) -> Self {
        let mut addresses = Vec::new();
        for user in network.users.iter().chain(&network.reservations) {
            addresses.extend([&user.v4, &user.v6].into_iter().filter_map(|ip| ip.parse().ok()).map(|address| {
                Address {
                    address,
                    kind: user.kind.clone(),
                    holder: user.name.clone(),
                    mac: user.mac.clone(),
                    node: user.node.clone(),
                }
            }));
        }
        addresses.sort_by_key(|it| it.address);
        let used: u64 = network.subnets.iter().map(|subnet| subnet.used).sum();
        Self { hidden: used.saturating_sub(addresses.len() as u64), addresses }
    }
}

/// A subnet of a network, or a pool that has no subnet.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Subnet {
    /// Empty if the subnet is outside of the cluster's pools.
    pub pool: String,
    pub subnet: String,
    pub network: String,
    pub driver: String,
    /// The host of a bridge.
    pub node: String,
    /// 0 unless the network is an overlay.
    #[serde(rename = "VNI")]
    pub vni: u32,
    pub used: u64,
    /// The number of assignable addresses. Text, because an IPv6 subnet has more than a JSON number can hold.
    pub addresses: String,
}

/// The subnets of the cluster's networks and of the daemon's own bridges, ordered by pool.
pub async fn subnets(client: &Client) -> Result<Vec<Subnet>, Status> {
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let pools = cluster.address_pools.iter().chain([&cluster.ula_prefix]).filter_map(|pool| pool.parse().ok());
    Ok(by_pool(&Vec::from_iter(pools), &super::list(client, &[], "").await?))
}

fn by_pool(pools: &[IpNet], networks: &[pb::Network]) -> Vec<Subnet> {
    let mut rows = Vec::new();
    for (network, subnet) in networks.iter().flat_map(|it| it.subnets.iter().map(move |subnet| (it, subnet))) {
        let net = subnet.subnet.parse::<IpNet>().ok();
        // A subnet that a user has named may be larger than a pool.
        let pool = pools.iter().find(|pool| net.is_some_and(|net| pool.contains(&net) || net.contains(*pool)));
        let spec = network.spec.clone().unwrap_or_default();
        let row = Subnet {
            pool: pool.map(IpNet::to_string).unwrap_or_default(),
            subnet: subnet.subnet.clone(),
            network: spec.name,
            driver: spec.driver,
            node: network.node_name.clone(),
            vni: network.vni,
            used: subnet.used_in_range(),
            addresses: subnet.addresses.clone(),
        };
        rows.push((pool, net, row));
    }
    for pool in pools {
        if rows.iter().all(|(of, ..)| *of != Some(pool)) {
            rows.push((Some(pool), None, Subnet { pool: pool.to_string(), ..Subnet::default() }));
        }
    }
    rows.sort_by_key(|(pool, net, _)| (pool.is_none(), *pool, *net));
    rows.into_iter().map(|(.., row)| row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(name: &str, subnets: &[(&str, u64)]) -> pb::Network {
        let subnet = |(net, used): &(&str, u64)| pb::Subnet { subnet: (*net).into(), used: *used, ..<_>::default() };
        let spec = Some(pb::NetworkSpec { name: name.into(), ..<_>::default() });
        pb::Network { spec, subnets: subnets.iter().map(subnet).collect(), ..<_>::default() }
    }

    #[test]
    fn listed_and_hidden_addresses_add_up_to_the_used_ones() {
        let user = |name: &str, v4: &str, v6: &str| pb::NetworkUser {
            name: name.into(),
            v4: v4.into(),
            v6: v6.into(),
            ..<_>::default()
        };
        let blue = pb::Network {
            users: vec![user("web.1", "10.0.0.10", "fd00::a"), user("printer", "10.0.0.100", "")],
            reservations: vec![user("web.2", "10.0.0.9", "fd00::9")],
            ..network("blue", &[("10.0.0.0/24", 4), ("fd00::/64", 3)])
        };
        let Addresses { addresses, hidden } = Addresses::of(&blue);
        let rows = Vec::from_iter(addresses.iter().map(|it| format!("{} {}", it.address, it.holder)));
        assert_eq!(rows, ["10.0.0.9 web.2", "10.0.0.10 web.1", "10.0.0.100 printer", "fd00::9 web.2", "fd00::a web.1"]);
        assert_eq!(hidden, 2);
    }

    #[test]
    fn usage_counts_the_same_addresses_as_the_size() {
        let mut blue = network("blue", &[("10.62.0.0/24", 5)]);
        (blue.subnets[0].addresses, blue.subnets[0].used_outside) = ("4".into(), 4);
        assert_eq!(Addresses::of(&blue).hidden, 5);
        let row = by_pool(&[], &[blue]).remove(0);
        assert_eq!((row.used, &*row.addresses), (1, "4"));
    }

    #[test]
    fn each_pool_and_each_subnet_is_listed() {
        let pools = ["10.0.0.0/16", "10.8.0.0/16", "fd00::/48"].map(|it| it.parse().unwrap());
        let networks = [
            network("outside", &[("9.0.0.0/24", 0)]),
            network("blue", &[("10.0.10.0/24", 0), ("fd00::/64", 0)]),
            network("red", &[("10.0.9.0/24", 0)]),
        ];
        let rows = by_pool(&pools, &networks);
        assert_eq!(
            Vec::from_iter(rows.iter().map(|it| [&*it.pool, &*it.subnet, &*it.network])),
            [
                ["10.0.0.0/16", "10.0.9.0/24", "red"],
                ["10.0.0.0/16", "10.0.10.0/24", "blue"],
                ["10.8.0.0/16", "", ""],
                ["fd00::/48", "fd00::/64", "blue"],
                ["", "9.0.0.0/24", "outside"],
            ]
        );
    }
}
