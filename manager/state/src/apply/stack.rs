//! Stacks: networks, secrets, configs and services that are deployed together. A deploy is one log entry, so the state
//! has either the old stack or the new one, never a mix.

mod deploy;
mod first_run;
pub(crate) mod member;
mod takeover;

use shoal_common::{
    Alias, Name, NetworkId, ServiceId,
    file::{FileKind, FileName},
    network::NetworkSpec,
    policy::PolicyMode,
    service::{Mode, NetworkAttachment, ServiceSpec, UpdateState},
    task::{DesiredState, TaskState},
};
use std::{collections::BTreeSet, fmt::Display, sync::Arc};

use super::{Entry, not_found};
use crate::{
    command::{FileSpec, StackNetwork, StackService, StackSpec},
    migration,
    reply::{Did, Outcome, Rejection, Reply, StackChange},
    state::{Node, Service, Stack, State, Task, UpdateStatus},
};
use takeover::snapshot_policy;

impl State {
    /// Deploys a stack. With `prune`, the stack's objects that the spec omits are removed. Otherwise they stay in the
    /// stack.
    pub(super) fn deploy_stack(&mut self, entry: Entry, name: &Name, spec: &StackSpec, prune: bool) -> Outcome {
        self.deploy(entry, name, spec, prune.then(Stack::default).as_ref(), false)
    }

    /// Deploys a stack. If `prune` is given, objects that the spec omits are removed. Objects listed in `prune` are spared.
    pub(super) fn deploy(
        &mut self,
        entry: Entry,
        name: &Name,
        spec: &StackSpec,
        prune: Option<&Stack>,
        is_rollback: bool,
    ) -> Outcome {
        let (has_failed, standing) = (self.deploy_has_failed(name), self.standing_deploy(name).cloned());
        let before = self.stacks.get(name).map(|stack| Stack::clone(stack));
        if self.level >= migration::HAS_OWNERS {
            self.check_owner(name, before.as_ref().unwrap_or(&Stack::default()), spec)?;
        }
        let mut stack = Stack { created: entry.at, updated: entry.at, ..Stack::default() };
        let (mut changes, mut new) = (Vec::new(), Vec::new());
        let mut note = |kind: &str, name: String, did| changes.push(StackChange { kind: kind.to_owned(), name, did });
        for file in &spec.files {
            let did = self.deploy_file(entry, file)?;
            stack.files.insert((file.kind, file.name.clone()));
            note(&file.kind.to_string(), file.name.to_string(), did);
            new.extend((did == Did::Changed).then(|| (file.kind, file.name.clone())));
        }
        for network in &spec.networks {
            let network = &if is_rollback { self.with_grown_subnet(network) } else { network.clone() };
            let (id, mut did) = self.deploy_network(entry, network, spec.policies.get(&network.name).copied())?;
            let mut earlier = self.deploys.get(name).into_iter().flat_map(|deploys| &deploys.present.spec.networks);
            let was_asked_for = earlier.any(|earlier| earlier.name == network.name && earlier.host_access);
            if was_asked_for && !network.host_access && self.networks.get(&id).is_some_and(|it| it.spec.host_access) {
                self.set_host_access(id, false)?;
                did = Did::Changed;
            }
            stack.networks.insert(id);
            note("network", network.name.to_string(), did);
        }
        for volume in self.deploy_copies(entry, name, spec, is_rollback) {
            note("volume", volume, Did::Changed);
        }
        let had = self.services.clone();
        let inheritances = match before.as_ref().zip(prune).filter(|_| self.level >= migration::TAKES_OVER) {
            Some((before, spared)) => self.make_way(entry, spec, &before.without(spared))?,
            None => Vec::new(),
        };
        let replaced = before.iter().flat_map(|it| &it.services).filter(|id| !self.services.contains_key(id));
        for old in replaced.filter_map(|id| had.get(id)) {
            note("service", old.spec.name.to_string(), Did::Removed);
        }
        for service in spec.services.iter().filter(|it| !it.fixed.is_empty()) {
            self.attached(service)?.networks.into_iter().for_each(|it| self.spare(it.network, it.fixed));
        }
        for service in &spec.services {
            let inheritance = inheritances.iter().find(|it| it.heir == service.spec.name);
            let present = had.named(service.spec.name.as_str()).or(inheritance.and_then(|it| it.renamed.as_ref()));
            let mut wanted = service.clone();
            if let Some(present) = present.filter(|_| self.level >= migration::TAKES_OVER) {
                wanted.spec.snapshots = snapshot_policy(&service.spec, &present.spec, is_rollback);
                if is_rollback {
                    wanted.spec.keep_stop_of(&present.spec);
                }
            }
            let is_recreated = spec.recreated.contains(&service.spec.name);
            let replaced = inheritance.map(|it| it.replaces.clone()).unwrap_or_default();
            let (id, did) = self.deploy_service(entry, &wanted, is_recreated, &replaced)?;
            inheritance.map_or(Ok(()), |from| self.inherit(id, from))?;
            if is_recreated && spec.renewed.contains(&service.spec.name) {
                self.renew_unnamed(entry, &service.spec.name);
            }
            stack.services.insert(id);
            note("service", service.spec.name.to_string(), did);
        }
        // Services outside of the stack may use its files too.
        for key in &new {
            self.renew_file(entry, key)?;
        }
        for service in &spec.services {
            self.order(entry, service);
        }
        if before.is_none() {
            self.retry_first_runs(entry, spec);
        }
        let mut left = Stack::default();
        if let Some(before) = before {
            let mut gone = before.without(&stack);
            if self.level >= migration::HAS_OWNERS && !spec.is_partial {
                gone = gone.without(&Stack::used_by(spec));
            }
            let pruned = prune.map(|spared| gone.without(spared)).unwrap_or_default();
            left = gone.without(&pruned);
            let did = if prune.is_some() && self.runs(&stack) { Did::Removed } else { Did::Leaving };
            self.named(&pruned).into_iter().for_each(|(kind, name)| note(&kind, name, did));
            self.named(&left).into_iter().for_each(|(kind, name)| note(&kind, name, Did::Left));
            if !pruned.is_empty() {
                // A trial run, so that the deploy is refused now if something else needs the pruned objects.
                self.converged(&stack).remove_members(entry, &pruned)?;
                self.pruned.insert(name.clone());
                stack.leaving = Some(Arc::new(pruned));
            }
            stack.add(gone);
            stack.created = before.created;
        }
        // Repeating a failed deploy does not make it a good one.
        let is_unchanged = !is_rollback && changes.iter().all(|it| matches!(it.did, Did::Kept | Did::Left));
        if spec.is_release() && !(is_unchanged && self.stays_on_failed_deploy(name)) {
            let whole = if spec.is_partial { self.completed(name, spec, &stack, has_failed) } else { spec.clone() };
            self.record_deploy(name, self.to_record(entry, standing.as_deref(), spec, whole, left), has_failed);
        }
        self.stacks.insert(name.clone(), Arc::new(stack));
        Ok(Reply::Stack(changes))
    }

    /// A copy of the state in which the services of the stack have no former versions any more.
    fn converged(&self, stack: &Stack) -> Self {
        let mut state = self.clone();
        for id in &stack.services {
            if let Some(service) = state.services.get_mut(id) {
                service.former.clear();
            }
        }
        state
    }

    /// Refuses to take over objects by name: a stack changes and removes only what it has created.
    fn check_owner(&self, name: &Name, own: &Stack, spec: &StackSpec) -> Result<(), Rejection> {
        let check = |kind: &str, member: &dyn Display, is_in: &dyn Fn(&Stack) -> bool| {
            if is_in(own) {
                return Ok(());
            }
            let owner = self.stacks.iter().find(|(_, stack)| is_in(stack)).map(|(owner, _)| owner.clone());
            Err(Rejection::NotOfStack { kind: kind.to_owned(), name: member.to_string(), stack: name.clone(), owner })
        };
        for key in
            spec.files.iter().map(|file| (file.kind, file.name.clone())).filter(|key| self.files.contains_key(key))
        {
            check(&key.0.to_string(), &key.1, &|stack| stack.files.contains(&key))?;
        }
        let networks = spec.networks.iter().filter_map(|network| self.networks.named(network.name.as_str(), None));
        // A network that is waiting to be removed has no owner any more.
        for network in networks.filter(|network| !self.leaving.contains(&network.id)) {
            check("network", network.name(), &|stack| stack.networks.contains(&network.id))?;
        }
        for service in spec.services.iter().filter_map(|service| self.services.named(service.spec.name.as_str())) {
            check("service", &service.spec.name, &|stack| stack.services.contains(&service.id))?;
        }
        Ok(())
    }

    /// Removes a deleted file from its stack. Stacks know their files by name, and must not own a new one with that
    /// name.
    pub(super) fn disown_file(&mut self, key: &(FileKind, FileName)) {
        let owners =
            self.stacks.iter().filter(|(_, stack)| self.level >= migration::HAS_OWNERS && stack.files.contains(key));
        for name in owners.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            let Some(stack) = self.stacks.get_mut(&name).map(Arc::make_mut) else { continue };
            stack.files.remove(key);
            if let Some(leaving) = &mut stack.leaving {
                Arc::make_mut(leaving).files.remove(key);
            }
        }
    }

    /// Whether the stack has converged: each service has all of its tasks at its newest version, and no update since
    /// the last deploy is unfinished or has failed. Jobs are ignored, and a task that has done its work counts too.
    pub fn runs(&self, stack: &Stack) -> bool {
        let services = stack.services.iter().filter_map(|id| self.services.get(id));
        let knows_ends = self.level >= migration::FOLLOWS_COMPOSE;
        let fits = |node: &Node, service: &Service| service.spec.placement.constraints.iter().all(|it| node.meets(it));
        services.filter(|service| service.spec.job.is_none() && !service.has_completed_before()).all(|service| {
            let wanted = match service.spec.mode {
                Mode::Replicated { replicas } => replicas as usize,
                Mode::Global => usize::from(!knows_ends || self.nodes.values().any(|node| fits(node, service))),
            };
            let is_done =
                |update: &UpdateStatus| update.state == UpdateState::Completed || update.started < stack.updated;
            let is_updated = service.update.as_ref().is_none_or(is_done);
            let has_completed = |task: &Task| {
                (task.status.state, task.desired) == (TaskState::Complete, DesiredState::Running)
                    && knows_ends
                    && service.can_complete(self.level)
            };
            let is_new =
                |task: &&Task| (task.is_serving() || has_completed(task)) && task.spec_version == service.spec_version;
            is_updated && self.tasks_of_service(service.id).filter(is_new).count() >= wanted
        })
    }

    pub(super) fn remove_stack(&mut self, entry: Entry, name: &Name) -> Outcome {
        let stack = self.stacks.remove(name).ok_or_else(|| not_found("stack", name))?;
        self.remove_one_offs(entry, name)?;
        self.deploys.remove(name);
        self.remove_upload_names(name);
        let removed = |(kind, name)| StackChange { kind, name, did: Did::Removed };
        let changes = self.named(&stack).into_iter().map(removed).collect();
        self.remove_members(entry, &stack)?;
        Ok(Reply::Stack(changes))
    }

    fn deploy_file(&mut self, entry: Entry, file: &FileSpec) -> Result<Did, Rejection> {
        let key = (file.kind, file.name.clone());
        let Some(old) = self.files.get(&key).cloned() else {
            self.create_file(entry, key, &file.labels, &file.content, file.template)?;
            return Ok(Did::Created);
        };
        if old.has(&file.content, file.template) && old.labels == file.labels {
            return Ok(Did::Kept);
        }
        let gone: Vec<String> = old.labels.keys().filter(|key| !file.labels.contains_key(*key)).cloned().collect();
        self.change_file(entry, &key, (&file.labels, &gone), Some((&file.content, file.template)))?;
        Ok(Did::Changed)
    }

    /// Deploys one network of a stack. Without a `mode`, the network keeps its policy, even if it is re-created.
    fn deploy_network(
        &mut self,
        entry: Entry,
        spec: &NetworkSpec,
        mode: Option<PolicyMode>,
    ) -> Result<(NetworkId, Did), Rejection> {
        let there = self.networks.named(spec.name.as_str(), None).filter(|network| !self.leaving.contains(&network.id));
        let mode = mode.or(there.map(|network| self.policy_of(network.id)));
        let (id, did) = self.lay_network(entry, spec)?;
        let Some(mode) = mode.filter(|mode| *mode != self.policy_of(id)) else { return Ok((id, did)) };
        self.set_policy(entry, id, mode)?;
        Ok((id, if did == Did::Kept { Did::Changed } else { did }))
    }

    /// A network that cannot change in place is removed and created again, which is only possible while nothing uses it.
    fn lay_network(&mut self, entry: Entry, spec: &NetworkSpec) -> Result<(NetworkId, Did), Rejection> {
        let there = self.networks.named(spec.name.as_str(), None);
        let mut did = Did::Created;
        if let Some((id, old)) = there.map(|network| (network.id, network.spec.clone())) {
            let encrypted = self.option_encrypted(spec, Some(&old))?;
            let mut wanted = NetworkSpec { encrypted, host_access: old.host_access, ..spec.clone() };
            // No file has asked for IPv6 that only leads out, so none ends it by its silence.
            if old.ipv6_is_outgoing && !wanted.ipv6 {
                (wanted.ipv6, wanted.ipv6_is_outgoing) = (true, true);
            }
            if let Some(did) = self.keep_network(entry, id, &wanted)? {
                self.leaving.remove(&id);
                // Like a policy, host access that no file has asked for stays as an admin has set it.
                if spec.host_access && !old.host_access {
                    return self.set_host_access(id, true).map(|_| (id, Did::Changed));
                }
                return Ok((id, did));
            }
            self.remove_network(id)?;
            did = Did::Changed;
        }
        match self.create_network(entry, spec)? {
            Reply::Network(id) => Ok((id, did)),
            other => unreachable!("creating a network gives {other:?}"),
        }
    }

    /// The spec of a stack's service, with its networks.
    fn attached(&self, service: &StackService) -> Result<ServiceSpec, Rejection> {
        let attachment = |(nth, (network, aliases)): (usize, &(StackNetwork, Vec<Alias>))| {
            let network = match network {
                StackNetwork::Existing(id) => *id,
                StackNetwork::Own(name) => {
                    self.find_network(name.as_str(), None).ok_or_else(|| not_found("network", name))?.id
                }
            };
            let fixed = service.fixed.get(&nth).copied().unwrap_or_default();
            Ok::<_, Rejection>(NetworkAttachment { network, aliases: aliases.clone(), fixed })
        };
        let mut spec = service.spec.clone();
        spec.networks.extend(service.networks.iter().enumerate().map(attachment).collect::<Result<Vec<_>, _>>()?);
        Ok(spec)
    }

    fn deploy_service(
        &mut self,
        entry: Entry,
        wanted: &StackService,
        is_recreated: bool,
        replaced: &BTreeSet<ServiceId>,
    ) -> Result<(ServiceId, Did), Rejection> {
        let spec = self.attached(wanted)?;
        let there = self.services.named(spec.name.as_str());
        let (done, did) = match there.map(|service| (service.id, service.version, service.spec.clone())) {
            None => (self.create_service(entry, &spec, replaced)?, Did::Created),
            Some((id, version, old)) => {
                let spec = ServiceSpec { forced: old.forced + u64::from(is_recreated), ..spec };
                // The slots of a paused update have returned to their last good version, so the same spec tries again.
                let update = self.services.get(&id).and_then(|service| service.update.as_ref());
                let resumes = self.level >= migration::KEEPS_VERSIONS && update.is_some_and(|it| it.state.is_paused());
                if *self.with_versions(&spec)? == old && !resumes {
                    return Ok((id, Did::Kept));
                }
                (self.update_service(entry, id, version, &spec, false)?, Did::Changed)
            }
        };
        match done {
            Reply::Service(id, _) => Ok((id, did)),
            other => unreachable!("a service gives {other:?}"),
        }
    }

    /// If the service needs new tasks, they wait for the services that it depends on.
    fn order(&mut self, entry: Entry, wanted: &StackService) {
        let called = |name: &Name| self.services.named(name.as_str()).map(|s| s.id);
        let awaits = wanted.after.iter().filter_map(|(name, until)| Some((called(name)?, *until))).collect();
        let service = called(&wanted.spec.name).and_then(|id| self.services.get_mut(&id));
        if let Some(service) = service.filter(|s| s.spec_version == entry.index || !s.awaits.is_empty()) {
            service.awaits = awaits;
        }
    }

    /// The kind and name of each object of the stack that still exists.
    fn named(&self, stack: &Stack) -> Vec<(String, String)> {
        let services = stack.services.iter().filter_map(|id| self.services.get(id)).map(|s| &s.spec.name);
        let networks = stack.networks.iter().filter_map(|id| self.networks.get(id)).map(|n| n.name());
        let files = stack.files.iter().filter(|key| self.files.contains_key(*key));
        let services = services.map(|name| ("service".to_owned(), name.to_string()));
        let networks = networks.map(|name| ("network".to_owned(), name.to_string()));
        services.chain(files.map(|(kind, name)| (kind.to_string(), name.to_string()))).chain(networks).collect()
    }

    /// Removes the objects in `gone`. A network is only removed once its last task has ended.
    fn remove_members(&mut self, entry: Entry, gone: &Stack) -> Result<(), Rejection> {
        for id in &gone.services {
            if self.services.contains_key(id) {
                self.remove_service(entry, *id)?;
            }
        }
        for key in &gone.files {
            if self.files.contains_key(key) {
                self.remove_files(entry, key.0, std::slice::from_ref(&key.1))?;
            }
        }
        for id in &gone.networks {
            if self.networks.contains_key(id) {
                self.leaving.insert(*id);
            }
        }
        Ok(())
    }

    /// Removes the objects that have left their stacks. Services, secrets and configs go once the rest of the stack
    /// runs. Networks go once nothing uses them.
    pub(super) fn remove_leaving(&mut self, before: &State, entry: Entry) {
        // A new epoch removes nodes outside of any entry. Earlier levels follow that with the next entry, whatever it changes.
        let is_due = before.level < migration::SKIPS_PASSES || before.nodes.diff(&self.nodes).next().is_some();
        if !self.pruned.is_empty() && (is_due || self.may_run_otherwise(before)) {
            for name in self.pruned.iter().cloned().collect::<Vec<_>>() {
                self.prune(entry, &name);
            }
        }
        if self.leaving.is_empty() || !(is_due || self.may_free_networks(before)) {
            return;
        }
        for id in self.leaving.iter().copied().collect::<Vec<_>>() {
            // Check first, because a rejection would list all users of the network after each entry.
            let is_unused = self.users_of_network(id).next().is_none();
            if !self.networks.contains_key(&id) || (is_unused && self.remove_network(id).is_ok()) {
                self.leaving.remove(&id);
            }
        }
    }

    /// Whether anything but the nodes that [`Self::runs`] reads differs from `before`, or another stack waits for it.
    fn may_run_otherwise(&self, before: &State) -> bool {
        before.level != self.level
            || before.pruned.diff(&self.pruned).next().is_some()
            || before.stacks.diff(&self.stacks).next().is_some()
            || before.services.diff(&self.services).next().is_some()
            || before.tasks.diff(&self.tasks).next().is_some()
    }

    /// Whether anything that [`Self::users_of_network`] reads differs from `before`, or another network waits for it.
    fn may_free_networks(&self, before: &State) -> bool {
        before.leaving.diff(&self.leaving).next().is_some()
            || before.networks.diff(&self.networks).next().is_some()
            || before.services.diff(&self.services).next().is_some()
            || before.tasks.diff(&self.tasks).next().is_some()
            || before.containers.diff(&self.containers).next().is_some()
            || before.guests.diff(&self.guests).next().is_some()
            || before.leases.diff(&self.leases).next().is_some()
    }

    fn prune(&mut self, entry: Entry, name: &Name) {
        let stack = self.stacks.get(name).cloned();
        if let Some((stack, leaving)) = stack.and_then(|stack| Some((stack.clone(), stack.leaving.clone()?))) {
            let rest = stack.without(&leaving);
            if !self.runs(&rest) {
                return;
            }
            let mut after = self.clone();
            // If something else has begun to use one of the pruned objects, all of them stay in the stack.
            if after.remove_members(entry, &leaving).is_ok() {
                *self = after;
                self.stacks.insert(name.clone(), Arc::new(rest));
            }
        }
        self.pruned.remove(name);
    }
}

impl Stack {
    /// The objects that the services of a spec refer to. An object that the spec uses but no longer defines has become
    /// external: it leaves the stack without being removed.
    fn used_by(spec: &StackSpec) -> Self {
        let files = spec.services.iter().flat_map(|service| service.spec.files());
        let routes = spec.services.iter().flat_map(|service| &service.spec.routes);
        let of_routes = routes.flat_map(|route| route.files()).map(|(kind, name)| (kind, name.clone()));
        let networks =
            spec.services.iter().flat_map(|service| &service.networks).filter_map(|(network, _)| match network {
                StackNetwork::Existing(id) => Some(*id),
                StackNetwork::Own(_) => None,
            });
        Self {
            files: files.map(|file| (file.kind, file.name.clone())).chain(of_routes).collect(),
            networks: networks.collect(),
            ..Self::default()
        }
    }

    /// The objects that this stack has and `other` lacks.
    fn without(&self, other: &Self) -> Self {
        Self {
            services: self.services.difference(&other.services).copied().collect(),
            networks: self.networks.difference(&other.networks).copied().collect(),
            files: self.files.difference(&other.files).cloned().collect(),
            leaving: None,
            ..*self
        }
    }

    fn is_empty(&self) -> bool {
        self.services.is_empty() && self.networks.is_empty() && self.files.is_empty()
    }

    fn add(&mut self, other: Self) {
        self.services.extend(other.services);
        self.networks.extend(other.networks);
        self.files.extend(other.files);
    }
}
