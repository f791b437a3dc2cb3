//! Containers of other runtimes on Shoal's networks, with the real runtimes of Debian.

mod containerd;
mod docker;
mod faults;
mod host_access;
mod kinds;
mod leases;
mod mesos;
mod newer;
mod podman;
mod refusals;
mod requests;
mod views;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, eventually};
use std::{collections::BTreeMap, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The guests and containers of a network: their names, with their IPv4 addresses.
fn members(lab: &Lab, network: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let found = lab.shoal("m1", ["network", "inspect", network])?.json::<Value>()?;
    let containers = found.first().and_then(|network| network["Containers"].as_object());
    let member = |member: &Value| {
        let address = member["IPv4Address"].as_str()?.split('/').next()?;
        Some((member["Name"].as_str()?.to_owned(), address.to_owned()))
    };
    containers.context("a list")?.values().map(|found| member(found).context("a name and an address")).collect()
}

fn names(lab: &Lab, network: &str) -> anyhow::Result<Vec<String>> {
    Ok(members(lab, network)?.into_keys().collect())
}

/// Where the members of a network and one of its services answer: every address, and the service's VIPs and name.
fn places(lab: &Lab, network: &str, service: &str) -> anyhow::Result<Vec<String>> {
    let network = lab.shoal("m1", ["network", "inspect", network])?.json::<Value>()?;
    let members = network.first().and_then(|network| network["Containers"].as_object()).context("a list")?;
    let inspected = lab.shoal("m1", ["service", "inspect", service])?.json::<Value>()?;
    let vips = inspected.first().and_then(|one| one["Endpoint"]["VirtualIPs"].as_array()).context("VIPs")?;
    let of_members = members.values().flat_map(|member| [&member["IPv4Address"], &member["IPv6Address"]]);
    let of_service = vips.iter().flat_map(|vip| [&vip["Addr"], &vip["IPv6"]]);
    let mut places = vec![service.to_owned()];
    for address in of_members.chain(of_service) {
        let ip = address.as_str().and_then(|text| text.split('/').next()).filter(|ip| !ip.is_empty());
        let ip = ip.with_context(|| format!("both families: {network:?} {vips:?}"))?;
        places.push(if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() });
    }
    Ok(places)
}

/// Waits until a network has exactly these members.
fn only(lab: &Lab, network: &str, wanted: &[&str]) -> anyhow::Result<()> {
    eventually(&format!("{network} has only {wanted:?}"), SETTLE_TIMEOUT, || {
        let found = names(lab, network)?;
        ensure!(found == wanted, "{found:?}");
        Ok(())
    })
}

/// Waits until a host has no link and no namespace of a guest or a network.
fn nothing_is_left(lab: &Lab, host: &str) -> anyhow::Result<()> {
    eventually(&format!("nothing is left on {host}"), SETTLE_TIMEOUT, || {
        let look = "ls /run/shoal/netns /run/netns | grep -v :; ip -o link show type veth | grep -v eth0";
        let left = lab.exec(host, ["sh", "-c", look])?;
        ensure!(left.stdout.trim().is_empty(), "{left}");
        Ok(())
    })
}
