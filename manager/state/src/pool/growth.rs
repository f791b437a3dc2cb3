//! A pool whose subnet grows. Its range stays until the hosts know the new prefix.

use shoal_common::Subnet;
use std::{collections::BTreeSet, net::IpAddr};

use super::Pool;

impl Pool {
    /// `subnet` must contain the present subnet and its range, and have the same gateway and auxiliary addresses.
    pub(crate) fn grow(&mut self, subnet: Subnet) {
        let old = std::mem::replace(&mut self.subnet, subnet);
        self.before.get_or_insert(old.into());
    }

    pub fn is_growing(&self) -> bool {
        self.before.is_some()
    }

    /// Whether some host may take this address for one outside of the network.
    pub(crate) fn is_unconfirmed(&self, ip: IpAddr) -> bool {
        self.subnet.net.contains(&ip) && self.before.as_ref().is_some_and(|known| !known.net.contains(&ip))
    }

    /// A free address of the part that is being added.
    pub(crate) fn first_added(&self, spared: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        let mut all = self.before.iter().flat_map(|_| self.subnet.ip_range.unwrap_or(self.subnet.net).hosts());
        all.find(|ip| !self.is_in_range(*ip) && self.offers(*ip) && !self.is_used(*ip) && !spared.contains(ip))
    }

    /// The pool with its whole new range. The same addresses are in use, and the same ones rest.
    pub(crate) fn grown(&self) -> Self {
        let (mut pool, reserved) = (Self::new(self.subnet.clone()), self.reserved());
        let marked = self.runs.iter().flat_map(|(first, last)| *first..=*last).map(|offset| self.address(offset));
        for ip in marked.filter(|ip| !reserved.contains(ip)).chain(self.outside.iter().copied()) {
            pool.take_exactly(ip);
        }
        for offset in &self.resting {
            pool.release(self.address(*offset));
        }
        pool
    }
}
