//! Makes a host forward Shoal's packets without making it a router.
//!
//! Shoal writes [`SWITCHED`] into the forwarding sysctls that it turns on. The kernel takes any value but 0 for "on",
//! so the value records that Shoal did it, even across a restart of the daemon or a flushed rule set. While a sysctl
//! has this value, a table drops all forwarded packets that are not Shoal's. A program that wants a router writes 1, as
//! libvirt and Docker do, and Shoal then removes the table.
//!
//! IPv4 has a switch for each link that packets arrive on, so `ip_forward` stays as it is. IPv6 has one switch for the
//! host. Its setting for each link only says whether the host acts as a router there, and then ignores router
//! advertisements. So that one stays as it is.

use shoal_common::LinkName;
use std::collections::BTreeSet;

use crate::{
    names,
    nft::{self, Family},
    ns::Ns,
    op::Op,
    world::{Forwards, LinkKind, Namespace},
};

/// "On", written by Shoal. The digits are "sh" in ASCII, hex.
pub const SWITCHED: &str = "7368";
const OFF: &str = "0";

/// Sysctls and their values, in the order in which they are written.
type Settings = Vec<(String, String)>;

/// What the forwarding table needs to know about Shoal's own traffic.
pub(crate) fn own(of: &Namespace) -> (Forwards, BTreeSet<String>, bool) {
    let named = of.links.iter().filter(|(name, link)| link.kind == LinkKind::Bridge && !names::is_ours(name));
    (of.forwards, named.map(|(name, _)| name.to_string()).collect(), !of.mesh_ports.is_empty())
}

/// The operations for the host's namespace, ordered so that forwarding is never on without the table's rule. There are
/// none if `have` was not observed.
pub(crate) fn changes(ns: Ns, want: &Namespace, have: &Namespace) -> Vec<Op> {
    if ns != Ns::Host || !have.sysctls.contains_key(names::IP_FORWARD) {
        return Vec::new();
    }
    let (forwards, bridges, has_mesh_ports) = own(want);
    let (links, v4) = ipv4(forwards.v4, have);
    let (has_v6, v6) = ipv6(forwards.v6, have);
    let is_affected = |bridge: &String| has_v6 || links.contains(bridge);
    let foreign_bridges = have.foreign_bridges.iter().map(LinkName::to_string).filter(is_affected).collect();
    let table = nft::forward(&nft::Forward { bridges, has_mesh_ports, foreign_bridges, links, has_v6 });
    let table = Op::set_table(ns, Family::Forward, table, have);
    let (mut off, mut on) = (Vec::new(), Vec::new());
    for (is_wanted, settings) in [(forwards.v4, v4), (forwards.v6, v6)] {
        let step = if is_wanted { &mut on } else { &mut off };
        step.extend((!settings.is_empty()).then_some(Op::SetForwarding { ns, settings }));
    }
    off.into_iter().chain(table).chain(on).collect()
}

/// The host's own links that have this sysctl, with its path and its value.
fn of_links(have: &Namespace, path: fn(&str) -> String) -> impl Iterator<Item = (&str, String, &str)> {
    have.foreign.keys().filter_map(move |link| {
        let path = path(link.as_str());
        let value = have.sysctls.get(&path)?;
        Some((link.as_str(), path, value.as_str()))
    })
}

/// Returns the links that will forward only because of Shoal, and the sysctls to write.
fn ipv4(is_wanted: bool, have: &Namespace) -> (BTreeSet<String>, Settings) {
    let (from, to) = if is_wanted { (OFF, SWITCHED) } else { (SWITCHED, OFF) };
    let links = || of_links(have, names::forwarding_v4).filter(|(link, ..)| *link != "lo");
    let switched = links().filter(|(.., value)| is_wanted && [OFF, SWITCHED].contains(value));
    let written = links().filter(|(.., value)| *value == from).map(|(_, path, _)| (path, to.to_owned()));
    (switched.map(|(link, ..)| link.to_owned()).collect(), written.collect())
}

/// Returns whether the host will forward only because of Shoal, and the sysctls to write.
fn ipv6(is_wanted: bool, have: &Namespace) -> (bool, Settings) {
    let all = names::forwarding_v6("all");
    let now = have.sysctls.get(&all).map(String::as_str);
    if !matches!(now, Some(OFF | SWITCHED)) {
        return (false, Vec::new());
    }
    let default = names::forwarding_v6("default");
    let default = have.sysctls.get(&default).map(|value| (default, value.as_str()));
    let roles = default.into_iter().chain(of_links(have, names::forwarding_v6).map(|(_, path, value)| (path, value)));
    let to = if is_wanted { SWITCHED } else { OFF };
    if now == Some(to) {
        // Reset the links' sysctls that an abandoned plan has left behind.
        let copied = roles.filter(|(_, value)| *value == SWITCHED);
        return (is_wanted, copied.map(|(path, _)| (path, OFF.to_owned())).collect());
    }
    // The kernel copies the host's switch to every link. Whenever "on" is written, it also deletes the advertised routes
    // of all links but those with accept_ra=2 (rt6_purge_dflt_routers).
    let listening = |value: &'static str| {
        let links = of_links(have, names::accept_ra).filter(|(.., value)| *value == "1");
        links.map(move |(_, path, _)| (path, value.to_owned()))
    };
    let roles = roles.map(|(path, value)| (path, if value == SWITCHED { OFF } else { value }));
    let roles = roles.filter(|(_, value)| *value != to).map(|(path, value)| (path, value.to_owned()));
    (is_wanted, listening("2").chain([(all, to.to_owned())]).chain(roles).chain(listening("1")).collect())
}
