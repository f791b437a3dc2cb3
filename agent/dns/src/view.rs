//! The cluster's names in the record schemas of other orchestrators ([`Views`](shoal_common::Views)).
//!
//! A view is a function of the zone: nothing is stored for it, and records are made when somebody asks for them. As
//! everywhere, a container sees only its own networks. No name below a view's domain leaves the host.

pub(crate) mod http;
mod kubernetes;
mod mesos;
mod records;

use hickory_proto::rr::RecordType;
use std::net::IpAddr;

use crate::{chance::Chance, labels::Labels, reply::Body, scope::Scope, zone::Zone};
use records::Records;

/// What a view says about a name.
pub(crate) struct Viewed {
    /// The offset of the view's domain in the question's name.
    pub(crate) apex: u8,
    /// `None` if the name does not exist.
    records: Option<Records>,
}

impl Viewed {
    /// Looks a name up in the views. Returns `None` if it belongs to none.
    pub(crate) fn of(
        zone: &Zone,
        scope: &Scope,
        name: &Labels,
        wanted: RecordType,
        chance: &mut Chance,
    ) -> Option<Viewed> {
        let left_of = |domain: &Option<shoal_common::views::Domain>| name.left_of(domain.as_ref()?.as_str());
        let kubernetes = left_of(&zone.views.kubernetes);
        let left = kubernetes.or_else(|| left_of(&zone.views.mesos))?;
        let labels: Vec<&[u8]> = (0..name.count()).map(|n| name.label(n)).collect();
        let (labels, domain) = labels.split_at(left);
        let mut records = match kubernetes {
            Some(_) => kubernetes::find(zone, scope, labels, domain, wanted),
            None => mesos::find(zone, scope, labels, domain),
        };
        if let Some(records) = &mut records {
            records.shuffle(chance);
        }
        Some(Viewed { apex: name.start(left), records })
    }

    /// The name of an address. `None` if no view has one.
    pub(crate) fn pointer(zone: &Zone, scope: &Scope, ip: IpAddr) -> Option<Viewed> {
        let target = kubernetes::pointer(zone, scope, zone.views.kubernetes.as_ref()?, ip)?;
        Some(Viewed { apex: 0, records: Some(Records { pointer: Some(target), ..Records::default() }) })
    }

    /// The records of one type. `None` if the name does not exist, and empty if it has no record of this type.
    pub(crate) fn body(&self, wanted: RecordType) -> Option<Body<'_>> {
        Some(self.records.as_ref()?.body(wanted))
    }
}

#[cfg(test)]
mod tests;
