//! Runs the real restic on a repository in a directory.

#![allow(clippy::unwrap_used)]

use shoal_common::{
    Timestamp,
    snapshot::{Access, PASSWORD},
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
    assert!(other.create().await.unwrap_err().to_string().contains("wrong password"));

    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let start = Timestamp(1_700_000_000_123);
    for (host, hours) in [("db.1", 0), ("db.2", 1), ("db.1", 30)] {
        fs::write(data.join("file"), format!("{host} at {hours}")).unwrap();
        let from = Directory { path: &data, excluded: &[], lock: None };
        own.back_up(host, start + HOUR * hours, from, |_, _| {}).await.unwrap();
    }
    own.prune(HOUR * 24, HOUR * 24).await.unwrap();
    let left = own.snapshots(None).await.unwrap();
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
    assert!(own.check().await.is_err());
}
