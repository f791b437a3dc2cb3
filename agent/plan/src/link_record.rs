//! The record in the alias of a link, in a namespace that its containers may configure ([`crate::self_managed`]).

use ipnet::IpNet;
use shoal_common::{LinkName, MacAddr, Mtu};
use std::{collections::BTreeSet, fmt, net::IpAddr};

use crate::names;

/// How Shoal has configured a link of a self-managed namespace. It prints as the link's alias.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkRecord {
    pub(crate) name: LinkName,
    /// The [`crate::SelfManaged::ended_at_ms`] of the last repair, or 0.
    pub(crate) repaired: u64,
    pub(crate) mtu: Mtu,
    pub(crate) mac: Option<MacAddr>,
    pub(crate) addresses: BTreeSet<IpNet>,
    /// The gateways of the link's default routes.
    pub(crate) gateways: BTreeSet<IpAddr>,
}

impl fmt::Display for LinkRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", names::MARK, self.name, self.repaired, self.mtu.get())?;
        self.mac.iter().try_for_each(|mac| write!(f, " {mac}"))?;
        self.addresses.iter().try_for_each(|address| write!(f, " {address}"))?;
        self.gateways.iter().try_for_each(|gateway| write!(f, " {gateway}"))
    }
}

impl LinkRecord {
    /// Parses an alias. Returns `None` if it is not such a record.
    pub fn of_alias(alias: &str) -> Option<Self> {
        let words: Vec<&str> = alias.split(' ').collect();
        let [names::MARK, name, repaired, mtu, rest @ ..] = &words[..] else { return None };
        Some(Self {
            name: name.parse().ok()?,
            repaired: repaired.parse().ok()?,
            mtu: mtu.parse::<u32>().ok()?.try_into().ok()?,
            mac: rest.iter().find_map(|word| word.parse().ok()),
            addresses: rest.iter().filter_map(|word| word.parse().ok()).collect(),
            gateways: rest.iter().filter_map(|word| word.parse().ok()).collect(),
        })
    }
}
