//! The law of merges, in generated histories of edits, writes of tasks, deploys from two clones and a tarball, rollbacks, restores and
//! crashes. The judges are Git, which checks out each release in a server's clone that gets the same writes, and `sqlite3`.
//!
//! `SHOAL_HISTORIES=FIRST..END` chooses the seeds.
//!
//! For many seeds, give it a `TMPDIR` in memory.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::LazyLock,
};

use super::{super::tree::interruption::STEPS_LEFT, *};

const STEPS: usize = 12;
const TRACKED: [&str; 5] = ["a", "b", "conf", "lib/c", "lib/deep/d"];
/// Git ignores these. No list has the name of the last, which stands for a database of an unknown format.
const IGNORED: [&str; 4] = [".env", "media/1", "media/2", "state/blob"];
const UNTRACKED: [&str; 2] = ["notes", "lib/draft"];
/// One is known by its name, and one only by its header.
const DATABASES: [&str; 2] = ["apps/api/data/app.db", "state/rows"];

type Files = BTreeMap<String, Vec<u8>>;

/// A laptop's database in WAL mode, whose main file a task's rows leave unchanged.
static EMPTY_DATABASE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let dir = tempfile::tempdir().unwrap();
    sql(&dir.path().join("db"), "pragma wal_checkpoint(truncate)");
    fs::read(dir.path().join("db")).unwrap()
});

/// The program is killed at each stop, so its log is never written back.
fn sql(database: &Path, statement: &str) -> String {
    fs::create_dir_all(database.parent().unwrap()).unwrap();
    let first = [".dbconfig no_ckpt_on_close on", "pragma journal_mode=wal; create table if not exists t(n)"];
    let done = Command::new("sqlite3").arg(database).args(first).arg(statement).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8_lossy(&done.stdout).lines().last().unwrap_or_default().to_owned()
}

fn read(top: &Path) -> Files {
    let (mut files, mut waiting) = (Files::new(), vec![top.to_owned()]);
    while let Some(directory) = waiting.pop() {
        for path in fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()) {
            match path.is_dir() {
                true => waiting.push(path),
                false => {
                    _ = files.insert(path.strip_prefix(top).unwrap().to_str().unwrap().into(), fs::read(&path).unwrap())
                }
            }
        }
    }
    files
}

fn write(path: &Path, content: Option<&Vec<u8>>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    match content {
        Some(content) => fs::write(path, content).unwrap(),
        None => _ = fs::remove_file(path),
    }
}

fn replace(top: &Path, files: &Files) {
    let _ = fs::remove_dir_all(top);
    fs::create_dir_all(top).unwrap();
    files.iter().for_each(|(path, content)| write(&top.join(path), Some(content)));
}

fn is_refusal(error: &io::Error) -> bool {
    error.to_string().contains("x-shoal-keep")
}

#[derive(Clone)]
struct Release {
    commit: String,
    files: Files,
    sent: Sent,
}

/// All that a restore takes back, besides the files.
#[derive(Clone, Default)]
struct Known {
    /// The release whose merge has been completed last.
    last: Option<Release>,
    /// The content that has last arrived at each path, also if later releases lack the path.
    arrived: Files,
    rows: [u32; 2],
    /// The tracked paths that a task has made or removed, for which Git has other rules.
    unjudged: BTreeSet<String>,
    /// The writes of tasks that a merge has displaced.
    displaced: Vec<Vec<u8>>,
}

struct History {
    dir: tempfile::TempDir,
    rng: StdRng,
    /// `x-shoal-send: all`, and `tracked`.
    overwrites: bool,
    wins: bool,
    /// The tracked files, and what the old server's clone has besides them.
    tracked: Files,
    extras: Files,
    committed: BTreeSet<Vec<u8>>,
    releases: Vec<Release>,
    known: Known,
    instance: u64,
    /// The files of the volume and of the server's clone.
    snapshot: Option<(Known, Files, Files)>,
    serial: u32,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let (dir, overwrites) = (tempfile::tempdir().unwrap(), rng.random_ratio(1, 4));
        let wins = !overwrites && rng.random_ratio(1, 3);
        let (tracked, extras, committed, releases, known) = Default::default();
        let mut it = Self {
            dir,
            rng,
            overwrites,
            wins,
            tracked,
            extras,
            committed,
            releases,
            known,
            instance: 1,
            snapshot: None,
            serial: 0,
        };
        ["work", "server", "volume/content"].iter().for_each(|name| fs::create_dir_all(it.at(name)).unwrap());
        it.git("work", &["init", "-q", "--template=", "."]).unwrap();
        (0..8).for_each(|_| it.edit());
        it
    }

    fn at(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    /// Both work trees use one repository, and each has its own index.
    fn git(&self, tree: &str, words: &[&str]) -> Option<String> {
        let mut git = Command::new("git");
        git.env_clear()
            .env("GIT_DIR", self.at("git"))
            .env("GIT_WORK_TREE", self.at(tree))
            .env("GIT_INDEX_FILE", self.at(&format!("{tree}.index")));
        let done = git.env("GIT_CONFIG_NOSYSTEM", "1").current_dir(self.at(tree)).args(words).output().unwrap();
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
    }

    /// Each text is new, and has another length, so that Git notices each edit by its size.
    fn text(&mut self, author: &str) -> Option<Vec<u8>> {
        self.serial += 1;
        self.rng.random_ratio(3, 4).then(|| format!("{author} {}", ".".repeat(self.serial as usize)).into_bytes())
    }

    fn edit(&mut self) {
        let path = *[&TRACKED[..], &TRACKED, &IGNORED, &UNTRACKED, &DATABASES].concat().choose(&mut self.rng).unwrap();
        let mut content = self.text("user");
        if DATABASES.contains(&path) {
            // The header's user version changes nothing else.
            content =
                content.map(|_| [&EMPTY_DATABASE[..60], &self.serial.to_be_bytes(), &EMPTY_DATABASE[64..]].concat());
        }
        let files = if TRACKED.contains(&path) { &mut self.tracked } else { &mut self.extras };
        match content {
            Some(content) => files.insert(path.to_owned(), content),
            None => files.remove(path),
        };
    }

    fn task_writes(&mut self) {
        let path = *[&TRACKED[..], &IGNORED, &UNTRACKED].concat().choose(&mut self.rng).unwrap();
        let (content, at) = (self.text("task"), self.at("volume/content").join(path));
        if content.is_none() || !at.exists() {
            self.known.unjudged.insert(path.to_owned());
        }
        write(&at, content.as_ref());
        if TRACKED.contains(&path) {
            write(&self.at("server").join(path), content.as_ref());
        } else if let Some(content) = content.filter(|_| self.rng.random()) {
            // The user fetches it with `compose cp`.
            self.extras.insert(path.to_owned(), content);
        }
    }

    fn release(&mut self) -> Release {
        replace(&self.at("work"), &self.tracked);
        self.git("work", &["add", "-A"]).unwrap();
        self.committed.extend(self.tracked.values().cloned());
        let (source, mut files) = (self.rng.random_range(0..5), self.tracked.clone());
        let (has_extras, has_git) = (source < 2 || (source == 4 && self.rng.random()), source != 4);
        // The first release may be that of an earlier client, which sent everything.
        let has_rules = !self.releases.is_empty() || self.rng.random();
        let is_sent = |path: &str| {
            self.overwrites || !has_rules || UNTRACKED.contains(&path) || (!has_git && IGNORED.contains(&path))
        };
        files.extend(self.extras.clone().into_iter().filter(|(path, _)| has_extras && is_sent(path)));
        let status = |path: &String| match path.as_str() {
            path if !has_git || UNTRACKED.contains(&path) => FileStatus::Untracked,
            path if TRACKED.contains(&path) => FileStatus::Committed,
            _ => FileStatus::Ignored,
        };
        let statuses = Some(Statuses::of_files(files.keys().map(|path| (path.into(), status(path)))));
        let (upload, rules) =
            (format!("upload-{}", self.releases.len()), Rules { wins: self.wins, ..Rules::default() });
        let sent = Sent { upload, statuses, overwrites: self.overwrites, rules: has_rules.then_some(rules) };
        replace(&self.at(&sent.upload), &files);
        self.releases.push(Release { commit: self.git("work", &["write-tree"]).unwrap(), files, sent });
        self.releases.last().unwrap().clone()
    }

    /// Checks what holds also for a merge that is interrupted: whatever it displaces is set aside, or equals a commit.
    fn merge(&mut self, release: &Release, as_earlier_release: bool) -> io::Result<()> {
        let (before, volume, from) =
            (read(&self.at("volume/content")), self.at("volume"), self.at(&release.sent.upload));
        let is_rollback = self.releases.last().is_some_and(|newest| newest.sent.upload != release.sent.upload);
        let merge = Merge {
            subpath: "content".into(),
            sent: release.sent.clone(),
            is_one_off: false,
            is_rollback,
            spared: Vec::new(),
        };
        let copied = Copied { path: &volume, instance: Some(VolumeInstanceId(self.instance)) };
        let upload = release.sent.upload.clone();
        let start = SentFiles {
            path: from.clone(),
            upload,
            service: Some("web".to_owned()),
            merge: (!as_earlier_release).then_some(merge.clone()),
        };
        let merged = if as_earlier_release { Ok(true) } else { copied.merge(&merge, &from, &|| true) };
        let merged = merged.and_then(|_| copied.prepare(&merge.subpath, &start, (0, 0), true));
        STEPS_LEFT.set(None);
        let (after, aside) =
            (read(&self.at("volume/content")), BTreeSet::from_iter(read(&self.at("volume/aside")).into_values()));
        assert!(!merged.as_ref().is_err_and(is_refusal) || after == before, "a merge that is refused changes nothing");
        let has_arrived = |(path, content): &(String, Vec<u8>)| {
            before.get(path) != Some(content) || (merged.is_ok() && release.files.get(path) == Some(content))
        };
        self.known.arrived.extend(after.clone().into_iter().filter(has_arrived));
        self.known
            .arrived
            .retain(|path, _| after.contains_key(path) || release.files.contains_key(path) || merged.is_err());
        for (path, content) in before.into_iter().filter(|(path, content)| after.get(path) != Some(content)) {
            assert!(aside.contains(&content) || self.committed.contains(&content), "{path} is lost");
            assert!(DATABASES.iter().all(|it| !path.starts_with(it)), "the database {path} is displaced");
            let was_sent = self.releases.iter().any(|it| it.files.get(&path) == Some(&content));
            self.known.displaced.extend((!was_sent).then_some(content));
        }
        assert!(self.known.displaced.iter().all(|it| aside.contains(it)), "a task's version is gone");
        merged
    }

    fn report(&self) -> MergeReport {
        Copied { path: &self.at("volume"), instance: None }.report(Path::new("content")).unwrap()
    }

    fn deploy(&mut self, release: &Release) {
        let (uploads, arrived) = (read(&self.at("volume/content")), self.known.arrived.clone());
        // The user removes what a task has written, or drops a change of a database.
        while let Err(refusal) = self.merge(release, false) {
            assert!(is_refusal(&refusal), "{refusal}");
            let path = refusal.to_string().split('"').nth(1).unwrap().to_owned();
            if DATABASES.contains(&path.as_str()) {
                self.extras.remove(&path);
                self.releases.pop();
                return;
            }
            assert!(!self.overwrites && !self.wins && uploads[&path].starts_with(b"task"), "{refusal}");
            write(&self.at("volume/content").join(&path), None);
            write(&self.at("server").join(&path), None);
        }
        let report = self.report();
        let (now, last) = (read(&self.at("volume/content")), self.known.last.replace(release.clone()));
        let had = last.as_ref().map(|it| it.files.clone()).unwrap_or_default();
        let is_changed = |path: &&String| match release.files.get(*path) {
            Some(content) => arrived.get(*path) != Some(content),
            None => arrived.get(*path) == had.get(*path),
        };
        for path in had.keys().chain(release.files.keys()).filter(is_changed) {
            // What Git does not track may stay unnamed, if the release lacks it or may ignore it.
            let may_stay = !TRACKED.contains(&path.as_str())
                && (!release.files.contains_key(path) || release.sent.rules.is_none());
            let lists = [&report.conflicts.databases, &report.conflicts.edited, &report.kept];
            let is_named = lists.iter().any(|it| it.first.contains(path) || it.count > it.first.len() as u64);
            assert!(
                now.get(path) == release.files.get(path) || is_named || may_stay,
                "{path} has not arrived, and is not named"
            );
        }
        let was_ignored = |path: &&str| {
            last.iter()
                .flat_map(|it| &it.sent.statuses)
                .any(|it| had.contains_key(*path) && it.of(Path::new(path)) == FileStatus::Ignored)
        };
        for path in
            IGNORED.into_iter().filter(was_ignored).filter(|it| !self.overwrites && uploads.get(*it) == had.get(*it))
        {
            assert!(now.contains_key(path), "the ignored file {path} is removed");
        }
        self.merge(release, false).unwrap();
        assert_eq!(read(&self.at("volume/content")), now, "a repeated merge changes nothing");

        // Where Git refuses, the task's version goes on the server too.
        let (old, server) = (last.map(|it| it.commit), read(&self.at("server")));
        let trees = Vec::from_iter(old.iter().chain([&release.commit]).map(String::as_str));
        let check_out = [&["read-tree", "-m", "-u"], &trees[..]].concat();
        if self.git("server", &check_out).is_none() {
            let is_in_the_way =
                |path: &&str| had.get(*path) != release.files.get(*path) && server.get(*path) != had.get(*path);
            for path in TRACKED.into_iter().filter(is_in_the_way) {
                write(&self.at("server").join(path), None);
                if now.get(path) != release.files.get(path) {
                    write(&self.at("volume/content").join(path), None);
                }
            }
            self.git("server", &["update-index", "-q", "--refresh"]);
            self.git("server", &check_out).expect("Git checks out the release once the tasks' files are gone");
            self.merge(release, false).unwrap();
        }
        // The user has been told that these stay, as after an upgrade.
        self.known.unjudged.extend(report.kept.first);
        let (now, server) = (read(&self.at("volume/content")), read(&self.at("server")));
        for path in TRACKED.into_iter().filter(|it| !self.known.unjudged.contains(*it) && report.kept.count <= 5) {
            assert_eq!(
                now.get(path).map(|it| String::from_utf8_lossy(it)),
                server.get(path).map(|it| String::from_utf8_lossy(it)),
                "{path}"
            );
        }
        self.known.unjudged.extend(TRACKED.into_iter().filter(|_| report.kept.count > 5).map(str::to_owned));
    }

    fn step(&mut self) {
        match self.rng.random_range(0..12) {
            0..=2 => (0..3).for_each(|_| self.task_writes()),
            3 => {
                let nth = self.rng.random_range(0..DATABASES.len());
                sql(&self.at("volume/content").join(DATABASES[nth]), "insert into t values (1)");
                self.known.rows[nth] += 1;
            }
            4..=7 => {
                (0..3).for_each(|_| self.edit());
                let release = self.release();
                self.deploy(&release);
            }
            // A rollback, or a deploy that fails and goes back.
            8 => {
                let earlier = self.releases.choose(&mut self.rng).unwrap().clone();
                self.deploy(&earlier);
            }
            9 => {
                (0..4).for_each(|_| self.edit());
                let (release, last) = (self.release(), self.known.last.clone().unwrap());
                STEPS_LEFT.set(Some(self.rng.random_range(0..16)));
                self.interrupt(&release);
                let next = if self.rng.random() { release } else { last };
                self.deploy(&next);
            }
            10 => self.snapshot = Some((self.known.clone(), read(&self.at("volume")), read(&self.at("server")))),
            _ => self.restore(),
        }
    }

    fn interrupt(&mut self, release: &Release) {
        let before = read(&self.at("volume/content"));
        drop(self.merge(release, false));
        // The server has not had this release. A path that a task had edited differs from there once the release has come to it. With
        // `all`, so does one that the release has removed, because the next one adds it.
        let after = read(&self.at("volume/content"));
        let is_tasks = |path: &&String| {
            before.get(*path).is_some_and(|it| it.starts_with(b"task"))
                && (after.get(*path) != before.get(*path)
                    || ((self.overwrites || self.wins) && !release.files.contains_key(*path)))
        };
        self.known.unjudged.extend(before.keys().filter(is_tasks).cloned());
    }

    fn restore(&mut self) {
        let (Some((known, volume, server)), Some(release)) = (self.snapshot.clone(), self.known.last.clone()) else {
            return;
        };
        replace(&self.at("volume"), &volume);
        replace(&self.at("server"), &server);
        self.git("server", &["read-tree", &known.last.as_ref().unwrap().commit]).unwrap();
        self.git("server", &["update-index", "-q", "--refresh"]);
        (self.known, self.instance) = (known, self.instance + 1);
        self.deploy(&release);
    }

    fn run(mut self) {
        let first = self.release();
        if self.rng.random_ratio(1, 4) {
            self.merge(&first, true).unwrap();
            self.git("server", &["read-tree", "-m", "-u", &first.commit]).unwrap();
            self.known.last = Some(Release { sent: Sent { statuses: None, ..first.sent.clone() }, ..first });
        } else {
            self.deploy(&first);
        }
        (0..STEPS).for_each(|_| self.step());
        for (database, rows) in DATABASES.into_iter().zip(self.known.rows).filter(|(_, rows)| *rows > 0) {
            assert_eq!(sql(&self.at("volume/content").join(database), "select count(*) from t"), rows.to_string());
        }
    }
}

#[test]
fn no_history_loses_a_file_or_a_row_and_tracked_files_are_as_git_has_them() {
    let seeds = std::env::var("SHOAL_HISTORIES").unwrap_or_else(|_| "0..20".to_owned());
    let (first, end) = seeds.split_once("..").expect("SHOAL_HISTORIES is FIRST..END");
    let fails = |seed: &u64| std::panic::catch_unwind(|| History::new(*seed).run()).is_err();
    let failed = Vec::from_iter((first.parse().unwrap()..end.parse().unwrap()).filter(fails).take(10));
    assert_eq!(failed, [0; 0], "these seeds break the law");
}
