//! What the data of a slot allows. The checks of `shoal-state` are a second guard, and skip a change that these would not propose.
//!
//! Each question counts another part of the data, for the reason in its comment:
//!
//! | Question | Claimed | About to be claimed | Shared, with one writer | Without a name or a claim |
//! |---|---|---|---|---|
//! | [`is_claimed`], [`is_claimed_on`] | counts | | | |
//! | [`is_tied`] | counts | counts | | |
//! | [`may_run_twice`] | counts | | counts | |
//! | [`starts_first`] | counts if it has no name, or a database | | counts with a database | counts |
//! | [`may_convert`] | counts | | | |
//! | [`may_convert_any`] | counts | counts | counts | |

use shoal_common::{
    NodeId,
    data::SlotName,
    service::{Mount, MountSource, ServiceSpec},
    task::Slot,
    unnamed::Holds,
};
use shoal_state::{Data, Service, State, Task};

use crate::unnamed;

fn claimed<'s>(spec: &'s ServiceSpec, slot: Slot, state: &'s State) -> impl Iterator<Item = &'s Data> {
    state.data_of(SlotName { service: spec.name.clone(), slot }, spec)
}

/// Whether the slot has claimed data that the service mounts. A slot that has never run has nothing to lose.
pub(crate) fn is_claimed(service: &Service, slot: Slot, state: &State) -> bool {
    state.may_have_data(&service.spec) && claimed(&service.spec, slot, state).next().is_some()
}

/// Whether some of that data is on this node, so that no other host can take the slot.
pub(crate) fn is_claimed_on(node: Option<NodeId>, service: &Service, slot: Slot, state: &State) -> bool {
    claimed(&service.spec, slot, state).any(|data| Some(data.node) == node)
}

/// Whether slots of the service have data on their hosts, or will have once they have run. It is asked of the whole service, because
/// a rebalance and the pace of an update are planned before each slot has run.
pub(crate) fn is_tied(service: &Service, state: &State) -> bool {
    service.spec.mounts().any(|mount| mount.kept_source().is_some())
        || state.claims_of_service(&service.spec.name).any(|claim| claim.counts_for(&service.spec))
}

/// Whether a task of `next` may run while this one still does, out of reach on a silent host.
pub(crate) fn may_run_twice(silent: &Task, next: &Service, state: &State) -> bool {
    silent.lease.is_none() && next.spec.job.is_none() && !is_claimed(next, silent.slot, state)
}

/// Whether the slot's next task may start while this one runs. The user's order decides for named volumes, but two tasks never
/// share a volume without a name, or a database that needs one writer.
pub(crate) fn starts_first(service: &Service, task: &Task, state: &State) -> bool {
    state.starts_first(service, task.slot)
        && !task.must_stop_first()
        && !task.node.is_some_and(|node| unnamed::is_on(node, service, task.slot, state))
}

/// Whether the newest version brings another image to a database of the slot, which the last good one may then misread.
pub(crate) fn may_convert_database<'t>(
    service: &Service,
    slot: Slot,
    tasks: impl Iterator<Item = &'t Task>,
    state: &State,
) -> bool {
    let Some(good) = service.spec_at(state.good_version(service, slot)) else { return false };
    let mounts = tasks.flat_map(|task| &task.mounts);
    mounts.filter(|mount| mount.holds.is_some_and(Holds::is_database)).any(|mount| {
        let [old, new] = [good, &service.spec].map(|spec| spec.container_of(&mount.at).map(|it| &it.image));
        old != new
    })
}

/// Whether the newest version may change the slot's data so that the last good one cannot use it. A writable copy of sent files
/// goes back with its upload, so it counts only for another image.
pub(crate) fn may_convert(service: &Service, slot: Slot, state: &State) -> bool {
    let (spec, good) = (&service.spec, service.spec_at(state.good_version(service, slot)));
    let has_same_image = good.is_some_and(|good| good.container.image == spec.container.image);
    let is_copy = |volume: &str| {
        let mut mounts = spec.mounts().filter(|it| it.kept_source() == Some(volume)).peekable();
        mounts.peek().is_some() && mounts.all(|it| it.merged_upload().is_some())
    };
    is_claimed(service, slot, state)
        && !(has_same_image && claimed(spec, slot, state).all(|it| is_copy(it.storage.as_str())))
}

/// Like `may_convert`, for a client that is about to take the whole service back. That takes a while, in which a task may start,
/// and a network file system is never claimed. So every writable mount counts.
pub fn may_convert_any(service: &Service, state: &State) -> bool {
    let spec = &service.spec;
    let good = service.update.as_ref().and_then(|update| service.spec_at(update.good?));
    let mut earlier = service.earlier.first().map(|it| &it.spec).into_iter().chain(good).peekable();
    let has_same_image = earlier.peek().is_some() && earlier.all(|it| it.container.image == spec.container.image);
    let is_harmless = |mount: &Mount| mount.read_only || (has_same_image && mount.merged_upload().is_some());
    let writes = |mount: &Mount| {
        !is_harmless(mount)
            && (mount.directory().is_some()
                || matches!(mount.source, MountSource::Volume(_) | MountSource::Template(_)))
    };
    // Only a claim shows a volume that the image declares.
    let is_spared =
        |data: &Data| spec.mounts().any(|it| is_harmless(it) && it.kept_source() == Some(data.storage.as_str()));
    let mut used = state.claims_of_service(&spec.name).filter(|claim| state.is_used(claim));
    spec.mounts().any(writes) || used.any(|claim| claim.data.as_ref().is_some_and(|data| !is_spared(data)))
}
