//! A volume without a name stays with its member, whichever member gives a group its name.

use shoal_common::{
    container::RestartMode,
    data::VolumeInstanceId,
    inventory::Inventory,
    label,
    service::{Member, ServiceSpec, Sidecar, VolumeName},
    setting::DISPOSABLE,
    unnamed::TaskPath,
    writable::{MountKind, WritableMount},
};
use shoal_state::Task;
use std::collections::BTreeMap;

use super::made;
use crate::{
    lab::{Lab, spec},
    stacks::{change, deploy, has, id, up},
};

/// The last key gives the name. Each member's image is its key without digits.
fn group(keys: &str) -> ServiceSpec {
    let single = |key: &str| {
        let mut spec = spec(&format!("shop_{key}"), 1);
        spec.container.labels.insert(label::STACK.to_owned(), "shop".to_owned());
        spec.container.image = key.replace(char::is_numeric, "");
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
fn a_split_or_a_merge_is_refused_until_the_data_is_disposable() {
    for (from, to) in [("vpn a b", ["vpn b", "a"]), ("vpn", ["vpn app", "other"])] {
        for is_written in [false, true] {
            let (mut lab, old, app) = (Lab::new(1), group(from), group("app"));
            up(&mut lab, &[&old, &app]);
            let first = task(&lab, &old);
            report(&mut lab, &old, &first, is_written);
            let mut new = to.map(group);
            let refusal = change(&mut lab, deploy(&[&new[0], &new[1]], true)).unwrap_err();
            has(&refusal, "/data");
            if from == "vpn" {
                has(&refusal, "x-shoal-disposable: [/data]");
                DISPOSABLE.add(&mut new[0].labels, "vpn:/data");
                new[0].follow_path_labels().unwrap();
                change(&mut lab, deploy(&[&new[0], &new[1]], true)).unwrap();
            }
        }
    }
}
