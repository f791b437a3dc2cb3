//! No service gets other data than it had last without a warning.

use shoal_common::{
    directory::DataKind,
    node::Liveness,
    service::{Mount, ServiceSpec},
};
use shoal_control::on_mount_points;
use shoal_state::Command;

use crate::{
    data::{bind, mount},
    lab::{Lab, spec},
    stacks::{change, deploy, has, hosts, id, on, rollback, service, up},
};

fn db(volume: &str) -> ServiceSpec {
    service("shop_db", 1, vec![Mount { target: "/data".to_owned(), ..mount(volume) }])
}

#[test]
fn a_deploy_and_its_rollback_name_both_volumes() {
    let mut lab = Lab::new(1);
    assert_eq!([up(&mut lab, &[&db("v15")]), up(&mut lab, &[&db("v15")])], ["", ""]);
    has(&up(&mut lab, &[&db("v16")]), "gets v16 at /data, and not its last data; that stays in volume v15");
    let said = change(&mut lab, rollback()).unwrap();
    has(&said, "gets v15 at /data, as it has left that earlier, and not its last data; that stays in volume v16");
}

#[test]
fn a_stack_that_returns_with_another_volume_names_the_old_one() {
    let mut lab = Lab::new(1);
    for (volume, expected) in
        [("dir-data", ""), ("dir-data", ""), ("dir-up-data", "stays in volume dir-data"), ("dir-up-data", "")]
    {
        let said = up(&mut lab, &[&db(volume)]);
        assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{volume}: {said}");
        change(&mut lab, Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
        lab.settle_in_time();
    }
}

#[test]
fn a_writer_on_the_volume_of_another_stack_names_that_stack() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&db("rows")]);
    let mut staging = deploy(&[&ServiceSpec { name: "staging_db".parse().unwrap(), ..db("rows") }], false);
    if let Command::DeployStack { name, .. } = &mut staging {
        *name = "staging".parse().unwrap();
    }
    has(&change(&mut lab, staging).unwrap(), "staging_db writes to volume rows, as the stack shop does");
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
