//! Runs the real restic on a repository in a directory.

#![allow(clippy::unwrap_used)]

use shoal_common::{
    LogIndex, Timestamp,
    snapshot::{Access, PASSWORD, Tags},
};
use shoal_restic::{Directory, Repository, Restic};
use std::{fs, path::Path, time::Duration};

const HOUR: Duration = Duration::from_secs(3600);

fn repository(dir: &Path, password: &str) -> Repository {
    let variables = [(PASSWORD.to_owned(), password.to_owned())].into();
    Restic::new(dir).repository(Access::new(dir.join("repository").display().to_string(), variables).unwrap())
}

#[tokio::test]
async fn snapshots_expire_for_each_host_and_a_check_finds_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (repository(dir.path(), "the user's password"), repository(dir.path(), "a service's password"));
    assert!(own.open().await.is_err());
    own.create().await.unwrap();
    let refusal = other.create().await.unwrap_err().to_string();
    assert!(refusal.contains("wrong password") && refusal.contains("single quotes"), "{refusal}");

    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let start = Timestamp(1_700_000_000_123);
    for (host, hours) in [("db.1", 0), ("db.2", 1), ("db.1", 30)] {
        fs::write(data.join("file"), format!("{host} at {hours}")).unwrap();
        let from = Directory { path: &data, excluded: &[], lock: None, tags: &[] };
        own.back_up(host, start + HOUR * hours, from, |_, _| {}).await.unwrap();
    }
    own.prune(HOUR * 24, HOUR * 24).await.unwrap();
    let left = own.list().await.unwrap().snapshots;
    let found = Vec::from_iter(left.iter().map(|it| (it.host.as_str(), it.snapshot.time)));
    assert_eq!(found, [("db.2", start + HOUR), ("db.1", start + HOUR * 30)], "a lost slot keeps its newest snapshot");
    assert_eq!(own.read(&left[0].snapshot.id, "file", 100).await.unwrap(), b"db.2 at 1");

    // The smallest packs hold the content of files, which `restic check` alone never reads.
    let packs = fs::read_dir(dir.path().join("repository/data"))
        .unwrap()
        .flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap());
    for pack in packs.map(|it| it.unwrap().path()).filter(|path| fs::metadata(path).unwrap().len() < 200) {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[20] ^= 1;
        fs::remove_file(&pack).and_then(|()| fs::write(&pack, bytes)).unwrap();
    }
    assert!(own.read_back(&left[0].snapshot.id).await.is_err());
}

#[tokio::test]
async fn a_listing_goes_by_the_index_and_names_what_it_cannot_read() {
    let dir = tempfile::tempdir().unwrap();
    let (own, data, out) =
        (repository(dir.path(), "the user's password"), dir.path().join("in"), dir.path().join("out"));
    own.create().await.unwrap();
    [data.join("a"), data.join("b/a"), out.clone()].iter().for_each(|path| fs::create_dir_all(path).unwrap());
    std::os::unix::fs::symlink("a", data.join("link")).unwrap();
    let mut ids = Vec::new();
    for (index, hours) in [(1, 2), (2, 0)] {
        let tags = Tags { index: LogIndex(index), ..Tags::default() }.encode();
        let from = Directory { path: &data, excluded: &[], lock: None, tags: &tags };
        ids.push(own.back_up("db.1", Timestamp(1_700_000_000_000) + HOUR * hours, from, |_, _| {}).await.unwrap());
    }
    let listed = own.list().await.unwrap().snapshots;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.snapshot.id.clone())), ids);

    let names = ["a", "b"].map(|name| name.parse().unwrap());
    assert_eq!(own.directories(&ids[0]).await.unwrap(), names.clone().into());
    own.restore(&ids[0], &[&names[0]], &out, |_| {}).await.unwrap();
    assert_eq!(Vec::from_iter(fs::read_dir(&out).unwrap().map(|it| it.unwrap().file_name())), ["a"]);

    own.delete(&[&listed[0]]).await.unwrap();
    let file = dir.path().join("repository/snapshots").join(&listed[1].long_id);
    fs::remove_file(&file).and_then(|()| fs::write(&file, [0; 100])).unwrap();
    fs::remove_dir_all(dir.path().join("restic")).unwrap();
    let left = own.list().await.unwrap();
    assert_eq!((left.snapshots, left.unreadable), (vec![], vec![ids[1].clone()]));
}
