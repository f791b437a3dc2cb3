//! Measures the large specs that the history holds, and reduces them to what an event needs.

use serde::Serialize;
use shoal_common::{label, service::ContainerSpec};
use std::{collections::BTreeMap, sync::Arc};

use super::Change;
use crate::state::TaskSpec;

/// A spec of up to this many bytes stays whole for as long as its events.
const SMALL_BYTES: usize = 2 << 10;

/// The encoded size of a spec, or 0 if it is small.
fn large_bytes(spec: &impl Serialize) -> usize {
    rmp_serde::to_vec(spec).map(|bytes| bytes.len()).ok().filter(|bytes| *bytes > SMALL_BYTES).unwrap_or(0)
}

/// The size of the large specs that the state had before these changes, and has no longer.
pub(super) fn dropped_bytes(changes: &[Change]) -> usize {
    let (mut shared, mut own) = (BTreeMap::new(), 0);
    for change in changes {
        match change {
            Change::Task([Some(old), new]) if new.as_ref().is_none_or(|new| !Arc::ptr_eq(&old.spec, &new.spec)) => {
                shared.entry(Arc::as_ptr(&old.spec)).or_insert_with(|| large_bytes(&*old.spec));
            }
            // Each row of a container has its own copy of the spec.
            Change::Container([Some(old), _]) => own += large_bytes(&old.spec.container),
            Change::Task(_) | Change::Container(_) | Change::Other(_) => {}
        }
    }
    own + shared.values().sum::<usize>()
}

/// Leaves of each large spec only the image and the stack.
pub(super) fn reduce(changes: &mut [Change]) {
    // The key's spec is kept beside its replacement, so that no other one gets its address.
    let mut replaced = BTreeMap::new();
    for change in changes {
        match change {
            Change::Task(row) => {
                for task in row.iter_mut().flatten() {
                    let replace = || (Arc::clone(&task.spec), reduced_task(&task.spec));
                    if let (_, Some(spec)) = replaced.entry(Arc::as_ptr(&task.spec)).or_insert_with(replace) {
                        Arc::make_mut(task).spec = Arc::clone(spec);
                    }
                }
            }
            Change::Container(row) => {
                for container in row.iter_mut().flatten().filter(|it| large_bytes(&it.spec.container) > 0) {
                    let spec = &mut Arc::make_mut(container).spec.container;
                    *spec = reduced(spec);
                }
            }
            Change::Other(_) => {}
        }
    }
}

fn reduced_task(spec: &TaskSpec) -> Option<Arc<TaskSpec>> {
    (large_bytes(spec) > 0)
        .then(|| Arc::new(TaskSpec { container: Arc::new(reduced(&spec.container)), ..TaskSpec::default() }))
}

fn reduced(spec: &ContainerSpec) -> ContainerSpec {
    let stack = spec.labels.get_key_value(label::STACK).map(|(key, value)| (key.clone(), value.clone()));
    ContainerSpec { image: spec.image.clone(), labels: stack.into_iter().collect(), ..ContainerSpec::default() }
}
