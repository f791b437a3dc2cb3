//! The problems and the advice that stack files cannot express.

use serde_json::Value;
use shoal_common::Name;
use std::collections::{BTreeMap, BTreeSet};

use crate::{Swarm, convert::text, objects::Uses, sorted};

pub(crate) fn problems(swarm: &Swarm) -> Vec<String> {
    let of_plugins = swarm.secrets.iter().filter(|secret| !text(secret, "/Spec/Driver/Name").is_empty());
    let secrets = of_plugins.map(|secret| {
        format!("secret {} comes from a plugin, and Shoal has no plugins for secrets", text(secret, "/Spec/Name"))
    });
    let others = swarm
        .networks
        .iter()
        .filter(|network| network["Scope"] == "swarm" && !matches!(text(network, "/Driver"), "overlay" | "host"));
    let networks = others.map(|network| {
        format!(
            "network {} has the driver {}: setup.sh does not create it, so run 'shoal network create'",
            text(network, "/Name"),
            text(network, "/Driver")
        )
    });
    let not_linux = swarm.nodes.iter().filter(|node| !matches!(text(node, "/Description/Platform/OS"), "" | "linux"));
    let nodes = not_linux.map(|node| format!("node {} does not run Linux", text(node, "/Description/Hostname")));
    sorted(secrets.chain(networks).chain(nodes))
}

/// Groups the stacks that share networks. They must migrate together, because Swarm's overlays do not connect to
/// Shoal's.
pub(crate) fn groups(uses: &BTreeMap<Name, Uses>) -> Vec<String> {
    let mut groups: Vec<(BTreeSet<&str>, BTreeSet<&String>)> = Vec::new();
    for (stack, uses) in uses {
        let mut group = (BTreeSet::from([stack.as_str()]), BTreeSet::from_iter(&uses.networks));
        for (stacks, networks) in
            groups.extract_if(.., |(_, networks)| uses.networks.iter().any(|n| networks.contains(n)))
        {
            group.0.extend(stacks);
            group.1.extend(networks);
        }
        groups.push(group);
    }
    sorted(
        groups.into_iter().filter(|(stacks, _)| stacks.len() > 1).map(|(stacks, _)| Vec::from_iter(stacks).join(", ")),
    )
}

/// Lists each named volume with the hosts that have run a task with it, as far as Swarm remembers.
pub(crate) fn volumes(swarm: &Swarm) -> Vec<String> {
    let hosts: BTreeMap<&str, &str> =
        swarm.nodes.iter().map(|node| (text(node, "/ID"), text(node, "/Description/Hostname"))).collect();
    let mut volumes = BTreeMap::<&str, BTreeSet<&str>>::new();
    for service in &swarm.services {
        named_volumes(&service["Spec"]["TaskTemplate"]).for_each(|name| _ = volumes.entry(name).or_default());
    }
    for task in &swarm.tasks {
        let host = hosts.get(text(task, "/NodeID"));
        named_volumes(&task["Spec"]).for_each(|name| volumes.entry(name).or_default().extend(host));
    }
    let line = |(name, hosts): (&str, BTreeSet<&str>)| match Vec::from_iter(hosts).as_slice() {
        [] => format!("{name}: no task shows which host has it; ask each host with 'docker volume ls'"),
        [host] => format!("{name} on {host}"),
        hosts => format!("{name} on {}. Each host has its own data: decide which one you need", hosts.join(", ")),
    };
    volumes.into_iter().map(line).collect()
}

/// The named volumes of a task, except those whose data is on another file system, such as NFS.
fn named_volumes(task: &Value) -> impl Iterator<Item = &str> {
    let mounts = task["ContainerSpec"]["Mounts"].as_array().into_iter().flatten();
    let local = mounts.filter(|mount| {
        mount["Type"] == "volume" && text(mount, "/VolumeOptions/DriverConfig/Options/device").is_empty()
    });
    local.map(|mount| text(mount, "/Source")).filter(|name| !name.is_empty())
}

pub(crate) fn secrets(swarm: &Swarm) -> Vec<String> {
    sorted(swarm.secrets.iter().map(|secret| text(secret, "/Spec/Name").to_owned()))
}
