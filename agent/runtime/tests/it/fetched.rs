//! Fetched volumes take the places of the present ones, and mirrors give way.

use shoal_common::{
    LogIndex, Timestamp, chain,
    data::VolumeInstanceId,
    service::{VolumeName, VolumeOptions},
    snapshot::{Snapshot, replaced_name},
};
use shoal_runtime::Runtime;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    time::Duration,
};

use crate::{common::Host, full_disk::Disk};

fn path(host: &Host, name: &str) -> PathBuf {
    host.config().data_dir.join("volumes").join(name)
}

/// Creates a volume and fetches its successor. Returns the names that a restore gives the two.
async fn fetch(runtime: &Runtime, name: &str, order: u64) -> [(VolumeInstanceId, VolumeName); 2] {
    runtime.create_volume(name, VolumeOptions::default()).await.unwrap();
    let (old, new) = (runtime.instance_of(name).await.unwrap().unwrap(), VolumeInstanceId(order));
    let content = runtime.begin_fetch(LogIndex(order)).await.unwrap().join(name);
    fs::create_dir(&content).and_then(|()| fs::write(content.join("mark"), "fetched")).unwrap();
    let snapshot = Snapshot { id: "0123abcd".parse().unwrap(), time: Timestamp(1), pause: Duration::ZERO };
    let name: VolumeName = name.parse().unwrap();
    runtime.finish_fetch(LogIndex(order), snapshot, &[(name.clone(), new)].into(), &BTreeMap::new()).await.unwrap();
    [(old, replaced_name(&name, old)), (new, name)]
}

#[tokio::test]
async fn a_mount_point_is_refused_in_advance_and_holds_up_no_other_volume() {
    let host = Host::new();
    let runtime = host.open().await;
    let names = BTreeMap::from_iter([fetch(&runtime, "a", 1).await, fetch(&runtime, "b", 2).await].concat());
    let disk = Disk::new(&path(&host, "a"), "1m");
    let refusal = chain(&runtime.check_replaceable(&"a".parse().unwrap()).await.unwrap_err());
    assert!(refusal.contains("mount point"), "{refusal}");
    for other in ["b", "absent"] {
        runtime.check_replaceable(&other.parse().unwrap()).await.unwrap();
    }

    runtime.name_volumes(names.clone(), BTreeSet::new()).await.unwrap_err();
    assert_eq!(fs::read_to_string(path(&host, "b/mark")).unwrap(), "fetched");
    assert_eq!(Vec::from_iter(runtime.rename_failures().into_keys()), ["a"]);
    drop(disk);
    runtime.name_volumes(names, BTreeSet::new()).await.unwrap();
    assert_eq!(fs::read_to_string(path(&host, "a/mark")).unwrap(), "fetched");
    assert!(runtime.rename_failures().is_empty());
}

#[tokio::test]
async fn a_volume_behind_a_link_is_replaced_and_comes_back() {
    let host = Host::new();
    let runtime = host.open().await;
    let [(old, aside), (new, name)] = fetch(&runtime, "a", 1).await;
    let moved = host.dir.path().join("larger-disk");
    fs::write(path(&host, "a/mark"), "old").unwrap();
    fs::rename(path(&host, "a"), &moved).and_then(|()| symlink(&moved, path(&host, "a"))).unwrap();
    runtime.check_replaceable(&name).await.unwrap();

    runtime.name_volumes([(old, aside), (new, name.clone())].into(), BTreeSet::new()).await.unwrap();
    assert_eq!(fs::read_to_string(path(&host, "a/mark")).unwrap(), "fetched");
    let aside = replaced_name(&name, new);
    runtime.name_volumes([(new, aside.clone()), (old, name)].into(), BTreeSet::new()).await.unwrap();
    assert_eq!(fs::read_to_string(path(&host, "a/mark")).unwrap(), "old");
    assert_eq!(fs::read_to_string(path(&host, aside.as_str()).join("mark")).unwrap(), "fetched");
}

#[tokio::test]
async fn a_mirror_goes_long_before_the_disk_is_full() {
    let host = Host::new();
    let _disk = Disk::new(&host.config().data_dir, "30m");
    let (runtime, mirror) = (host.open().await, path(&host, ".mirror/db.1"));
    fs::create_dir_all(&mirror).and_then(|()| fs::write(mirror.join("rows"), vec![1; 10 << 20])).unwrap();
    for (data_mib, stays) in [(10, true), (15, false)] {
        fs::write(path(&host, ".rows"), vec![1; data_mib << 20]).unwrap();
        runtime.keep_mirrors(["db.1".to_owned()].into()).await.unwrap();
        assert_eq!(mirror.exists(), stays, "with {data_mib} MiB of data");
    }
}
