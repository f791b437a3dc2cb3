//! Stores a large spec once for all tasks that have it. The rows of those tasks refer to the spec by a number. A task with a
//! small spec keeps its ordinary row, which earlier releases can read too.

use serde::{Deserialize, Deserializer, de::Error as _};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, AssignmentDelta, Store, TaskAssignment},
    service::ContainerSpec,
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A spec with more text than this is large.
const SMALL_BYTES: usize = 16 << 10;

/// The first bytes of the keys. Specs sort before their tasks, so they are read first.
const SPEC: u8 = b'S';
const TASK: u8 = b'T';

/// The large specs that are stored, and the tasks that use them.
#[derive(Debug, Default)]
pub(super) struct Specs {
    by_number: BTreeMap<u64, Arc<ContainerSpec>>,
    of_task: BTreeMap<WorkloadId, u64>,
}

impl Specs {
    /// Stores the part of a change that concerns tasks with large specs. Returns the remaining change.
    pub(super) fn store<'d, S: Store>(
        &mut self,
        delta: &'d AssignmentDelta,
        store: &mut S,
    ) -> Result<Cow<'d, AssignmentDelta>, S::Error> {
        let mut rest = Cow::Borrowed(delta);
        for id in delta.tasks.remove.iter().chain(delta.tasks.upsert.keys()) {
            if self.of_task.remove(id).is_some() {
                store.put(key(TASK, id.0), None::<&()>)?;
            }
        }
        for (id, task) in delta.tasks.upsert.iter().filter(|(_, task)| is_large(&task.container)) {
            let number = self.number(&task.container, store)?;
            store.put(
                key(TASK, id.0),
                Some(&(number, TaskAssignment { container: Arc::default(), ..(**task).clone() })),
            )?;
            self.of_task.insert(*id, number);
            let rest = &mut rest.to_mut().tasks;
            rest.upsert.remove(id);
            rest.remove.push(*id);
        }
        let used: BTreeSet<u64> = self.of_task.values().copied().collect();
        for number in self.by_number.keys().filter(|number| !used.contains(number)) {
            store.put(key(SPEC, *number), None::<&()>)?;
        }
        self.by_number.retain(|number, _| used.contains(number));
        Ok(rest)
    }

    fn number<S: Store>(&mut self, spec: &Arc<ContainerSpec>, store: &mut S) -> Result<u64, S::Error> {
        if let Some((number, _)) = self.by_number.iter().find(|(_, stored)| *stored == spec) {
            return Ok(*number);
        }
        let number = self.by_number.last_key_value().map_or(0, |(last, _)| last + 1);
        store.put(key(SPEC, number), Some(spec))?;
        self.by_number.insert(number, Arc::clone(spec));
        Ok(number)
    }

    /// Whether the row with this key is for [`Self::load`].
    pub(super) fn has(key: &[u8]) -> bool {
        matches!(key, [SPEC | TASK, ..])
    }

    pub(super) fn load<'de, D: Deserializer<'de>>(
        &mut self,
        key: &[u8],
        row: D,
        into: &mut Assignment,
    ) -> Result<(), D::Error> {
        let id = key.get(1..).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes);
        let id = id.ok_or_else(|| D::Error::custom(format!("the key {key:02x?} is unknown")))?;
        if key[0] == SPEC {
            self.by_number.insert(id, Deserialize::deserialize(row)?);
            return Ok(());
        }
        let (number, task): (u64, TaskAssignment) = Deserialize::deserialize(row)?;
        let container =
            self.by_number.get(&number).cloned().ok_or_else(|| D::Error::custom("the spec of a task is missing"))?;
        self.of_task.insert(WorkloadId(id), number);
        into.tasks.insert(WorkloadId(id), Arc::new(TaskAssignment { container, ..task }));
        Ok(())
    }
}

fn key(letter: u8, id: u64) -> Vec<u8> {
    [&[letter][..], &id.to_be_bytes()].concat()
}

fn is_large(spec: &ContainerSpec) -> bool {
    spec.texts().map(|text| text.len()).sum::<usize>() > SMALL_BYTES
}
