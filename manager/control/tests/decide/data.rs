//! Tasks find the data of their volumes again.

use shoal_common::{
    Level, NodeId, ServiceId,
    data::VolumeInstanceId,
    directory::DataKind,
    node::{Availability, Liveness},
    service::{Backing, HostVolumes, Mount, MountSource, ServiceSpec},
    task::TaskState,
};
use shoal_state::{Command, DataChange, Rejection};
use std::time::Duration;

use crate::lab::{Lab, mib};

pub(crate) fn mount(volume: &str) -> Mount {
    Mount::new(MountSource::Volume(volume.parse().unwrap()), format!("/{volume}"))
}

pub(crate) fn bind(path: &str, data: Option<DataKind>) -> Mount {
    let mut mount = Mount::new(MountSource::Bind(path.to_owned()), "/data");
    mount.bind.data = data;
    mount
}

fn with_data(spec: &mut ServiceSpec) {
    spec.container.mounts = vec![mount("data")];
}

fn node(lab: &Lab, service: ServiceId) -> u64 {
    lab.in_slot(service, 1).node.map_or(0, |node| node.0)
}

fn waits(lab: &Lab, service: ServiceId) -> String {
    let task = lab.in_slot(service, 1);
    assert_eq!((task.status.state, task.node), (TaskState::Pending, None));
    task.status.message.clone()
}

#[test]
fn a_task_returns_to_its_data_after_every_kind_of_end() {
    let mut lab = Lab::new(4);
    let db = lab.create("db", 1, with_data);
    lab.settle();
    let home = node(&lab, db);
    // Other hosts are emptier.
    lab.create("web", 8, |spec| {
        spec.placement.constraints = vec![format!("node.id==node-{home}").parse().unwrap()];
    });
    lab.settle();
    let task = lab.in_slot(db, 1).id;
    lab.report(task, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(node(&lab, db), home, "after a failure");
    lab.update(db, |spec| spec.container.image = "busybox:2".to_owned());
    lab.settle_in_time();
    assert_eq!(node(&lab, db), home, "after an update");
    lab.availability(home, Availability::Drain);
    lab.settle_in_time();
    assert_eq!(
        waits(&lab, db),
        format!(
            "waits for host host-{home}, which has volume data and is drained; 'shoal volume move' moves the data, 'shoal volume abandon db.1' gives it up"
        )
    );
    lab.availability(home, Availability::Active);
    lab.settle_in_time();
    assert_eq!(node(&lab, db), home, "after a drain");
    lab.liveness(home, Liveness::Down);
    lab.settle_in_time();
    let (task, reasons) = (lab.in_slot(db, 1).id, lab.reasons(db).join("\n"));
    let why =
        format!("waits for host host-{home}, which has volume data and is down; 'shoal volume abandon db.1' gives");
    assert!(reasons.starts_with(&why) && reasons.ends_with("'shoal volume import' first"), "{reasons}");
    lab.liveness(home, Liveness::Ready);
    lab.settle_in_time();
    assert_eq!(lab.running(db)[0].id, task, "it has run on while its host was silent");
    lab.propose(Command::RemoveService { service: db }).unwrap();
    lab.settle_in_time();
    let db = lab.create("db", 1, with_data);
    lab.settle_in_time();
    assert_eq!(node(&lab, db), home, "a service that is created again");
}

#[test]
fn a_slot_waits_for_the_data_of_a_removed_host_until_a_user_gives_it_up() {
    let mut lab = Lab::new(3);
    let db = lab.create("db", 1, |spec| {
        with_data(spec);
        spec.placement.constraints = vec!["node.role==worker".parse().unwrap()];
    });
    lab.settle();
    let home = node(&lab, db);
    lab.liveness(home, Liveness::Down);
    lab.settle_in_time();
    lab.propose(Command::RemoveNode { node: NodeId(home), force: false }).unwrap();
    lab.settle_in_time();
    assert!(waits(&lab, db).contains("is not in the cluster"));
    lab.add_node(home);
    lab.settle_in_time();
    assert!(waits(&lab, db).contains("was replaced by a new node of that name"), "{}", waits(&lab, db));
    change(&mut lab, DataChange::Abandon { slot: "db.1".parse().unwrap(), volume: None }).unwrap();
    lab.settle_in_time();
    assert!(![0, home].contains(&node(&lab, db)));
}

#[test]
fn each_replica_has_its_own_data() {
    let mut lab = Lab::new(4);
    let db = lab.create("db", 1, with_data);
    lab.settle();
    lab.scale(db, 3);
    lab.settle();
    let before = lab.where_live(db);
    let hosts: std::collections::BTreeSet<u64> = before.iter().map(|(_, node)| *node).collect();
    assert_eq!(hosts.len(), 3, "a new replica does not begin with the data of another one: {before:?}");
    lab.update(db, |spec| (spec.container.image, spec.update.parallelism) = ("busybox:2".to_owned(), 0));
    lab.settle_in_time();
    assert_eq!(lab.where_live(db), before);
    // A volume instance that nobody uses any more is taken over.
    lab.scale(db, 2);
    lab.settle_in_time();
    lab.scale(db, 3);
    lab.settle_in_time();
    assert_eq!(lab.where_live(db), before);
}

#[test]
fn only_data_that_one_host_has_alone_ties_a_task() {
    let nfs = Backing { kind: "nfs".into(), device: "nas:/data".into(), options: String::new() };
    for (change, stays) in [
        ((|_: &mut Mount| {}) as fn(&mut Mount), true),
        (|mount| mount.volume.anywhere = true, false),
        (|mount| mount.source = MountSource::Anonymous("data".parse().unwrap()), false),
        (|mount| *mount = bind("/local", None), true),
        (|mount| *mount = Mount { read_only: true, ..bind("/local", None) }, false),
        (|mount| *mount = bind("/local", Some(DataKind::None)), false),
        (|mount| *mount = bind("/local", Some(DataKind::Shared)), false),
        (|mount| *mount = bind("/nfs", None), false),
        (|mount| *mount = bind("/nfs", Some(DataKind::Local)), true),
        (|mount| *mount = bind("/var/log", None), false),
    ] {
        let mut lab = Lab::new(3);
        for (path, kind) in [("/local", DataKind::Local), ("/var/log", DataKind::Local), ("/nfs", DataKind::Shared)] {
            (1..=3).for_each(|node| lab.has_path(node, path, Some(kind)));
        }
        let mut mount = mount("data");
        change(&mut mount);
        let db = lab.create("db", 1, |spec| spec.container.mounts = vec![mount.clone()]);
        lab.settle();
        lab.availability(node(&lab, db), Availability::Drain);
        lab.settle_in_time();
        assert_eq!(node(&lab, db) == 0, stays, "{mount:?}");
    }
    let mut lab = Lab::new(3);
    // The options were given when the volume was created, and not with the service.
    let shared: HostVolumes = [("data".parse().unwrap(), Some(nfs))].into();
    (1..=3).for_each(|node| lab.has_volumes(node, shared.clone()));
    let db = lab.create("db", 1, with_data);
    lab.settle();
    lab.availability(node(&lab, db), Availability::Drain);
    lab.settle_in_time();
    assert_ne!(node(&lab, db), 0);
}

#[test]
fn a_task_goes_where_most_of_its_volumes_are_and_waits_for_capacity() {
    let mut lab = Lab::new(3);
    let volumes = |names: &[&str]| names.iter().map(|name| (name.parse().unwrap(), None)).collect::<HostVolumes>();
    lab.has_volumes(2, volumes(&["conf"]));
    lab.has_volumes(3, volumes(&["conf", "data"]));
    lab.create("fill", 1, |spec| {
        spec.placement.constraints = vec!["node.id==node-3".parse().unwrap()];
        spec.resources.reservations = mib(1000);
    });
    let db = lab.create("db", 1, |spec| {
        spec.container.mounts = ["data", "conf", "new"].map(mount).to_vec();
        spec.resources.reservations = mib(512);
    });
    lab.settle();
    let message = "waits for host host-3, which has volumes conf, data, new and has too little memory (needs 512 MiB, has 24 \
                   MiB left)";
    assert_eq!(waits(&lab, db), message);
    lab.update(db, |spec| spec.resources.reservations = mib(0));
    lab.settle_in_time();
    assert_eq!(node(&lab, db), 3);
}

#[test]
fn a_volume_may_be_named_after_its_slot_and_the_slot_returns_to_it() {
    let mut lab = Lab::new(3);
    let create = |lab: &mut Lab| {
        let mut data = mount("data");
        data.source = MountSource::Template("{{.Service.Name}}-{{.Task.Slot}}".to_owned());
        lab.create("vault", 3, |spec| spec.container.mounts = vec![data])
    };
    let vault = create(&mut lab);
    lab.lead_on();
    for (slot, node) in [("vault-1", 3), ("vault-2", 1), ("vault-3", 2)] {
        lab.has_volumes(node, [(slot.parse().unwrap(), None)].into());
    }
    lab.propose(Command::RemoveService { service: vault }).unwrap();
    lab.settle_in_time();
    let vault = create(&mut lab);
    lab.settle();
    assert_eq!(lab.where_live(vault), [("1".to_owned(), 3), ("2".to_owned(), 1), ("3".to_owned(), 2)]);
}

fn change(lab: &mut Lab, change: DataChange) -> Result<(), Rejection> {
    lab.propose(Command::ChangeData { change }).map(drop)
}

#[test]
fn a_slot_whose_data_is_lost_waits_until_a_user_gives_it_up() {
    let mut lab = Lab::new(3);
    let db = lab.create("db", 1, with_data);
    lab.settle();
    let (home, abandon) = (node(&lab, db), DataChange::Abandon { slot: "db.1".parse().unwrap(), volume: None });
    assert!(matches!(change(&mut lab, abandon.clone()), Err(Rejection::DataInUse { .. })));
    lab.has_volumes(home, HostVolumes::new());
    lab.report(lab.in_slot(db, 1).id, TaskState::Failed);
    lab.settle_in_time();
    let way_out =
        "'shoal volume abandon db.1 data' gives the data up, so bring a copy with 'shoal volume import' first";
    assert_eq!(waits(&lab, db), format!("waits for volume data: host host-{home} no longer has it; {way_out}"));
    lab.has_volumes(home, [("data".parse().unwrap(), None)].into());
    lab.settle_in_time();
    assert!(waits(&lab, db).contains("has another volume of this name now"));
    let other = home % 3 + 1;
    lab.has_volumes(other, [("data".parse().unwrap(), None)].into());
    change(&mut lab, abandon).unwrap();
    lab.settle_in_time();
    assert!(waits(&lab, db).starts_with("waits for a choice: host-"));
    lab.has_volumes(other, HostVolumes::new());
    lab.settle_in_time();
    assert_eq!(node(&lab, db), home, "a volume that the user has restored there");
}

#[test]
fn a_move_holds_the_task_and_one_that_is_not_renewed_leaves_it_where_it_was() {
    let mut lab = Lab::new(2);
    let db = lab.create("db", 1, with_data);
    lab.settle();
    let from = NodeId(node(&lab, db));
    let (to, data) = (NodeId(3 - from.0), || "data".parse().unwrap());
    let lease = |token, renews| DataChange::Lease { token, node: from, volumes: [data()].into(), renews, to: None };
    let finish = |token, instance| DataChange::Move { token, from, to, instances: [(data(), instance)].into() };
    change(&mut lab, lease(1, false)).unwrap();
    lab.settle();
    assert_eq!(waits(&lab, db), "waits for volume data, which is being moved");
    assert!(matches!(change(&mut lab, lease(2, false)), Err(Rejection::VolumeMoves { .. })));
    lab.pass(Duration::from_secs(20));
    change(&mut lab, lease(1, true)).unwrap();
    lab.pass(Duration::from_secs(20));
    lab.settle();
    assert_eq!(node(&lab, db), 0);
    lab.settle_in_time();
    assert_eq!(node(&lab, db), from.0);
    for late in [lease(1, true), finish(1, VolumeInstanceId(7))] {
        assert!(matches!(change(&mut lab, late), Err(Rejection::MoveOvertaken { .. })));
    }

    change(&mut lab, lease(2, false)).unwrap();
    lab.settle();
    lab.has_volumes(to.0, [(data(), None)].into());
    let instance = lab.state.instances[&to][&data()];
    change(&mut lab, finish(2, instance)).unwrap();
    lab.settle();
    assert_eq!(node(&lab, db), to.0);
    let claimed = |node| shoal_state::assignment(&lab.state, node).unwrap().node.unwrap().claimed.len();
    assert_eq!((claimed(from), claimed(to)), (0, 1));
}

#[test]
fn a_cluster_of_an_earlier_level_adopts_its_volumes_and_keeps_the_numbers_of_their_slots() {
    let mut lab = Lab::new(3);
    lab.describe(1, |node| node.level = Level(4));
    lab.state.level = Level(4);
    let db = lab.create("db", 3, with_data);
    // A leader of that release logged no claims, and scaled down without regard to data.
    lab.lead();
    while lab.agents() {}
    let second = lab.in_slot(db, 2).id;
    lab.propose(Command::Orchestrate {
        changes: vec![shoal_state::TaskChange::Shutdown { task: second, why: String::new() }],
    })
    .unwrap();
    lab.scale(db, 2);
    while lab.agents() {}
    lab.propose(Command::Orchestrate { changes: vec![shoal_state::TaskChange::Forget { task: second }] }).unwrap();
    let before = lab.where_live(db);
    assert_eq!((before[1].0.as_str(), lab.state.claims.len()), ("3", 0));

    lab.describe(1, |node| node.level = Level::KNOWN);
    lab.settle();
    let ids =
        |lab: &Lab| lab.state.claims.values().filter(|claim| claim.data.as_ref().unwrap().instance.is_some()).count();
    assert_eq!((lab.state.claims.len(), ids(&lab)), (2, 0));
    lab.update(db, |spec| spec.forced += 1);
    lab.settle_in_time();
    assert_eq!((lab.where_live(db), ids(&lab)), (before, 2));
}

#[test]
fn a_spec_whose_tasks_would_share_a_directory_gets_a_warning() {
    let mut lab = Lab::new(2);
    lab.create("dump", 1, |spec| spec.container.mounts = vec![mount("shared")]);
    for (change, warning) in [
        ((|_: &mut ServiceSpec| {}) as fn(&mut ServiceSpec), ""),
        (|spec| spec.mode = shoal_common::service::Mode::Replicated { replicas: 3 }, "more replicas than hosts"),
        (|spec| spec.update.order = shoal_common::service::UpdateOrder::StartFirst, ""),
        (|spec| spec.container.mounts.push(mount("shared")), ""),
    ] {
        let mut spec = crate::lab::spec("db", 2);
        with_data(&mut spec);
        change(&mut spec);
        let warnings =
            shoal_control::sharing(&lab.state, &spec, lab.state.services.values().map(|s| &s.spec)).join("\n");
        assert!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{warnings}");
    }
}

#[test]
fn a_volume_that_was_removed_while_its_host_was_away_is_not_waited_for() {
    let mut lab = Lab::new(2);
    lab.has_volumes(2, [("data".parse().unwrap(), None)].into());
    let db = lab.create("db", 1, with_data);
    lab.settle();
    let removed = lab.state.instances[&NodeId(2)].values().copied().collect();
    lab.propose(Command::LeaveCluster { node: NodeId(2) }).unwrap();
    lab.settle();
    assert!(waits(&lab, db).contains("has to join again"));
    let again = lab.add_node(9);
    lab.has(again, shoal_common::inventory::Inventory { removed, ..Default::default() });
    lab.settle();
    assert_eq!(node(&lab, db), 1);
}

#[test]
fn a_task_goes_only_to_a_host_that_has_its_bind_sources() {
    let mut lab = Lab::new(3);
    let web =
        lab.create("web", 2, |spec| spec.container.mounts = vec![Mount { read_only: true, ..bind("/conf", None) }]);
    lab.has_path(1, "/conf", None);
    lab.has_path(2, "/conf", Some(DataKind::Local));
    lab.settle();
    assert_eq!(waits(&lab, web), "waits for hosts to check the paths of its mounts");
    lab.settle_in_time();
    assert_eq!(lab.where_live(web), [("1".to_owned(), 2), ("2".to_owned(), 2)]);

    lab.has_path(3, "/conf", None);
    lab.update(web, |spec| spec.container.mounts.push(bind("/nowhere", None)));
    (1..=3).for_each(|node| lab.has_path(node, "/nowhere", None));
    lab.settle();
    assert_eq!(lab.running(web).len(), 2);
    assert!(lab.reasons(web)[0].contains("1 lacks /nowhere"), "{:?}", lab.reasons(web));
}

#[test]
fn a_new_replica_waits_for_a_silent_host_rather_than_share_a_volume() {
    let mut lab = Lab::new(2);
    let db = lab.create("db", 1, with_data);
    lab.settle();
    let other = 3 - node(&lab, db);
    lab.liveness(other, Liveness::Down);
    lab.scale(db, 2);
    lab.settle();
    assert_eq!(lab.in_slot(db, 2).status.message, "no node fits: 1 node is down, 1 has the volume of another replica");
}

#[test]
fn the_tasks_of_one_move_end_together_and_only_after_the_other_host_has_prepared() {
    let mut lab = Lab::new(1);
    let db = lab.create("db", 2, with_data);
    lab.settle_in_time();
    let to = lab.add_node(2);
    lab.ready();
    lab.pulls_at_once = false;
    let lease = DataChange::Lease {
        token: 1,
        node: NodeId(1),
        volumes: ["data".parse().unwrap()].into(),
        renews: false,
        to: Some(to),
    };
    change(&mut lab, lease).unwrap();
    lab.settle();
    assert_eq!((lab.running(db).len(), lab.state.preparations.len()), (2, 2));
    lab.pulls(|_| shoal_common::preparation::PreparationStatus::Done);
    lab.settle();
    assert_eq!(lab.running(db).len(), 0);
}

#[test]
fn services_that_are_tied_by_volumes_get_one_host_that_fits_them_all() {
    let tied = |volume: &&str| {
        let mut mount = mount(volume);
        shoal_common::setting::ONE_HOST.turn_on(&mut mount.volume.labels);
        mount
    };
    let mut lab = Lab::new(4);
    // `a` and `c` have no volume in common, and only `c` has a constraint.
    let mut all = Vec::from([("a", &["x"][..]), ("b", &["x", "y"]), ("c", &["y"])].map(|(name, volumes)| {
        lab.create(name, 2, |spec| {
            spec.container.mounts = volumes.iter().map(tied).collect();
            spec.placement.constraints.extend((name == "c").then(|| "node.id==node-3".parse().unwrap()));
        })
    }));
    lab.settle();
    all.push(lab.create("later", 2, |spec| spec.container.mounts = vec![tied(&"x")]));
    lab.settle();
    let nodes = all.iter().flat_map(|service| [1, 2].map(|slot| lab.in_slot(*service, slot).node));
    assert_eq!(Vec::from_iter(nodes), [Some(NodeId(3)); 8]);
}
