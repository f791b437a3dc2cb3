//! Decides which upload each writable copy has. A deploy, a rollback and a one-off command do that, and no task's start does.
//!
//! A label of the volume's mount (`SENT_FILES`) names the upload, so that an edit of the files updates the service.

use shoal_common::{
    Name, NodeId, ServiceId, TaskId,
    copy::{CopyPath, Sent},
    service::{Mount, UpdateState},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    apply::Entry,
    command::{Command, StackSpec},
    migration,
    state::{CopiedFiles, Deploys, Service, State, Task, copy::uploads_of},
    table::{key, key_of},
};

impl State {
    /// Gives the copies of a deploy their files, before it changes any service. Returns the volumes that get other files although
    /// no service does.
    pub(in crate::apply) fn deploy_copies(
        &mut self,
        entry: Entry,
        stack: &Name,
        spec: &StackSpec,
        is_rollback: bool,
    ) -> BTreeSet<String> {
        // For each copy its uploads, the best first: one that is new to its service, and not that of a job.
        let mut named: BTreeMap<CopyPath, BTreeSet<(bool, bool, &String)>> = BTreeMap::new();
        for own in spec.services.iter().map(|it| &it.spec).filter(|_| self.level >= migration::NAMES_COPIES) {
            let had = self.services.named(own.name.as_str()).map(|it| self.uploads_in_effect(it)).unwrap_or_default();
            for (path, upload) in uploads_of(own) {
                let is_as_before = had.get(&path) == Some(&upload);
                named.entry(path).or_default().insert((is_as_before, own.job.is_some(), upload));
            }
        }
        let mut changed = BTreeSet::new();
        for (path, uploads) in &named {
            let Some(&(is_as_before, _, best)) = uploads.first() else { continue };
            let (row, is_named) = (self.copies.get(path), |upload| uploads.iter().any(|it| it.2 == upload));
            let sent = match (spec.copies.get(path), row) {
                (Some(sent), _) if is_named(&sent.upload) => sent.clone(),
                (_, Some(row)) if is_as_before && is_named(&row.released.upload) => row.released.clone(),
                // The dependency of a one-off command gets the label of a deployed service, which may be behind.
                (_, Some(_)) if spec.is_for_one_off && self.is_deployed_at(path, best) => continue,
                _ => self.sent_before(Some(stack), path, best),
            };
            if is_as_before && row.is_some_and(|row| *row.upload() != sent.upload) {
                changed.insert(path.volume.to_string());
            }
            // Of two paths that lie inside each other, the one that was sent last decides.
            let is_overtaken = row.filter(|_| !spec.is_for_one_off).is_some_and(|row| {
                let mut others = self.copies.iter().filter(|(other, _)| !named.contains_key(*other));
                others.any(|(other, it)| it.since > row.since && other.overlaps(path))
            });
            self.set_copy(entry, path, sent, None, is_rollback);
            if let Some(row) = self.copies.get(path).filter(|_| is_overtaken) {
                let row = CopiedFiles { since: entry.index, is_rollback, ..CopiedFiles::clone(row) };
                self.copies.insert(path.clone(), Arc::new(row));
                changed.insert(path.volume.to_string());
            }
        }
        changed
    }

    /// The files that the copies of a stack have, for a rollback to the deploy with this spec.
    pub(in crate::apply) fn copies_of(&self, spec: &StackSpec) -> BTreeMap<CopyPath, Sent> {
        let paths = spec.services.iter().flat_map(|service| uploads_of(&service.spec).into_keys());
        paths.filter_map(|path| Some((path.clone(), self.copies.get(&path)?.released.clone()))).collect()
    }

    /// Lets the copies follow the services that this entry has changed.
    pub(in crate::apply) fn settle_copies(&mut self, before: &State, entry: Entry, command: &Command) {
        if self.level < migration::NAMES_COPIES {
            return;
        }
        let proven = before.proven.diff(&self.proven).map(|row| key(&row).0);
        let changed = BTreeSet::from_iter(before.services.diff(&self.services).map(|row| key(&row)).chain(proven));
        let mut paths = BTreeSet::from_iter(before.copies.diff(&self.copies).map(|row| key_of(&row).clone()));
        for id in changed {
            let specs = [before, &*self].into_iter().filter_map(|it| it.services.get(&id)).flat_map(Service::specs);
            let own = Vec::from_iter(specs.flat_map(|spec| uploads_of(spec).into_keys()));
            if !own.is_empty() && !matches!(command, Command::DeployStack { .. } | Command::RollBackStack { .. }) {
                let is_release =
                    matches!(command, Command::CreateService { .. } | Command::UpdateService { rollback: false, .. });
                self.follow_service(before, entry, id, is_release);
            }
            paths.extend(own);
        }
        for path in paths {
            self.settle_copy(before, entry, &path);
        }
    }

    /// A service that goes back takes the files with it, unless another one that is no job still has the newer ones.
    fn follow_service(&mut self, before: &State, entry: Entry, id: ServiceId, is_release: bool) {
        let Some(service) = self.services.get(&id).cloned() else { return };
        let had = before.services.get(&id).map(|it| before.uploads_in_effect(it)).unwrap_or_default();
        let stack = service.owner.as_ref().map(|owner| &owner.stack);
        for (path, upload) in self.uploads_in_effect(&service) {
            let released = self.copies.get(&path).map(|row| row.released.clone());
            let is_held = |sent: &Sent| {
                let mut users = self.users_of_copy(&path).filter(|it| it.spec.job.is_none());
                had.get(&path) != Some(&&sent.upload)
                    || users.any(|it| self.uploads_in_effect(it).get(&path) == Some(&&sent.upload))
            };
            if had.get(&path) == Some(&upload) || (!is_release && released.as_ref().is_some_and(is_held)) {
                continue;
            }
            if service.spec.one_off_of().is_none() {
                self.set_copy(entry, &path, self.sent_before(stack, &path, upload), None, !is_release);
                continue;
            }
            let newest = self.deployed_uploads(&path).max().map_or(upload, |(.., newest)| newest);
            let released = released.unwrap_or_else(|| self.sent_before(stack, &path, newest));
            let is_own = !self.is_deployed_at(&path, upload) && *upload != released.upload;
            self.set_copy(entry, &path, released, is_own.then(|| upload.clone()), false);
        }
    }

    fn settle_copy(&mut self, before: &State, entry: Entry, path: &CopyPath) {
        let Some(row) = self.copies.get(path).cloned() else { return };
        let users = Vec::from_iter(self.users_of_copy(path));
        if users.is_empty() {
            self.copies.remove(path);
            return;
        }
        let awaits_start = users.iter().any(|service| {
            service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
                && uploads_of(&service.spec).get(path) == Some(&row.upload())
        });
        // Such a task has loaded other code than its version has, and no update would replace it.
        let earlier = before.copies.get(path).filter(|earlier| earlier.upload() != row.upload());
        let has_other_code = |task: &&Task| {
            earlier.is_some_and(|earlier| task.id > earlier.after)
                && before.tasks.get(&task.id).is_some_and(|it| it.node.is_some())
                && task.spec.mounts().filter_map(Mount::copy).any(|it| it == (path.clone(), row.upload()))
        };
        let tasks = users.iter().filter(|it| it.spec.job.is_none()).flat_map(|it| self.tasks_of_service(it.id));
        for task in Vec::from_iter(tasks.filter(has_other_code).map(|task| task.id)) {
            self.shut_down(entry, task, "it has started with the files of another version");
        }
        if awaits_start != row.awaits_start {
            self.copies.insert(path.clone(), Arc::new(CopiedFiles { awaits_start, ..CopiedFiles::clone(&row) }));
        }
    }

    fn set_copy(
        &mut self,
        entry: Entry,
        path: &CopyPath,
        released: Sent,
        of_one_off: Option<String>,
        is_rollback: bool,
    ) {
        let old = self.copies.get(path);
        if old.is_some_and(|old| (&old.released, &old.of_one_off) == (&released, &of_one_off)) {
            return;
        }
        let mut new = CopiedFiles {
            released,
            of_one_off,
            since: entry.index,
            is_rollback,
            awaits_start: false,
            after: TaskId(self.last_id),
        };
        new.after = old.filter(|old| old.upload() == new.upload()).map_or(new.after, |old| old.after);
        self.copies.insert(path.clone(), Arc::new(new));
    }

    /// The upload with what a deploy has said about its files, if the stack still knows that.
    fn sent_before(&self, stack: Option<&Name>, path: &CopyPath, upload: &String) -> Sent {
        let present = self.copies.get(path).map(|row| &row.released);
        let deploys = stack.and_then(|stack| self.deploys.get(stack)).into_iter().flat_map(Deploys::all);
        let known =
            present.into_iter().chain(deploys.filter_map(|it| it.copies.get(path))).find(|it| it.upload == *upload);
        known.cloned().unwrap_or_else(|| Sent {
            upload: upload.clone(),
            statuses: None,
            overwrites: false,
            rules: None,
        })
    }

    /// The uploads that services other than one-off commands name for a copy. The greatest is the newest one that no job has.
    fn deployed_uploads<'s>(&'s self, path: &'s CopyPath) -> impl Iterator<Item = (bool, u64, &'s String)> {
        self.users_of_copy(path)
            .filter(|it| it.spec.one_off_of().is_none())
            .filter_map(|it| Some((it.spec.job.is_none(), it.spec_version.0, uploads_of(&it.spec).remove(path)?)))
    }

    fn is_deployed_at(&self, path: &CopyPath, upload: &String) -> bool {
        self.deployed_uploads(path).any(|(.., it)| it == upload)
    }

    /// The nodes whose copies may differ from those in `before`, although their tasks and claims do not.
    pub(crate) fn with_other_copies(&self, before: &State) -> BTreeSet<NodeId> {
        let paths = before.copies.diff(&self.copies).map(|row| key_of(&row));
        let mut nodes = BTreeSet::from_iter(paths.flat_map(|it| &before.nodes_of_copy(it) | &self.nodes_of_copy(it)));
        nodes.retain(|node| before.copies_on(*node) != self.copies_on(*node));
        nodes
    }
}
