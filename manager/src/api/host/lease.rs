//! Leases of addresses, for containers and machines that Shoal does not run.

use ipnet::IpNet;
use shoal_common::{Invalid, Subnet, node::Role, user::Right};
use shoal_proto::pb;
use shoal_state::{Command, LeaseSpec, Network, state::Lease};
use std::{net::IpAddr, time::Duration};

use crate::{
    Manager,
    api::{
        caller::{Caller, CallerState},
        find,
        write::{new_request, write},
    },
    refusal::Refusal,
};

const DEFAULT_LIFE: Duration = Duration::from_secs(60 * 60);
/// The shortest lease. The clocks of managers may differ by a few seconds.
const MIN_LIFETIME: Duration = Duration::from_secs(10);
const MAX_LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);
const KEY_BYTES: usize = 200;
/// How many leases a network may have. Every manager keeps each of them in memory.
const LEASES: usize = 20_000;

pub(super) async fn reserve(
    manager: &Manager,
    caller: Caller,
    asked: pb::ReserveAddressRequest,
) -> Result<pb::Lease, Refusal> {
    let state = caller.read(manager).await?;
    let network = network(&state, caller, &asked.network)?;
    let lease = spec(&asked)?;
    let key = lease.key.clone();
    let is_new = state.leases_of(network.id).all(|(other, _)| other != key);
    if is_new && state.leases_of(network.id).count() >= LEASES {
        return Err(Refusal::TooMuch(format!("network {} already has {LEASES} leases", network.name())));
    }
    write(manager, caller, new_request(), Command::ReserveAddress { network: network.id, lease }).await?;
    let state = caller.read(manager).await?;
    let found =
        state.leases_of(network.id).find(|(other, _)| *other == key).map(|(_, lease)| shown(network, &key, lease));
    Ok(found.ok_or_else(|| find::unknown("lease", &key))?)
}

pub(super) async fn release(
    manager: &Manager,
    caller: Caller,
    asked: pb::ReleaseAddressRequest,
) -> Result<pb::ReleaseAddressReply, Refusal> {
    let state = caller.read(manager).await?;
    let network = network(&state, caller, &asked.network)?.id;
    write(manager, caller, new_request(), Command::ReleaseAddress { network, key: asked.key }).await?;
    Ok(pb::ReleaseAddressReply {})
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListLeasesRequest,
) -> Result<pb::ListLeasesReply, Refusal> {
    let state = caller.read(manager).await?;
    let network = network(&state, caller, &asked.network)?;
    let now = shoal_rt::clock::now();
    // An ended lease stays in the state until the next entry of the log.
    let leases = state.leases_of(network.id).filter(|(_, lease)| lease.until > now);
    Ok(pb::ListLeasesReply { leases: leases.map(|(key, lease)| shown(network, key, lease)).collect() })
}

/// A worker may lease addresses of its own bridges and of networks that containers of any host may join.
fn network<'a>(state: &'a CallerState, caller: Caller, name: &str) -> Result<&'a Network, Refusal> {
    let network = state.network_for(Right::Deploy, name, caller.node)?;
    if let Some(on) = network.spec.driver.node() {
        caller.may(on)?;
    }
    if caller.role == Role::Worker && !network.spec.attachable && network.spec.driver.node().is_none() {
        return Err(Refusal::ManagersOnly(format!("network {name}, which is not attachable,")));
    }
    Ok(network)
}

fn spec(asked: &pb::ReserveAddressRequest) -> Result<LeaseSpec, Invalid> {
    let fits = (1..=KEY_BYTES).contains(&asked.key.len()) && asked.key.chars().all(|c| c.is_ascii_graphic());
    if !fits {
        return Err(Invalid::new("key", &asked.key, "1 to 200 printable ASCII characters without blanks"));
    }
    let life = if asked.life_ms == 0 { DEFAULT_LIFE } else { Duration::from_millis(asked.life_ms) };
    if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&life) {
        return Err(Invalid::new("life", format!("{} s", life.as_secs()), "10 s to 365 days"));
    }
    let ip = |field, text: &str| match text {
        "" => Ok(None),
        text => text.parse::<IpAddr>().map(Some).map_err(|_| Invalid::new(field, text, "an IP address")),
    };
    let (v4, v6) = (ip("ip", &asked.v4)?, ip("ip6", &asked.v6)?);
    let family = |field, ip: IpAddr, which| Invalid::new(field, ip, format!("an address of {which}"));
    Ok(LeaseSpec {
        key: asked.key.clone(),
        v4: match v4 {
            Some(IpAddr::V4(ip)) => Some(ip),
            Some(ip) => return Err(family("ip", ip, "IPv4")),
            None => None,
        },
        v6: match v6 {
            Some(IpAddr::V6(ip)) => Some(ip),
            Some(ip) => return Err(family("ip6", ip, "IPv6")),
            None => None,
        },
        life,
        renew_only: asked.renew_only,
    })
}

fn shown(network: &Network, key: &str, lease: &Lease) -> pb::Lease {
    let subnet = |is_v4| network.subnets().find(|subnet: &&Subnet| subnet.net.addr().is_ipv4() == is_v4);
    let net = |ip: Option<IpAddr>| {
        let prefix = ip.and_then(|ip| subnet(ip.is_ipv4())).map(|subnet| subnet.net.prefix_len());
        ip.zip(prefix).and_then(|(ip, prefix)| IpNet::new(ip, prefix).ok()).map_or_else(String::new, |n| n.to_string())
    };
    let gateway = |is_v4| subnet(is_v4).map_or_else(String::new, |subnet| subnet.gateway.to_string());
    pb::Lease {
        key: key.to_owned(),
        v4: net(lease.v4.map(IpAddr::V4)),
        v6: net(lease.v6.map(IpAddr::V6)),
        gateway4: gateway(true),
        gateway6: gateway(false),
        since_ms: lease.since.0,
        until_ms: lease.until.0,
    }
}
