//! Checks the properties that must hold, while a run is going on. A run has one thread, so the data is thread-local.
//!
//! - O1, O3: an acknowledged change stays in the log for ever, and every read shows all changes that were acknowledged
//!   before it began. The log is the order, so the whole state is linearizable, and each key too.
//! - O2: no address has two holders at any index, and passes to another holder only if no other has rested longer. The tasks of a slot
//!   are one holder.
//! - Every manager knows the level of each logged entry, and the cluster's level.
//! - O5: each index has one entry and one state, on every member, for ever.
//! - Raft: one leader for each term. What a member promises to others (a vote, entries) is durable before they hear it.

use data_encoding::HEXLOWER;
use openraft::EntryPayload;
use sha2::{Digest as _, Sha256};
use shoal_common::{Level, LogIndex, NetworkId, NodeId, ServiceId, WorkloadId, task::Slot};
use shoal_state::{Node, Outcome, State, digest, violations};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    codec,
    types::{Answer, Entry, LogId},
};

/// The entry and the state on which the members agreed for one index.
#[derive(Debug, Clone)]
struct Agreed {
    id: LogId,
    entry: Fingerprint,
    answer: Answer,
    state: Arc<State>,
}

/// How often states are compared. A digest at each entry would take a fifth of the simulation's time.
const DIGEST_EVERY: u64 = 16;

impl Agreed {
    /// Whether this state is the one that was agreed on. Comparing states costs less than encoding them. If they
    /// differ, the digest decides.
    fn is(&self, state: &State) -> bool {
        *self.state == *state || digest(&self.state) == digest(state)
    }
}

/// What must be equal on all members for an entry, and the level that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    sum: [u8; 32],
    level: Level,
}

#[derive(Debug, Default)]
struct Oracle {
    /// The level of the version that runs on each host.
    known: BTreeMap<NodeId, Level>,
    agreed: BTreeMap<u64, Agreed>,
    state: Arc<State>,
    voters: Vec<BTreeSet<u64>>,
    /// The highest id that was ever given out.
    highest_id: u64,
    /// The index at which each address was freed.
    freed: BTreeMap<(NetworkId, IpAddr), u64>,
    /// All acknowledged changes and all reads are at or before this index.
    floor: u64,
    leaders: BTreeMap<u64, NodeId>,
    /// The log ids that each member claims to hold, by index.
    promised: BTreeMap<NodeId, BTreeMap<u64, LogId>>,
    /// Whether a disk was reverted. Raft promises nothing then, so entries are no longer compared.
    has_two_histories: bool,
    /// Whether the entries stand for those of an earlier release. This one's levels of commands begin at [`Level::OLDEST`].
    is_earlier_release: bool,
    wrong: Option<String>,
    trace: Trace,
}

/// All events, as a digest and, if requested, as text.
#[derive(Debug, Default)]
struct Trace {
    sum: Sha256,
    events: u64,
    shown: bool,
    lines: Vec<String>,
}

thread_local! {
    static ORACLE: RefCell<Oracle> = RefCell::default();
}

fn with<T>(f: impl FnOnce(&mut Oracle) -> T) -> T {
    ORACLE.with_borrow_mut(f)
}

pub(super) fn begin(shown: bool) {
    with(|oracle| *oracle = Oracle { trace: Trace { shown, ..Trace::default() }, ..Oracle::default() });
}

/// Records an event.
pub(super) fn note(event: &str) {
    let now = super::clock::since_start().unwrap_or_default().as_micros();
    with(|oracle| {
        let trace = &mut oracle.trace;
        trace.events += 1;
        trace.sum.update(now.to_be_bytes());
        trace.sum.update(event.as_bytes());
        if trace.shown {
            trace.lines.push(format!("{:>6}.{:06} s  {event}", now / 1_000_000, now % 1_000_000));
        }
    });
}

/// Adds a line to the events that is not part of the run's digest.
pub(super) fn describe(line: String) {
    with(|oracle| {
        if oracle.trace.shown {
            oracle.trace.lines.push(line);
        }
    });
}

/// Records a violated property. Only the first one is reported.
pub(super) fn wrong(what: String) {
    note(&format!("WRONG {what}"));
    with(|oracle| oracle.wrong = oracle.wrong.take().or(Some(what)));
}

pub(super) fn is_wrong() -> Option<String> {
    with(|oracle| oracle.wrong.clone())
}

pub(super) fn digest_of_run() -> String {
    with(|oracle| {
        format!("{} of {} events", HEXLOWER.encode(&oracle.trace.sum.clone().finalize()), oracle.trace.events)
    })
}

pub(super) fn events() -> Vec<String> {
    with(|oracle| std::mem::take(&mut oracle.trace.lines))
}

pub(crate) fn fingerprint(entry: &Entry) -> Fingerprint {
    let level = match &entry.payload {
        EntryPayload::Membership(membership) => {
            let configs = membership.get_joint_config().clone();
            with(|oracle| {
                if !oracle.agreed.contains_key(&entry.log_id.index) {
                    oracle.voters = configs;
                }
            });
            Level(0)
        }
        EntryPayload::Blank => Level(0),
        // A leader of any release logs it once the state has timelines, and the state's level is checked too.
        EntryPayload::Normal(logged) if matches!(logged.0.command, shoal_state::Command::BeginTimeline { .. }) => {
            Level(0)
        }
        EntryPayload::Normal(logged) => logged.0.command.level(),
    };
    Fingerprint { sum: Sha256::digest(codec::encode(entry).unwrap_or_default()).into(), level }
}

/// A member has applied an entry.
pub(crate) fn applied(id: LogId, entry: Fingerprint, answer: &Answer, state: &Arc<State>) {
    let found = with(|oracle| if oracle.has_two_histories { None } else { oracle.apply(id, entry, answer, state) });
    if let Some((what, wrongs)) = found {
        note(&what);
        for each in wrongs {
            wrong(each);
        }
    }
}

/// A member has installed a snapshot instead of applying the entries.
pub(crate) fn installed(id: Option<LogId>, state: &State) {
    let Some(id) = id else { return };
    let same = with(|oracle| {
        oracle.has_two_histories || oracle.agreed.get(&id.index).is_some_and(|a| a.id == id && a.is(state))
    });
    if !same {
        wrong(format!("a snapshot up to {id} holds another state than was applied there"));
    }
}

impl Oracle {
    /// If this is the first member to apply the index, returns the event and all violations.
    fn apply(
        &mut self,
        id: LogId,
        entry: Fingerprint,
        answer: &Answer,
        state: &Arc<State>,
    ) -> Option<(String, Vec<String>)> {
        let index = id.index;
        if let Some(before) = self.agreed.get(&index) {
            let same = before.id == id && before.entry == entry && before.is(state);
            let wrong =
                format!("entry {index} is {} on one member and {id} on another (or their states differ)", before.id);
            return (!same).then(|| ("two entries for one index".to_owned(), vec![wrong]));
        }
        let now = Agreed { id, entry, answer: answer.clone(), state: Arc::clone(state) };
        let mut wrongs = Vec::new();
        if self.agreed.last_key_value().is_some_and(|(last, _)| last + 1 != index) {
            wrongs.push(format!("entry {index} is applied, and nobody has applied the one before"));
        }
        wrongs.extend(violations(state).into_iter().map(|v| format!("at entry {index}: {v}")));
        wrongs.extend(self.addresses(index, state));
        wrongs.extend(self.levels(&now, state));
        for id in ids(state).difference(&ids(&self.state)) {
            if *id <= self.highest_id {
                wrongs.push(format!("at entry {index}: the id {id} is given out a second time"));
            }
        }
        self.highest_id = self.highest_id.max(ids(state).last().copied().unwrap_or(0));
        let digest = if index.is_multiple_of(DIGEST_EVERY) { digest(state) } else { String::new() };
        let what = format!("agreed {} {digest}", now.id);
        self.agreed.insert(index, now);
        self.state = Arc::clone(state);
        Some((what, wrongs))
    }

    /// Checks that every manager can read the entry and knows the present level.
    fn levels(&self, now: &Agreed, state: &State) -> Option<String> {
        let needs = if self.is_earlier_release { state.level } else { now.entry.level.max(state.level) };
        // A host that is just becoming a manager has reported its level.
        let knows = |node: &Node| self.known.get(&node.id).copied().unwrap_or(node.description.level);
        let behind = state.managers().find(|manager| knows(manager) < needs)?;
        Some(format!("entry {} needs level {needs}, and {} knows {}", now.id.index, behind.id, knows(behind)))
    }

    /// Checks that a freed address is reused only if no other has rested longer, or was never used.
    fn addresses(&mut self, index: u64, state: &State) -> Vec<String> {
        let (had, has) = (holders(&self.state), holders(state));
        let now = BTreeSet::from_iter(has.iter().map(|(address, _)| *address));
        self.freed.retain(|(network, _), _| state.networks.contains_key(network));
        for (gone, _) in had.difference(&has) {
            self.freed.insert(*gone, index);
        }
        let again: Vec<_> =
            has.difference(&had).filter_map(|(taken, _)| Some((*taken, self.freed.remove(taken)?))).collect();
        let did_not_rest = |((network, ip), since): &((NetworkId, IpAddr), u64)| {
            let pool = state.networks.get(network)?.pools.iter().find(|p| p.subnet().net.contains(ip))?;
            let here = |(n, other): &&(NetworkId, IpAddr)| n == network && pool.subnet().net.contains(other);
            let longer = self.freed.iter().any(|(address, at)| here(&address) && at < since);
            let touched = now.iter().filter(here).count() + self.freed.keys().filter(here).count();
            let fresh = (touched as u128) < pool.total();
            (longer || fresh)
                .then(|| format!("at entry {index}: {ip} on {network} was freed at {since}, and did not rest"))
        };
        again.iter().filter_map(did_not_rest).collect()
    }

    fn committed(&self, id: &LogId) -> bool {
        self.agreed.get(&id.index).is_some_and(|a| a.id == *id)
    }
}

fn ids(state: &State) -> BTreeSet<u64> {
    let nodes = state.nodes.keys().map(|id| id.0);
    let networks = state.networks.keys().map(|id| id.0);
    let services = state.services.keys().map(|id| id.0);
    let tasks = state.tasks.keys().map(|id| id.0);
    let containers = state.containers.keys().map(|id| id.0);
    nodes.chain(networks).chain(services).chain(tasks).chain(containers).collect()
}

/// What has an address for as long as it may use it without a rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Slot(ServiceId, Slot),
    Container(WorkloadId),
    Vip(ServiceId),
}

/// All addresses that are in use, with their holders.
fn holders(state: &State) -> BTreeSet<((NetworkId, IpAddr), Holder)> {
    let tasks = state.tasks.values().map(|it| (&it.endpoints, Holder::Slot(it.service, it.slot)));
    let containers = state.containers.values().map(|it| (&it.endpoints, Holder::Container(it.id)));
    let mut held = BTreeSet::new();
    for (endpoints, holder) in tasks.chain(containers) {
        held.extend(endpoints.iter().flat_map(|it| it.addresses().map(move |ip| ((it.network, ip), holder))));
    }
    for ((network, service, slot), reserved) in &state.reservations.slots {
        held.extend(reserved.addresses().map(|ip| ((*network, ip), Holder::Slot(*service, *slot))));
    }
    for service in state.services.values() {
        for (network, vip) in &service.vips {
            held.extend(vip.addresses().map(|ip| ((*network, ip), Holder::Vip(service.id))));
        }
    }
    held
}

/// All acknowledged changes are at or before this index.
pub(super) fn floor() -> u64 {
    with(|oracle| oracle.floor)
}

/// A client got the answer that its change is at this index.
pub(super) fn acknowledged(floor: u64, index: LogIndex, outcome: &Outcome) {
    let LogIndex(index) = index;
    let found = with(|oracle| {
        oracle.floor = oracle.floor.max(index);
        if index <= floor {
            return Some(format!("a change that was begun after entry {floor} is entry {index}"));
        }
        match oracle.agreed.get(&index) {
            None => Some(format!("entry {index} is acknowledged, and nobody has applied it")),
            Some(agreed) if agreed.answer.0.as_ref() != Some(outcome) => {
                Some(format!("entry {index} is acknowledged with another answer than apply gave"))
            }
            Some(_) => None,
        }
    });
    note(&format!("acknowledged {index}"));
    if let Some(what) = found {
        wrong(what);
    }
}

/// A client has read this state. `floor` was the last acknowledged index when the read began.
pub(super) fn read(floor: u64, state: &State) {
    let LogIndex(at) = state.applied;
    let found = with(|oracle| {
        oracle.floor = oracle.floor.max(at);
        if at < floor {
            return Some(format!("a read shows entry {at}, and {floor} was acknowledged before it began"));
        }
        let agreed = oracle.agreed.get(&at)?;
        (!agreed.is(state)).then(|| format!("a read at entry {at} shows another state than was applied"))
    });
    note(&format!("read {at}"));
    if let Some(what) = found {
        wrong(what);
    }
}

/// From now on, a version with this level runs on the host.
pub(super) fn knows(node: NodeId, level: Level) {
    note(&format!("{node} knows level {level}"));
    with(|oracle| oracle.known.insert(node, level));
}

pub(super) fn set_earlier_release(is_on: bool) {
    with(|oracle| oracle.is_earlier_release = is_on);
}

pub(super) fn is_earlier_release() -> bool {
    with(|oracle| oracle.is_earlier_release)
}

pub(super) fn level_of(node: NodeId) -> Level {
    with(|oracle| oracle.known.get(&node).copied().unwrap_or_default())
}

pub(super) fn leads(term: u64, node: NodeId) {
    let other = with(|oracle| *oracle.leaders.entry(term).or_insert(node));
    if other != node {
        wrong(format!("{other} and {node} both lead in term {term}"));
    }
}

/// A member has told another that it holds the log up to this entry.
pub(super) fn promised(node: NodeId, id: LogId) {
    with(|oracle| {
        let of = oracle.promised.entry(node).or_default();
        of.retain(|index, _| *index < id.index);
        of.insert(id.index, id);
        let kept = of.len().saturating_sub(64);
        let old: Vec<u64> = of.keys().take(kept).copied().collect();
        for index in old {
            of.remove(&index);
        }
    });
}

/// The host was taken out of the group, and starts again with an empty log.
pub(super) fn released(node: NodeId) {
    with(|oracle| oracle.promised.remove(&node));
}

pub(super) fn allow_two_histories() {
    with(|oracle| oracle.has_two_histories = true);
}

/// The last committed entry that this member claims to hold.
pub(super) fn owes(node: NodeId) -> Option<LogId> {
    with(|oracle| {
        oracle
            .promised
            .get(&node)
            .filter(|_| !oracle.has_two_histories)?
            .values()
            .rev()
            .find(|id| oracle.committed(id))
            .copied()
    })
}

/// The committed entry at this index.
pub(super) fn agreed(index: u64) -> Option<LogId> {
    with(|oracle| oracle.agreed.get(&index).map(|a| a.id))
}

pub(super) fn state() -> Arc<State> {
    with(|oracle| Arc::clone(&oracle.state))
}

pub(super) fn voters() -> Vec<BTreeSet<u64>> {
    with(|oracle| oracle.voters.clone())
}
