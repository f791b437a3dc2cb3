//! The names that a network gives to machines outside. They answer only if no container or service of the network has the name.

use shoal_common::{WorkloadId, assignment::NetworkAssignment, network::StaticNames, owner::Owner};
use std::{collections::BTreeMap, net::IpAddr};

use super::{Entry, Network};
use crate::labels::Labels;

#[derive(Debug, Default)]
pub(super) struct Statics {
    given: StaticNames,
    giver: Option<Owner>,
    /// By [`Labels::key`]: whether the name has dots, and its addresses.
    names: BTreeMap<Box<[u8]>, (bool, Vec<IpAddr>)>,
}

impl Statics {
    pub(super) fn of(network: &NetworkAssignment) -> Self {
        let mut names = BTreeMap::<_, (bool, Vec<IpAddr>)>::new();
        for (name, ip) in network.hosts.iter().filter_map(|(name, ip)| Some((Labels::parse(name.as_str())?, *ip))) {
            names.entry(name.key()).or_insert((name.count() > 1, Vec::new())).1.push(ip);
        }
        Self { given: network.hosts.clone(), giver: network.named_by.clone(), names }
    }

    pub(super) fn are_of(&self, network: &NetworkAssignment) -> bool {
        (&self.given, &self.giver) == (&network.hosts, &network.named_by)
    }
}

impl Network {
    pub(super) fn static_entry(&self, name: &[u8], asks: Option<WorkloadId>) -> Option<Entry<'_>> {
        let ((is_dotted, addresses), giver) = (self.statics.names.get(name)?, self.statics.giver.as_ref());
        let rank = self.rank_by(giver, *is_dotted, asks)?;
        let mut entry = Entry { rank, stack: giver.map(|it| &it.stack), ..Entry::default() };
        for ip in addresses {
            match ip {
                IpAddr::V4(ip) => entry.v4.push(*ip),
                IpAddr::V6(ip) => entry.v6.push(*ip),
            }
        }
        Some(entry)
    }
}
