//! The table that drops foreign packets which the host would forward only because of Shoal ([`crate::forwarding`]).

use shoal_common::LinkName;
use std::collections::BTreeSet;

use super::{Action, Hook, Interface, Ip, Match, Table, at, guard, rule};

/// What the table is made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forward {
    /// Our bridges whose names have none of our prefixes.
    pub bridges: BTreeSet<String>,
    /// Whether published ports lead to other hosts.
    pub has_mesh_ports: bool,
    /// Other programs' bridges. With br_netfilter, frames that only cross them reach this table too, and must pass.
    pub foreign_bridges: BTreeSet<String>,
    /// The links that forward IPv4 only because of Shoal.
    pub links: BTreeSet<String>,
    /// Whether the host forwards IPv6 only because of Shoal.
    pub has_v6: bool,
}

/// Builds the table. Returns `None` if there is nothing to drop.
pub fn forward(of: &Forward) -> Option<Table> {
    if of.links.is_empty() && !of.has_v6 {
        return None;
    }
    let some = |names: &BTreeSet<String>| (!names.is_empty()).then(|| names.clone());
    let prefixed = [LinkName::OWN_UPLINK, LinkName::OWN_BRIDGE].map(|prefix| Interface::Prefixed(prefix.to_owned()));
    let own = prefixed.into_iter().chain(some(&of.bridges).map(Interface::OneOf));
    let passing = own
        .flat_map(|links| [Match::In(links.clone()), Match::Out(links)])
        .chain(of.has_mesh_ports.then_some(Match::Translated))
        .chain(some(&of.foreign_bridges).map(Match::Within));
    let mut rules: Vec<_> = passing.map(|matched| rule([matched], Action::Accept)).collect();
    rules.extend(
        some(&of.links).map(|links| rule([Match::Of(Ip::V4), Match::In(Interface::OneOf(links))], Action::Drop)),
    );
    rules.extend(of.has_v6.then(|| rule([Match::Of(Ip::V6)], Action::Drop)));
    Some(guard(vec![at(Hook::FilterForward, "forward", rules).into()]))
}
