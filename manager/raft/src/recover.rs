//! Continues a group with one member, after the others were lost. The member must not be running.
//!
//! The store gets a snapshot, as if another member had sent it. It contains the state, and a membership of this member
//! alone. The snapshot is at the first index of a new epoch, so it replaces the log. It takes effect when its file is
//! renamed, so a crash before that changes nothing.

use openraft::{
    EntryPayload, Membership,
    impls::{BasicNode, leader_id_std::LeaderId},
    vote::RaftLeaderId as _,
};
use shoal_state::State;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    path::Path,
    sync::Arc,
};

use crate::{
    log_store::{Inner, decode},
    machine,
    open::{OpenError, files_in, on_disk},
    store::{self, Opened, Owner},
    types::{LogId, SnapshotMeta, StoredMembership},
};

/// How many entries are read at once.
const ENTRIES_AT_ONCE: u64 = 512;

/// Replaces the state in the store with the result of `change`, and all members with this one, which is reached at
/// `addr`. `change` has to begin a new epoch. If it fails, the store stays as it is.
pub async fn continue_alone<E: Send + 'static>(
    dir: &Path,
    owner: Owner,
    addr: SocketAddr,
    change: impl FnOnce(State) -> Result<State, E> + Send + 'static,
) -> Result<Result<Arc<State>, E>, OpenError> {
    let files = files_in(dir).await?;
    let work = on_disk(dir, &files, move |files| {
        let opened = store::open(files, &owner)?;
        let last = Inner::read(&opened.writer)?.last();
        let state = match change(newest(&opened, last)?) {
            Ok(state) => state,
            Err(refused) => return Ok(Err(refused)),
        };
        let voted = opened.writer.mark().vote.map_or(0, |vote| vote.leader_id().term());
        let term = voted.max(last.map_or(0, |id| id.leader_id.term));
        let at = LogId::new(LeaderId { term, voted_for: owner.node }.to_committed(), state.applied.0);
        let members = BTreeMap::from([(owner.node, BasicNode::new(addr))]);
        let alone = Membership::new(vec![BTreeSet::from([owner.node])], members).map_err(io::Error::other)?;
        let meta = SnapshotMeta { last_log_id: Some(at), last_membership: StoredMembership::new(Some(at), alone) };
        opened.snapshots.build(&meta, &state)?;
        Ok(Ok(Arc::new(state)))
    });
    work.await
}

/// Applies every entry in the store. The last ones may never have been committed, but they may also have been
/// acknowledged, and no other member is left to ask.
pub(crate) fn newest(opened: &Opened, last: Option<LogId>) -> io::Result<State> {
    let (mut state, mut next) = match opened.snapshots.current()? {
        Some((meta, data)) => (data.decode()?, meta.last_log_id.map_or(0, |id| id.index + 1)),
        None => (State::default(), 0),
    };
    let end = last.map_or(0, |id| id.index + 1);
    while next < end {
        let upto = end.min(next + ENTRIES_AT_ONCE);
        for (index, bytes) in opened.writer.positions().read(next, upto)? {
            if let EntryPayload::Normal(logged) = decode(index, &bytes)?.payload {
                // A rejected proposal is an ordinary entry, so the outcome is ignored.
                let _ = machine::apply(&mut state, index, &logged.0)?;
            }
        }
        next = upto;
    }
    Ok(state)
}
