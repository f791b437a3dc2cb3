//! One budget of bytes for all connections and requests, so that no clients can use up the proxy's memory.
//!
//! Whatever holds memory, in the process or in the kernel, holds a [`Charge`] on its connection's [`Account`]. When three
//! quarters are used, a newcomer is admitted only in place of a connection that holds much more. When all is used,
//! connections are closed. [`clients`] says which come first. The bodies that the proxy collects could be streamed instead, so
//! they get only the last quarter, and do not count against newcomers.

mod clients;

use parking_lot::Mutex;
use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio_util::sync::CancellationToken;

use self::clients::Clients;
pub(crate) use self::clients::Holder;
use crate::{
    Limits,
    activity::{Activity, now_ms},
    limits::RECEIVE_BYTES,
};

/// The budget is this part of the process's memory. The rest is for what no charge counts: tables, files, the allocator's
/// free lists, and data that arrives before its charge.
const MEMORY_SHARE: u64 = 2;
/// One client may have at most this part of all connections, so that it cannot shut the others out.
const CLIENT_SHARE: usize = 4;
/// The two buffers of a WebSocket, and its socket to a task.
const TUNNEL_BYTES: u64 = 20 << 10;
/// For how long a lack of memory is reported.
const LACK_SHOWN_FOR_MS: u64 = 120_000;
/// An idle connection with TLS.
const CONNECTION_BYTES: u64 = 24 << 10;
/// A request that waits for its answer, with its connection to a task.
const REQUEST_BYTES: u64 = 48 << 10;
/// What a connection of h2c to a task needs beyond that.
const H2C_BYTES: u64 = 48 << 10;
/// What a task can send of an answer before the proxy has seen any of it.
const UNSEEN_BYTES: u64 = 2 * RECEIVE_BYTES as u64;
/// While less than this part of the budget is used, the rest has room for the unseen answers of all requests.
const UNRESERVED_SHARE: u64 = 16;
/// Reservations of this part of the budget's size are kept beside it, so that an ordinary burst closes no connection.
const BESIDE_SHARE: u64 = 2;
/// This part of the budget admits no newcomer. It is for the growth of the connections, and for collected bodies.
const SPARE_SHARE: u64 = 4;
/// A connection that holds more than this gets no request while memory that closed connections hold is not free yet.
const MODEST_BYTES: u64 = 512 << 10;

#[derive(Debug)]
pub(crate) struct Budget {
    limit: u64,
    used: AtomicU64,
    /// The part of `used` that belongs to connections which are being closed.
    freeing: AtomicU64,
    /// The part of `used` that collected bodies hold.
    collected: AtomicU64,
    /// The reservations that are not in `used`.
    beside: AtomicU64,
    /// The least charge for a socket, so that the budget also ends before the file descriptors do.
    socket_bytes: u64,
    per_client: usize,
    /// When memory was last lacking. 0: never.
    lacked_ms: AtomicU64,
    clients: Mutex<Clients>,
}

/// What one connection holds.
#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<Budget>,
    pub(crate) holder: Holder,
    pub(crate) activity: Activity,
    bytes: AtomicU64,
    /// Its part of [`Budget::freeing`].
    freeing: AtomicU64,
    /// Cancelled when the connection has to close.
    pub(crate) evicted: CancellationToken,
}

/// Bytes of an account. They are given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    pub(crate) account: Arc<Account>,
    bytes: u64,
    /// Whether they count in [`Budget::collected`].
    is_collected: bool,
}

/// Room for an answer that has not begun. It is on no account, or one request would outweigh many idle connections.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    /// Whether it counts in [`Budget::beside`], and not as used.
    is_beside: bool,
}

/// The right to one connection.
#[derive(Debug)]
pub(crate) struct Admission(pub(crate) Charge);

impl Budget {
    pub(crate) fn new(Limits { connections, memory_bytes }: Limits) -> Self {
        let limit = memory_bytes / MEMORY_SHARE;
        Self {
            limit,
            used: 0.into(),
            freeing: 0.into(),
            collected: 0.into(),
            beside: 0.into(),
            socket_bytes: limit / (connections as u64).max(1),
            per_client: connections.div_ceil(CLIENT_SHARE),
            lacked_ms: 0.into(),
            clients: Mutex::default(),
        }
    }

    pub(crate) fn connections(&self) -> usize {
        self.clients.lock().len()
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used.load(Relaxed)
    }

    /// Whether requests were refused or connections closed lately.
    pub(crate) fn has_lacked_memory(&self) -> bool {
        let at = self.lacked_ms.load(Relaxed);
        at != 0 && now_ms() < at + LACK_SHOWN_FOR_MS
    }

    /// `client` is `None` for a sender that speaks for many clients. Each of its connections then stands alone.
    pub(crate) fn admit(self: &Arc<Self>, client: Option<IpAddr>) -> Option<Admission> {
        let account = Arc::new(Account {
            budget: Arc::clone(self),
            holder: Holder::of(client),
            activity: Activity::new(now_ms()),
            bytes: 0.into(),
            freeing: 0.into(),
            evicted: CancellationToken::new(),
        });
        let charge = account.admit(CONNECTION_BYTES.max(self.socket_bytes))?;
        self.clients.lock().add(&account, self.per_client).then(|| Admission(charge))
    }

    /// Closes connections that hold much more than this one does, until they have freed `bytes`.
    fn make_room(&self, own: &Account, bytes: u64) -> bool {
        let (mut clients, now, mut freed) = (self.clients.lock(), now_ms(), 0);
        self.lacked_ms.store(now, Relaxed);
        while freed < bytes {
            let Some(victim) = clients.victim_for(own, now) else { return false };
            freed += victim.evict();
        }
        true
    }

    /// Closes connections until the others fit.
    fn shed(&self, own: &Account) {
        let (mut clients, now) = (self.clients.lock(), now_ms());
        self.lacked_ms.store(now, Relaxed);
        while self.is_exceeded() && !own.evicted.is_cancelled() {
            clients.victim_above(own.bytes(), now).as_deref().unwrap_or(own).evict();
        }
    }

    fn spare_bytes(&self) -> u64 {
        self.limit / SPARE_SHARE
    }

    fn is_exceeded(&self) -> bool {
        self.used.load(Relaxed).saturating_sub(self.freeing.load(Relaxed)) > self.limit
    }
}

impl Account {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Whether half of the budget is free. Only then does a request get memory that it can do without.
    pub(crate) fn has_plenty(&self) -> bool {
        self.budget.used_bytes() < self.budget.limit / 2
    }

    /// Whether a body may be collected further.
    pub(crate) fn may_collect(&self) -> bool {
        self.has_plenty() && self.budget.collected.load(Relaxed) < self.budget.spare_bytes()
    }

    /// An empty charge for a body that is collected.
    pub(crate) fn charge_collected(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), bytes: 0, is_collected: true }
    }

    pub(crate) fn admit_request(self: &Arc<Self>, head_bytes: usize, is_h2c: bool) -> Option<Charge> {
        // The head is held once as it was read, and once as it is written.
        let bytes = REQUEST_BYTES + 2 * head_bytes as u64 + if is_h2c { H2C_BYTES } else { 0 };
        self.admit(bytes.max(self.budget.socket_bytes))
    }

    /// Whether a request needs [`Self::reserve_answer`] before it goes to a task.
    pub(crate) fn must_reserve(&self) -> bool {
        self.budget.used_bytes() > self.budget.limit / UNRESERVED_SHARE
    }

    /// The kernel takes answers in while the proxy is busy, so their charges would come too late.
    pub(crate) fn reserve_answer(&self) -> Option<Reservation> {
        let budget = &self.budget;
        let more = |bytes: u64| Some(bytes + UNSEEN_BYTES).filter(|sum| *sum <= budget.limit / BESIDE_SHARE);
        let is_beside = budget.beside.try_update(Relaxed, Relaxed, more).is_ok();
        let reservation = Reservation { budget: Arc::clone(budget), is_beside };
        let used = || budget.used.fetch_add(UNSEEN_BYTES, Relaxed) + UNSEEN_BYTES;
        (is_beside || self.may_keep(UNSEEN_BYTES, used())).then_some(reservation)
    }

    fn admit(self: &Arc<Self>, bytes: u64) -> Option<Charge> {
        let mut charge = self.charge(0);
        let used = charge.grow(bytes);
        self.may_keep(bytes, used).then_some(charge)
    }

    /// Judges bytes that have just raised the budget's use to `used`, and closes other connections for them if it has to.
    fn may_keep(&self, bytes: u64, used: u64) -> bool {
        let budget = &self.budget;
        let may_wait = || !self.evicted.is_cancelled() && (used <= budget.limit || self.bytes() <= MODEST_BYTES);
        let spare_left = budget.spare_bytes().saturating_sub(budget.collected.load(Relaxed));
        used + spare_left <= budget.limit || (may_wait() && budget.make_room(self, bytes))
    }

    pub(crate) fn charge_tunnel(self: &Arc<Self>) -> Charge {
        self.charge(TUNNEL_BYTES.max(self.budget.socket_bytes))
    }

    /// Charges memory that is in use already.
    pub(crate) fn charge(self: &Arc<Self>, bytes: u64) -> Charge {
        let mut charge = Charge { account: Arc::clone(self), bytes: 0, is_collected: false };
        charge.set(bytes);
        charge
    }

    /// Returns the bytes that become free. The caller holds the lock of the clients.
    fn evict(&self) -> u64 {
        if self.evicted.is_cancelled() {
            return 0;
        }
        let bytes = self.bytes();
        self.freeing.store(bytes, Relaxed);
        self.budget.freeing.fetch_add(bytes, Relaxed);
        self.evicted.cancel();
        bytes
    }
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: u64) {
        if bytes > self.bytes {
            if self.grow(bytes - self.bytes) > self.account.budget.limit && self.account.budget.is_exceeded() {
                self.account.budget.shed(&self.account);
            }
        } else if bytes < self.bytes {
            let (less, account) = (std::mem::replace(&mut self.bytes, bytes) - bytes, &self.account);
            account.bytes.fetch_sub(less, Relaxed);
            account.budget.used.fetch_sub(less, Relaxed);
            if self.is_collected {
                account.budget.collected.fetch_sub(less, Relaxed);
            }
            let freed = |freeing: u64| (freeing > 0).then(|| freeing.saturating_sub(less));
            if let Ok(freeing) = account.freeing.try_update(Relaxed, Relaxed, freed) {
                account.budget.freeing.fetch_sub(freeing.min(less), Relaxed);
            }
        }
    }

    /// Returns how much of the budget is used now.
    fn grow(&mut self, more: u64) -> u64 {
        self.bytes += more;
        self.account.bytes.fetch_add(more, Relaxed);
        if self.is_collected {
            self.account.budget.collected.fetch_add(more, Relaxed);
        }
        self.account.budget.used.fetch_add(more, Relaxed) + more
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let counter = if self.is_beside { &self.budget.beside } else { &self.budget.used };
        counter.fetch_sub(UNSEEN_BYTES, Relaxed);
    }
}

/// An eviction may have counted bytes that another thread was just giving back.
impl Drop for Account {
    fn drop(&mut self) {
        self.budget.freeing.fetch_sub(*self.freeing.get_mut(), Relaxed);
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.0.account.budget.clients.lock().remove(&self.0.account);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(connections: usize) -> Arc<Budget> {
        Arc::new(Budget::new(Limits { connections, memory_bytes: 32 << 20 }))
    }

    fn connect(budget: &Arc<Budget>, ip: &str) -> Option<Admission> {
        budget.admit(ip.parse().ok())
    }

    fn is_evicted(admission: &Admission) -> bool {
        admission.0.account.evicted.is_cancelled()
    }

    #[test]
    fn one_client_gets_a_quarter_of_the_connections() {
        let budget = budget(8);
        let mut open =
            Vec::from(["2001:db8::1", "2001:db8::2", "2001:db8::3", "2001:db8:0:1::1"].map(|ip| connect(&budget, ip)));
        assert_eq!(Vec::from_iter(open.iter().map(Option::is_some)), [true, true, false, true]);
        open.remove(0);
        assert!(connect(&budget, "2001:db8::3").is_some());
        assert!(["balancer"; 3].map(|ip| connect(&budget, ip)).iter().all(Option::is_some));
        assert_eq!(budget.connections(), 2);
    }

    #[test]
    fn the_client_that_holds_most_is_refused_and_gives_way_to_another() {
        let budget = budget(10_000);
        let request = |admission: &Admission| admission.0.account.admit_request(0, false);
        let greedy = Vec::from_iter(std::iter::from_fn(|| {
            let admission = connect(&budget, "192.0.2.1")?;
            request(&admission).map(|charge| (admission, charge))
        }));
        assert!((150..180).contains(&greedy.len()) && !greedy.iter().any(|(it, _)| is_evicted(it)), "{}", greedy.len());
        let other = connect(&budget, "192.0.2.2").unwrap();
        let requests = [(); 10].map(|()| request(&other).unwrap());
        assert!((5..=11).contains(&greedy.iter().filter(|(it, _)| is_evicted(it)).count()));
        drop((greedy, other, requests));
        assert_eq!((budget.used_bytes(), budget.freeing.load(Relaxed), budget.connections()), (0, 0, 0));
    }

    #[test]
    fn the_answers_to_all_requests_that_are_sent_at_once_fit_into_the_memory() {
        let budget = budget(10_000);
        let admission = connect(&budget, "192.0.2.1").unwrap();
        let account = &admission.0.account;
        let sent = Vec::from_iter(std::iter::from_fn(|| {
            let request = account.admit_request(0, false)?;
            Some((request, if account.must_reserve() { Some(account.reserve_answer()?) } else { None }))
        }));
        let bytes = sent.len() as u64 * (REQUEST_BYTES + UNSEEN_BYTES);
        assert!((budget.limit..budget.limit * MEMORY_SHARE).contains(&bytes), "{}", sent.len());
        assert_eq!(account.bytes(), CONNECTION_BYTES + sent.len() as u64 * REQUEST_BYTES);
        drop(sent);
        assert_eq!((budget.used_bytes(), budget.beside.load(Relaxed)), (CONNECTION_BYTES, 0));
    }

    #[test]
    fn growth_beyond_the_budget_closes_the_connection_that_holds_most() {
        for (first, second, expected) in [(12, 5, [true, false]), (5, 12, [false, true]), (5, 5, [false, false])] {
            let budget = budget(10_000);
            let both = ["balancer"; 2].map(|ip| connect(&budget, ip).unwrap());
            let _held = [both[0].0.account.charge(first << 20), both[1].0.account.charge(second << 20)];
            assert_eq!(both.each_ref().map(is_evicted), expected);
            assert_eq!(budget.has_lacked_memory(), expected.contains(&true));
        }
    }
}
