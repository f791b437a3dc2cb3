//! The backends of published ports and routes. As with the endpoints of networks, all simulated hosts receive the same bytes,
//! so one applies them for all.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use prost::bytes::Bytes;
use shoal_common::{
    ServiceId,
    assignment::{Assignment, IngressAssignment},
};
use shoal_proto::{convert::delta_after, pb};

/// How many changes are kept for hosts that have not received them yet.
const KEPT: usize = 64;

type Rows = BTreeMap<ServiceId, Arc<IngressAssignment>>;

/// The latest changes.
#[derive(Debug, Default)]
pub(super) struct Patches(Mutex<VecDeque<Change>>);

#[derive(Debug)]
struct Change {
    old: Rows,
    patches: Vec<Bytes>,
    changed: Rows,
}

impl Patches {
    /// Returns the rows that these patches change. The first host computes them while the others wait.
    pub(super) fn apply(&self, held: &Assignment, patches: Vec<Bytes>) -> anyhow::Result<Rows> {
        if patches.is_empty() {
            return Ok(Rows::new());
        }
        let mut changes = self.0.lock();
        if let Some(same) = changes.iter().rev().find(|it| it.patches == patches && it.old == held.ingress) {
            return Ok(same.changed.clone());
        }
        let message = pb::AssignmentDelta { ingress_patches: patches.clone(), ..Default::default() };
        let changed = delta_after(held, message)?.ingress.upsert;
        // Another host may have reached the same rows through other patches. Shared rows are compared by their address.
        let changed = changes.iter().rev().find(|it| it.changed == changed).map_or(changed, |it| it.changed.clone());
        if changes.len() == KEPT {
            changes.pop_front();
        }
        changes.push_back(Change { old: held.ingress.clone(), patches, changed: changed.clone() });
        Ok(changed)
    }
}
