//! The addresses that a host could advertise.

use ipnet::IpNet;
use std::{collections::BTreeSet, net::IpAddr};

/// The global addresses of a host's own links.
#[derive(Debug)]
pub struct Candidates(pub(super) Vec<Candidate>);

#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) link: String,
    pub(super) ip: IpAddr,
    pub(super) net: Option<IpNet>,
    /// Whether the host keeps the address. It replaces a temporary one every day, and at each boot.
    pub(super) lasts: bool,
    /// Whether other machines may be on the link.
    pub(super) leads_out: bool,
}

impl Candidates {
    /// The names of the links that have a lasting address.
    pub fn links(&self) -> BTreeSet<&str> {
        self.all_lasting().map(|it| it.link.as_str()).collect()
    }

    /// The lasting addresses of a link in one family: the preferred one, if the link has it.
    pub fn of_link(&self, link: &str, prefers_v4: bool) -> Vec<IpAddr> {
        let all = self.all_lasting().filter(|it| it.link == link).map(|it| it.ip);
        let (preferred, others): (Vec<_>, Vec<_>) = all.partition(|ip| ip.is_ipv4() == prefers_v4);
        if preferred.is_empty() { others } else { preferred }
    }

    /// The addresses at which other machines could reach this host instead of `chosen`, each with its link. A link with
    /// both families counts once.
    pub fn besides(&self, chosen: IpAddr) -> Vec<(&str, IpAddr)> {
        let others = self.all_lasting().filter(|it| it.leads_out && it.ip != chosen);
        let others = others.filter(|it| self.of_link(&it.link, chosen.is_ipv4()).contains(&it.ip));
        others.map(|it| (it.link.as_str(), it.ip)).collect()
    }

    /// For a temporary address, the lasting one from which the kernel has derived it. Any other address stays.
    pub fn lasting(&self, ip: IpAddr) -> IpAddr {
        let Some(temporary) = self.0.iter().find(|it| it.ip == ip && !it.lasts) else { return ip };
        self.all_lasting().find(|it| it.link == temporary.link && it.net == temporary.net).map_or(ip, |it| it.ip)
    }

    fn all_lasting(&self) -> impl Iterator<Item = &Candidate> {
        self.0.iter().filter(|it| it.lasts)
    }
}
