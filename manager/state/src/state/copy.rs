//! The one upload that each writable copy has. The specs of services may name several, and only decide which tasks are replaced.
//!
//! It is a row of its own, because services that share the volume may be of different releases. The row also has Git's
//! status of each file, which is no part of the upload's digest.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, NodeId, TaskId,
    copy::{Copies, CopyAssignment, CopyPath, Sent},
    service::{Mount, ServiceSpec, VolumeName},
};
use std::collections::{BTreeMap, BTreeSet};

use super::{Service, State};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CopiedFiles {
    pub released: Sent,
    /// The upload of a one-off command. It stands in for the released one until the next deploy or one-off command.
    pub(crate) of_one_off: Option<String>,
    /// See [`CopyAssignment`] for these three.
    pub since: LogIndex,
    pub(crate) is_rollback: bool,
    pub(crate) awaits_start: bool,
    /// The tasks with higher ids have started with the present upload.
    pub(crate) after: TaskId,
}

impl CopiedFiles {
    pub fn upload(&self) -> &String {
        self.of_one_off.as_ref().unwrap_or(&self.released.upload)
    }

    fn assigned(&self) -> CopyAssignment {
        let sent = match self.of_one_off.clone() {
            Some(upload) => Sent { upload, statuses: None, ..self.released.clone() },
            None => self.released.clone(),
        };
        CopyAssignment {
            sent,
            is_one_off: self.of_one_off.is_some(),
            is_rollback: self.is_rollback,
            since: self.since,
            awaits_start: self.awaits_start,
        }
    }
}

/// The upload that a spec names for each copy.
pub(crate) fn uploads_of(spec: &ServiceSpec) -> BTreeMap<CopyPath, &String> {
    spec.mounts().filter_map(Mount::copy).collect()
}

impl State {
    /// The uploads with which the service's next tasks start. The slots of a paused update return to the last good version, unless
    /// one has proven the new one.
    pub(crate) fn uploads_in_effect<'s>(&self, service: &'s Service) -> BTreeMap<CopyPath, &'s String> {
        let paused = service.update.as_ref().filter(|it| it.state.is_paused() && self.proven_slots(service) == 0);
        uploads_of(paused.and_then(|update| service.spec_at(update.good?)).unwrap_or(&service.spec))
    }

    /// The services that mount the copy in any of the versions that their slots have.
    pub(crate) fn users_of_copy<'s>(&'s self, path: &'s CopyPath) -> impl Iterator<Item = &'s Service> {
        self.services.values().filter(|service| service.specs().any(|spec| uploads_of(spec).contains_key(path)))
    }

    /// The nodes that have the copy for one of its services, or are about to.
    pub fn nodes_of_copy(&self, path: &CopyPath) -> BTreeSet<NodeId> {
        let is_it = |mount: &Mount| mount.kept_source() == Some(path.volume.as_str());
        let claimed = self.claims.values().filter(|claim| claim.source == path.volume.as_str() && self.is_used(claim));
        let tasks = self.tasks.values().filter(|it| !it.status.state.is_terminal() && it.spec.mounts().any(is_it));
        claimed.filter_map(|claim| Some(claim.data.as_ref()?.node)).chain(tasks.filter_map(|task| task.node)).collect()
    }

    pub(crate) fn copies_on(&self, node: NodeId) -> Copies {
        if self.copies.is_empty() {
            return Copies::new();
        }
        let tasks = self.tasks_of_node(node).filter(|task| !task.status.state.is_terminal());
        let mounted = tasks.flat_map(|task| task.spec.mounts()).filter_map(Mount::kept_source);
        let claimed = self.claims_on(node).filter(|(claim, _)| self.is_used(claim)).map(|(claim, _)| &*claim.source);
        let volumes = BTreeSet::from_iter(mounted.chain(claimed)).into_iter().flat_map(str::parse::<VolumeName>);
        let rows = volumes.flat_map(|volume| {
            let first = CopyPath { volume: volume.clone(), subpath: String::new() };
            self.copies.range(first..).take_while(move |(path, _)| path.volume == volume)
        });
        rows.map(|(path, files)| (path.clone(), files.assigned())).collect()
    }
}
