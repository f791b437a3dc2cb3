//! Single stories of snapshots: each has once restored the wrong data, or none.

use shoal_common::{
    Level, LogIndex, NodeId,
    data::{VolumeInstanceId, VolumeInstances},
    file::Content,
    node::{Availability, Liveness},
    snapshot::{Listed, Listing, RepositoryName},
    user::{Actor, Origin, Principal},
};
use shoal_control::snapshots::{protection, prune, succession};
use shoal_state::{
    Command, DataChange, Founder, Location, Proposal, SnapshotChange, StackService, StackSpec, State, Upkeep,
    UserChange,
};
use std::time::Duration;

use super::world::{DAY, MINUTE, World, access, mount, slot};
use crate::lab::{Lab, description, spec};

const HOUR: Duration = Duration::from_secs(3600);

fn with_db(every: Option<Duration>) -> World {
    let mut world = World::new(Lab::new(3));
    world.create("db", &["rows:/data"], every);
    world.write("db");
    world
}

fn versions(world: &World, service: &str) -> Vec<u64> {
    world.contents(service).values().map(|it| it.version).collect()
}

fn lose_host_of(world: &mut World, service: &str) {
    world.lab.liveness(world.host_of(service).unwrap().0, Liveness::Down);
}

/// What `restore --from` makes of a state that was saved earlier.
fn restored(world: &World, saved: &State) -> World {
    let founder = Founder::Newcomer { description: Box::new(description(9)), availability: Availability::Active };
    let (mut state, node) = saved.clone().in_next_epoch(world.lab.now, &founder).unwrap();
    state.recover_from(access("/backup"), node);
    let mut next = world.fork();
    next.lab.state = state;
    next.lab.ready();
    next
}

#[test]
fn a_new_volume_makes_no_earlier_snapshot_useless() {
    let mut world = with_db(None);
    let (saved, _) = (versions(&world, "db"), world.save("db"));
    world.lab.update(world.id("db"), |spec| spec.container.mounts.push(mount("cache:/c")));
    world.wait(5);
    world.write("db");
    let cache = versions(&world, "db")[0];
    let said = world.restore("db", None, None).unwrap();
    assert!(said.contains("lacks volume cache, so that stays"), "{said}");
    assert_eq!(versions(&world, "db"), [cache, saved[0]]);
    assert_eq!(world.lab.running(world.id("db")).len(), 1);

    lose_host_of(&mut world, "db");
    let said = world.restore("db", None, None).unwrap();
    assert!(said.contains("shoal volume abandon db.1 cache"), "{said}");
    world.lab.pass(10 * MINUTE);
    world.wait(3);
    let change = DataChange::Abandon { slot: slot("db"), volume: "cache".parse().ok() };
    world.lab.propose(Command::ChangeData { change }).unwrap();
    world.wait(5);
    assert_eq!(versions(&world, "db"), [0, saved[0]]);
}

#[test]
fn a_shared_volume_comes_back_once_from_the_newest_snapshot_of_any_slot() {
    let mut world = World::new(Lab::new(3));
    world.create("shop", &["files:/files", "carts:/carts"], None);
    world.create("admin", &["files:/files"], None);
    world.write("shop");
    let (carts, _) = (versions(&world, "shop")[0], world.save("shop"));
    world.write("admin");
    let (files, _) = (versions(&world, "admin")[0], world.save("admin"));
    lose_host_of(&mut world, "shop");

    let mut in_one = world.fork();
    in_one.restore("shop", None, None).unwrap();
    assert_eq!(versions(&in_one, "shop"), [carts, files]);

    world.restore("admin", None, None).unwrap();
    world.write("admin");
    let written = versions(&world, "admin")[0];
    world.restore("shop", None, None).unwrap();
    assert!(written > files && versions(&world, "shop") == [carts, written]);
}

#[test]
fn the_snapshot_of_a_reader_does_not_part_the_volumes_of_their_only_writer() {
    let mut world = World::new(Lab::new(1));
    world.create("db", &["rows:/data", "log:/log"], None);
    world.create("archiver", &["log:/log:ro"], None);
    world.write("db");
    let (saved, _) = (versions(&world, "db"), world.save("db"));
    world.write("db");
    world.create("viewer", &["rows:/data:ro"], None);
    let (later, _) = (world.save("archiver"), world.save("viewer"));
    assert!(world.restore("db", None, None).unwrap().contains(later.as_str()));
    assert_eq!(versions(&world, "db"), saved);
}

#[test]
fn what_a_restore_has_replaced_comes_back_only_by_its_id() {
    let mut world = with_db(None);
    world.save("db");
    world.create("next", &["copy:/data"], None);
    let empty = world.save("next");
    world.restore("next", None, Some("db")).unwrap();
    assert!(world.restore("next", None, None).unwrap_err().contains(empty.as_str()));
    assert_eq!(versions(&world, "next"), versions(&world, "db"));
}

#[test]
fn an_empty_start_begins_a_history_that_neither_wins_nor_outlasts_the_old_one() {
    let mut world = with_db(Some(HOUR));
    let (saved, good) = (world.contents("db"), world.save("db"));
    world.remove("db");
    let mut by_hand = world.fork();
    world.create("db", &["rows:/data"], Some(HOUR));
    for _ in 0..3 {
        world.lab.pass(2 * DAY);
        world.wait(6);
    }
    assert!(world.stored.len() < 5, "nothing was pruned");
    let why = world.restore("db", None, None).unwrap_err();
    assert!(why.contains("several histories") && why.contains(good.as_str()), "{why}");
    world.restore("db", Some(&good), None).unwrap();
    assert_eq!(world.contents("db"), saved);
    world.restore("db", None, None).unwrap();
    assert_eq!(world.contents("db"), saved);

    by_hand.create("db", &["rows:/data"], None);
    by_hand.restore("db", None, None).unwrap();
    assert_eq!(by_hand.contents("db"), saved);
}

#[test]
fn another_volume_that_was_at_the_same_path_is_restored_only_by_its_id() {
    let mut world = with_db(None);
    let (saved, id) = (versions(&world, "db"), world.save("db"));
    world.lab.update(world.id("db"), |spec| spec.container.mounts = vec![mount("other:/data")]);
    world.wait(5);
    world.write("db");
    let (live, why) = (versions(&world, "db"), world.restore("db", None, None).unwrap_err());
    assert!(why.contains(id.as_str()) && versions(&world, "db") == live, "{why}");
    world.restore("db", Some(&id), None).unwrap();
    assert_eq!(versions(&world, "db"), saved);
}

#[test]
fn a_service_that_finds_the_data_of_a_removed_one_knows_of_its_snapshots() {
    let mut world = with_db(None);
    world.save("db");
    world.lab.propose(Command::RemoveService { service: world.id("db") }).unwrap();
    world.wait(2);
    world.create("db", &["rows:/data"], None);
    assert!(world.state().may_have_snapshots(&slot("db")));
}

#[test]
fn a_move_keeps_the_history() {
    let mut world = with_db(None);
    world.save("db");
    let (from, old) = (world.host_of("db").unwrap(), world.state().snapshot_volumes(&slot("db")));
    let (to, instances) =
        (NodeId(from.0 % 3 + 1), VolumeInstances::from_iter(old.keys().map(|it| (it.clone(), VolumeInstanceId(7)))));
    let lease =
        DataChange::Lease { token: 1, node: from, volumes: old.keys().cloned().collect(), renews: false, to: None };
    for change in [lease, DataChange::Move { token: 1, from, to, instances: instances.clone() }] {
        world.lab.propose(Command::ChangeData { change }).unwrap();
    }
    world.report(to, instances, []);
    assert_eq!(world.state().history_of(VolumeInstanceId(7)).id, (*old.values().next().unwrap()).into());
    assert!(world.state().unsaved_volumes(&slot("db")).is_empty());
}

#[test]
fn a_newest_snapshot_that_is_damaged_or_gone_is_not_skipped() {
    let mut world = with_db(None);
    let (older, newest) = (world.save("db"), world.save("db"));
    world.stored[1].is_damaged = true;
    let mut elsewhere = restored(&world, world.state());
    for why in [world.restore("db", None, None).unwrap_err(), elsewhere.restore("db", None, None).unwrap_err()] {
        assert!(why.contains(newest.as_str()), "{why}");
    }
    world.stored.pop();
    assert!(world.restore("db", None, None).unwrap_err().contains(newest.as_str()));
    world.create("staging", &["copy:/data"], None);
    assert!(world.restore("staging", None, Some("db")).unwrap_err().contains(newest.as_str()));
    world.restore("db", Some(&older), None).unwrap();
}

#[test]
fn production_goes_into_staging_by_the_path_and_begins_a_history_there() {
    let mut world = with_db(None);
    world.create("staging", &["copy:/data", "other:/other"], None);
    let (saved, id) = (versions(&world, "db")[0], world.save("db"));
    assert!(world.restore("staging", Some(&id), None).unwrap_err().contains("--from"));
    world.restore("staging", None, Some("db")).unwrap();
    assert_eq!(versions(&world, "staging"), [saved, 0]);
    let history =
        |name| world.state().history_of(*world.state().snapshot_volumes(&slot(name)).values().next().unwrap()).id;
    assert_ne!(history("db"), history("staging"));

    world.remove("db");
    world.write("staging");
    world.restore("staging", Some(&id), Some("db")).unwrap();
    assert_eq!(versions(&world, "staging")[0], saved);
}

#[test]
fn snapshots_without_tags_stay_with_the_data_that_had_them() {
    let mut lab = Lab::new(3);
    lab.state.level = Level(6);
    lab.describe(3, |host| host.level = Level(6));
    let mut world = World::new(lab);
    world.create("db", &["rows:/data"], None);
    world.skew = 2 * HOUR;
    world.save("db");
    world.write("db");
    let (saved, untagged) = (versions(&world, "db"), world.save("db"));
    assert!(world.stored.iter().all(|it| it.listed.tags.is_none()));
    world.lab.describe(3, |host| host.level = Level::KNOWN);
    world.wait(2);
    assert_eq!(world.state().level, Level::KNOWN);
    world.write("db");
    let mut recreated = world.fork();
    world.restore("db", None, None).unwrap();
    assert_eq!(versions(&world, "db"), saved);
    world.create("staging", &["copy:/data"], None);
    world.restore("staging", Some(&untagged), Some("db")).unwrap();
    assert_eq!(versions(&world, "staging"), saved);

    recreated.remove("db");
    recreated.create("db", &["rows:/data"], Some(HOUR));
    assert!(recreated.restore("db", None, None).unwrap_err().contains("several histories"));
}

#[test]
fn a_snapshot_without_tags_does_not_vouch_for_a_volume_that_it_lacks() {
    for every in [None, Some(DAY)] {
        let mut lab = Lab::new(2);
        lab.state.level = Level(6);
        lab.describe(2, |host| host.level = Level(6));
        let mut world = World::new(lab);
        world.create("db", &["rows:/data"], every);
        world.save("db");
        world.lab.update(world.id("db"), |spec| spec.container.mounts.push(mount("log:/log")));
        world.wait(5);
        world.lab.describe(2, |host| host.level = Level::KNOWN);
        world.wait(6);
        let name = slot("db").service;
        let checked = world.read(&name, |catalog| protection::dry_run(world.state(), &name, catalog));
        assert_eq!(checked.is_err_and(|why| why.contains("no snapshot has volume log")), every.is_none());
        assert_eq!(world.stored.last().unwrap().volumes.len(), if every.is_some() { 2 } else { 1 });
    }
}

#[test]
fn a_clock_that_is_far_ahead_expires_nothing() {
    let mut world = with_db(None);
    world.save("db");
    world.skew = 400 * DAY;
    world.save("db");
    let (name, now) = (slot("db").service, world.lab.now);
    assert!(prune::expired(world.state(), &name, &world.listing(&name), now).is_empty());
    assert_eq!(prune::expired(world.state(), &name, &world.listing(&name), now + 2 * DAY).len(), 1);
}

#[test]
fn a_restored_cluster_gets_what_was_saved_after_its_state_but_not_after_its_restore() {
    let mut old = with_db(None);
    old.save("db");
    let state = old.state().clone();
    old.write("db");
    let (last, _) = (versions(&old, "db"), old.save("db"));
    let mut new = restored(&old, &state);
    new.restore("db", None, None).unwrap();
    assert_eq!(versions(&new, "db"), last);

    old.write("db");
    let later = old.save("db");
    new.stored = old.stored.clone();
    assert!(new.restore("db", None, None).unwrap().contains(later.as_str()));
    assert_eq!(versions(&new, "db"), last);
}

#[test]
fn only_a_take_over_ends_the_snapshots_of_the_original() {
    let mut old = with_db(Some(MINUTE));
    let mut saved = Listing::default();
    let mut save = |world: &World| {
        saved.snapshots.push(Listed { tags: Some(succession::tags(world.state())), ..world.stored[0].listed.clone() });
        saved.clone()
    };
    let (place, first) = (access("/backup"), save(&old));
    let mut new = restored(&old, old.state());
    assert_eq!(
        succession::judge_setup(old.state(), &access("/spelled/otherwise"), &first, false),
        Ok(Some(Location::Same))
    );
    assert!(succession::judge_setup(new.state(), &place, &first, false).unwrap_err().contains("--take-over"));
    assert_eq!(succession::judge_setup(new.state(), &access("/drill"), &Listing::default(), false), Ok(None));
    let mut drill = new.fork();
    drill.change(SnapshotChange::SetUp { access: access("/drill"), seed: Content(vec![]), location: None });
    assert!(succession::judge_setup(drill.state(), &place, &first, false).is_err());

    let location = succession::judge_setup(new.state(), &place, &first, true).unwrap();
    new.change(SnapshotChange::SetUp { access: place.clone(), seed: Content(vec![]), location });
    let second = save(&new);
    assert!(!succession::is_taken_over(old.state(), &first) && !succession::is_taken_over(new.state(), &second));
    assert!(succession::is_taken_over(old.state(), &second));
    old.change(SnapshotChange::NoteTakeOver { begun: old.state().applied });
    let count = old.stored.len();
    old.lab.pass(3 * DAY);
    old.wait(5);
    assert_eq!((old.stored.len(), old.lab.running(old.id("db")).len()), (count, 1));
    assert!([false, true].iter().all(|asks| succession::judge_setup(old.state(), &place, &second, *asks).is_err()));
    assert_eq!(succession::judge_setup(new.state(), &place, &second, false), Ok(Some(Location::Same)));
}

#[test]
fn a_second_setup_forgets_nothing_and_fills_an_empty_repository() {
    let mut world = with_db(Some(DAY));
    let repository = RepositoryName::Service(slot("db").service);
    let check = |world: &World| world.state().snapshots.repositories[&repository].attempt(Upkeep::Check).clone();
    world.stored.clear();
    world.change(SnapshotChange::RequestCheck);
    world.wait(1);
    assert!(check(&world).error.unwrap().contains("db.1 could not be restored"));
    world.set_up();
    assert!(check(&world).error.is_some() && world.state().may_have_snapshots(&slot("db")));
    world.wait(4);
    assert!(world.stored.len() == 1 && check(&world).error.is_none());
    assert!(check(&world).begun > world.stored[0].listed.index(), "the new snapshot is not checked");
    assert_eq!(protection::gap(world.state(), &slot("db")), None);
}

#[test]
fn a_slot_lacks_room_only_if_no_other_host_has_it() {
    let world = with_db(Some(DAY));
    let own = world.host_of("db").unwrap();
    for roomy in (1..=3).map(NodeId) {
        assert_eq!(protection::lacks_room(world.state(), &slot("db"), &|node| node == roomy), roomy == own);
    }
}

fn team(world: &mut World, name: &str) -> Principal {
    let grants = [format!("deploy:{name}").parse().unwrap()].into();
    world
        .lab
        .propose(Command::ChangeUser { change: UserChange::Create { name: name.parse().unwrap(), grants } })
        .unwrap();
    Principal::User(world.state().find_user(name).unwrap().id)
}

fn ask(world: &mut World, principal: Principal, command: Command) -> Result<(), String> {
    let by = Some(Actor { principal, node: NodeId(1), origin: Origin::Host });
    let (next, at) = (LogIndex(world.state().applied.0 + 1), world.lab.now);
    world.lab.state.apply(next, &Proposal { by, at, request: None, command }).map(drop).map_err(|why| why.to_string())
}

#[test]
fn the_reader_of_a_volume_can_neither_copy_it_nor_keep_its_owner_from_restoring_it() {
    let mut world = World::new(Lab::new(1));
    let [bank, shop] = ["bank", "shop"].map(|name| team(&mut world, name));
    for (name, volume) in [("bank_db", "bank_d:/d"), ("shop_report", "bank_d:/d:ro"), ("shop_copy", "shop_d:/d")] {
        world.create(name, &[volume], None);
    }
    let restore = |world: &mut World, by, name: &str, from| {
        let plan = Some(world.choose(by, name, None, from)?.plan);
        ask(world, by, SnapshotChange::RequestRestore { slot: slot(name), snapshot: None, to: None, plan }.into())
    };
    world.save("shop_report");
    assert!(restore(&mut world, shop, "shop_copy", Some("shop_report")).unwrap_err().contains("use:bank"));
    world.save("bank_db");
    restore(&mut world.fork(), bank, "bank_db", None).unwrap();
    world.lab.propose(Command::RemoveService { service: world.id("shop_report") }).unwrap();
    world.wait(2);
    restore(&mut world, bank, "bank_db", None).unwrap();
    world.wait(8);
    ask(&mut world, bank, SnapshotChange::Undo { slot: slot("bank_db") }.into()).unwrap();
}

#[test]
fn a_snapshot_belongs_to_the_stack_that_had_its_service() {
    let mut world = World::new(Lab::new(2));
    let [eu, shop] = ["shop_eu", "shop"].map(|name| team(&mut world, name));
    let deploy = |world: &mut World, stack: &str, volume: &str| {
        let mut spec = spec("shop_eu_db", 1);
        spec.container.mounts.push(mount(&format!("{volume}:/data")));
        let services = vec![StackService { spec, networks: vec![], after: vec![], fixed: Default::default() }];
        let spec = Box::new(StackSpec { services, ..StackSpec::default() });
        world
            .lab
            .propose(Command::DeployStack {
                name: stack.parse().unwrap(),
                spec,
                prune: false,
                unnamed: Default::default(),
                commit: None,
            })
            .unwrap();
        world.wait(4);
    };
    deploy(&mut world, "shop_eu", "shop_eu_rows");
    let id = world.save("shop_eu_db");
    world.remove("shop_eu_db");
    world.lab.propose(Command::RemoveStack { name: "shop_eu".parse().unwrap() }).unwrap();
    let mut own = world.fork();
    deploy(&mut own, "shop_eu", "shop_eu_rows");
    assert!(own.choose(eu, "shop_eu_db", None, None).is_ok());

    deploy(&mut world, "shop", "shop_rows");
    for (snapshot, from) in [(None, None), (Some(&id), None), (None, Some("shop_eu_db"))] {
        assert!(world.choose(shop, "shop_eu_db", snapshot, from).unwrap_err().contains("has no snapshot"));
    }
    // The log judges the owner again, whoever has made the plan.
    let plan = Some(world.choose(Principal::Root, "shop_eu_db", Some(&id), None).unwrap().plan);
    let command = SnapshotChange::RequestRestore { slot: slot("shop_eu_db"), snapshot: None, to: None, plan }.into();
    let why = ask(&mut world, shop, command).unwrap_err();
    assert!(why.contains("a snapshot of other data"), "{why}");
}

#[test]
fn a_renamed_service_finds_the_snapshots_of_its_earlier_name() {
    let mut world = World::new(Lab::new(2));
    let deploy = |world: &mut World, name: &str| {
        let mut spec = spec(name, 1);
        spec.container.mounts.push(mount("shop_rows:/data"));
        let services = vec![StackService { spec, networks: vec![], after: vec![], fixed: Default::default() }];
        let spec = Box::new(StackSpec { services, ..StackSpec::default() });
        world
            .lab
            .propose(Command::DeployStack {
                commit: None,
                name: "shop".parse().unwrap(),
                spec,
                prune: true,
                unnamed: None,
            })
            .unwrap();
        world.wait(6);
    };
    deploy(&mut world, "shop_db");
    world.write("shop_db");
    let (saved, _) = (world.contents("shop_db"), world.save("shop_db"));
    deploy(&mut world, "shop_postgres");
    world.write("shop_postgres");
    assert_ne!(world.contents("shop_postgres"), saved);
    world.restore("shop_postgres", None, None).unwrap();
    assert_eq!(world.contents("shop_postgres"), saved);
}

#[test]
fn a_restore_does_not_silently_put_files_where_the_task_does_not_look() {
    for (source, target, is_source_removed, expected) in [
        ("shop_dir-data", "test_copy-data/content", false, Err("mount a named volume")),
        ("shop_dir-data", "test_copy-data/content", true, Err("mount a named volume")),
        ("shop_copy-data/content", "test_dir-data", false, Err("x-shoal-send: all")),
        ("shop_copy-data/content", "test_dir-data", true, Err("x-shoal-send: all")),
        ("shop_dir-data/db", "test_dir-data-db", false, Err("in its directory db")),
        ("shop_copy-data/content", "rescued", true, Ok(true)),
        ("shop_rows/a", "test_rows/b", false, Ok(true)),
        ("shop_dir-data", "test_rows", false, Ok(false)),
        ("shop_dir-data/db", "test_dir-data/db", true, Ok(false)),
        ("shop_copy-data/content", "test_copy-data/content", false, Ok(false)),
        ("shop_copy-data/content/db", "test_copy-data/content/db", true, Ok(false)),
    ] {
        let mut world = World::new(Lab::new(1));
        world.create("db", &[&format!("{source}:/data")], None);
        world.save("db");
        if is_source_removed {
            world.remove("db");
        }
        world.create("staging", &[&format!("{target}:/data")], None);
        let said = world.choose(Principal::Root, "staging", None, Some("db")).map(|it| it.notes.concat());
        let is_right = match (&said, expected) {
            (Ok(notes), Ok(warns)) => notes.contains("will not find them") == warns,
            (Err(why), Err(remedy)) => why.contains(remedy),
            _ => false,
        };
        assert!(is_right, "{source} into {target}: {said:?}");
    }
}
