//! Records who owns services, containers, volumes and floating addresses. The records follow from what an entry has
//! changed, so no command can forget them.

use imbl::ordmap::DiffItem;
use shoal_common::{
    Name, ServiceId, TaskId,
    owner::Owner,
    registry::Repositories,
    service::{Mount, MountSource, VolumeName},
    user::{Right, Stacks},
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use crate::{
    command::Command,
    migration,
    reply::Rejection,
    rights::{Object, Rights},
    state::{Claim, Container, Network, Service, Shared, State, labelled_stack},
    table::sides,
};

impl State {
    /// Gives a stack the volumes that its file defines. Refuses a volume in which another team may already have a hand.
    pub(in crate::apply) fn own_defined_volumes(
        &mut self,
        before: &State,
        command: &Command,
        caller: Option<Rights<'_>>,
    ) -> Result<(), Rejection> {
        // The leader's rollback of a service must not be refused. Its volumes have their owners already.
        if matches!(command, Command::Orchestrate { .. }) {
            return Ok(());
        }
        let mut new = BTreeSet::new();
        for row in before.services.diff(&self.services) {
            let [old, Some(service)] = sides(&row) else { continue };
            let had = |name: &VolumeName| old.is_some_and(|old| mounts(old, name));
            new.extend(self.defined_volumes(service).filter(|(name, _)| !had(name)));
        }
        for (name, stack) in new {
            let (key, volume) = (Shared::Volume(name.clone()), Object::Volume(name.as_str()));
            let is_recorded = self.owners.contains_key(&key);
            if self.has_outsider(volume, &stack) && (is_recorded || before.has_volume(&name)) {
                let owner = self.stacks_of(volume).first().and_then(|owner| owner.parse().ok());
                return Err(Rejection::NotOfStack { kind: "volume".to_owned(), name: name.to_string(), stack, owner });
            }
            if !is_recorded && caller.is_none_or(|caller| caller.has(Right::Deploy, volume)) {
                self.owners.insert(key, [stack].into());
            }
        }
        Ok(())
    }

    /// The volumes that the file of the service's stack defines, as opposed to `external` ones, each with that stack.
    fn defined_volumes<'s>(&'s self, service: &'s Service) -> impl Iterator<Item = (VolumeName, Name)> {
        service.spec.mounts().filter_map(|mount| Some((volume_of(mount)?.clone(), self.definer(service, mount)?)))
    }

    fn definer(&self, service: &Service, mount: &Mount) -> Option<Name> {
        let is_own = |stack: &Name| self.stacks.get(stack).is_some_and(|stack| stack.services.contains(&service.id));
        labelled_stack(&mount.volume.labels).filter(is_own)
    }

    /// Whether the volume is on some host, or may get there.
    pub(in crate::apply) fn has_volume(&self, name: &VolumeName) -> bool {
        let is_it = |mount: &Mount| volume_of(mount) == Some(name);
        self.services.values().chain(self.removed.values().map(AsRef::as_ref)).any(|service| mounts(service, name))
            || self.containers.values().any(|container| container.spec.container.mounts.iter().any(is_it))
            || self.volumes.values().any(|volumes| volumes.contains_key(name))
            || self.claims.values().any(|claim| claimed_volume(claim) == Some(name))
            || self.may_return_as_replaced(name)
    }

    /// Brings the records up to date after an entry. `caller` is the user who has requested it.
    pub(in crate::apply) fn settle_owners(&mut self, before: &State, caller: Option<Rights<'_>>) {
        if before.level < migration::CONFINES_TEAMS {
            return;
        }
        self.with_other_owner(before).into_iter().for_each(|id| self.own_service(id));
        for row in before.containers.diff(&self.containers.clone()) {
            if let [old, Some(new)] = sides(&row)
                && old.is_none_or(|old| old.spec.name != new.spec.name)
            {
                let of_team = caller.is_some_and(Rights::is_confined) || Owner::team(new.owner.as_ref()).is_some();
                self.own_container(new, of_team);
            }
        }
        for row in before.networks.diff(&self.networks.clone()).filter(|_| caller.is_some_and(Rights::is_confined)) {
            if let [old, Some(new)] = sides(&row)
                && new.spec.hosts.iter().any(|name| old.is_none_or(|old| !old.spec.hosts.contains(name)))
            {
                let stack = self
                    .stack_with_prefix_of(new.name().as_str())
                    .and_then(|it| it.parse().ok())
                    .unwrap_or_else(|| new.name().clone());
                self.networks.insert(new.id, Network { named_by: Some(Owner { stack, is_team: true }), ..new.clone() });
            }
        }
        for row in before.claims.diff(&self.claims.clone()) {
            sides(&row)[1].into_iter().for_each(|claim| self.own_claimed_volume(claim));
        }
        for row in before.floating.diff(&self.floating.clone()) {
            match row {
                DiffItem::Add(address, _) => self.own_address(*address),
                DiffItem::Remove(address, _) => drop(self.owners.remove(&Shared::Address(*address))),
                DiffItem::Update { .. } => {}
            }
        }
        for name in self.given_up_volumes(before) {
            let key = Shared::Volume(name.clone());
            if self.owners.contains_key(&key) && !self.has_volume(&name) {
                self.owners.remove(&key);
            }
        }
    }

    /// The services whose owner may differ from that in `before`.
    pub(in crate::apply) fn with_other_owner(&self, before: &State) -> BTreeSet<ServiceId> {
        if before.users.diff(&self.users).next().is_some() {
            return self.services.keys().copied().collect();
        }
        let mut services = BTreeSet::new();
        for row in before.services.diff(&self.services) {
            if let DiffItem::Add(id, _) = row {
                services.insert(*id);
            }
        }
        for row in before.stacks.diff(&self.stacks) {
            if let DiffItem::Add(stack, _) | DiffItem::Remove(stack, _) = row {
                let prefix = format!("{stack}_");
                let named = self.services.values().filter(|service| service.spec.name.as_str().starts_with(&prefix));
                services.extend(named.map(|service| service.id));
            }
        }
        services
    }

    fn own_service(&mut self, id: ServiceId) {
        let service = &self.services[&id];
        // What a team has deployed does not become root's when the team's last user is removed.
        let stays = |team: &Name| self.stacks_of(service.into()).contains(&team.as_str());
        let owner = self.owner_of(service.into());
        if owner != service.owner
            && !Owner::team(service.owner.as_ref()).is_some_and(stays)
            && let Some(service) = self.services.get_mut(&id)
        {
            service.owner = owner;
        }
    }

    /// Unlike a service, a container that root has created stays root's, whatever its name is.
    fn own_container(&mut self, container: &Container, of_team: bool) {
        let owner = self.owner_of(Object::Named(container.spec.name.as_str()));
        let owner = owner.map(|owner| Owner { is_team: of_team, ..owner });
        let owner = owner.or_else(|| container.owner.clone().filter(|_| of_team));
        if owner != container.owner {
            self.containers.insert(container.id, Arc::new(Container { owner, ..container.clone() }));
        }
    }

    /// The name of a volume that a template gives is known only once a slot has claimed it.
    fn own_claimed_volume(&mut self, claim: &Claim) {
        let (Some(name), Some(service)) = (claimed_volume(claim), self.services.named(claim.of.service.as_str()))
        else {
            return;
        };
        let mount =
            service.spec.mounts().find(|it| matches!(&it.source, MountSource::Template(it) if *it == claim.source));
        let stack = mount.and_then(|mount| self.definer(service, mount));
        // A template must not take a volume from the stack that has its prefix.
        let is_free =
            |stack: &Name| self.stack_with_prefix_of(name.as_str()).is_none_or(|other| other == stack.as_str());
        if let Some(stack) = stack.filter(is_free) {
            self.owners.entry(Shared::Volume(name.clone())).or_insert_with(|| [stack].into());
        }
    }

    /// An address with a service belongs to that service's stack, and to those that have a port on it already.
    fn own_address(&mut self, address: IpAddr) {
        let Some(service) = &self.floating[&address].spec.service else { return };
        let services = self.services.values().filter(|it| it.spec.publish.iter().any(|it| it.host_ip == Some(address)));
        let containers =
            self.containers.values().filter(|it| it.spec.ports.iter().any(|it| it.host_ip == Some(address)));
        let users = services.map(Object::from).chain(containers.map(|it| Object::Named(it.spec.name.as_str())));
        let stacks = users.chain([self.object_of_service(service.as_str())]).flat_map(|it| self.stacks_of(it));
        let stacks = stacks.filter_map(|stack| stack.parse().ok()).collect();
        self.owners.insert(Shared::Address(address), stacks);
    }

    /// The volumes that a host or a service had in `before`, and no longer has.
    fn given_up_volumes(&self, before: &State) -> BTreeSet<VolumeName> {
        let mut names = BTreeSet::new();
        if self.owners.is_empty() {
            return names;
        }
        let mut note = |[old, new]: [BTreeSet<&VolumeName>; 2]| names.extend(old.difference(&new).copied().cloned());
        fn of(service: Option<&Service>) -> BTreeSet<&VolumeName> {
            service.into_iter().flat_map(Service::all_specs).flat_map(|it| it.mounts()).filter_map(volume_of).collect()
        }
        for row in before.volumes.diff(&self.volumes) {
            note(sides(&row).map(|volumes| volumes.into_iter().flat_map(|volumes| volumes.keys()).collect()));
        }
        before.services.diff(&self.services).for_each(|row| note(sides(&row).map(of)));
        before.removed.diff(&self.removed).for_each(|row| note(sides(&row).map(|it| of(it.map(AsRef::as_ref)))));
        for row in before.claims.diff(&self.claims) {
            note(sides(&row).map(|claim| claim.and_then(claimed_volume).into_iter().collect()));
        }
        names
    }

    /// Gives all that exists its owner, when the cluster reaches level 6. Every stack keeps what it uses.
    pub(crate) fn adopt_owners(&mut self) {
        let old = self.clone();
        old.services.keys().for_each(|id| self.own_service(*id));
        for container in old.containers.values() {
            // It is not known who has created the container.
            let owner = old.owner_of(Object::Named(container.spec.name.as_str()));
            self.own_container(container, owner.is_some_and(|owner| owner.is_team));
        }
        for (name, stack) in old.services.values().flat_map(|service| old.defined_volumes(service)) {
            self.owners.entry(Shared::Volume(name)).or_default().insert(stack);
        }
        old.claims.values().for_each(|claim| self.own_claimed_volume(claim));
        old.floating.keys().for_each(|address| self.own_address(*address));
        let services = old.services.values().flat_map(|service| {
            service.all_specs().flat_map(|spec| spec.containers()).map(move |spec| (Object::from(service), spec))
        });
        let containers = old.containers.values().map(|it| (Object::Named(it.spec.name.as_str()), &it.spec.container));
        for (object, spec) in services.chain(containers) {
            let Some(Owner { stack, is_team: true }) = old.owner_of(object) else { continue };
            for name in spec.mounts.iter().filter_map(volume_of) {
                // The grants for a volume with a stack's prefix mean what they meant before.
                let owners = self.owners.get_mut(&Shared::Volume(name.clone()));
                let prefix = old.stack_with_prefix_of(name.as_str());
                if let Some(owners) = owners.filter(|it| !it.iter().any(|owner| Some(owner.as_str()) == prefix)) {
                    owners.insert(stack.clone());
                }
            }
            if let Some(image) = spec.image.parse().ok().filter(|image| old.has_login_for(image)) {
                self.login_grants.insert((Repositories::of(&image), Stacks::Named(stack)));
            }
        }
    }

    /// Records the value of a hostname's template, as a DNS name of the task. A team's task gets no name of another stack.
    pub(in crate::apply) fn name_task(&mut self, id: TaskId, hostname: &str) -> bool {
        let team = self.tasks.get(&id).and_then(|task| Owner::team(self.owner_of_task(task)));
        let lower = hostname.to_ascii_lowercase();
        let is_foreign = team.zip(self.stack_with_prefix_of(&lower)).is_some_and(|(own, other)| own.as_str() != other);
        self.change_task(id, |task| task.hostname = Some(if is_foreign { String::new() } else { hostname.to_owned() }))
    }
}

fn volume_of(mount: &Mount) -> Option<&VolumeName> {
    match &mount.source {
        MountSource::Volume(name) => Some(name),
        MountSource::Bind(_)
        | MountSource::Template(_)
        | MountSource::Tmpfs
        | MountSource::Anonymous(_)
        | MountSource::Sent(_) => None,
    }
}

fn mounts(service: &Service, name: &VolumeName) -> bool {
    service.all_specs().flat_map(|spec| spec.mounts()).any(|mount| volume_of(mount) == Some(name))
}

pub(in crate::apply) fn claimed_volume(claim: &Claim) -> Option<&VolumeName> {
    claim.data.as_ref()?.storage.volume()
}
