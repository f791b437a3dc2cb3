//! A short digest of the whole state: if it differs between managers, they have diverged.

use data_encoding::HEXLOWER;
use digest_io::IoWrapper;
use sha2::{Digest, Sha256};
use std::sync::Arc;

use crate::{
    reply::{Outcome, Rejection},
    state::State,
};

/// The SHA-256 of the state's encoding, in hexadecimal. The encoding is streamed, and not held in memory. Tables are
/// ordered and numbers have one form, so equal states have equal bytes.
pub fn digest(state: &State) -> String {
    let mut hash = IoWrapper(Sha256::new());
    let state = without_wording(state);
    rmp_serde::encode::write_named(&mut hash, &state).expect("a state has no value that MessagePack lacks");
    HEXLOWER.encode(&hash.0.finalize())
}

/// Leaves out the sentences that `apply` itself writes for people. Two versions of Shoal may word one reason
/// differently, and must not appear to have diverged while a cluster is upgraded.
///
/// The message of an update stays in, because earlier releases include it in their digests. So the wording of a refused
/// rollback is fixed (`apply/service/update.rs`).
fn without_wording(state: &State) -> State {
    let mut state = state.clone();
    let worded: Vec<_> = state.tasks.values().filter(|t| !t.status.message.is_empty()).cloned().collect();
    for mut task in worded {
        Arc::make_mut(&mut task).status.message.clear();
        state.tasks.insert(task.id, task);
    }
    for record in state.audit.iter_mut().map(Arc::make_mut) {
        for text in [&mut record.user, &mut record.from, &mut record.action, &mut record.target] {
            text.clear();
        }
        record.refusal.iter_mut().for_each(String::clear);
    }
    let refused: Vec<_> = state.answers.iter().filter(|(_, outcome)| outcome.is_err()).map(|(id, _)| *id).collect();
    for id in refused {
        state.answers.insert(id, Arc::new(Outcome::Err(Rejection::NotInitialised)));
    }
    state
}
