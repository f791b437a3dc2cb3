//! A database that a host has found is not left, hidden or joined by a second server, unless the file says so.

use shoal_common::{
    data::VolumeInstanceId,
    directory::DataKind,
    inventory::Inventory,
    label::STACK,
    service::{Mount, ServiceSpec},
    setting::{GIVES_UP, ONE_HOST, SHARES},
    unnamed::{Holds, TaskPath},
    writable::{MountKind, WritableMount},
};
use shoal_state::Command;

use crate::{
    data::{bind, mount},
    lab::Lab,
    second_writers::{own, scale, staging, writer},
    stacks::{change, deploy, has, id, up},
};

fn at(volume: &str, target: &str) -> Mount {
    Mount { target: target.to_owned(), ..own(volume) }
}

fn service(name: &str, image: &str, mounts: Vec<Mount>) -> ServiceSpec {
    let mut spec = writer(name, image, own("none"));
    spec.container.mounts = mounts;
    spec.labels.insert(STACK.to_owned(), "shop".to_owned());
    spec
}

fn db() -> ServiceSpec {
    service("shop_db", "postgres", vec![at("rows", "/db/data")])
}

/// The host finds this at `/db/data` in the service's first task.
fn finds(lab: &mut Lab, name: &str, holds: Holds) {
    let task = lab.in_slot(id(lab, name), 1).clone();
    let (node, at): (_, TaskPath) = (task.node.unwrap(), "/db/data".parse().unwrap());
    let (behind, volume, source) = match task.asked_at(&at) {
        None => (MountKind::Unnamed, Some(at.volume(&task.slot_name())), None),
        Some(it) => match it.host_source() {
            Some(path) => (MountKind::Directory, None, Some(path.to_owned())),
            None => (MountKind::Volume, it.kept_source().map(|name| name.parse().unwrap()), None),
        },
    };
    let volumes = volume.iter().map(|name| (name.clone(), None)).collect();
    let known = lab.state.instances.get(&node);
    let instances = volume
        .iter()
        .map(|name| (name.clone(), known.and_then(|it| it.get(name)).copied().unwrap_or(VolumeInstanceId(1))))
        .collect();
    let mounts = [(task.id, vec![WritableMount { at, behind, volume, source, disk: None, holds: Some(holds) }])].into();
    lab.has(node, Inventory { volumes, instances, mounts, ..Inventory::default() });
}

fn running(spec: &ServiceSpec, holds: Holds) -> Lab {
    let mut lab = Lab::new(1);
    ["/srv", "/srv/data"].into_iter().for_each(|path| lab.has_path(1, path, Some(DataKind::Local)));
    up(&mut lab, &[spec]);
    finds(&mut lab, "shop_db", holds);
    lab
}

fn down(lab: &mut Lab) {
    lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    lab.settle_in_time();
}

fn create(spec: &ServiceSpec) -> Command {
    Command::CreateService { spec: Box::new(spec.clone()) }
}

/// Gives the service the line that the refusal prints.
fn paste(why: &str, spec: &mut ServiceSpec) {
    let (_, rest) = why.split_once("'x-shoal-gives-up: [").unwrap();
    GIVES_UP.add(&mut spec.labels, rest.split_once(']').unwrap().0);
}

#[test]
fn a_database_is_neither_moved_nor_covered_without_a_line() {
    for mounts in [vec![at("rows", "/db")], vec![at("rows", "/db/data"), at("other", "/db/data/base")]] {
        for is_down in [false, true] {
            let (mut lab, mut next) = (running(&db(), Holds::Database), service("shop_db", "postgres", mounts.clone()));
            if is_down {
                down(&mut lab);
            }
            paste(&change(&mut lab, deploy(&[&next], true)).unwrap_err(), &mut next);
            change(&mut lab, deploy(&[&next], true)).unwrap();
        }
        for holds in [Holds::Files, Holds::Dump, Holds::Sqlite] {
            up(&mut running(&db(), holds), &[&service("shop_db", "postgres:2", mounts.clone())]);
        }
    }
}

#[test]
fn a_new_service_does_not_start_empty_in_the_place_of_a_database() {
    let (unnamed, renamed) = (service("shop_db", "postgres", vec![]), vec![at("pgrows", "/db/data")]);
    for (old, image, mounts, way) in [
        (&unnamed, "postgis", vec![], "prune"),
        (&unnamed, "postgres", vec![], "docker"),
        (&unnamed, "postgres", vec![], "down"),
        (&db(), "postgis", renamed.clone(), "prune"),
        (&db(), "postgis", renamed, "down"),
    ] {
        let (mut lab, mut new) = (running(old, Holds::Database), service("shop_pg", image, mounts));
        new.container.args.clone_from(&old.container.args);
        match way {
            "docker" => _ = lab.propose(Command::RemoveService { service: id(&lab, "shop_db") }).unwrap(),
            "down" => down(&mut lab),
            _ => {}
        }
        let command = |new: &ServiceSpec| if way == "docker" { create(new) } else { deploy(&[new], true) };
        paste(&change(&mut lab, command(&new)).unwrap_err(), &mut new);
        change(&mut lab, command(&new)).unwrap();
    }
    let mut lab = running(&db(), Holds::Database);
    down(&mut lab);
    up(&mut lab, &[&service("shop_web", "app", vec![]), &service("shop_pg", "postgres", db().container.mounts)]);
}

#[test]
fn the_refusal_of_a_named_volume_says_how_to_keep_the_unnamed_one() {
    let mut lab = running(&service("shop_db", "postgres", vec![]), Holds::Database);
    let why = change(&mut lab, deploy(&[&db()], true)).unwrap_err();
    let (volume, _) = why.split_once("external: true, name: ").unwrap().1.split_once('}').unwrap();
    let kept = Mount { target: "/db/data".to_owned(), ..mount(volume) };
    change(&mut lab, deploy(&[&service("shop_db", "postgres", vec![kept])], true)).unwrap();
}

#[test]
fn no_second_replica_starts_on_a_database() {
    let mut tied = db();
    ONE_HOST.turn_on(&mut tied.labels);
    has(&scale(&mut running(&tied, Holds::Database), "shop_db", 2).unwrap_err(), "x-shoal-shares=rows");
    scale(&mut running(&tied, Holds::Sqlite), "shop_db", 2).unwrap();
    SHARES.add(&mut tied.labels, "rows");
    scale(&mut running(&tied, Holds::Database), "shop_db", 2).unwrap();
}

#[test]
fn another_stack_takes_a_resting_database_only_as_an_external_volume() {
    for is_down in [false, true] {
        let mut lab = running(&db(), Holds::Database);
        match is_down {
            true => down(&mut lab),
            false => _ = scale(&mut lab, "shop_db", 0).unwrap(),
        }
        let why = change(&mut lab, staging(&writer("staging_db", "postgres", own("rows")))).unwrap_err();
        assert!(why.contains("'external: true'") && !why.contains("shop_db"), "{why}");
        change(&mut lab, staging(&writer("staging_db", "postgres", mount("rows")))).unwrap();
    }
}

#[test]
fn another_stack_does_not_reach_a_database_through_the_directory_above_it() {
    let inner = Mount { target: "/db/data".to_owned(), ..bind("/srv/data", None) };
    let mut lab = running(&service("shop_db", "postgres", vec![inner]), Holds::Database);
    let mut other = writer("staging_db", "postgres", bind("/srv", None));
    has(&change(&mut lab, staging(&other)).unwrap_err(), "x-shoal-shares=/srv");
    SHARES.add(&mut other.labels, "/srv");
    change(&mut lab, staging(&other)).unwrap();
}

#[test]
fn a_database_starts_again_beside_its_backup() {
    let (mut lab, backup) = (Lab::new(1), service("shop_backup", "restic", db().container.mounts));
    for spec in [&db(), &backup] {
        change(&mut lab, create(spec)).unwrap();
    }
    lab.settle_in_time();
    ["shop_db", "shop_backup"].into_iter().for_each(|name| finds(&mut lab, name, Holds::Database));
    scale(&mut lab, "shop_db", 0).unwrap();
    scale(&mut lab, "shop_db", 1).unwrap();

    finds(&mut lab, "shop_db", Holds::Database);
    for name in ["shop_db", "shop_backup"] {
        lab.propose(Command::RemoveService { service: id(&lab, name) }).unwrap();
    }
    up(&mut lab, &[&db(), &backup]);
    assert_eq!(lab.running(id(&lab, "shop_db")).len(), 1);
}
