//! Networks, and the containers that join them.

use shoal_common::Invalid;
use shoal_json::Object;
use shoal_proto::pb;
use std::{collections::BTreeMap, sync::Arc};

use super::spelling;
use crate::{
    Labels, id,
    network::{DriverOptions, Network, NetworkChecks, inspected, with_length},
    text::NEVER,
};

const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The immutable parts of networks, their specs and subnets, by network id.
#[derive(Debug, Clone, Default)]
pub struct Networks(pub BTreeMap<u64, Arc<pb::Network>>);

impl FromIterator<pb::Network> for Networks {
    fn from_iter<I: IntoIterator<Item = pb::Network>>(networks: I) -> Self {
        let lasting = |it: pb::Network| pb::Network { spec: it.spec, subnets: it.subnets, ..Default::default() };
        Self(networks.into_iter().map(|network| (network.id, Arc::new(lasting(network)))).collect())
    }
}

impl Networks {
    /// Adds the prefix length: `10.0.1.3/24`. Docker's clients refuse a whole list if one address lacks it.
    pub(super) fn with_prefix(&self, network: u64, address: &str) -> String {
        let shown = self.0.get(&network).map_or_else(|| address.to_owned(), |network| with_length(network, address));
        shown.parse::<std::net::IpAddr>().map_or(shown, |alone| ipnet::IpNet::from(alone).to_string())
    }

    pub(super) fn spec(&self, network: u64) -> Option<&pb::NetworkSpec> {
        self.0.get(&network)?.spec.as_ref()
    }

    pub(super) fn is_default_bridge(&self, network: u64) -> bool {
        self.spec(network).and_then(|spec| spec.bridge.as_ref()).is_some_and(|bridge| bridge.is_default)
    }
}

pub fn shown(network: &pb::Network) -> Network {
    let mut shown = inspected(network, &NetworkChecks::new());
    shown.id = id::long(&shown.id);
    shown.containers = shown.containers.into_iter().map(|(id, member)| (id::long(&id), member)).collect();
    // Docker's clients need an id and a creation time even for the networks `host` and `none`.
    if network.id == 0 {
        (shown.id, shown.created) = (shown.name.clone(), NEVER.to_owned());
    }
    if let Some(spec) = &network.spec {
        shown.labels = labels(spec);
        shown.options.extend((spec.mtu > 0).then(|| (DriverOptions::MTU.to_owned(), spec.mtu.to_string())));
        shown.options = spelled_options(spec).unwrap_or(shown.options);
    }
    shown
}

pub(super) fn labels(spec: &pb::NetworkSpec) -> Labels {
    spec.labels.iter().filter(|(key, _)| *key != spelling::LABEL).map(|(k, v)| (k.clone(), v.clone())).collect()
}

/// Returns the options as the client sent them, if they still describe the network.
fn spelled_options(spec: &pb::NetworkSpec) -> Option<Labels> {
    let sent: Labels = serde_json::from_str(spec.labels.get(spelling::LABEL)?).ok()?;
    let node = spec.bridge.as_ref().map_or("", |bridge| &bridge.node);
    let meant = DriverOptions::read(&spec.driver, node, &sent).ok()?;
    let macvlan = |options: &pb::MacvlanOptions| (options.parent.clone(), options.parents.len());
    let is_same = meant.mtu == spec.mtu
        && meant.encrypted.is_none_or(|encrypted| encrypted == spec.encrypted.unwrap_or(false))
        && meant.host_access == spec.host_access
        && meant.bridge == spec.bridge
        && meant.macvlan.as_ref().map(macvlan) == spec.macvlan.as_ref().map(macvlan);
    is_same.then_some(sent)
}

pub fn parse_create(body: &[u8]) -> Result<pb::NetworkSpec, Invalid> {
    let sent = &Object::parse(body)?;
    let ipam = sent.object("IPAM")?;
    let driver = sent.text_or("Driver", "bridge")?;
    // Shoal always refuses a duplicate name, so this field changes nothing.
    sent.get::<bool>("CheckDuplicate")?;
    ipam.one_of("Driver", &["default"])?;
    match driver.as_str() {
        "bridge" => sent.one_of("Scope", &["local"])?,
        "overlay" => sent.one_of("Scope", &["swarm", "global"])?,
        _ => sent.one_of("Scope", &["swarm", "local"])?,
    };
    if sent.optional("EnableIPv4")? == Some(false) {
        return Err(sent.invalid("EnableIPv4", "true"));
    }
    let (mut labels, options): (Labels, Labels) = (sent.get("Labels")?, sent.get("Options")?);
    let DriverOptions { mtu, encrypted, host_access, bridge, macvlan } = DriverOptions::read(&driver, "", &options)
        .map_err(|invalid| invalid.clone().at(format!("Options.{}", invalid.field)))?;
    labels.remove(spelling::LABEL);
    // Keep the client's spelling of the options in a label. Not for a stack: `shoal stack deploy` would see a change.
    if !options.is_empty() && !labels.contains_key(STACK_LABEL) {
        labels.insert(spelling::LABEL.to_owned(), super::objects::value(&options).to_string());
    }
    let spec = pb::NetworkSpec {
        name: sent.get("Name")?,
        driver,
        subnets: ipam.each("Config", subnet)?.into_iter().filter(|it| *it != pb::SubnetSpec::default()).collect(),
        ipv6: sent.get("EnableIPv6")?,
        internal: sent.get("Internal")?,
        attachable: sent.get("Attachable")?,
        allow_overlap: false,
        mtu,
        labels,
        bridge,
        macvlan,
        encrypted,
        host_access,
        ipv6_is_outgoing: false,
        hosts: Default::default(),
        spared: Default::default(),
    };
    sent.refuse_unread().map(|()| spec)
}

fn subnet(sent: &Object) -> Result<pb::SubnetSpec, Invalid> {
    Ok(pb::SubnetSpec {
        subnet: sent.get("Subnet")?,
        gateway: sent.get("Gateway")?,
        ip_range: sent.get("IPRange")?,
        aux_addresses: sent.get("AuxiliaryAddresses")?,
    })
}

/// Parses the body of `POST /networks/ID/connect`.
pub fn parse_connect(body: &[u8], network: &str) -> Result<pb::ConnectContainerRequest, Invalid> {
    let sent = &Object::parse(body)?;
    let endpoint = sent.object("EndpointConfig")?;
    let addresses = endpoint.object("IPAMConfig")?;
    let link = |link: &String| {
        let (container, alias) = link.split_once(':').unwrap_or((link, link));
        pb::ContainerLink { container: id::own(container), alias: alias.to_owned() }
    };
    let attachment = pb::Attachment {
        network: id::own(network),
        aliases: endpoint.get("Aliases")?,
        v4: addresses.get("IPv4Address")?,
        v6: addresses.get("IPv6Address")?,
        mac: endpoint.get("MacAddress")?,
        gw_priority: endpoint.get("GwPriority")?,
        links: endpoint.get::<Vec<String>>("Links")?.iter().map(link).collect(),
    };
    let container = Some(container(sent)?);
    sent.refuse_unread()?;
    Ok(pb::ConnectContainerRequest { container, attachment: Some(attachment), ..Default::default() })
}

/// Parses the body of `POST /networks/ID/disconnect`.
pub fn parse_disconnect(body: &[u8], network: &str) -> Result<pb::DisconnectContainerRequest, Invalid> {
    let sent = &Object::parse(body)?;
    // `Force` removes an endpoint that has outlived its container, and Shoal has no such endpoints.
    sent.get::<bool>("Force")?;
    let container = Some(container(sent)?);
    sent.refuse_unread()?;
    Ok(pb::DisconnectContainerRequest { container, network: id::own(network), ..Default::default() })
}

fn container(sent: &Object) -> Result<pb::ContainerRef, Invalid> {
    let name = sent.text("Container")?.ok_or_else(|| sent.invalid("Container", "the name or id of a container"))?;
    Ok(pb::ContainerRef { container: id::own(name.trim_start_matches('/')), node: String::new() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn options_come_back_as_they_were_sent() {
        let options = json!({ "encrypted": "", "mtu": "1400" });
        let sent = json!({ "Name": "blue", "Driver": "overlay", "Options": options, "Labels": { "a": "b" } });
        let mut spec = parse_create(sent.to_string().as_bytes()).unwrap();
        assert_eq!((spec.encrypted, spec.mtu), (Some(true), 1400));
        let seen = |spec: &pb::NetworkSpec| json!(shown(&pb::Network { spec: Some(spec.clone()), ..<_>::default() }));
        assert_eq!((&seen(&spec)["Options"], &seen(&spec)["Labels"]), (&options, &sent["Labels"]));
        // A label cannot make a network look encrypted.
        spec.encrypted = Some(false);
        assert_eq!(seen(&spec)["Options"], json!({ "encrypted": "false", "com.docker.network.driver.mtu": "1400" }));
    }

    #[test]
    fn what_shoal_cannot_do_is_refused_by_name() {
        for (sent, field) in [
            (json!({ "Ingress": true }), "Ingress"),
            (json!({ "ConfigFrom": { "Network": "other" } }), "ConfigFrom.Network"),
            (json!({ "IPAM": { "Driver": "dhcp" } }), "IPAM.Driver"),
            (json!({ "IPAM": { "Options": { "a": "b" } } }), "IPAM.Options.a"),
            (json!({ "Options": { "a": "b" } }), "Options.a"),
            (json!({ "Scope": "swarm" }), "Scope"),
            (json!({ "EnableIPv4": false }), "EnableIPv4"),
        ] {
            assert_eq!(parse_create(sent.to_string().as_bytes()).unwrap_err().field, field);
        }
    }
}
