//! Compares a network with a spec. Two ways to write the same thing do not differ.

use ipnet::IpNet;
use shoal_common::{
    Mtu, Subnet, label,
    network::{Driver, NetworkSpec, StaticNames},
    subnet::{SubnetSpec, nth},
};
use std::{collections::BTreeSet, fmt, net::IpAddr};

use crate::state::Network;

#[derive(Debug)]
pub(super) struct Difference {
    pub(super) kind: Kind,
    pub(super) field: String,
    pub(super) old: String,
    pub(super) new: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nothing stands in its way.
    Free,
    Attachable,
    /// Fixed below level 9, and free from then on.
    Encrypted,
    /// The MTU of an overlay.
    Mtu,
    /// A larger IPv4 subnet of an overlay. Fixed below level 9.
    Growth,
    /// The change would renumber workloads, re-create links, change the routes of running programs, or give the network
    /// to another stack.
    Fixed,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {} to {}", self.field, self.old, self.new)
    }
}

impl Network {
    /// What `wanted` would change, each as `mtu from automatic to 1400`.
    pub fn changes_to(&self, wanted: &NetworkSpec) -> Vec<String> {
        self.differences(wanted).iter().map(Difference::to_string).collect()
    }

    /// What a named subnet means for this network. One that has grown keeps a gateway that nobody has named.
    fn settled(&self, named: &SubnetSpec) -> Option<Subnet> {
        let is_of = |net: IpNet| named.net.contains(&net);
        let is_named = self.spec.subnets.iter().any(|own| is_of(own.net) && own.gateway.is_some());
        let kept = self.subnets().find(|it| is_of(it.net) && !is_named).map(|it| it.gateway);
        SubnetSpec { gateway: named.gateway.or(kept), ..named.clone() }.settle().ok()
    }

    /// The IPv4 subnet of `wanted`, if it only adds addresses to that of this overlay.
    pub(super) fn growth_to(&self, wanted: &NetworkSpec) -> Option<Subnet> {
        let old = self.subnets().next().filter(|_| self.spec.driver == Driver::Overlay)?;
        let new = self.settled(wanted.subnets.iter().find(|it| it.net.addr().is_ipv4())?)?;
        let [old_range, new_range] = [old, &new].map(|it| it.ip_range.unwrap_or(it.net));
        let keeps_all = new.net.contains(&old.net) && new_range.contains(&old_range);
        (keeps_all && (new.gateway, &new.aux) == (old.gateway, &old.aux) && new != *old).then_some(new)
    }

    pub(super) fn differences(&self, wanted: &NetworkSpec) -> Vec<Difference> {
        // Host access has a command of its own, and `encrypted` may be absent or false.
        let NetworkSpec {
            driver,
            subnets,
            ipv6,
            internal,
            attachable,
            allow_overlap,
            mtu,
            labels,
            ipv6_is_outgoing,
            hosts,
            spared,
            name: _,
            encrypted: _,
            host_access: _,
        } = wanted;
        let (own, mut all) = (&self.spec, Vec::new());
        let mut compare = |kind, field: &str, [old, new]: [String; 2]| {
            all.extend((old != new).then(|| Difference { kind, field: field.to_owned(), old, new }));
        };
        compare(Kind::Fixed, "driver", [&own.driver, driver].map(driver_text));
        for is_v4 in [true, false] {
            let of_family = |it: &&SubnetSpec| it.net.addr().is_ipv4() == is_v4;
            let present = self.subnets().find(|it| it.net.addr().is_ipv4() == is_v4);
            let named = subnets.iter().find(of_family);
            match (present, named) {
                (Some(present), Some(named)) => {
                    let kind = if self.growth_to(wanted).is_some() && is_v4 { Kind::Growth } else { Kind::Fixed };
                    let named = self.settled(named).map_or_else(|| named.net.to_string(), |it| subnet_text(&it));
                    compare(kind, "subnet", [subnet_text(present), named]);
                }
                (Some(present), None) if is_v4 || *ipv6 => {
                    if own.subnets.iter().any(|it| of_family(&it)) {
                        compare(Kind::Fixed, "subnet", [subnet_text(present), AUTOMATIC.to_owned()]);
                    }
                }
                _ => {
                    compare(Kind::Fixed, "ipv6", [present.is_some(), *ipv6 || named.is_some()].map(|it| it.to_string()))
                }
            }
        }
        for (kind, field, values) in [
            (Kind::Fixed, "internal", [own.internal, *internal]),
            (Kind::Encrypted, "encrypted", [own.asks_for_encryption(), wanted.asks_for_encryption()]),
            (Kind::Fixed, "allow-overlap", [own.allow_overlap, *allow_overlap]),
            (Kind::Free, "IPv6 for egress alone", [own.ipv6_is_outgoing, *ipv6_is_outgoing]),
            (Kind::Attachable, "attachable", [own.attachable, *attachable]),
        ] {
            compare(kind, field, values.map(|it| it.to_string()));
        }
        let kind = if own.driver == Driver::Overlay { Kind::Mtu } else { Kind::Fixed };
        compare(kind, "mtu", [own.mtu, *mtu].map(mtu_text));
        for name in BTreeSet::from_iter(own.hosts.symmetric_difference(hosts).map(|(name, _)| name)) {
            let addresses = |all: &StaticNames| listed(all.iter().filter(|(own, _)| own == name).map(|(_, ip)| ip));
            compare(Kind::Free, &format!("host {name}"), [&own.hosts, hosts].map(addresses));
        }
        compare(
            Kind::Free,
            "fixed addresses",
            [&own.spared - spared, spared - &own.spared].map(|it| listed(it.iter())),
        );
        for key in BTreeSet::from_iter(own.labels.keys().chain(labels.keys())) {
            let kind = if key == label::STACK { Kind::Fixed } else { Kind::Free };
            let values = [&own.labels, labels].map(|it| it.get(key).map_or("none".to_owned(), |it| format!("{it:?}")));
            compare(kind, &format!("label {key}"), values);
        }
        all
    }
}

const AUTOMATIC: &str = "automatic";

fn listed<'a>(addresses: impl Iterator<Item = &'a IpAddr>) -> String {
    Some(Vec::from_iter(addresses.map(ToString::to_string)).join(" "))
        .filter(|it| !it.is_empty())
        .unwrap_or("none".to_owned())
}

fn mtu_text(mtu: Option<Mtu>) -> String {
    mtu.map_or_else(|| AUTOMATIC.to_owned(), |mtu| mtu.get().to_string())
}

fn driver_text(driver: &Driver) -> String {
    match driver {
        Driver::Overlay | Driver::Bridge(_) => driver.to_string(),
        Driver::Macvlan(macvlan) => {
            let parent = macvlan.parent.iter().map(|link| format!("parent={link}"));
            let others = macvlan.parents.iter().map(|(node, link)| format!("parent@{node}={link}"));
            with_details(driver, parent.chain(others).chain([format!("macvlan_mode={}", macvlan.mode)]))
        }
    }
}

fn subnet_text(Subnet { net, gateway, ip_range, aux }: &Subnet) -> String {
    let gateway = (nth(*net, 1) != Some(*gateway)).then(|| format!("gateway {gateway}"));
    let aux = aux.iter().map(|(name, ip)| format!("aux-address {name:?}={ip}"));
    with_details(net, gateway.into_iter().chain(ip_range.map(|range| format!("ip-range {range}"))).chain(aux))
}

fn with_details(value: &dyn fmt::Display, details: impl Iterator<Item = String>) -> String {
    let details = Vec::from_iter(details).join(", ");
    if details.is_empty() { value.to_string() } else { format!("{value} ({details})") }
}
