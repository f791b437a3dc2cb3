//! What follows from the mounts that hosts report: volumes without a name, and disks.

mod databases;
mod members;
mod swarm;

use shoal_common::{
    NodeId, ServiceId, TaskId,
    data::VolumeInstanceId,
    directory::DataKind,
    inventory::Inventory,
    label,
    node::{Availability, Liveness},
    service::{Backing, ServiceSpec, UpdateOrder, VolumeName},
    task::{DesiredState, TaskState},
    unnamed::{TaskPath, UnnamedVolumes},
    writable::{Disk, MountKind, WritableMount},
};
use shoal_control::Consequences;
use shoal_state::{Command, DataChange, StackService, StackSpec, Task};

use crate::{
    data::{bind, mount},
    lab::{Lab, mib, spec},
};

fn deploy(lab: &mut Lab, unnamed: Option<UnnamedVolumes>, change: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
    let mut spec = spec("shop_db", 1);
    spec.container.labels.insert(label::STACK.to_owned(), "shop".to_owned());
    change(&mut spec);
    let services = vec![StackService { spec, networks: Vec::new(), after: Vec::new(), fixed: Default::default() }];
    let spec = Box::new(StackSpec { services, ..StackSpec::default() });
    lab.propose(Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: false, unnamed, commit: None })
        .unwrap();
    lab.state.services.named("shop_db").unwrap().id
}

fn release(lab: &mut Lab, order: UpdateOrder) {
    deploy(lab, None, |spec| (spec.container.image, spec.update.order) = ("new".to_owned(), order));
}

fn at() -> TaskPath {
    "/data".parse().unwrap()
}

/// The task's host reports this mount at `/data`, and has its volume.
fn reports(lab: &mut Lab, task: TaskId, mount: WritableMount, backing: Option<Backing>) {
    let node = lab.state.tasks[&task].node.unwrap();
    let volumes = mount.volume.iter().map(|name| (name.clone(), backing.clone())).collect();
    let instances = mount.volume.iter().map(|name| (name.clone(), VolumeInstanceId(node.0))).collect();
    lab.has(node, Inventory { volumes, instances, mounts: [(task, vec![mount])].into(), ..Inventory::default() });
}

fn made(behind: MountKind) -> WritableMount {
    WritableMount { at: at(), behind, volume: None, source: None, disk: None, holds: None }
}

fn writes(lab: &mut Lab, task: TaskId) -> VolumeName {
    let volume = at().volume(&lab.state.tasks[&task].slot_name());
    reports(lab, task, WritableMount { volume: Some(volume.clone()), ..made(MountKind::Unnamed) }, None);
    volume
}

fn only(lab: &Lab, service: ServiceId) -> Task {
    lab.in_slot(service, 1).clone()
}

#[test]
fn a_written_volume_ties_its_slot_and_an_unchanged_one_does_not() {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, Some(UnnamedVolumes::Keep), |_| {});
    lab.settle();
    let first = only(&lab, db);
    reports(&mut lab, first.id, made(MountKind::Unnamed), None);
    lab.availability(first.node.unwrap().0, Availability::Drain);
    lab.settle_in_time();
    let second = only(&lab, db);
    assert!(second.is_serving() && second.node != first.node);

    let volume = writes(&mut lab, second.id);
    assert_eq!(
        Vec::from_iter(lab.state.snapshot_volumes(&second.slot_name()).into_keys()),
        std::slice::from_ref(&volume)
    );
    lab.liveness(second.node.unwrap().0, Liveness::Down);
    lab.settle_in_time();
    assert!(lab.reasons(db).concat().contains(&format!("which has volume {volume}")), "{:?}", lab.reasons(db));
    lab.ready();
    release(&mut lab, UpdateOrder::StopFirst);
    lab.settle_in_time();
    let third = only(&lab, db);
    assert_eq!((third.node, third.data.unnamed), (second.node, [(at(), volume)].into()));
}

#[test]
fn what_a_task_writes_as_it_ends_decides_where_the_next_one_runs() {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, None, |_| {});
    lab.settle();
    let old = only(&lab, db);
    lab.availability(old.node.unwrap().0, Availability::Drain);
    lab.lead_on();
    assert_eq!(lab.state.tasks[&old.id].desired, DesiredState::Shutdown);
    writes(&mut lab, old.id);
    lab.settle_in_time();
    assert_eq!(only(&lab, db).status.state, TaskState::Pending);
}

#[test]
fn a_renamed_service_gets_the_volume_also_if_the_old_task_first_writes_as_it_ends() {
    for is_late in [false, true] {
        let mut lab = Lab::new(3);
        let db = deploy(&mut lab, None, |_| {});
        lab.settle();
        let old = only(&lab, db);
        reports(&mut lab, old.id, made(MountKind::Unnamed), None);
        let early = (!is_late).then(|| writes(&mut lab, old.id));
        let spec = ServiceSpec { name: "shop_pg".parse().unwrap(), ..lab.service(db).spec.clone() };
        let services = vec![StackService { spec, networks: Vec::new(), after: Vec::new(), fixed: Default::default() }];
        let spec = Box::new(StackSpec { services, ..StackSpec::default() });
        lab.propose(Command::DeployStack {
            name: "shop".parse().unwrap(),
            spec,
            prune: true,
            unnamed: None,
            commit: None,
        })
        .unwrap();
        lab.lead_on();
        let volume = early.unwrap_or_else(|| writes(&mut lab, old.id));
        lab.settle_in_time();
        let new = only(&lab, lab.state.find_service("shop_pg").unwrap().id);
        assert_eq!((new.node, new.data.unnamed), (old.node, [(at(), volume)].into()));
    }
}

#[test]
fn a_rename_that_would_leave_the_volume_behind_needs_a_prune() {
    for (is_written, prune) in [(true, false), (true, true), (false, false)] {
        let mut lab = Lab::new(1);
        let db = deploy(&mut lab, None, |_| {});
        lab.settle();
        let old = only(&lab, db);
        is_written.then(|| writes(&mut lab, old.id));
        let spec = ServiceSpec { name: "shop_pg".parse().unwrap(), ..lab.service(db).spec.clone() };
        let services = vec![StackService { spec, networks: Vec::new(), after: Vec::new(), fixed: Default::default() }];
        let (before, spec) = (lab.state.clone(), Box::new(StackSpec { services, ..StackSpec::default() }));
        lab.propose(Command::DeployStack { name: "shop".parse().unwrap(), spec, prune, unnamed: None, commit: None })
            .unwrap();
        let refusals = Consequences::of(&before, &lab.state).refusals;
        assert_eq!(refusals.iter().any(|it| it.reason.contains("deploy with --prune")), is_written && !prune);
    }
}

#[test]
fn a_mount_over_a_written_volume_is_refused_unless_it_is_that_volume_or_the_path_is_given_up() {
    use shoal_common::{
        service::{Mount, MountSource},
        setting::GIVES_UP,
    };
    for (source, given_up, is_accepted) in
        [("rows", "", false), ("rows", "/data", true), ("own", "", true), ("", "", true)]
    {
        let mut lab = Lab::new(1);
        let db = deploy(&mut lab, None, |_| {});
        lab.settle();
        let task = only(&lab, db).id;
        let (own, before) = (writes(&mut lab, task), lab.state.clone());
        let mut mount = Mount::new(MountSource::of_each_task(), "/data");
        match source {
            "" => mount.volume.anywhere = true,
            "own" => mount.source = MountSource::Volume(own),
            name => mount.source = MountSource::volume(name).unwrap(),
        }
        deploy(&mut lab, None, |spec| {
            spec.container.mounts.push(mount);
            GIVES_UP.add(&mut spec.labels, given_up);
        });
        let refusals = Consequences::of(&before, &lab.state).refusals;
        assert_eq!(refusals.iter().any(|it| it.reason.contains("x-shoal-gives-up: [/data]")), !is_accepted, "{source}");
    }
}

#[test]
fn a_new_service_with_another_command_gets_no_data_of_a_pruned_one() {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, None, |_| {});
    lab.settle();
    let old = only(&lab, db);
    writes(&mut lab, old.id);
    let mut spec = ServiceSpec { name: "shop_scratch".parse().unwrap(), ..lab.service(db).spec.clone() };
    spec.container.args = vec!["scratch".to_owned()];
    let services = vec![StackService { spec, networks: Vec::new(), after: Vec::new(), fixed: Default::default() }];
    let spec = Box::new(StackSpec { services, ..StackSpec::default() });
    lab.propose(Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: true, unnamed: None, commit: None })
        .unwrap();
    lab.settle_in_time();
    assert!(only(&lab, lab.state.find_service("shop_scratch").unwrap().id).data.unnamed.is_empty());
}

/// A service whose task runs on the host that is the worst choice for a task without data.
fn on_a_busy_host() -> (Lab, ServiceId, Task) {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, None, |_| {});
    lab.settle();
    let old = only(&lab, db);
    lab.create("busy", 3, |spec| {
        spec.placement.constraints = vec![format!("node.id=={}", old.node.unwrap()).parse().unwrap()]
    });
    lab.settle();
    (lab, db, old)
}

#[test]
fn two_tasks_never_share_a_written_volume() {
    let (mut lab, db, old) = on_a_busy_host();
    writes(&mut lab, old.id);
    release(&mut lab, UpdateOrder::StartFirst);
    lab.lead_on();
    assert!(lab.live(db).is_empty(), "{:?}", lab.live(db));
    lab.settle_in_time();
    assert_eq!(only(&lab, db).node, old.node);
}

#[test]
fn a_volume_that_is_reported_after_another_host_has_prepared_gets_the_next_task() {
    let (mut lab, db, old) = on_a_busy_host();
    // With a new image, the task would stay on its host anyway.
    deploy(&mut lab, None, |spec| spec.container.env = [("A".to_owned(), "1".to_owned())].into());
    lab.lead_on();
    assert_ne!(Some(lab.state.preparations[&(db, old.slot)].node), old.node);
    assert_eq!(lab.state.tasks[&old.id].desired, DesiredState::Shutdown);
    writes(&mut lab, old.id);
    lab.settle_in_time();
    assert_eq!(only(&lab, db).node, old.node);
}

#[test]
fn the_host_that_has_prepared_for_a_move_gets_the_task_while_the_old_host_still_has_the_volume() {
    let mut lab = Lab::new(1);
    // The preparation and another task would not both fit.
    let db = deploy(&mut lab, None, |spec| spec.resources.reservations = mib(600));
    lab.settle();
    let old = only(&lab, db).id;
    let volume = writes(&mut lab, old);
    let (from, to) = (NodeId(1), lab.add_node(2));
    lab.ready();
    lab.settle_in_time();
    let change =
        DataChange::Lease { token: 1, node: from, volumes: [volume.clone()].into(), renews: false, to: Some(to) };
    lab.propose(Command::ChangeData { change }).unwrap();
    lab.settle();
    lab.has_volumes(to.0, [(volume.clone(), None)].into());
    let instances = [(volume.clone(), lab.state.instances[&to][&volume])].into();
    lab.propose(Command::ChangeData { change: DataChange::Move { token: 1, from, to, instances } }).unwrap();
    lab.lead();
    assert_eq!(only(&lab, db).node, Some(to));
}

#[test]
fn a_successor_makes_way_for_what_its_predecessor_has_written_meanwhile() {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, None, |_| {});
    lab.settle();
    let old = only(&lab, db);
    release(&mut lab, UpdateOrder::StartFirst);
    lab.lead_on();
    lab.agents();
    let next = lab.live(db).into_iter().find(|task| task.id != old.id).unwrap().id;
    reports(&mut lab, next, made(MountKind::Unnamed), None);
    let volume = writes(&mut lab, old.id);
    lab.settle_in_time();
    let last = only(&lab, db);
    assert!(last.id > next && last.is_serving() && last.spec.container.image == "new");
    assert_eq!((last.node, last.data.unnamed), (old.node, [(at(), volume)].into()));
}

#[test]
fn a_task_gets_the_disk_of_its_directory_and_its_user_can_give_that_up() {
    let mut lab = Lab::new(1);
    let db = lab.create("db", 1, |spec| spec.container.mounts = vec![bind("/srv/db", None)]);
    lab.has_path(1, "/srv/db", Some(DataKind::Local));
    lab.settle();
    let first = only(&lab, db).id;
    // The host has rebooted before its second report, and has not mounted the disk.
    for disk in ["/srv/db", "/srv"] {
        let (source, disk) = (Some("/srv/db".to_owned()), Some(disk.to_owned()));
        reports(&mut lab, first, WritableMount { source, disk, ..made(MountKind::Directory) }, None);
    }
    lab.report(first, TaskState::Failed);
    lab.pass(std::time::Duration::from_secs(60));
    lab.lead_on();
    let waiting = only(&lab, db);
    assert_eq!(waiting.data.disks, [("/srv/db".to_owned(), Disk::MountedAt("/srv/db".to_owned()))].into());
    lab.propose(Command::ChangeData { change: DataChange::Abandon { slot: waiting.slot_name(), volume: None } })
        .unwrap();
    lab.settle_in_time();
    assert!(only(&lab, db).id > waiting.id && only(&lab, db).data.disks.is_empty());
}

#[test]
fn a_task_that_wrote_to_a_network_file_system_does_not_start_on_an_empty_mount_point() {
    let mut lab = Lab::new(2);
    lab.availability(1, Availability::Pause);
    let db = lab.create("db", 1, |spec| spec.container.mounts = vec![bind("/srv", None)]);
    lab.has_path(1, "/srv", Some(DataKind::Local));
    lab.has_path(2, "/srv", Some(DataKind::Shared));
    lab.settle();
    let first = only(&lab, db).id;
    reports(&mut lab, first, made(MountKind::Network), None);
    lab.availability(1, Availability::Active);
    lab.availability(2, Availability::Drain);
    lab.settle_in_time();
    assert!(
        only(&lab, db).id == first && lab.reasons(db).concat().contains("not mounted the network file system of /srv")
    );
    lab.has_path(1, "/srv", Some(DataKind::Shared));
    lab.settle_in_time();
    let next = only(&lab, db);
    assert_eq!((next.node, next.data.disks), (Some(NodeId(1)), [("/srv".to_owned(), Disk::Network)].into()));
}

#[test]
fn no_task_starts_on_a_host_that_lacks_the_options_of_its_volume() {
    for kind in ["none", "nfs"] {
        let mut lab = Lab::new(3);
        let backing = Backing { kind: kind.to_owned(), device: "/srv/db".to_owned(), options: String::new() };
        let volumes = [("data".parse().unwrap(), Some(backing))].into();
        lab.has(NodeId(3), Inventory { volumes, ..Inventory::default() });
        let db = lab.create("db", 2, |spec| spec.container.mounts = vec![mount("data")]);
        lab.lead_on();
        assert_eq!(Vec::from_iter(lab.where_live(db).into_iter().map(|(_, node)| node)), [3, 3]);
    }
}

#[test]
fn a_volume_that_stands_for_a_directory_ties_its_slot_and_is_in_no_snapshot() {
    let mut lab = Lab::new(2);
    let db = lab.create("db", 1, |spec| spec.container.mounts = vec![mount("data")]);
    lab.lead_on();
    let task = only(&lab, db);
    let backing = Backing { kind: "none".to_owned(), device: "/srv/db".to_owned(), options: String::new() };
    let directory = WritableMount { volume: Some("data".parse().unwrap()), ..made(MountKind::Directory) };
    reports(&mut lab, task.id, directory, Some(backing));
    lab.report(task.id, TaskState::Running);
    lab.availability(task.node.unwrap().0, Availability::Drain);
    lab.settle_in_time();
    assert!(lab.live(db).iter().all(|it| it.node.is_none_or(|node| Some(node) == task.node)), "{:?}", lab.live(db));
    assert!(lab.state.claims.len() == 1 && lab.state.snapshot_volumes(&task.slot_name()).is_empty());
}
