//! No deploy gives data a second writer, unless the file says so.

use shoal_common::{
    directory::DataKind,
    inventory::Inventory,
    label::STACK,
    service::{Backing, Mode, Mount, RestartCondition, ServiceSpec},
    setting::{GIVES_UP, SHARES},
    task::TaskState,
    unnamed::Holds,
    writable::{MountKind, WritableMount},
};
use shoal_control::Intent;
use shoal_state::Command;

use crate::{
    data::{bind, mount},
    lab::{Lab, spec},
    stacks::{change, change_with, deploy, has, id, on, up},
};

/// Two hosts that have a directory, a share and a file.
fn lab() -> Lab {
    let mut lab = Lab::new(2);
    let paths = [("/srv/pg", DataKind::Local), ("/srv/pg/", DataKind::Local), ("/nas", DataKind::Shared)];
    for (path, kind) in paths.into_iter().chain([("/etc/localtime", DataKind::None)]) {
        (1..=2).for_each(|node| lab.has_path(node, path, Some(kind)));
    }
    lab
}

pub(crate) fn writer(name: &str, image: &str, mount: Mount) -> ServiceSpec {
    let mut spec = spec(name, 1);
    (spec.container.image, spec.container.mounts) = (image.to_owned(), vec![mount]);
    spec.container.args = vec![name.to_owned()];
    spec
}

/// A volume that the file defines with this `name`.
pub(crate) fn own(name: &str) -> Mount {
    let mut mount = mount(name);
    mount.volume.labels.insert(STACK.to_owned(), "any".to_owned());
    mount
}

pub(crate) fn staging(service: &ServiceSpec) -> Command {
    let mut command = deploy(&[service], true);
    let Command::DeployStack { name, .. } = &mut command else { unreachable!() };
    *name = "staging".parse().unwrap();
    command
}

#[test]
fn a_rename_needs_a_prune_whatever_else_changes_and_whenever_the_old_service_has_left() {
    for (mount, has_left_earlier) in [(own("rows"), false), (own("rows"), true), (bind("/srv/pg", None), false)] {
        let (mut lab, new) = (lab(), writer("shop_pg", "postgis", mount.clone()));
        up(&mut lab, &[&writer("shop_db", "postgres", mount)]);
        if has_left_earlier {
            change(&mut lab, deploy(&[&spec("shop_web", 1)], false)).unwrap();
        }
        has(&change(&mut lab, deploy(&[&new], false)).unwrap_err(), "deploy with --prune");
        has(&up(&mut lab, &[&new]), "shop_pg replaces shop_db");
    }
}

#[test]
fn a_part_of_a_file_starts_no_second_writer_either() {
    for is_for_one_off in [false, true] {
        let (mut lab, new) = (lab(), writer("shop_pg", "postgres", own("rows")));
        up(&mut lab, &[&writer("shop_db", "postgres", own("rows"))]);
        let mut command = deploy(&[&new], false);
        let Command::DeployStack { name, spec, .. } = &mut command else { unreachable!() };
        (spec.is_partial, spec.is_for_one_off) = (true, is_for_one_off);
        let mut intent = Intent { part: Some((name.clone(), [new.name].into())), ..Intent::default() };
        has(&change_with(&mut lab, command.clone(), &intent).unwrap_err(), "beside shop_db");
        intent.omitted.insert("shop_db".to_owned());
        assert_eq!(change_with(&mut lab, command, &intent).unwrap(), "");
    }
}

#[test]
fn a_prune_does_not_help_where_the_old_service_would_run_on() {
    let (db, pg) = (writer("shop_db", "postgres", own("rows")), writer("shop_pg", "postgres", own("rows")));
    for before in [vec![db.clone(), spec("shop_pg", 1)], vec![ServiceSpec { mode: Mode::Global, ..db }]] {
        let mut lab = Lab::new(1);
        up(&mut lab, &Vec::from_iter(&before));
        has(&change(&mut lab, deploy(&[&pg], true)).unwrap_err(), "service, run 'shoal service rm shop_db' first");
        lab.propose(Command::RemoveService { service: id(&lab, "shop_db") }).unwrap();
        up(&mut lab, &[&pg]);
    }
}

#[test]
fn what_has_ended_or_shares_no_data_or_shares_already_is_no_obstacle() {
    let web = |mount| writer("shop_web", "app", mount);
    let mut lab = self::lab();
    let mut migration = writer("shop_migrate", "app", own("rows"));
    migration.restart.condition = RestartCondition::None;
    let stopped = ServiceSpec { mode: Mode::Replicated { replicas: 0 }, ..writer("shop_old", "app", own("rows")) };
    up(&mut lab, &[&migration, &stopped, &writer("shop_clock", "app", bind("/etc/localtime", None))]);
    lab.report(lab.in_slot(id(&lab, "shop_migrate"), 1).id, TaskState::Complete);
    lab.settle_in_time();
    let mut both = web(own("rows"));
    both.container.mounts.push(bind("/etc/localtime", None));
    change(&mut lab, deploy(&[&both], false)).unwrap();

    let (mut lab, worker) = (self::lab(), writer("shop_worker", "app", own("rows")));
    up(&mut lab, &[&web(own("rows")), &worker]);
    for file in [web(own("rows")), worker] {
        assert_eq!(change(&mut lab, deploy(&[&file], false)).unwrap(), "");
    }
}

#[test]
fn a_counterpart_in_another_stack_gets_the_same_files_only_if_its_file_says_so() {
    let backed = |name| {
        let mut mount = own(name);
        mount.volume.backing = Some(Backing { kind: "none".into(), device: "/srv/pg".into(), options: "bind".into() });
        mount
    };
    let (dir, same) = (|path| bind(path, None), |mount| writer("staging_db", "postgres:17", mount));
    let mut labelled = same(dir("/srv/pg"));
    SHARES.add(&mut labelled.labels, "/srv/pg");
    for (had, new, refusal) in [
        (own("rows"), same(own("rows")), "'external: true'"),
        (own("rows"), writer("staging_db", "postgis", own("rows")), "beside shop_db of the stack shop"),
        (own("rows"), writer("staging_pg", "docker.io/library/postgres", own("rows")), "volume rows"),
        (dir("/srv/pg"), same(dir("/srv/pg/")), "x-shoal-data: local"),
        (backed("shop_rows"), same(backed("staging_rows")), "name and device"),
        (dir("/nas"), on(2, same(dir("/nas"))), "x-shoal-shares=/nas"),
        (own("rows"), same(mount("rows")), ""),
        (own("rows"), on(2, same(own("rows"))), ""),
        (own("rows"), same(Mount { read_only: true, ..own("rows") }), ""),
        (dir("/srv/pg"), same(bind("/srv/pg", Some(DataKind::Local))), ""),
        (dir("/srv/pg"), labelled, ""),
        (dir("/srv/pg"), writer("staging_player", "player", dir("/srv/pg")), ""),
        (dir("/etc/localtime"), same(dir("/etc/localtime")), ""),
    ] {
        let mut lab = lab();
        up(&mut lab, &[&on(1, writer("shop_db", "postgres:16", had))]);
        let why = change(&mut lab, staging(&new)).err().unwrap_or_default();
        assert!(why.contains(refusal) && why.is_empty() == refusal.is_empty(), "{:?}: {why}", new.container.mounts);
    }
}

#[test]
fn stacks_that_share_a_volume_already_keep_deploying() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&writer("shop_web", "app", own("files"))]);
    lab.propose(staging(&writer("staging_web", "app", own("files")))).unwrap();
    lab.settle_in_time();
    up(&mut lab, &[&writer("shop_web", "app:2", own("files"))]);
    up(&mut lab, &[&writer("shop_site", "app:2", own("files"))]);
    lab.propose(Command::RemoveStack { name: "staging".parse().unwrap() }).unwrap();
    lab.settle_in_time();
    change(&mut lab, staging(&writer("staging_web", "app:2", own("files")))).unwrap();
}

/// A lab whose `shop_db` has this in its directory.
fn with_database(holds: Holds) -> Lab {
    let mut lab = lab();
    up(&mut lab, &[&writer("shop_db", "postgres", bind("/srv/pg", None))]);
    let task = lab.in_slot(id(&lab, "shop_db"), 1).clone();
    let (at, source) = ("/data".parse().unwrap(), Some("/srv/pg".to_owned()));
    let mount =
        WritableMount { at, behind: MountKind::Directory, volume: None, source, disk: None, holds: Some(holds) };
    lab.has(task.node.unwrap(), Inventory { mounts: [(task.id, vec![mount])].into(), ..Inventory::default() });
    lab
}

#[test]
fn no_word_lets_a_counterpart_start_on_a_database_that_needs_one_writer() {
    let dir = || bind("/srv/pg", Some(DataKind::Local));
    for (holds, new, is_accepted) in [
        (Holds::Database, writer("staging_db", "postgis", dir()), false),
        (Holds::Database, writer("staging_db", "postgis", bind("/srv/pg", Some(DataKind::None))), false),
        (Holds::Database, writer("staging_db", "postgres", Mount { read_only: true, ..dir() }), true),
        (Holds::Database, writer("staging_backup", "restic", dir()), true),
        (Holds::Sqlite, writer("staging_db", "postgres", dir()), true),
    ] {
        let said = change(&mut with_database(holds), staging(&new));
        assert_eq!(
            said.as_ref().err().map(|why| why.contains("runs a database")),
            (!is_accepted).then_some(true),
            "{said:?}"
        );
    }
}

#[test]
fn a_rename_without_a_file_waits_for_the_end_of_the_old_database() {
    let (mut lab, mut pg) = (with_database(Holds::Database), writer("shop_pg", "postgis", bind("/srv/pg", None)));
    pg.labels.insert(STACK.to_owned(), "shop".to_owned());
    let create = |spec: &ServiceSpec| Command::CreateService { spec: Box::new(spec.clone()) };
    has(&change(&mut lab, create(&pg)).unwrap_err(), "'shoal service rm shop_db'");
    lab.propose(Command::RemoveService { service: id(&lab, "shop_db") }).unwrap();
    change(&mut lab, create(&pg)).unwrap();
    lab.lead_on();
    assert_eq!(lab.in_slot(id(&lab, "shop_pg"), 1).node, None);
    lab.settle_in_time();
    assert_eq!(lab.running(id(&lab, "shop_pg")).len(), 1);

    up(&mut with_database(Holds::Database), &[&pg]);
    SHARES.add(&mut pg.labels, "/srv/pg");
    change(&mut with_database(Holds::Database), create(&pg)).unwrap();
}

#[test]
fn after_a_down_only_the_data_that_a_service_has_had_last_counts() {
    let db = |volume| writer("shop_db", "postgres", own(volume));
    let (mut lab, mut moved) = (Lab::new(1), db("new"));
    GIVES_UP.add(&mut moved.labels, "old");
    up(&mut lab, &[&db("old")]);
    up(&mut lab, &[&moved]);
    lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    lab.settle_in_time();
    has(&change(&mut lab, deploy(&[&db("old")], false)).unwrap_err(), "'x-shoal-gives-up: [new]'");
    let mut with_share = db("new");
    with_share.container.mounts.push(own("another"));
    change(&mut lab, deploy(&[&with_share], false)).unwrap();
}

#[test]
fn a_service_that_is_renamed_with_its_volume_does_not_start_empty() {
    let at_data = |volume| Mount { target: "/data".to_owned(), ..own(volume) };
    for prune in [false, true] {
        let (mut lab, mut pg) = (lab(), writer("shop_pg", "postgres:17", at_data("shop_pgdata")));
        up(&mut lab, &[&writer("shop_db", "postgres:16", at_data("shop_rows"))]);
        has(&change(&mut lab, deploy(&[&pg], prune)).unwrap_err(), "'x-shoal-gives-up: [shop_rows]'");
        GIVES_UP.add(&mut pg.labels, "rows");
        change(&mut lab, deploy(&[&pg], prune)).unwrap();
    }
    for (holds, image, is_accepted) in
        [(Holds::Database, "postgres", false), (Holds::Database, "mysql", true), (Holds::Files, "postgres", true)]
    {
        let said = change(&mut with_database(holds), deploy(&[&writer("shop_pg", image, own("elsewhere"))], true));
        assert_eq!(said.is_ok(), is_accepted, "{said:?}");
    }
}

pub(crate) fn scale(lab: &mut Lab, name: &str, replicas: u32) -> Result<String, String> {
    let present = lab.service(id(lab, name));
    let spec = Box::new(ServiceSpec { mode: Mode::Replicated { replicas }, ..present.spec.clone() });
    let command = Command::UpdateService { service: present.id, version: present.version, spec, rollback: false };
    let said = change(lab, command);
    lab.settle_in_time();
    said
}

#[test]
fn a_left_over_service_does_not_start_beside_its_successor_but_those_of_one_file_do() {
    let (mut lab, db) = (lab(), writer("shop_db", "postgres", own("rows")));
    let mut pg = ServiceSpec { name: "shop_pg".parse().unwrap(), ..db.clone() };
    up(&mut lab, &[&db]);
    scale(&mut lab, "shop_db", 0).unwrap();
    change(&mut lab, deploy(&[&pg], false)).unwrap();
    has(&scale(&mut lab, "shop_db", 1).unwrap_err(), "'shoal service rm shop_db'");
    SHARES.add(&mut pg.labels, "rows");
    change(&mut lab, deploy(&[&pg], false)).unwrap();
    scale(&mut lab, "shop_db", 1).unwrap();

    let (db, mut other) = (writer("shop_db", "postgres", bind("/srv/pg", None)), spec("shop_other", 0));
    other.container.mounts.clone_from(&db.container.mounts);
    let mut lab = with_database(Holds::Database);
    up(&mut lab, &[&db, &other]);
    scale(&mut lab, "shop_other", 1).unwrap();
    scale(&mut lab, "shop_other", 0).unwrap();
    change(&mut lab, deploy(&[&db], false)).unwrap();
    has(&scale(&mut lab, "shop_other", 1).unwrap_err(), "where shop_db runs a database");
}
