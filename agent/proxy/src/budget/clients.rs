//! The open connections of each client, and the order in which they are closed when memory is scarce.
//!
//! A connection weighs what it holds, and more the longer nothing has passed on it. It ranks by its weight together with
//! that of its client's lighter connections. So a client gains nothing by spreading its requests over many connections.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Weak},
};

use super::Account;

/// Making a ranking visits all connections, so it is used for 1 ms for each so many of them, up to a limit. An old one lacks
/// the connections that have grown since, and a modest visitor would be refused or closed in their place.
const RANKED_PER_MS: u64 = 200;
const RANKED_FOR_MAX_MS: u64 = 100;
/// The weight of a connection grows with each silent second, up to this factor.
const SILENCE_FACTOR_MAX: u64 = 10;
/// A newcomer takes the place only of what weighs more than this multiple of its own. Equals are not cut off for each other.
const MUCH_MORE: u64 = 2;

/// Whose connections count together. `None` has those that count alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Holder(Option<IpAddr>);

impl Holder {
    /// A client usually has a whole /64.
    pub(crate) fn of(client: Option<IpAddr>) -> Self {
        Self(client.map(|ip| match ip {
            IpAddr::V4(_) => ip,
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        }))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Clients {
    /// The key of a connection is the address of its account.
    open: HashMap<Holder, HashMap<usize, Arc<Account>>>,
    /// The first to be closed comes last.
    ranking: Vec<Ranked>,
    /// The bytes of each client when the ranking was made.
    totals: HashMap<Holder, u64>,
    ranked_until_ms: u64,
}

#[derive(Debug)]
struct Ranked {
    account: Weak<Account>,
    holder: Holder,
    weight: u64,
    rank: u64,
}

impl Clients {
    pub(crate) fn len(&self) -> usize {
        self.open.values().map(HashMap::len).sum()
    }

    /// Returns `false` if the client has `most` connections already.
    pub(crate) fn add(&mut self, account: &Arc<Account>, most: usize) -> bool {
        let own = self.open.entry(account.holder).or_default();
        let fits = account.holder.0.is_none() || own.len() < most;
        own.extend(fits.then(|| (Arc::as_ptr(account).addr(), Arc::clone(account))));
        fits
    }

    pub(crate) fn remove(&mut self, account: &Arc<Account>) {
        if let Entry::Occupied(mut own) = self.open.entry(account.holder) {
            own.get_mut().remove(&Arc::as_ptr(account).addr());
            if own.get().is_empty() {
                own.remove();
            }
        }
    }

    /// The next connection that gives way to a new request or connection.
    pub(crate) fn victim_for(&mut self, own: &Account, now: u64) -> Option<Arc<Account>> {
        self.rank(now);
        let total = self.totals.get(&own.holder).copied().unwrap_or(0).max(own.bytes());
        let victim = self.pop_if(|it| match it.holder == own.holder {
            true => it.weight > MUCH_MORE * own.bytes(),
            false => it.rank > MUCH_MORE * total,
        });
        victim.filter(|victim| !std::ptr::eq(&**victim, own))
    }

    /// The next connection that ranks above a connection with these bytes.
    pub(crate) fn victim_above(&mut self, bytes: u64, now: u64) -> Option<Arc<Account>> {
        self.rank(now);
        self.pop_if(|it| it.rank > bytes)
    }

    fn pop_if(&mut self, gives_way: impl Fn(&Ranked) -> bool) -> Option<Arc<Account>> {
        std::iter::from_fn(|| self.ranking.pop_if(|it| gives_way(it))).find_map(|it| it.account.upgrade())
    }

    fn rank(&mut self, now: u64) {
        if now < self.ranked_until_ms {
            return;
        }
        (self.ranking, self.totals) = (Vec::new(), HashMap::new());
        self.ranked_until_ms = now + (self.len() as u64 / RANKED_PER_MS).min(RANKED_FOR_MAX_MS);
        for (&holder, accounts) in &self.open {
            let live = || accounts.values().filter(|account| !account.evicted.is_cancelled());
            let mut own = Vec::from_iter(live().map(|account| {
                let weight = account.bytes() * (1 + account.activity.silent_ms(now) / 1000).min(SILENCE_FACTOR_MAX);
                Ranked { account: Arc::downgrade(account), holder, weight, rank: weight }
            }));
            if holder.0.is_some() {
                own.sort_unstable_by_key(|it| it.weight);
                let mut sum = 0;
                for it in &mut own {
                    sum += it.weight;
                    it.rank = sum;
                }
                self.totals.insert(holder, live().map(|account| account.bytes()).sum());
            }
            self.ranking.append(&mut own);
        }
        self.ranking.sort_unstable_by_key(|it| it.rank);
    }
}
