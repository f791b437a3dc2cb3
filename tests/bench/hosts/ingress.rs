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
    assignment::{Assignment, IngressAssignment, IngressNodes},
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

/// The latest rows and lists of the mesh's hosts that hosts have received whole.
#[derive(Debug, Default)]
pub(super) struct Wholes(Mutex<VecDeque<(pb::Assignment, Assignment)>>);

impl Wholes {
    pub(super) fn rows(&self, ingress: Vec<Bytes>) -> anyhow::Result<Rows> {
        Ok(self.read(pb::Assignment { ingress, ..Default::default() })?.ingress)
    }

    pub(super) fn nodes(&self, entries: Vec<Bytes>) -> anyhow::Result<IngressNodes> {
        Ok(self.read(pb::Assignment { entries, ..Default::default() })?.ingress_nodes)
    }

    fn read(&self, message: pb::Assignment) -> anyhow::Result<Assignment> {
        if message.ingress.is_empty() && message.entries.is_empty() {
            return Ok(Assignment::default());
        }
        let mut kept = self.0.lock();
        if let Some((_, read)) = kept.iter().rev().find(|(it, _)| *it == message) {
            return Ok(read.clone());
        }
        let read = Assignment::try_from(message.clone())?;
        if kept.len() == KEPT {
            kept.pop_front();
        }
        kept.push_back((message, read.clone()));
        Ok(read)
    }
}
