//! The addresses of one subnet: which are in use, and which is next.
//!
//! The pool allocates next-fit, and a freed address rests before it is reused. While no more than [`Pool::RESTING`]
//! addresses are free, it is reused only after all the others. That gives hosts and clients time to forget its last
//! holder (ARP, FDB, conntrack, DNS caches), unless the subnet is nearly full.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use shoal_common::Subnet;

use crate::table::{Index, Table};

#[cfg(feature = "sim")]
thread_local! {
    /// A fault that the simulation has to detect: the address that was freed last is reused first.
    pub static REUSES_AT_ONCE: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// The addresses of one subnet. Its memory depends on the addresses in use, not on the subnet: a /64 is as cheap as a
/// /29.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    subnet: Subnet,
    /// Offsets from the base of the range that are not free (in use, resting, or reserved), as maximal runs: first →
    /// last. So the next free offset is found in one look-up, and a full /16 is a single run.
    runs: Table<u64, u64>,
    /// The offsets that were freed and not reused yet, oldest first. They are in `runs` too.
    resting: imbl::Vector<u64>,
    /// How many addresses are in use.
    used: u64,
    /// Where the next search begins.
    cursor: u64,
    /// The addresses outside the range that are in use because a user asked for them.
    #[serde(default)]
    outside: Index<IpAddr>,
    /// While the subnet grows: the subnet that all hosts know. It remains the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    before: Option<Box<Subnet>>,
}

impl Pool {
    /// How many freed addresses are kept back, per subnet: what a /22 holds. Each costs 8 bytes of every snapshot.
    pub const RESTING: usize = 1024;

    pub fn new(subnet: Subnet) -> Pool {
        let (runs, resting, outside) = (Table::new(), imbl::Vector::new(), Index::new());
        let mut pool = Pool { subnet, runs, resting, used: 0, cursor: 0, outside, before: None };
        for ip in pool.reserved() {
            if let Some(offset) = pool.offset(ip) {
                pool.mark(offset);
            }
        }
        pool
    }

    pub fn subnet(&self) -> &Subnet {
        &self.subnet
    }

    /// Takes the next free address that is not `spared`, or else one that is.
    pub(crate) fn take_but(&mut self, spared: &BTreeSet<IpAddr>) -> Option<IpAddr> {
        for _ in spared {
            let ip = self.take()?;
            if !spared.contains(&ip) {
                return Some(ip);
            }
            self.release(ip);
        }
        self.take()
    }

    /// Takes the next free address.
    pub fn take(&mut self) -> Option<IpAddr> {
        #[cfg(feature = "sim")]
        if let Some(offset) = REUSES_AT_ONCE.get().then(|| self.resting.pop_back()).flatten() {
            self.used += 1;
            return Some(self.address(offset));
        }
        let offset = match self.next_free() {
            Some(offset) => {
                self.mark(offset);
                self.cursor = if offset == self.last() { 0 } else { offset + 1 };
                offset
            }
            None => self.resting.pop_front()?,
        };
        self.used += 1;
        Some(self.address(offset))
    }

    /// The free address that should be taken next, among those that are `allowed`. It is one of the lowest `window` of
    /// them: one that was never used, or else the one that has rested longest.
    pub(crate) fn next_among_lowest(&self, window: usize, allowed: &dyn Fn(IpAddr) -> bool) -> Option<IpAddr> {
        let is_allowed = |offset: &u64| allowed(self.address(*offset));
        let after = |offset: &u64| self.free_from(offset.checked_add(1).filter(|next| *next <= self.last())?);
        let unused = std::iter::successors(self.free_from(0), after).find(is_allowed);
        let mut rested = Vec::from_iter(self.resting.iter().copied().zip(0..));
        rested.sort_unstable();
        let below = rested.into_iter().take_while(|(offset, _)| unused.is_none_or(|unused| *offset < unused));
        let lowest = Vec::from_iter(below.filter(|(offset, _)| is_allowed(offset)).take(window));
        let oldest = lowest.iter().min_by_key(|(_, place): &&(u64, usize)| *place).map(|(offset, _)| *offset);
        unused.filter(|_| lowest.len() < window).or(oldest).map(|offset| self.address(offset))
    }

    /// The highest free address of the range.
    pub(crate) fn highest_free(&self) -> Option<IpAddr> {
        self.range().hosts().rev().find(|ip| !self.is_used(*ip) && !self.reserved().contains(ip))
    }

    /// Takes this address. It may be outside of the range, which limits only automatic addresses. Returns false, and
    /// changes nothing, if it is in use, reserved, or not in the subnet.
    pub fn take_exactly(&mut self, ip: IpAddr) -> bool {
        if !self.offers(ip) || self.is_used(ip) {
            return false;
        }
        let Some(offset) = self.offset(ip) else {
            self.outside.insert(ip);
            return true;
        };
        match self.resting.index_of(&offset) {
            Some(at) => drop(self.resting.remove(at)),
            None => self.mark(offset),
        }
        self.used += 1;
        true
    }

    /// Whether a user may request this address while it is free.
    pub(crate) fn offers(&self, ip: IpAddr) -> bool {
        self.subnet.net.contains(&ip) && !self.reserved().contains(&ip)
    }

    /// Whether the pool hands out this address by itself.
    pub(crate) fn is_in_range(&self, ip: IpAddr) -> bool {
        self.offset(ip).is_some()
    }

    /// Describes the addresses that users can request, for messages.
    pub fn has(&self) -> String {
        format!("inside {} that is not its base, broadcast or gateway address, and not reserved", self.subnet.net)
    }

    /// Frees an address, which then rests. Returns false, and changes nothing, if it was not in use.
    pub fn release(&mut self, ip: IpAddr) -> bool {
        if self.outside.remove(&ip).is_some() {
            return true;
        }
        let Some(offset) = self.offset(ip).filter(|_| self.is_used(ip)) else {
            return false;
        };
        self.used -= 1;
        self.resting.push_back(offset);
        if self.resting.len() > Self::RESTING
            && let Some(rested) = self.resting.pop_front()
        {
            self.unmark(rested);
        }
        true
    }

    pub fn is_used(&self, ip: IpAddr) -> bool {
        if self.outside.contains(&ip) {
            return true;
        }
        self.offset(ip)
            .is_some_and(|o| self.is_marked(o) && !self.resting.contains(&o) && !self.reserved().contains(&ip))
    }

    /// How many addresses can be taken now.
    pub fn free(&self) -> u128 {
        self.total() - u128::from(self.used)
    }

    /// How many addresses are in use, including those outside of the range.
    pub fn used(&self) -> u64 {
        self.used + self.outside.len() as u64
    }

    /// How many of the [`Pool::total`] addresses are in use.
    pub fn used_in_range(&self) -> u64 {
        self.used
    }

    /// How many addresses the pool can hand out in total, including those in use.
    pub fn total(&self) -> u128 {
        let reserved = self.reserved().into_iter().filter(|ip| self.offset(*ip).is_some()).count();
        u128::from(self.last()) + 1 - reserved as u128
    }

    /// Describes a broken invariant of the pool, if there is one.
    pub(crate) fn violation(&self) -> Option<String> {
        let reserved = self.reserved().into_iter().filter(|ip| self.offset(*ip).is_some()).count() as u128;
        let marked: u128 = self.runs.iter().map(|(first, last)| u128::from(last - first) + 1).sum();
        let accounted = reserved + u128::from(self.used) + self.resting.len() as u128;
        let misplaced = |ip: &&IpAddr| !self.subnet.net.contains(*ip) || self.offset(**ip).is_some();
        if let Some(ip) = self.outside.iter().find(misplaced) {
            return Some(format!("{ip} is not outside of {} in {}", self.range(), self.subnet.net));
        }
        let mut ends = None;
        for (first, last) in &self.runs {
            let apart = ends.is_none_or(|end: u64| end.checked_add(1).is_some_and(|next| next < *first));
            if first > last || *last > self.last() || !apart {
                return Some(format!("run {first} to {last} of {} is out of place", self.range()));
            }
            ends = Some(*last);
        }
        (marked != accounted).then(|| format!("{marked} addresses of {} are marked, {accounted} known", self.range()))
    }

    /// The addresses that are never handed out: the base address (RFC 4291 §2.6.1 gives it to routers), broadcast, the
    /// gateway, and `aux`.
    fn reserved(&self) -> BTreeSet<IpAddr> {
        let mut all = BTreeSet::new();
        for Subnet { net, gateway, aux, ip_range: _ } in [&self.subnet].into_iter().chain(self.before.as_deref()) {
            let broadcast = net.addr().is_ipv4().then(|| net.broadcast());
            all.extend([net.network(), *gateway].into_iter().chain(broadcast).chain(aux.values().copied()));
        }
        all
    }

    fn range(&self) -> IpNet {
        let known = self.before.as_deref().unwrap_or(&self.subnet);
        known.ip_range.unwrap_or(known.net)
    }

    /// The last offset of the range. Only the first 2^64 addresses of a larger range are used.
    fn last(&self) -> u64 {
        let range = self.range();
        let host_bits = u32::from(range.max_prefix_len() - range.prefix_len());
        1u64.checked_shl(host_bits).map_or(u64::MAX, |n| n - 1)
    }

    fn offset(&self, ip: IpAddr) -> Option<u64> {
        let range = self.range();
        if !range.contains(&ip) {
            return None;
        }
        u64::try_from(number(ip) - number(range.network())).ok()
    }

    fn address(&self, offset: u64) -> IpAddr {
        let base = self.range().network();
        let n = number(base) + u128::from(offset);
        match base {
            IpAddr::V4(_) => {
                Ipv4Addr::from(u32::try_from(n).expect("an offset inside of an IPv4 range is 32 bits")).into()
            }
            IpAddr::V6(_) => Ipv6Addr::from(n).into(),
        }
    }

    /// The first free offset at or after the cursor. The search wraps around to the start.
    fn next_free(&self) -> Option<u64> {
        self.free_from(self.cursor).or_else(|| self.free_from(0))
    }

    fn free_from(&self, start: u64) -> Option<u64> {
        match self.run_of(start) {
            None => Some(start),
            // Runs are maximal, so the offset after a run is free, or beyond the end.
            Some((_, last)) => last.checked_add(1).filter(|next| *next <= self.last()),
        }
    }

    fn run_of(&self, offset: u64) -> Option<(u64, u64)> {
        self.runs.range(..=offset).next_back().map(|(first, last)| (*first, *last)).filter(|(_, last)| *last >= offset)
    }

    fn is_marked(&self, offset: u64) -> bool {
        self.run_of(offset).is_some()
    }

    fn mark(&mut self, offset: u64) {
        if self.is_marked(offset) {
            return;
        }
        let below = offset.checked_sub(1).and_then(|o| self.run_of(o));
        let above = offset.checked_add(1).and_then(|o| self.run_of(o));
        if let Some((first, _)) = above {
            self.runs.remove(&first);
        }
        let first = below.map_or(offset, |(first, _)| first);
        let last = above.map_or(offset, |(_, last)| last);
        self.runs.insert(first, last);
    }

    fn unmark(&mut self, offset: u64) {
        let Some((first, last)) = self.run_of(offset) else {
            return;
        };
        self.runs.remove(&first);
        if first < offset {
            self.runs.insert(first, offset - 1);
        }
        if offset < last {
            self.runs.insert(offset + 1, last);
        }
    }
}

pub(crate) fn overlap(a: IpNet, b: IpNet) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

fn number(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => u32::from(ip).into(),
        IpAddr::V6(ip) => ip.into(),
    }
}

mod growth;
#[cfg(test)]
mod tests;
