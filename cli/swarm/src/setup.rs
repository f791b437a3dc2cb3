//! Writes what must exist before the stacks are deployed: the networks and configs outside of stacks, and the labels of
//! nodes.

use data_encoding::BASE64;
use serde_json::Value;
use shoal_common::{Name, file::FileName};
use std::collections::BTreeMap;

use crate::{
    Swarm,
    convert::{pairs, text},
    lower_case,
    objects::{Uses, options},
    sorted, stack_of,
};

pub(crate) fn configs(swarm: &Swarm, problems: &mut Vec<String>) -> BTreeMap<FileName, Vec<u8>> {
    let read = |config: &Value| {
        let name = text(config, "/Spec/Name");
        let read = name.parse().ok().zip(BASE64.decode(text(config, "/Spec/Data").as_bytes()).ok());
        problems.extend(read.is_none().then(|| format!("config {name:?} is left out: its name or content is invalid")));
        read
    };
    swarm.configs.iter().filter_map(read).collect()
}

pub(crate) fn script(swarm: &Swarm, uses: &BTreeMap<Name, Uses>) -> String {
    // A stack file declares only the objects that its own services use. This script creates the others.
    let of_owner = |object: &Value| stack_of(object).and_then(|stack| uses.get(&lower_case(stack)?));
    let networks = swarm.networks.iter().filter(|network| {
        let is_in_a_file = of_owner(network).is_some_and(|uses| uses.networks.contains(text(network, "/Name")));
        network["Scope"] == "swarm" && network["Driver"] == "overlay" && network["Ingress"] != true && !is_in_a_file
    });
    let configs = swarm.configs.iter().map(|config| &config["Spec"]).filter(|config| {
        let name = text(config, "/Name");
        name.parse::<FileName>().is_ok() && !of_owner(config).is_some_and(|uses| uses.configs.contains(name))
    });
    let lines =
        [sorted(networks.map(network)), sorted(configs.map(config)), sorted(swarm.nodes.iter().filter_map(node))];
    let head = "#!/bin/sh\n# Creates what belongs to no stack. After a failure it goes on, and ends with 1.\ncd \"$(dirname \"$0\")\" || exit\nstatus=0\n";
    let lines = lines.concat().into_iter().map(|line| format!("shoal {line} || status=1\n"));
    [head.to_owned()].into_iter().chain(lines).chain(["exit $status\n".to_owned()]).collect()
}

fn network(network: &Value) -> String {
    let switches = [("Attachable", "--attachable"), ("Internal", "--internal"), ("EnableIPv6", "--ipv6")];
    let switches = switches.into_iter().filter(|(key, _)| network[key] == true).map(|(_, flag)| flag.to_owned());
    let settings = flags("--opt", options(network)).chain(flags("--label", pairs(&network["Labels"])));
    // A deploy looks for the network by its name in lower case.
    let name = text(network, "/Name").to_ascii_lowercase();
    line("network create --driver overlay", switches.chain(settings), &[&name])
}

fn config(config: &Value) -> String {
    let (name, template) = (text(config, "/Name"), text(config, "/Templating/Name"));
    let template = (!template.is_empty()).then(|| format!("--template-driver={template}"));
    line(
        "config create",
        flags("--label", pairs(&config["Labels"])).chain(template),
        &[name, &format!("configs/{name}")],
    )
}

fn node(node: &Value) -> Option<String> {
    let labels = &node["Spec"]["Labels"];
    pairs(labels)
        .next()
        .map(|_| line("node update", flags("--label-add", pairs(labels)), &[text(node, "/Description/Hostname")]))
}

fn flags<'v>(flag: &str, pairs: impl Iterator<Item = (&'v str, &'v str)>) -> impl Iterator<Item = String> {
    pairs.map(move |(key, value)| format!("{flag}={key}={value}"))
}

/// Builds a shell command. Each argument is quoted, so a name or label from the swarm stays one word.
fn line(command: &str, flags: impl Iterator<Item = String>, operands: &[&str]) -> String {
    let words = flags.chain(["--".to_owned()]).chain(operands.iter().map(|word| (*word).to_owned()));
    let quoted = words.map(|word| shlex::try_quote(&word.replace('\0', "")).map(String::from).unwrap_or_default());
    format!("{command} {}", quoted.collect::<Vec<_>>().join(" "))
}
