//! A volume without a name stays with its member, whichever member gives a group its name.

use shoal_common::{
    container::RestartMode,
    data::VolumeInstanceId,
    inventory::Inventory,
    label,
    service::{Member, Mode, Mount, ServiceSpec, Sidecar, VolumeName},
    setting::{DISPOSABLE, GIVES_UP, of_members},
    unnamed::TaskPath,
    writable::{MountKind, WritableMount},
};
use shoal_state::{Command, Task};
use std::collections::BTreeMap;

use super::made;
use crate::{
    data::mount,
    lab::{Lab, spec},
    stacks::{change, deploy, has, id, up},
};

/// The last key gives the name. Each member's image is its key without digits, and a 9 gives it another command.
fn group(keys: &str) -> ServiceSpec {
    let single = |key: &str| {
        let mut spec = spec(&format!("shop_{key}"), 1);
        spec.container.labels.insert(label::STACK.to_owned(), "shop".to_owned());
        spec.container.image = key.replace(char::is_numeric, "");
        spec.container.args.extend(key.ends_with('9').then(|| "other".to_owned()));
        spec
    };
    let mut keys = Vec::from_iter(keys.split(' '));
    let main = single(keys.pop().unwrap());
    let sidecar = |key: &str| Sidecar {
        name: key.parse().unwrap(),
        container: single(key).container,
        resources: Default::default(),
        member: Some(Member { restart: RestartMode::Always, after: Vec::new() }),
    };
    ServiceSpec { sidecars: keys.into_iter().map(sidecar).collect(), ..main }
}

fn task(lab: &Lab, spec: &ServiceSpec) -> Task {
    lab.in_slot(id(lab, spec.name.as_str()), 1).clone()
}

/// Each member has a volume at `/data`. Returns their names by member, if they are written to.
fn report(lab: &mut Lab, spec: &ServiceSpec, task: &Task, is_written: bool) -> BTreeMap<String, VolumeName> {
    let paths = Vec::from_iter(spec.members().map(|(member, it)| (member, TaskPath::new(it.cloned(), "/data"))));
    let volume = |at: &TaskPath| is_written.then(|| at.volume(&task.slot_name()));
    let mounts =
        paths.iter().map(|(_, at)| WritableMount { at: at.clone(), volume: volume(at), ..made(MountKind::Unnamed) });
    let names = BTreeMap::from_iter(paths.iter().filter_map(|(member, at)| Some((member.clone(), volume(at)?))));
    let inventory = Inventory {
        volumes: names.values().map(|name| (name.clone(), None)).collect(),
        instances: names.values().cloned().zip((1..).map(VolumeInstanceId)).collect(),
        mounts: [(task.id, mounts.collect())].into(),
        ..Inventory::default()
    };
    lab.has(task.node.unwrap(), inventory);
    names
}

#[test]
fn each_member_keeps_its_own_volume_also_if_it_first_writes_as_it_ends() {
    for (from, to, kept) in [
        ("vpn qbit", "vpn transmission", vec![("vpn", "vpn")]),
        ("vpn qbit", "vpn qbit2", vec![("vpn", "vpn"), ("qbit2", "qbit")]),
        ("vpn qbit", "vpn qbit sonarr", vec![("vpn", "vpn"), ("qbit", "qbit")]),
        ("vpn qbit sonarr", "vpn qbit", vec![("vpn", "vpn"), ("qbit", "qbit")]),
        ("vpn app1 app2", "vpn app2 app1", vec![("vpn", "vpn"), ("app1", "app1"), ("app2", "app2")]),
        ("vpn app1 app2", "vpn app1", vec![("vpn", "vpn"), ("app1", "app1")]),
        ("vpn qbit", "vpn qbit2 bazarr", vec![("vpn", "vpn"), ("qbit2", "qbit")]),
        ("vpn sonarr qbit", "vpn qbit2 sonarr", vec![("vpn", "vpn"), ("qbit2", "qbit"), ("sonarr", "sonarr")]),
        ("vpn app", "vpn app1 app2", vec![("vpn", "vpn")]),
        ("vpn app", "vpn app9", vec![("vpn", "vpn")]),
        ("vpn qbit", "vpn", vec![("vpn", "vpn")]),
        ("vpn", "vpn qbit", vec![("vpn", "vpn")]),
    ] {
        for is_late in [false, true] {
            let (mut lab, old, new) = (Lab::new(3), group(from), group(to));
            up(&mut lab, &[&old]);
            let first = task(&lab, &old);
            report(&mut lab, &old, &first, !is_late);
            change(&mut lab, deploy(&[&new], true)).unwrap();
            lab.lead_on();
            let had = report(&mut lab, &old, &first, true);
            lab.settle_in_time();
            let expected = kept.iter().map(|(now, was)| {
                (new.path_of_member(&format!("shop_{now}"), "/data").unwrap(), had[&format!("shop_{was}")].clone())
            });
            let next = task(&lab, &new);
            assert_eq!((next.node, next.data.unnamed), (first.node, expected.collect()), "{from} to {to}, {is_late}");
        }
    }
}

#[test]
fn a_split_or_a_merge_is_refused_until_one_of_its_remedies_is_followed() {
    for (from, to, at) in [("db a", ["a", "db"], "/data"), ("db", ["db app", "other"], "db:/data")] {
        for (is_written, keeps) in [(false, false), (true, false), (true, true)] {
            let (mut lab, old, app) = (Lab::new(1), group(from), group("app"));
            up(&mut lab, &[&old, &app]);
            let first = task(&lab, &old);
            let mut volumes = report(&mut lab, &old, &first, is_written);
            let mut new = to.map(group);
            let mut attempt = |lab: &mut Lab, edit: &dyn Fn(&mut ServiceSpec)| {
                for spec in &mut new {
                    // The other member's data is of no interest here.
                    (spec.name.as_str() == "shop_a").then(|| DISPOSABLE.add(&mut spec.labels, "/data"));
                    spec.has_member("shop_db").then(|| edit(spec));
                    spec.follow_path_labels().unwrap();
                }
                change(lab, deploy(&[&new[0], &new[1]], true))
            };
            has(&attempt(&mut lab, &|_| {}).unwrap_err(), "shop_db would change its service");
            if !keeps {
                attempt(&mut lab, &|spec| DISPOSABLE.add(&mut spec.labels, at)).unwrap();
                continue;
            }
            let volume = Mount { target: "/data".to_owned(), ..mount(volumes.remove("shop_db").unwrap().as_str()) };
            let mounts = |spec: &mut ServiceSpec| {
                spec.sidecars.first_mut().map_or(&mut spec.container, |it| &mut it.container).mounts =
                    vec![volume.clone()];
            };
            has(&attempt(&mut lab, &mounts).unwrap_err(), &format!("first run 'shoal service scale {}=0'", old.name));
            up(&mut lab, &[&ServiceSpec { mode: Mode::Replicated { replicas: 0 }, ..old }, &app]);
            attempt(&mut lab, &mounts).unwrap();
        }
    }
}

#[test]
fn a_member_does_not_start_empty_because_its_stack_was_down() {
    for (from, to) in [("vpn m", "vpn m a"), ("vpn m a", "vpn m"), ("vpn", "vpn a")] {
        let (mut lab, old, mut new) = (Lab::new(1), group(from), group(to));
        up(&mut lab, &[&old]);
        let first = task(&lab, &old);
        report(&mut lab, &old, &first, true);
        change(&mut lab, Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
        lab.settle_in_time();
        has(&change(&mut lab, deploy(&[&new], true)).unwrap_err(), "deploy the earlier file");
        GIVES_UP.add(&mut new.labels, "/data");
        change(&mut lab, deploy(&[&new], true)).unwrap();
    }
}

#[test]
fn a_reader_does_not_hide_that_the_writer_loses_its_volume() {
    let reader = Mount { read_only: true, ..mount("rows") };
    let (mut lab, mut old, mut alone) = (Lab::new(1), group("backup db"), group("backup"));
    (old.container.mounts, old.sidecars[0].container.mounts) = (vec![mount("rows")], vec![reader.clone()]);
    alone.container.mounts = vec![reader];
    up(&mut lab, &[&old]);
    let mut new = old.clone();
    new.container.mounts = vec![mount("typo")];
    has(&change(&mut lab, deploy(&[&new], true)).unwrap_err(), "would no longer get its data");
    new.sidecars.clear();
    has(&change(&mut lab, deploy(&[&new, &alone], true)).unwrap_err(), "would no longer get its data");
}

#[test]
fn a_member_gives_up_only_its_own_mount() {
    let (mut lab, mut spec) = (Lab::new(1), group("backup db"));
    (spec.container.mounts, spec.sidecars[0].container.mounts) = (vec![mount("rows")], vec![mount("rows")]);
    up(&mut lab, &[&spec]);
    let given_up = |spec: &ServiceSpec, member| {
        let mut spec = spec.clone();
        GIVES_UP.add(&mut spec.labels, "rows");
        let of_member = of_members([(member, &spec.labels)].into_iter());
        spec.labels.extend(of_member);
        spec
    };
    spec.sidecars[0].container.mounts.clear();
    has(&change(&mut lab, deploy(&[&given_up(&spec, "shop_db")], true)).unwrap_err(), "would no longer get its data");
    up(&mut lab, &[&given_up(&spec, "shop_backup")]);
    spec.container.mounts = vec![mount("typo")];
    has(
        &change(&mut lab, deploy(&[&given_up(&spec, "shop_backup")], true)).unwrap_err(),
        "would no longer get its data",
    );
    change(&mut lab, deploy(&[&given_up(&spec, "shop_db")], true)).unwrap();
}
