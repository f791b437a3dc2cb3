//! No change takes data from a slot, unless the user has given it up.

use shoal_common::{
    directory::DataKind,
    node::Liveness,
    service::{Mount, MountSource, ServiceSpec, UpdateState},
    setting::GIVES_UP,
    task::TaskState,
};
use shoal_control::{Intent, Rollback, on_mount_points};
use shoal_state::Command;

use crate::{
    data::{bind, mount},
    lab::{Lab, spec},
    stacks::{change, change_with, deploy, has, hosts, id, on, rollback, service, up},
};

fn volume(name: &str) -> Mount {
    Mount { target: "/data".to_owned(), ..mount(name) }
}

fn db(name: &str) -> ServiceSpec {
    service("shop_db", 1, vec![volume(name)])
}

fn giving_up(names: &str, mut spec: ServiceSpec) -> ServiceSpec {
    GIVES_UP.add(&mut spec.labels, names);
    spec
}

fn update(lab: &Lab, spec: ServiceSpec, rollback: bool) -> Command {
    let old = lab.service(id(lab, "shop_db"));
    Command::UpdateService { service: old.id, version: old.version, spec: Box::new(spec), rollback }
}

fn remove_stack(lab: &mut Lab) {
    change(lab, Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    lab.settle_in_time();
}

/// A lab in which `shop_db` has run with this mount.
fn with(mount: Mount) -> Lab {
    let mut lab = Lab::new(1);
    ["/srv/a", "/srv/a/", "/srv/b"].into_iter().for_each(|path| lab.has_path(1, path, Some(DataKind::Local)));
    up(&mut lab, &[&service("shop_db", 1, vec![mount])]);
    lab
}

#[test]
fn a_loss_is_refused_by_every_command_until_the_label_of_the_refusal_is_pasted() {
    let inside = |subpath: &str| {
        let mut mount = volume("rows");
        subpath.clone_into(&mut mount.volume.subpath);
        mount
    };
    for (had, gets, name) in [
        (volume("v15"), Some(volume("v16")), "v15"),
        (volume("v15"), None, "v15"),
        (volume("v15"), Some(Mount::new(MountSource::Tmpfs, "/data")), "v15"),
        (bind("/srv/a", None), Some(bind("/srv/b", None)), "/srv/a"),
        (inside("a"), Some(inside("b")), "rows/a"),
    ] {
        for way in ["deploy", "prune", "update", "return"] {
            let (mut lab, next) = (with(had.clone()), service("shop_db", 1, Vec::from_iter(gets.clone())));
            match way {
                // A claim does not record a subpath.
                "return" if name == "rows/a" => continue,
                "return" => remove_stack(&mut lab),
                _ => {}
            }
            let mut send = |spec: ServiceSpec| {
                let command =
                    if way == "update" { update(&lab, spec, false) } else { deploy(&[&spec], way == "prune") };
                change(&mut lab, command)
            };
            let why = send(next.clone()).unwrap_err();
            has(&why, &format!("'x-shoal-gives-up: [{name}]'"));
            assert!(send(giving_up("other, /data", next.clone())).is_err(), "{way} {name}");
            let (_, pasted) = why.split_once("x-shoal-gives-up=").unwrap();
            has(&send(giving_up(pasted, next)).unwrap(), name);
        }
    }
}

#[test]
fn what_loses_no_written_data_needs_no_word() {
    let read = |mount| Mount { read_only: true, ..mount };
    for (had, gets) in [
        (volume("rows"), vec![volume("rows"), mount("more")]),
        (volume("rows"), vec![mount("rows")]),
        (read(volume("v1")), vec![read(volume("v2"))]),
        (bind("/srv/a", None), vec![read(bind("/srv/a", None))]),
        (bind("/srv/a", None), vec![bind("/srv/a/", None)]),
    ] {
        let mut lab = with(had);
        change(&mut lab, deploy(&[&service("shop_db", 1, gets)], true)).unwrap();
    }
    // What was given up once stays so, also without the line and after the stack was removed.
    let mut lab = with(volume("shop_v15"));
    up(&mut lab, &[&giving_up("v15", db("shop_v16"))]);
    assert_eq!(up(&mut lab, &[&db("shop_v16")]), "");
    remove_stack(&mut lab);
    assert_eq!(up(&mut lab, &[&db("shop_v16")]), "");
}

#[test]
fn a_request_gives_up_only_the_mount_or_the_copy_that_it_names() {
    let unmounted = |path: &str| Intent { unmounted: [path.to_owned()].into(), ..Intent::default() };
    let unwritten = |name: &str| Intent { unwritten_copies: [name.to_owned()].into(), ..Intent::default() };
    for (intent, is_accepted) in
        [(unmounted("/data"), true), (unmounted("/d"), false), (unwritten("v15"), true), (unwritten("v16"), false)]
    {
        let mut lab = with(volume("v15"));
        let command = update(&lab, db("v16"), false);
        assert_eq!(change_with(&mut lab, command, &intent).is_ok(), is_accepted, "{intent:?}");
    }
}

#[test]
fn a_rename_takes_no_second_volume_from_the_slot() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&service("shop_db", 1, vec![mount("rows"), mount("log")])]);
    let renamed = service("shop_pg", 1, vec![mount("rows")]);
    has(&change(&mut lab, deploy(&[&renamed], true)).unwrap_err(), "x-shoal-gives-up: [log]");
    up(&mut lab, &[&giving_up("log", renamed)]);
}

#[test]
fn only_a_manual_rollback_across_a_volume_that_has_served_is_refused() {
    let back = |rollback| Intent { rollback: Some(rollback), ..Intent::default() };
    let mut lab = with(volume("v15"));
    up(&mut lab, &[&giving_up("v16", db("v15"))]);
    up(&mut lab, &[&giving_up("v15", db("v16"))]);
    assert_eq!(lab.update_status(id(&lab, "shop_db")).0, UpdateState::Completed);
    has(&change(&mut lab, rollback()).unwrap_err(), "deploy the earlier file with 'x-shoal-gives-up: [v16]'");
    let (command, before) = (update(&lab, db("v15"), true), lab.state.clone());
    has(
        &change_with(&mut lab, command.clone(), &back(Rollback::Manual)).unwrap_err(),
        "--label-add x-shoal-gives-up=v16 shop_db",
    );
    change_with(&mut lab, command, &back(Rollback::Automatic)).unwrap();
    lab.state = before;
    lab.update(id(&lab, "shop_db"), |spec| GIVES_UP.add(&mut spec.labels, "v16"));
    has(&change(&mut lab, rollback()).unwrap(), "gets v15 at /data, as it has left that earlier");

    let mut lab = with(volume("v15"));
    let mut failing = giving_up("v15", db("v16"));
    failing.update.monitor = std::time::Duration::from_secs(60);
    change(&mut lab, deploy(&[&failing], true)).unwrap();
    lab.settle();
    lab.report(lab.in_slot(id(&lab, "shop_db"), 1).id, TaskState::Failed);
    lab.settle();
    has(&change(&mut lab, rollback()).unwrap(), "that stays in volume v16");
}

#[test]
fn a_new_slot_avoids_the_empty_mount_point_of_a_share() {
    let writer = |data| {
        let mut spec = spec("shop_app", 1);
        spec.container.mounts = vec![bind("/srv/share", data)];
        spec.container.mounts[0].bind.create_source = true;
        spec
    };
    for (spec, is_share_down, expected, warns) in [
        (writer(None), false, vec![2], false),
        (writer(None), true, vec![], false),
        (on(1, writer(None)), false, vec![1], true),
        (on(1, writer(Some(DataKind::Local))), false, vec![1], false),
    ] {
        let mut lab = Lab::new(2);
        change(&mut lab, deploy(&[&spec], false)).unwrap();
        lab.has_path(1, "/srv/share", Some(DataKind::Local));
        lab.settle();
        lab.has_path(2, "/srv/share", Some(DataKind::Shared));
        if is_share_down {
            lab.liveness(2, Liveness::Down);
        }
        lab.settle();
        assert_eq!(Vec::from_iter(hosts(&lab, "shop_app").into_iter().filter(|node| *node != 0)), expected);
        assert_eq!(on_mount_points(lab.service(id(&lab, "shop_app")), &lab.state).len(), usize::from(warns));
    }
}
