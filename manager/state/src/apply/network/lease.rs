//! Leases: addresses that a program outside of Shoal has reserved, for containers or machines of its own.
//!
//! No host forwards packets to these addresses. A lease that was not renewed ends with the first log entry after it
//! expires, which is before anything else could get its addresses.

use shoal_common::{Invalid, NetworkId, Timestamp};
use std::net::IpAddr;

use crate::{
    apply::{Entry, not_found},
    command::LeaseSpec,
    ipam::addresses::lease_holder,
    reply::{Outcome, Reply},
    state::{Lease, State},
};

impl State {
    pub(in crate::apply) fn reserve(&mut self, entry: Entry, network: NetworkId, spec: &LeaseSpec) -> Outcome {
        let millis = u64::try_from(spec.life.as_millis()).unwrap_or(u64::MAX);
        let until = Timestamp(entry.at.0.saturating_add(millis));
        let row = (network, spec.key.clone());
        let lease = match self.leases.get(&row).cloned() {
            Some(lease) => {
                self.lease_ends.remove(&(lease.until, row.clone()));
                for (field, asked, has) in [
                    ("ip", spec.v4.map(IpAddr::V4), lease.v4.map(IpAddr::V4)),
                    ("ip6", spec.v6.map(IpAddr::V6), lease.v6.map(IpAddr::V6)),
                ] {
                    if let Some(asked) = asked.filter(|asked| Some(*asked) != has) {
                        let has = has.map_or_else(|| "none".to_owned(), |has| has.to_string());
                        let expected = format!("{has}, which the lease {} has", spec.key);
                        return Err(Invalid::new(field, asked, expected).into());
                    }
                }
                Lease { until, ..lease }
            }
            None if spec.renew_only => return Err(not_found("lease", &spec.key)),
            None => {
                let (v4, v6) = self.take_addresses(network, &lease_holder(&spec.key), spec.v4, spec.v6)?;
                Lease { v4, v6, since: entry.at, until }
            }
        };
        self.lease_ends.insert((until, row.clone()));
        self.leases.insert(row, lease);
        Ok(Reply::Done)
    }

    /// Does nothing if there is no such lease.
    pub(in crate::apply) fn end_lease(&mut self, network: NetworkId, key: &str) {
        let row = (network, key.to_owned());
        let Some(lease) = self.leases.remove(&row) else { return };
        self.lease_ends.remove(&(lease.until, row));
        self.release_addresses(network, &lease_holder(key), lease.addresses());
    }

    /// Releases the leases that have expired.
    pub(in crate::apply) fn end_leases(&mut self, now: Timestamp) {
        while let Some((_, (network, key))) = self.lease_ends.get_min().filter(|(until, _)| *until <= now).cloned() {
            self.end_lease(network, &key);
        }
    }

    pub fn leases_of(&self, network: NetworkId) -> impl Iterator<Item = (&str, &Lease)> {
        let rows = self.leases.range((network, String::new())..).take_while(move |((on, _), _)| *on == network);
        rows.map(|((_, key), lease)| (key.as_str(), lease))
    }
}

impl Lease {
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.v4.map(IpAddr::V4).into_iter().chain(self.v6.map(IpAddr::V6))
    }
}
