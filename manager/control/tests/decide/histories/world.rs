//! A cluster whose volumes have content, and whose repositories have snapshots of it.

use shoal_common::{
    LogIndex, Name, NodeId, ServiceId, Timestamp,
    data::{SlotName, VolumeInstanceId, VolumeInstances},
    file::Content as Seed,
    inventory::Inventory,
    node::Liveness,
    service::{Mount, MountSource, UpdateOrder, VolumeName},
    snapshot::{Access, Listed, Listing, OrderStatus, PASSWORD, RepositoryName, Snapshot, SnapshotId, Tags, Work},
    task::TaskState,
    user::Principal,
};
use shoal_control::{
    Leases,
    snapshots::{
        catalog::{Catalog, Undecided},
        choice::{Choice, Occasion, Request, choose},
        decide, protection, prune,
        upkeep::{self, Duty, Lane},
    },
};
use shoal_state::{Cause, Command, SnapshotChange, State, Upkeep};
use std::{collections::BTreeMap, time::Duration};

use crate::lab::Lab;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// What a volume has. The test follows this by itself, and never asks the state for a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Content {
    /// The instance in which this data began.
    pub(super) origin: VolumeInstanceId,
    pub(super) version: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Stored {
    pub(super) service: Name,
    pub(super) listed: Listed,
    pub(super) volumes: BTreeMap<VolumeName, Content>,
    pub(super) is_damaged: bool,
}

/// A mistake that the laws have to catch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    SortsByClock,
    IgnoresOtherSlots,
    PrunesByNameAndClock,
    DoctorIsSilent,
}

pub(super) struct World {
    pub(super) lab: Lab,
    pub(super) content: BTreeMap<VolumeInstanceId, Content>,
    pub(super) stored: Vec<Stored>,
    /// By origin. A prune does not change it.
    pub(super) last_saved: BTreeMap<VolumeInstanceId, Content>,
    /// How far the clock of the next snapshot is ahead.
    pub(super) skew: Duration,
    pub(super) fault: Option<Fault>,
    leases: Leases,
    fetched: BTreeMap<VolumeInstanceId, NodeId>,
    counter: u64,
}

pub(super) fn slot(service: &str) -> SlotName {
    format!("{service}.1").parse().unwrap()
}

pub(super) fn access(url: &str) -> Access {
    Access::new(url.to_owned(), [(PASSWORD.to_owned(), "x".repeat(16))].into()).unwrap()
}

/// Reads `NAME[/SUBPATH]:/PATH[:ro]`.
pub(super) fn mount(text: &str) -> Mount {
    let (name, path) = text.trim_end_matches(":ro").split_once(':').unwrap();
    let (name, subpath) = name.split_once('/').unwrap_or((name, ""));
    let mut mount = Mount::new(MountSource::Volume(name.parse().unwrap()), path);
    (mount.read_only, mount.volume.subpath) = (text.ends_with(":ro"), subpath.to_owned());
    mount
}

impl World {
    pub(super) fn new(lab: Lab) -> Self {
        let (content, last_saved, fetched, leases) = Default::default();
        let mut world = Self {
            lab,
            content,
            stored: vec![],
            last_saved,
            skew: Duration::ZERO,
            fault: None,
            leases,
            fetched,
            counter: 0,
        };
        world.set_up();
        world
    }

    /// A copy that shares nothing with this one.
    pub(super) fn fork(&self) -> Self {
        let lab = Lab { state: self.lab.state.clone(), now: self.lab.now, ..Lab::new(1) };
        let (content, stored, last_saved) = (self.content.clone(), self.stored.clone(), self.last_saved.clone());
        Self { lab, content, stored, last_saved, leases: Leases::default(), fetched: self.fetched.clone(), ..*self }
    }

    pub(super) fn state(&self) -> &State {
        &self.lab.state
    }

    /// A user's request may be refused.
    pub(super) fn change(&mut self, change: SnapshotChange) {
        drop(self.lab.propose(change.into()));
    }

    pub(super) fn set_up(&mut self) {
        self.change(SnapshotChange::SetUp { access: access("/backup"), seed: Seed(vec![1]), location: None });
    }

    pub(super) fn create(&mut self, name: &str, mounts: &[&str], every: Option<Duration>) {
        self.lab.create(name, 1, |spec| {
            spec.container.mounts = mounts.iter().map(|it| mount(it)).collect();
            spec.update.order = UpdateOrder::StopFirst;
            (spec.snapshots.every, spec.snapshots.keep) = (every, Some(DAY));
        });
        self.wait(4);
    }

    pub(super) fn id(&self, service: &str) -> ServiceId {
        self.state().find_service(service).unwrap().id
    }

    pub(super) fn host_of(&self, service: &str) -> Option<NodeId> {
        self.state().snapshot_data(&slot(service)).next().map(|(_, data, _)| data.node)
    }

    pub(super) fn content_of(&self, instance: VolumeInstanceId) -> Content {
        self.content.get(&instance).copied().unwrap_or(Content { origin: instance, version: 0 })
    }

    pub(super) fn contents(&self, service: &str) -> BTreeMap<VolumeName, Content> {
        self.state()
            .snapshot_volumes(&slot(service))
            .into_iter()
            .map(|(name, it)| (name, self.content_of(it)))
            .collect()
    }

    /// The service's task writes to all its volumes, if it runs.
    pub(super) fn write(&mut self, service: &str) {
        if self.lab.running(self.id(service)).is_empty() {
            return;
        }
        for instance in self.state().snapshot_volumes(&slot(service)).into_values() {
            self.counter += 1;
            self.content.insert(instance, Content { version: self.counter, ..self.content_of(instance) });
        }
    }

    pub(super) fn save(&mut self, service: &str) -> SnapshotId {
        self.change(SnapshotChange::RequestSnapshot { slots: vec![slot(service)] });
        self.wait(3);
        self.state().snapshots.slots[&slot(service)].newest.clone().unwrap().0.id
    }

    /// Removes the service and its volumes, as a user might by mistake.
    pub(super) fn remove(&mut self, service: &str) {
        let (node, volumes) = (self.host_of(service).unwrap(), self.state().snapshot_volumes(&slot(service)));
        self.lab.propose(Command::RemoveService { service: self.id(service) }).unwrap();
        self.wait(2);
        let mut left = self.instances(node);
        left.retain(|name, _| !volumes.contains_key(name));
        self.report(node, left, volumes.into_values());
    }

    pub(super) fn instances(&self, node: NodeId) -> VolumeInstances {
        self.state().instances.get(&node).map(|it| (**it).clone()).unwrap_or_default()
    }

    pub(super) fn report(
        &mut self,
        node: NodeId,
        instances: VolumeInstances,
        removed: impl IntoIterator<Item = VolumeInstanceId>,
    ) {
        let volumes = instances.keys().map(|name| (name.clone(), None)).collect();
        self.lab.has(
            node,
            Inventory { volumes, instances, removed: removed.into_iter().collect(), ..Inventory::default() },
        );
    }

    pub(super) fn listing(&self, service: &Name) -> Listing {
        let (damaged, whole): (Vec<&Stored>, Vec<_>) =
            self.stored.iter().filter(|it| it.service == *service).partition(|it| it.is_damaged);
        let mut snapshots = Vec::from_iter(whole.into_iter().map(|it| it.listed.clone()));
        for Listed { snapshot, tags, .. } in snapshots.iter_mut().filter(|_| self.fault == Some(Fault::SortsByClock)) {
            tags.iter_mut().for_each(|tags| tags.index = LogIndex(snapshot.time.0 / 1000));
        }
        snapshots.sort_by_key(Listed::rank);
        Listing { snapshots, unreadable: damaged.into_iter().map(|it| it.listed.snapshot.id.clone()).collect() }
    }

    pub(super) fn find(&self, id: &SnapshotId) -> Option<&Stored> {
        self.stored.iter().find(|it| it.listed.snapshot.id == *id)
    }

    /// Reads what a decision for this service asks for, as a manager does.
    pub(super) fn read<T>(&self, own: &Name, decide: impl Fn(&Catalog) -> Result<T, Undecided>) -> Result<T, String> {
        let mut catalog = Catalog::default();
        loop {
            match decide(&catalog) {
                Ok(decided) => return Ok(decided),
                Err(Undecided::Refused(why)) => return Err(why),
                Err(Undecided::List(service)) => {
                    let is_ignored = self.fault == Some(Fault::IgnoresOtherSlots) && service != *own;
                    let listing = if is_ignored { Listing::default() } else { self.listing(&service) };
                    catalog.listings.insert(service, listing);
                }
                Err(Undecided::Open(_, id)) => {
                    let names = self.find(&id).unwrap().volumes.keys().cloned().collect();
                    catalog.directories.insert(id, names);
                }
            }
        }
    }

    pub(super) fn choose(
        &self,
        by: Principal,
        service: &str,
        snapshot: Option<&SnapshotId>,
        from: Option<&str>,
    ) -> Result<Choice, String> {
        let (slot, from) = (slot(service), from.map(|name| name.parse::<Name>().unwrap()));
        let request = Request { rights: self.state().rights(by), snapshot, from: from.as_ref().map(|it| (it, None)) };
        self.read(&slot.service, |catalog| choose(self.state(), &slot, Occasion::Request(request), catalog))
    }

    pub(super) fn request(&mut self, service: &str, choice: &Choice) {
        let plan = Some(choice.plan.clone());
        self.change(SnapshotChange::RequestRestore { slot: slot(service), snapshot: None, to: None, plan });
    }

    /// Returns the messages for the user.
    pub(super) fn restore(
        &mut self,
        service: &str,
        snapshot: Option<&SnapshotId>,
        from: Option<&str>,
    ) -> Result<String, String> {
        let choice = self.choose(Principal::Root, service, snapshot, from)?;
        self.request(service, &choice);
        self.wait(8);
        self.state().snapshots.slots[&slot(service)].restore.error.clone().map_or(Ok(choice.notes.join("\n")), Err)
    }

    pub(super) fn lead(&mut self) {
        for command in self.leases.expired(&self.lab.state, self.lab.now) {
            self.lab.propose(command).unwrap();
        }
        for change in decide(self.state(), self.lab.now) {
            let change = match change {
                SnapshotChange::Fetch { slot, node, cause: cause @ Cause::Loss, .. } => {
                    match self.read(&slot.service, |catalog| choose(self.state(), &slot, Occasion::Loss, catalog)) {
                        Ok(choice) => SnapshotChange::Fetch { slot, node, cause, plan: Some(choice.plan) },
                        Err(why) => SnapshotChange::FailRestore { slot, why },
                    }
                }
                other => other,
            };
            self.change(change);
        }
        self.lab.lead();
    }

    fn look_after(&mut self, lane: Lane) {
        let (repository, step) = match upkeep::next(self.state(), lane, self.lab.now) {
            None => return,
            Some(Duty::AnnouncePrune(repository)) => return self.change(SnapshotChange::AnnouncePrune { repository }),
            Some(Duty::Run(repository, step)) => (repository, step),
        };
        let (begun, mut error) = (self.state().applied, None);
        if let RepositoryName::Service(service) = &repository {
            let listing = self.listing(service);
            match step {
                Upkeep::Create => {
                    protection::missing(self.state(), service, &listing).into_iter().for_each(|it| self.change(it))
                }
                Upkeep::Check => error = self.read(service, |it| protection::dry_run(self.state(), service, it)).err(),
                Upkeep::Prune => {
                    let mut expired = prune::expired(self.state(), service, &listing, self.lab.now);
                    if self.fault == Some(Fault::PrunesByNameAndClock) {
                        let newest = listing.snapshots.iter().map(|it| it.snapshot.time).max().unwrap_or(Timestamp(0));
                        expired = listing.snapshots.iter().filter(|it| newest.since(it.snapshot.time) > DAY).collect();
                    }
                    self.stored.retain(|it| !expired.iter().any(|old| old.long_id == it.listed.long_id));
                }
                Upkeep::Save => {}
            }
        }
        self.change(SnapshotChange::Finish { repository, step, begun, error });
    }

    /// Each host that is up carries out its first order, and gives its volumes their names.
    pub(super) fn work(&mut self) {
        let ready = self.state().nodes.values().filter(|node| node.liveness == Liveness::Ready);
        for node in Vec::from_iter(ready.map(|node| node.id)) {
            self.carry_out(node);
            self.rename(node);
        }
    }

    fn carry_out(&mut self, node: NodeId) {
        let Some(order) = self.state().snapshots.orders_on(node).next().map(|it| it.assigned.clone()) else { return };
        let status = match &order.work {
            Work::Take { tags, .. } => {
                self.counter += 1;
                let (long_id, time) = (format!("{:08x}", self.counter), self.lab.now + std::mem::take(&mut self.skew));
                let snapshot = Snapshot { id: long_id.parse().unwrap(), time, pause: Duration::ZERO };
                let listed = Listed {
                    host: order.slot.to_string(),
                    snapshot: snapshot.clone(),
                    long_id,
                    tags: Tags::decode(tags),
                };
                let volumes =
                    BTreeMap::from_iter(order.volumes.iter().map(|(name, it)| (name.clone(), self.content_of(*it))));
                self.last_saved.extend(volumes.values().map(|content| (content.origin, *content)));
                self.stored.push(Stored { service: order.slot.service.clone(), listed, volumes, is_damaged: false });
                OrderStatus::Done(snapshot)
            }
            Work::Fetch { parts, .. } if parts.iter().any(|part| self.find(&part.snapshot.id).is_none()) => {
                OrderStatus::Failed("no such snapshot".to_owned())
            }
            Work::Fetch { parts, .. } => {
                let old = self.state().snapshot_volumes(&order.slot);
                for (part, (volume, directory)) in
                    parts.iter().flat_map(|it| it.directories.iter().map(move |pair| (it, pair)))
                {
                    let (new, from) = (order.volumes[volume], self.find(&part.snapshot.id).unwrap());
                    let content = from.volumes[directory];
                    let is_present = old.get(volume).is_some_and(|it| self.content_of(*it).origin == content.origin);
                    let is_own = is_present || from.listed.host == order.slot.to_string();
                    self.content.insert(new, Content { origin: if is_own { content.origin } else { new }, ..content });
                    self.fetched.insert(new, node);
                }
                OrderStatus::Done(parts[0].snapshot.clone())
            }
        };
        self.change(SnapshotChange::Report { node, order: order.number, status });
    }

    fn rename(&mut self, node: NodeId) {
        let mut instances = self.instances(node);
        let running =
            Vec::from_iter(self.state().tasks_of_node(node).filter(|task| task.status.state == TaskState::Running));
        let is_in_use = |name: &VolumeName| {
            running.iter().any(|task| task.spec.mounts().any(|it| it.source == MountSource::Volume(name.clone())))
        };
        let assigned = shoal_state::assignment(self.state(), node).and_then(|it| it.node);
        for (instance, name) in assigned.into_iter().flat_map(|it| it.snapshots.names) {
            let old = instances.iter().find(|(_, it)| **it == instance).map(|(old, _)| old);
            if old.map_or(self.fetched.get(&instance) == Some(&node), |old| !is_in_use(old))
                && !instances.contains_key(&name)
            {
                instances.retain(|_, it| *it != instance);
                instances.insert(name, instance);
            }
        }
        if instances != self.instances(node) {
            self.report(node, instances, []);
        }
    }

    /// Everybody does their work, once in each second.
    pub(super) fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.lab.pass(Duration::from_secs(1));
            [Lane::Cluster, Lane::NewServices, Lane::Services].into_iter().for_each(|lane| self.look_after(lane));
            self.lead();
            self.work();
            self.lab.agents();
        }
    }
}
