//! The state machine, which calls [`State::apply`] for each entry.
//!
//! Raft has one thread. Brief entries are applied on it, because waking another thread costs more than they do. Others
//! may take seconds, such as the removal of a service with a million tasks. They are applied on another thread, so that
//! heartbeats and votes continue.

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, Instant as _, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use parking_lot::Mutex;
use shoal_common::{Level, LogIndex, finding::Code};
use shoal_state::{Outcome, Proposal, State};
use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use crate::{
    codec::newer_needed,
    rt::{self, watch},
    store::{
        disk::Disk,
        snapshot::{Data, Snapshot, Snapshots},
    },
    types::{Answer, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig},
};

pub(crate) type Raft = openraft::Raft<TypeConfig, Machine>;

/// The new state is published, and proposers are answered, at the latest after this many entries or after this time.
const PUBLISH_AFTER: (usize, Duration) = (256, Duration::from_millis(5));
/// Once a batch has used Raft's thread for this long, its remaining entries are applied on another thread too.
const HERE: Duration = Duration::from_millis(5);

type Queue = VecDeque<EntryResponder<TypeConfig>>;

#[derive(Debug)]
pub(crate) struct Machine {
    disk: Disk,
    snapshots: Snapshots,
    /// Shared with the thread that applies entries. Nothing else runs meanwhile.
    applied: Arc<Mutex<Applied>>,
}

/// The result of all entries that were applied so far.
#[derive(Debug, Default)]
struct Applied {
    last: Option<LogId>,
    membership: StoredMembership,
    state: Arc<State>,
    published: Published,
}

/// What others can see of the state machine. The state is updated first, then the index.
#[derive(Debug, Clone)]
pub(crate) struct Published {
    pub(crate) state: watch::Sender<Arc<State>>,
    /// The index of the last applied entry, including Raft's own entries.
    pub(crate) applied: watch::Sender<Option<u64>>,
}

impl Default for Published {
    fn default() -> Self {
        Self { state: watch::Sender::new(Arc::default()), applied: watch::Sender::new(None) }
    }
}

impl Machine {
    pub(crate) fn new(disk: Disk, snapshots: Snapshots, published: Published) -> Self {
        Self { disk, snapshots, applied: Arc::new(Mutex::new(Applied { published, ..Applied::default() })) }
    }
}

impl Applied {
    /// Takes entries from the queue and applies them, as long as `may` allows the next one.
    fn advance(&mut self, queue: &mut Queue, may: impl Fn(&State, &Entry) -> bool) -> io::Result<()> {
        let mut answers = Vec::with_capacity(queue.len());
        let mut published = rt::Instant::now();
        while let Some((entry, responder)) = queue.pop_front_if(|(entry, _)| may(&self.state, entry)) {
            self.last = Some(entry.log_id);
            #[cfg(feature = "sim")]
            let fingerprint = crate::sim::oracle::fingerprint(&entry);
            let answer = match entry.payload {
                EntryPayload::Blank => Answer(None),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Answer(None)
                }
                EntryPayload::Normal(logged) => {
                    Answer(Some(apply(Arc::make_mut(&mut self.state), entry.log_id.index, &logged.0)?))
                }
            };
            #[cfg(feature = "sim")]
            crate::sim::oracle::applied(entry.log_id, fingerprint, &answer, &self.state);
            answers.extend(responder.map(|r| (r, answer)));
            if rt::Instant::now() - published > PUBLISH_AFTER.1 {
                self.answer(&mut answers);
                published = rt::Instant::now();
            }
        }
        self.answer(&mut answers);
        Ok(())
    }

    fn publish(&self) {
        self.published.state.send_if_modified(|published| {
            let changed = !Arc::ptr_eq(published, &self.state);
            if changed {
                *published = Arc::clone(&self.state);
            }
            changed
        });
        self.published.applied.send_replace(self.last.map(|id| id.index));
    }

    /// Publishes the state and then answers the proposers, so that each proposer can see its change.
    fn answer(&self, answers: &mut Vec<(ApplyResponder<TypeConfig>, Answer)>) {
        self.publish();
        for (responder, answer) in answers.drain(..) {
            responder.send(answer);
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Data;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries = entries.ready_chunks(PUBLISH_AFTER.0);
        let begun = rt::Instant::now();
        let here = |state: &State, entry: &Entry| match &entry.payload {
            EntryPayload::Normal(logged) => rt::Instant::now() - begun < HERE && state.is_brief(&logged.0.command),
            EntryPayload::Blank | EntryPayload::Membership(_) => true,
        };
        while let Some(chunk) = entries.next().await {
            let mut queue = chunk.into_iter().collect::<io::Result<Queue>>()?;
            self.applied.lock().advance(&mut queue, here)?;
            if !queue.is_empty() {
                let applied = Arc::clone(&self.applied);
                rt::compute(move || applied.lock().advance(&mut queue, |_, _| true)).await??;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let applied = self.applied.lock();
        Builder {
            disk: self.disk.clone(),
            snapshots: self.snapshots.clone(),
            meta: SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership.clone() },
            state: Arc::clone(&applied.state),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Data) -> io::Result<()> {
        let (snapshots, stored) = (self.snapshots.clone(), meta.clone());
        let state = self
            .disk
            .blocking(move || {
                let state = data.decode()?;
                snapshots.keep(&stored, &data)?;
                Ok(state)
            })
            .await?;
        #[cfg(feature = "sim")]
        crate::sim::oracle::installed(meta.last_log_id, &state);
        let mut applied = self.applied.lock();
        applied.state = Arc::new(state);
        applied.last = meta.last_log_id;
        applied.membership = meta.last_membership.clone();
        applied.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let snapshots = self.snapshots.clone();
        let current = self.disk.blocking(move || snapshots.current()).await?;
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Applies one entry, and turns a panic into an error that names the entry and the remedy. A broken invariant stops
/// every manager at the same entry, again after each restart: the log is right, and this version's code is wrong.
/// Without `catch_unwind`, openraft's task would swallow the panic.
pub(crate) fn apply(state: &mut State, index: u64, proposal: &Proposal) -> io::Result<Outcome> {
    let applied = std::panic::AssertUnwindSafe(|| state.apply(LogIndex(index), proposal));
    let outcome = std::panic::catch_unwind(applied).map_err(|panic| {
        let why = (panic.downcast_ref::<String>().map(String::as_str))
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("it gave no reason");
        io::Error::other(format!(
            "{}: entry {index} of the log ({}) cannot be applied by this version of Shoal: {why}. Every manager of \
             this version stops at this entry; the log is intact, and containers keep running. To recover, install a \
             version that fixes this on all managers, and report this message",
            Code::ApplyFailed,
            proposal.command.name()
        ))
    })?;
    match state.level > Level::KNOWN {
        true => Err(newer_needed(&format!("the managers' log is at feature level {}", state.level))),
        false => Ok(outcome),
    }
}

/// Writes a snapshot of the state at the time when the builder was created.
#[derive(Debug)]
pub(crate) struct Builder {
    disk: Disk,
    snapshots: Snapshots,
    meta: SnapshotMeta,
    state: Arc<State>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Data;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (snapshots, meta, state) = (self.snapshots.clone(), self.meta.clone(), Arc::clone(&self.state));
        self.disk
            .blocking(move || {
                let snapshot = snapshots.build(&meta, &state)?;
                Ok(Snapshot { meta, snapshot })
            })
            .await
    }
}

#[cfg(all(test, not(feature = "sim")))]
mod tests {
    use super::*;
    use crate::{golden::entry, suite};
    use futures::{FutureExt as _, stream};
    use shoal_common::{NetworkId, ServiceId, Timestamp};
    use shoal_state::Command;

    #[test]
    fn only_brief_entries_are_applied_on_rafts_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(1)
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (_log, mut machine) = suite::open(dir.path());
        let brief = Command::RemoveNetwork { network: NetworkId(1) };
        let long = Command::RemoveService { service: ServiceId(1) };
        // The first entry after a snapshot is never brief, because it computes the data for the hosts' assignments.
        for (index, (command, is_here)) in (1..).zip([(&brief, false), (&brief, true), (&long, false)]) {
            let (release, held) = std::sync::mpsc::sync_channel::<()>(0);
            let other_thread = runtime.spawn_blocking(move || held.recv());
            let proposal = Proposal { by: None, at: Timestamp(1), request: None, command: command.clone() };
            runtime.block_on(async {
                let mut applying = machine.apply(stream::iter([Ok((entry(index, &proposal), None))])).boxed();
                let done = (&mut applying).now_or_never();
                assert_eq!(done.is_some(), is_here, "entry {index}");
                drop(release);
                other_thread.await.unwrap().unwrap_err();
                match done {
                    Some(done) => done.unwrap(),
                    None => applying.await.unwrap(),
                }
            });
            assert_eq!(machine.applied.lock().state.applied, LogIndex(index));
        }
    }
}
