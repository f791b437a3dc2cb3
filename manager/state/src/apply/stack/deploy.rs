//! Records the deploys of a stack, and rolls it back by deploying a spec that it had before.

use shoal_common::{Invalid, Level, Name, file::FileMount, service::ServiceSpec};
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    apply::{Entry, not_found, service::version::has_same_tasks},
    command::{Command, Proposal, StackSpec},
    migration,
    reply::{Did, Outcome, Rejection, Reply},
    state::{Deploy, Deploys, Release, Service, Stack, State, Task},
};

impl State {
    pub(in crate::apply) fn roll_back_stack(&mut self, entry: Entry, name: &Name, to: Option<u64>) -> Outcome {
        let before = Arc::clone(self.deploy_before(name, to)?);
        let (copies, project) = (before.copies.clone(), before.project.clone());
        let spec = StackSpec { copies, project, ..self.stack_with_guards(name, &before.spec) };
        let reply = self.deploy(entry, name, &spec, Some(&before.left), true)?;
        let services = before.spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        for id in services.filter(|it| it.spec_version == entry.index).map(|it| it.id).collect::<Vec<_>>() {
            self.keep_completion(id, before.completed.contains(&self.services[&id].spec.name));
        }
        if self.level >= Level::V0_5 {
            self.waive_found_pages(&before.spec);
        }
        Ok(reply)
    }

    /// A rollback updates its services as a deploy does, but may return to versions that lack a page.
    fn waive_found_pages(&mut self, spec: &StackSpec) {
        let services = spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        let updated = services.filter(|it| !it.spec.routes.is_empty() && it.unfinished_update().is_some());
        for id in updated.map(|it| it.id).collect::<Vec<_>>() {
            if let Some(update) = self.services.get_mut(&id).and_then(|it| it.update.as_mut()) {
                update.found = Some(BTreeSet::new());
            }
        }
    }

    /// Without `found`, takes the mark back.
    pub(in crate::apply) fn fail_release(
        &mut self,
        name: &Name,
        number: u64,
        found: Option<&BTreeSet<String>>,
    ) -> Outcome {
        self.stacks.get(name).ok_or_else(|| not_found("stack", name))?;
        let last = self.deploys.get(name).and_then(|it| it.releases.last()).map(|it| it.number);
        if last == Some(number)
            && let Some(deploys) = self.deploys.get_mut(name)
        {
            // An `up` of some services knows only their pages.
            let earlier = deploys.found_before_failure.take().unwrap_or_default();
            deploys.found_before_failure = found.map(|found| found | &earlier);
        }
        Ok(Reply::Done)
    }

    /// Whether `up` has seen the present deploy fail, and no service has gone back from it.
    pub(in crate::apply) fn stays_on_failed_deploy(&self, name: &Name) -> bool {
        let both = self.deploys.get(name).zip(self.standing_deploy(name));
        both.is_some_and(|(it, standing)| it.found_before_failure.is_some() && Arc::ptr_eq(&it.present, standing))
    }

    /// The deploy that a rollback of the stack brings back: that of the release `to`, or else the last one that has not failed.
    pub fn deploy_before(&self, name: &Name, to: Option<u64>) -> Result<&Arc<Deploy>, Rejection> {
        self.stacks.get(name).ok_or_else(|| not_found("stack", name))?;
        let deploys = self.deploys.get(name);
        let Some(to) = to else {
            return deploys
                .and_then(|it| it.before.as_ref())
                .ok_or_else(|| Rejection::NoEarlierDeploy { stack: name.clone() });
        };
        let release = deploys.into_iter().flat_map(|it| &it.releases).find(|release| release.number == to);
        let expected =
            format!("the number of one of the last {} releases in 'shoal stack history'", Release::RESTORABLE);
        Ok(release.and_then(|it| it.deploy.as_ref()).ok_or_else(|| Invalid::new("to", to, expected))?)
    }

    /// Lists the command as a release, if it has changed something, or is the rollback of a failed deploy.
    pub(in crate::apply) fn list_release(&mut self, before: &State, proposal: &Proposal, reply: &Reply) {
        let (name, commit, restored) = match &proposal.command {
            Command::DeployStack { name, commit, spec, .. } if spec.is_release() => (name, commit.clone(), None),
            Command::RollBackStack { name, to } => (name, None, before.deploy_before(name, *to).ok()),
            _ => return,
        };
        let (Reply::Stack(changes), true) = (reply, self.level >= migration::LISTS_RELEASES) else { return };
        let mut changes = Vec::from_iter(changes.iter().filter(|it| !matches!(it.did, Did::Kept | Did::Left)).cloned());
        // After `up` has rolled its services back, a rollback changes none. Unlisted, it would make the failed release look good.
        let [old, new] = [before, &*self].map(|state| state.deploys.get(name).map(|it| &it.present.spec));
        let is_undone = restored.is_some() && self.level >= Level::V0_5 && before.deploy_has_failed(name) && old != new;
        let is_release = !changes.is_empty() || is_undone;
        let Some(Deploys { present, releases, .. }) = self.deploys.get_mut(name).filter(|_| is_release) else {
            return;
        };
        let has_spec =
            |it: &&Arc<Release>| it.deploy.as_ref().zip(restored).is_some_and(|(own, other)| own.spec == other.spec);
        let asked = if let Command::RollBackStack { to, .. } = proposal.command { to } else { None };
        let restored = releases.iter().rev().filter(has_spec).find(|it| asked.is_none_or(|to| to == it.number));
        let release = Release {
            number: releases.last().map_or(1, |last| last.number + 1),
            at: present.since,
            user: proposal.by.map(|by| before.name_of(by.principal)).unwrap_or_default(),
            commit: commit.or_else(|| restored?.commit.clone()),
            restores: restored.map(|it| it.number),
            more_changes: changes.drain(changes.len().min(Release::CHANGES_LISTED)..).count() as u64,
            changes,
            has_failed: false,
            deploy: Some(Arc::clone(present)),
        };
        if let Some(last) = releases.last_mut() {
            Arc::make_mut(last).has_failed = before.deploy_has_failed(name);
        }
        releases.push(release.into());
        if let Some(old) = releases.iter_mut().rev().nth(Release::RESTORABLE) {
            Arc::make_mut(old).deploy = None;
        }
        releases.drain(..releases.len().saturating_sub(Release::LISTED));
    }

    /// Whether `up` has seen the present deploy fail, or a service of it has failed or was rolled back since.
    pub fn deploy_has_failed(&self, name: &Name) -> bool {
        let Some(Deploys { present, has_gone_back, found_before_failure, .. }) = self.deploys.get(name) else {
            return false;
        };
        let mut services = present.spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        *has_gone_back
            || found_before_failure.is_some()
            || services.any(|service| self.has_failed(service) || went_back(service, present))
    }

    /// Call this before a service's update is replaced, because only that shows a rollback.
    pub(in crate::apply) fn remember_rollback(&mut self, service: &Service) {
        let stack =
            service.owner.as_ref().map(|owner| &owner.stack).filter(|_| self.level >= migration::LISTS_RELEASES);
        let is_news = |it: &Deploys| {
            !it.has_gone_back
                && went_back(service, &it.present)
                && it.present.spec.services.iter().any(|own| own.spec.name == service.spec.name)
        };
        let stack = stack.filter(|stack| self.deploys.get(*stack).is_some_and(is_news));
        if let Some(deploys) = stack.and_then(|stack| self.deploys.get_mut(stack)) {
            deploys.has_gone_back = true;
        }
    }

    /// Call this before a service is changed or removed, because only its tasks show that it has completed.
    pub(in crate::apply) fn remember_completion(&mut self, service: &Service) {
        let counts =
            self.level >= migration::LISTS_RELEASES && service.can_complete(self.level) && !service.is_scheduled();
        let Some(stack) = service.owner.as_ref().map(|owner| &owner.stack).filter(|_| counts) else { return };
        // A worker that has ended with 0 once, and was started again, must return with a rollback.
        let serves = |task: &Task| task.is_serving() && task.spec_version == service.spec_version;
        let runs_on = service.spec.job.is_none() && self.tasks_of_service(service.id).any(serves);
        if !runs_on && !self.has_completed(service, service.spec_version) {
            return;
        }
        let name = &service.spec.name;
        let is_outdated =
            |it: &Arc<Deploy>| it.completed.contains(name) == runs_on && self.gives(&it.spec, &service.spec);
        let outdated = Vec::from_iter(self.deploys.get(stack).into_iter().flat_map(Deploys::all).map(is_outdated));
        if !outdated.contains(&true) {
            return;
        }
        let all = self.deploys.get_mut(stack).into_iter().flat_map(Deploys::all_mut);
        for (deploy, _) in all.zip(outdated).filter(|(_, is_outdated)| *is_outdated) {
            let completed = &mut Arc::make_mut(deploy).completed;
            if runs_on {
                completed.remove(name);
            } else {
                completed.insert(name.clone());
            }
        }
    }

    /// Whether the stack gives a service the work that it has with `spec`. A stack's spec has no ids of networks and no versions of
    /// files, so the content of the files counts.
    fn gives(&self, stack: &StackSpec, spec: &ServiceSpec) -> bool {
        let bare = |spec: &ServiceSpec| {
            let mut spec = ServiceSpec { networks: Vec::new(), ..spec.clone() };
            spec.files_mut().for_each(|file| file.version = 0);
            spec
        };
        let has_content = |mount: &FileMount| {
            let given = stack.files.iter().find(|it| (it.kind, &it.name) == (mount.kind, &mount.name));
            let had = self.files.get(&(mount.kind, mount.name.clone())).and_then(|it| it.versions.get(&mount.version));
            given.zip(had).is_none_or(|(given, had)| given.content == had.content)
        };
        let own = stack.services.iter().find(|own| own.spec.name == spec.name);
        own.is_some_and(|own| has_same_tasks(&bare(&own.spec), &bare(spec))) && spec.files().all(has_content)
    }

    /// The present deploy, or the last good one if services have gone back from it. A service that is merely down changes nothing.
    pub fn standing_deploy(&self, name: &Name) -> Option<&Arc<Deploy>> {
        let Deploys { present, before, has_gone_back, .. } = self.deploys.get(name)?;
        let mut services = present.spec.services.iter().filter_map(|own| self.services.named(own.spec.name.as_str()));
        Some(before.as_ref().filter(|_| *has_gone_back || services.any(|it| went_back(it, present))).unwrap_or(present))
    }

    /// Adds to a partial spec what the stack still has of its last good deploy, so that a rollback to it brings all of that back.
    pub(in crate::apply) fn completed(
        &self,
        name: &Name,
        part: &StackSpec,
        stack: &Stack,
        present_has_failed: bool,
    ) -> StackSpec {
        let last =
            self.deploys.get(name).map(|it| it.before.as_ref().filter(|_| present_has_failed).unwrap_or(&it.present));
        let mut whole = last.map(|it| it.spec.clone()).unwrap_or_default();
        let is_kept =
            |name: &Name| self.services.named(name.as_str()).is_some_and(|it| stack.services.contains(&it.id));
        whole.services.retain(|it| is_kept(&it.spec.name));
        whole.files.retain(|it| stack.files.contains(&(it.kind, it.name.clone())));
        overlay(&mut whole.services, &part.services, |a, b| a.spec.name == b.spec.name);
        overlay(&mut whole.networks, &part.networks, |a, b| a.name == b.name);
        overlay(&mut whole.files, &part.files, |a, b| (a.kind, &a.name) == (b.kind, &b.name));
        whole.policies.extend(part.policies.clone());
        whole
    }

    /// What a rollback needs to bring this deploy back. `whole` is its spec, with what a partial one omits.
    pub(in crate::apply) fn to_record(
        &self,
        entry: Entry,
        last: Option<&Deploy>,
        asked: &StackSpec,
        whole: StackSpec,
        left: Stack,
    ) -> Deploy {
        // The fields that are left out concern only this deploy, and the next one must count as equal.
        let StackSpec { networks, files, mut services, policies, is_partial, is_for_one_off, .. } = whole;
        // The client of release 0.4 deploys with `compose restart`, and gives the services as the cluster has them: perhaps stopped,
        // with versions of files that will be gone, and with only the dependencies among them.
        let last =
            last.filter(|_| asked.is_partial && asked.project.is_none() && self.level >= migration::NAMES_COPIES);
        for (own, last) in services.iter_mut().filter_map(|own| Some((own, last?))) {
            own.spec.start();
            own.spec.files_mut().for_each(|file| file.version = 0);
            let had = last.spec.services.iter().find(|it| it.spec.name == own.spec.name);
            let omitted =
                had.into_iter().flat_map(|had| &had.after).filter(|it| own.after.iter().all(|own| own.0 != it.0));
            own.after.extend(Vec::from_iter(omitted.cloned()));
        }
        let spec =
            StackSpec { networks, files, services, policies, is_partial, is_for_one_off, ..StackSpec::default() };
        let earlier = last.and_then(|it| it.project.clone());
        let (copies, project) = (self.copies_of(&spec), asked.project.clone().or(earlier));
        Deploy { spec, left, since: entry.at, completed: Default::default(), copies, project }
    }

    /// Records a deploy. If `replaced_has_failed`, no rollback returns to the deploy that this one replaces.
    pub(in crate::apply) fn record_deploy(&mut self, name: &Name, present: Deploy, replaced_has_failed: bool) {
        if self.level < migration::KNOWS_FAILURES {
            return;
        }
        let mut releases = Vec::new();
        let before = self.deploys.remove(name).and_then(|old| {
            releases = old.releases;
            let is_kept = !replaced_has_failed && old.present.spec != present.spec;
            if is_kept { Some(old.present) } else { old.before.filter(|before| before.spec != present.spec) }
        });
        let present = Arc::new(present);
        self.deploys.insert(
            name.clone(),
            Deploys { present, has_gone_back: false, found_before_failure: None, before, releases },
        );
    }
}

impl StackSpec {
    /// No rollback should stop at what a one-off has needed, or at a secret that the client of release 0.4 has sent alone.
    pub(in crate::apply) fn is_release(&self) -> bool {
        !self.is_partial || !(self.services.is_empty() || self.is_for_one_off)
    }
}

fn went_back(service: &Service, from: &Deploy) -> bool {
    service.update.as_ref().is_some_and(|update| update.state.is_rollback() && update.started >= from.since)
}

/// Replaces or adds the items of `part`. The order stays, so that a part without a change gives an equal spec.
fn overlay<T: Clone>(whole: &mut Vec<T>, part: &[T], is_same: fn(&T, &T) -> bool) {
    for new in part {
        match whole.iter_mut().find(|old| is_same(old, new)) {
            Some(old) => old.clone_from(new),
            None => whole.push(new.clone()),
        }
    }
}
