//! The law of a mirror: after any history of changes and passes, a frozen pass leaves it equal to its volume.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, lremovexattr, lsetxattr, mknodat};
use sha2::{Digest as _, Sha256};
use shoal_image::attributes::{Attributes, Xattrs, set_time};
use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use super::copy::{Copier, VOLUMES};

/// Longer than a file needs to get a note.
const AGE: Duration = Duration::from_millis(70);

/// Each entry with its type, attributes and content, and the first name of its inode.
fn listing(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut dirs) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = dirs.pop() {
        let about = fs::symlink_metadata(&path).unwrap();
        dirs.extend(fs::read_dir(&path).into_iter().filter(|_| about.is_dir()).flatten().map(|it| it.unwrap().path()));
        all.insert(path, about);
    }
    let mut first_names = BTreeMap::new();
    let described = all.into_iter().map(|(path, about)| {
        let name = path.strip_prefix(root).unwrap().to_owned();
        let content = about.is_file().then(|| Sha256::digest(fs::read(&path).unwrap()));
        let attributes = Attributes::read(&path, &about, Xattrs::OfVolumes).unwrap();
        let first = first_names.entry(about.ino()).or_insert_with(|| name.clone());
        let text = format!("{:o} {attributes:?} {content:?} {:?} {first:?}", about.mode(), fs::read_link(&path).ok());
        (name, text)
    });
    described.collect()
}

/// Many of these fail, because their paths are random.
fn change(volume: &Path, rng: &mut StdRng) -> io::Result<()> {
    let mut path = || {
        (0..rng.random_range(1..3)).fold(volume.to_owned(), |path, _| path.join(["a", "b", "c"].choose(rng).unwrap()))
    };
    let (path, other) = (path(), path());
    let leads_out = |path: &Path| path.parent().is_some_and(Path::is_symlink);
    if leads_out(&path) || leads_out(&other) {
        return Ok(());
    }
    let is_plain = fs::symlink_metadata(&path).map_or(true, |it| it.is_file());
    let open = || File::options().write(true).create(true).truncate(false).open(&path);
    match rng.random_range(0..14) {
        0..=2 if is_plain => open()?.write_all_at(&[rng.random(); 5000], rng.random_range(0..300_000)),
        // The size and the modification time stay as they were.
        3 if is_plain => {
            let modified = Attributes::read(&path, &fs::metadata(&path)?, Xattrs::OfVolumes)?.modified;
            open()?.write_all_at(&[rng.random()], 0).and_then(|()| set_time(&path, modified))
        }
        4 if is_plain => open()?.set_len(rng.random_range(0..400_000)),
        5 => fs::create_dir(path),
        6 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        7 => fs::rename(path, other),
        8 => Ok(rustix::fs::renameat_with(CWD, &path, CWD, &other, rustix::fs::RenameFlags::EXCHANGE)?),
        9 => fs::hard_link(path, other),
        10 => symlink(["/etc", "a", "missing"].choose(rng).unwrap(), path),
        11 if !path.is_symlink() => {
            fs::set_permissions(path, Permissions::from_mode(0o700 | rng.random_range(0..0o100)))
        }
        12 if rng.random() => Ok(lsetxattr(&path, "user.mark", &[rng.random()], XattrFlags::empty())?),
        12 => Ok(lremovexattr(&path, "user.mark")?),
        _ if rng.random_ratio(1, 4) => Ok(mknodat(CWD, &path, FileType::Fifo, Mode::RUSR, 0)?),
        _ => Ok(()),
    }
}

#[test]
fn after_any_history_a_frozen_pass_leaves_the_mirror_equal_to_its_volume() {
    let volumes = ["data".to_owned()];
    for seed in 0..std::env::var("SHOAL_TEST_HISTORIES").map_or(6, |count| count.parse().unwrap()) {
        let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
        let (volume, mirror) = (dir.path().join("data"), dir.path().join("mirror"));
        fs::create_dir(&volume).unwrap();
        for round in 0..8 {
            let mut changes = |most| (0..rng.random_range(0..most)).for_each(|_| drop(change(&volume, &mut rng)));
            changes(60);
            thread::sleep(AGE);
            let mut copier = Copier::open(&mirror, dir.path(), &volumes, |_, _| {}).unwrap();
            copier.live_pass().and_then(|_| copier.keep_notes()).unwrap();
            changes(15);
            copier.frozen_pass().unwrap();
            assert_eq!(listing(&mirror.join(VOLUMES).join("data")), listing(&volume), "seed {seed}, round {round}");
        }
    }
}

#[test]
fn a_pass_over_unchanged_files_touches_no_copy_and_keeps_holes() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), ["data".to_owned()]);
    let (volume, mirror) = (dir.path().join("data"), dir.path().join("mirror"));
    fs::create_dir_all(volume.join("inner")).unwrap();
    File::create(volume.join("inner/sparse")).unwrap().write_all_at(b"end", 1 << 40).unwrap();
    let copies = || {
        let mut copier = Copier::open(&mirror, dir.path(), &volumes, |_, _| {}).unwrap();
        copier.live_pass().and_then(|_| copier.keep_notes()).and_then(|()| copier.frozen_pass()).unwrap();
        let about = |name| fs::metadata(mirror.join(VOLUMES).join("data").join(name)).unwrap();
        ["", "inner", "inner/sparse"].map(about).map(|it| (it.ctime(), it.ctime_nsec(), it.blocks()))
    };
    let first = copies();
    thread::sleep(AGE);
    assert_eq!(copies(), first);
    assert!(first[2].2 < 1000, "{first:?}");
}

#[test]
fn a_volume_that_is_a_link_to_another_place_is_copied_with_its_content() {
    let (dir, volumes) = (tempfile::tempdir().unwrap(), ["data".to_owned()]);
    let (moved, mirror) = (dir.path().join("larger-disk"), dir.path().join("mirror"));
    fs::create_dir(&moved).unwrap();
    fs::write(moved.join("rows"), "mark").unwrap();
    symlink("/etc", moved.join("not-followed")).unwrap();
    symlink(&moved, dir.path().join("data")).unwrap();
    // An earlier release has left the link itself in the mirror.
    fs::create_dir_all(mirror.join(VOLUMES)).unwrap();
    symlink(&moved, mirror.join(VOLUMES).join("data")).unwrap();
    let mut copier = Copier::open(&mirror, dir.path(), &volumes, |_, _| {}).unwrap();
    copier.live_pass().and_then(|_| copier.frozen_pass()).unwrap();
    assert_eq!(listing(&mirror.join(VOLUMES).join("data")), listing(&moved));

    fs::remove_dir_all(&moved).unwrap();
    assert!(Copier::open(&mirror, dir.path(), &volumes, |_, _| {}).is_err());
}
