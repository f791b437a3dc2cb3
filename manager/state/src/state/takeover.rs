//! Renamed services. A stack file has no ids, so a rename is a service that goes and one that comes in the same deploy.

use shoal_common::{
    Name, ServiceId,
    data::SlotName,
    service::{ContainerSpec, Mode, Mount, NetworkAttachment, Publish, ServiceSpec},
    task::Slot,
    unnamed::TaskPath,
};
use std::collections::BTreeSet;

use super::{Service, State, Task, owner::labelled_stack};

/// A new service, and a pruned one that cannot run beside it or has data for it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Takeover<'a> {
    pub(crate) new: &'a ServiceSpec,
    pub(crate) old: &'a Service,
    /// Whether neither has another such service. Only then does the new one get what the old one had.
    pub(crate) is_rename: bool,
}

/// Why two services may be one under two names. The strongest reason comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    /// Both run the same service of the file, as a member of a group.
    Member,
    StorageAndCommand,
    StorageAndImage,
    Storage,
    PortOrAddress,
    Image,
}

impl State {
    /// Pairs the services that a deploy creates with those that it prunes.
    pub(crate) fn takeovers<'a>(&self, new: &[&'a ServiceSpec], pruned: &[&'a Service]) -> Vec<Takeover<'a>> {
        let pairs = new.iter().flat_map(|new| pruned.iter().map(move |old| (*new, *old)));
        let pairs = Vec::from_iter(pairs.filter_map(|(new, old)| Some((new, old, self.likeness(new, old)?))));
        let takeover = |&(new, old, likeness): &(&'a ServiceSpec, &'a Service, Likeness)| {
            let rivals = pairs.iter().filter(|it| (it.0.name == new.name || it.1.id == old.id) && it.2 <= likeness);
            // Another program may get a port or an address, and has no use for the data.
            let is_rename = rivals.count() == 1
                && new.job.is_some() == old.spec.job.is_some()
                && (likeness != Likeness::PortOrAddress || is_same_program(new, &old.spec));
            (is_rename || likeness != Likeness::Image).then_some(Takeover { new, old, is_rename })
        };
        pairs.iter().filter_map(takeover).collect()
    }

    /// The pairs of a new service and an old one in which a deploy with `--prune` would hand volumes without a name over.
    pub fn renames_with_unnamed<'a>(&self, new: &[&'a ServiceSpec], old: &[&'a Service]) -> Vec<(&'a Name, &'a Name)> {
        let renames = self.takeovers(new, old).into_iter().filter(|it| it.is_rename && self.may_have_unnamed(it.old));
        renames.map(|it| (&it.new.name, &it.old.spec.name)).collect()
    }

    /// Whether the service has data in volumes without a name, or may write some as its tasks end.
    fn may_have_unnamed(&self, service: &Service) -> bool {
        let mut claims = self.claims_of_service(&service.spec.name);
        claims.any(|it| it.data.is_some() && it.is_unnamed() && it.counts_for(&service.spec))
            || !self.unwritten(service).is_empty()
    }

    fn likeness(&self, new: &ServiceSpec, service: &Service) -> Option<Likeness> {
        let (old, a, b) = (&service.spec, &new.container, &service.spec.container);
        let has_same_command = (&a.entrypoint, &a.args) == (&b.entrypoint, &b.args);
        if new.mode == Mode::Global || old.mode == Mode::Global {
            return None;
        }
        let named = |it: &Publish| Some((it.published?, it.protocol));
        let clash = |a: &Publish, b: &Publish| {
            named(a).is_some() && named(a) == named(b) && a.host_ip.zip(b.host_ip).is_none_or(|(a, b)| a == b)
        };
        if (new.is_group() || old.is_group()) && new.members().any(|(member, _)| old.has_member(&member)) {
            Some(Likeness::Member)
        } else if written_by_both(new, old).is_some() {
            Some(match (is_same_program(new, old), has_same_command) {
                (true, true) => Likeness::StorageAndCommand,
                (true, false) => Likeness::StorageAndImage,
                (false, _) => Likeness::Storage,
            })
        } else if new.publish.iter().any(|a| old.publish.iter().any(|b| clash(a, b))) || fixes_same_address(new, old) {
            Some(Likeness::PortOrAddress)
        } else {
            // Only volumes without a name are left. A service without data serves on until the new one runs.
            let names_storage = written(new).chain(written(old)).next().is_some();
            let is_same = has_same_image(a, b) && has_same_command;
            (!names_storage && is_same && self.may_have_unnamed(service)).then_some(Likeness::Image)
        }
    }

    /// The removed services of its stack whose databases are still stopping where a new service writes. Docker's clients remove
    /// the old service of a rename before they create the new one. Hosts report no database below level 9.
    pub(crate) fn stopping_databases(&self, new: &ServiceSpec) -> BTreeSet<ServiceId> {
        let stack = labelled_stack(&new.labels);
        let will_end = |task: &Task| task.is_stopping() && task.must_stop_first() && self.silent_node(task).is_none();
        let mut found = BTreeSet::new();
        for old in self.removed.values().filter(|_| new.mode != Mode::Global) {
            if old.spec.name != new.name
                && old.owner.as_ref().map(|it| &it.stack) == stack.as_ref()
                && written_by_both(new, &old.spec).is_some()
                && self.tasks_of_service(old.id).any(will_end)
            {
                found.insert(old.id);
            }
        }
        found
    }

    /// A task of a service that this one has replaced, whose end the slot's first task has to wait for.
    pub(crate) fn replaced_task(&self, service: &Service, slot: Slot) -> Option<&Task> {
        let mut tasks = service.replaces.iter().flat_map(|id| self.tasks_of_service(*id));
        tasks.find(|task| {
            let claims = self.claims_of_slot(SlotName { service: service.spec.name.clone(), slot });
            let hosts = Vec::from_iter(claims.filter_map(|claim| Some(claim.data.as_ref()?.node)));
            let may_meet = task.slot == slot || hosts.is_empty() || task.node.is_some_and(|it| hosts.contains(&it));
            task.is_stopping() && may_meet
        })
    }

    /// Says which replaced service is still stopping, if that will end by itself.
    pub fn awaited_takeover(&self, service: &Service) -> Option<String> {
        let mut tasks = service.replaces.iter().flat_map(|id| self.tasks_of_service(*id));
        let task = tasks.find(|task| task.is_stopping() && self.silent_node(task).is_none())?;
        Some(format!("waits until {} has stopped", task.service_name))
    }

    /// The slot that gets the claim on a path of a task, and the path there. After a rename, that is a slot of the new service.
    pub(crate) fn claimant(&self, task: &Task, at: &TaskPath) -> (SlotName, TaskPath) {
        let renamed = self.removed.get(&task.service).and_then(|old| {
            let heir = &self.services.values().find(|it| it.renamed_from.contains(&old.id))?.spec;
            Some((SlotName { service: heir.name.clone(), slot: task.slot }, path_after_rename(at, &old.spec, heir)?))
        });
        renamed.unwrap_or_else(|| (task.slot_name(), at.clone()))
    }

    /// The service that has replaced the task's own, if it needs the data on the task's host. Should that host be
    /// silent, the task may still write there when the host returns, so it must not be given up.
    pub fn heir_of(&self, task: &Task) -> Option<&Service> {
        let old = self.removed.get(&task.service)?;
        self.services.values().filter(|it| it.replaces.contains(&old.id)).find(|heir| {
            let mut claims = self.claims_of_service(&heir.spec.name).peekable();
            match claims.peek() {
                None => written_by_both(&heir.spec, &old.spec).is_some(),
                Some(_) => claims.any(|claim| claim.data.as_ref().is_some_and(|data| Some(data.node) == task.node)),
            }
        })
    }
}

/// Where the program that has had a path has it after a rename. A member of a group may become the task's own container, or
/// a sidecar. `None` if it has left.
pub fn path_after_rename(at: &TaskPath, old: &ServiceSpec, new: &ServiceSpec) -> Option<TaskPath> {
    let Some(member) = old.member_at(at).filter(|_| old.is_group() || new.is_group()) else { return Some(at.clone()) };
    let renamed = || {
        // A member with a new key is known only by its program, and only if no other has that.
        let own = old.container_of(at)?;
        let [before, after] = [(old, new), (new, old)].map(|(spec, other)| {
            let only_here = spec.members().filter(|(name, _)| !other.has_member(name));
            let paths = only_here.map(|(name, sidecar)| (name, TaskPath::new(sidecar.cloned(), at.path())));
            let is_same = |(name, at): &(String, TaskPath)| {
                spec.container_of(at).is_some_and(|it| runs_the_same((name, it), (&member, own)))
            };
            Vec::from_iter(paths.filter(is_same))
        });
        let ([_], [(_, at)]) = (&before[..], &after[..]) else { return None };
        Some(at.clone())
    };
    new.path_of_member(&member, at.path()).or_else(renamed)
}

/// Whether two members, each with its name, have the same command, and images that differ at most in their tags.
fn runs_the_same((a_name, a): (&str, &ContainerSpec), (b_name, b): (&str, &ContainerSpec)) -> bool {
    let are_built = name_and_digest(a).0 == a_name && name_and_digest(b).0 == b_name;
    (&a.entrypoint, &a.args) == (&b.entrypoint, &b.args) && (are_built || has_same_image(a, b))
}

fn fixes_same_address(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    a.networks.iter().any(|own| {
        let mut others = b.networks.iter().filter(|other| other.network == own.network);
        let has_same_mac = |other: &NetworkAttachment| own.fixed.mac.is_some() && own.fixed.mac == other.fixed.mac;
        others.any(|other| own.fixed.addresses().any(|ip| other.fixed.contains(ip)) || has_same_mac(other))
    })
}

/// A volume or a directory to which the tasks of both specs write.
pub fn written_by_both<'a>(a: &'a ServiceSpec, b: &ServiceSpec) -> Option<&'a str> {
    let overlap = |a: &Mount, b: &Mount| {
        let (a, b) = (std::path::Path::new(&a.volume.subpath), std::path::Path::new(&b.volume.subpath));
        a.starts_with(b) || b.starts_with(a)
    };
    let is_shared = |(source, own): &(&str, &Mount)| written(b).any(|(it, other)| it == *source && overlap(own, other));
    written(a).find(is_shared).map(|(source, _)| source)
}

/// The writable volumes and directories that would be the same under another name of the service.
fn written(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &Mount)> {
    use shoal_common::service::MountSource::{Anonymous, Bind, Sent, Template, Tmpfs, Volume};
    spec.mounts().filter(|mount| !mount.read_only).filter_map(|mount| {
        let source = match &mount.source {
            Volume(name) => name.as_str(),
            Template(name) => name,
            // Services that share only a socket have nothing to hand over.
            Bind(_) => mount.directory().filter(|path| !path.ends_with(".sock"))?,
            Anonymous(_) | Sent(_) | Tmpfs => return None,
        };
        (!names_service(source)).then_some((source, mount))
    })
}

/// Whether the source of a mount is a template that gives other storage after a rename of its service.
pub(crate) fn names_service(source: &str) -> bool {
    source.contains(".Service.") || source.contains(".Task.Name")
}

/// Whether both have the same image, or may have been built from the same source. That alone shows no rename.
fn is_same_program(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    let is_built = |spec: &ServiceSpec| name_and_digest(&spec.container).0 == spec.name.as_str();
    has_same_image(&a.container, &b.container) || (is_built(a) && is_built(b) && a.container.args == b.container.args)
}

/// Whether the images differ at most in their tags, or have the same digest: a built image has its service's name.
fn has_same_image(a: &ContainerSpec, b: &ContainerSpec) -> bool {
    let ((a_name, a_digest), (b_name, b_digest)) = (name_and_digest(a), name_and_digest(b));
    a_name == b_name || (a_digest.is_some() && a_digest == b_digest)
}

fn name_and_digest(container: &ContainerSpec) -> (&str, Option<&str>) {
    let image = container.image.as_str();
    let (name, digest) = image.split_once('@').map_or((image, None), |(name, digest)| (name, Some(digest)));
    (name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name), digest)
}
