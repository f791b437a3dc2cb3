//! The commands of restic that Shoal uses.

use serde::Deserialize;
use shoal_common::{
    Timestamp,
    service::VolumeName,
    snapshot::{Access, Listed, Listing, SnapshotId},
};
use std::{
    collections::BTreeSet,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::{
    output::{self, BackupLines},
    process::{Error, Event, Input, Run},
};

/// The longest answer that is read into memory. A list of 400,000 snapshots fits.
const ANSWER_MAX_BYTES: usize = 256 << 20;
/// How many snapshots one command names. The kernel limits the size of all arguments.
const FORGOTTEN_AT_ONCE: usize = 1000;

/// restic on this host.
#[derive(Debug, Clone)]
pub struct Restic {
    cache: PathBuf,
}

impl Restic {
    /// Keeps restic's cache in this data directory. The cache is encrypted like the repositories.
    pub fn new(data_dir: &Path) -> Self {
        Self { cache: std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join("restic") }
    }

    pub fn repository(&self, access: Access) -> Repository {
        Repository { cache: self.cache.clone(), access }
    }
}

#[derive(Debug, Clone)]
pub struct Repository {
    cache: PathBuf,
    access: Access,
}

/// The files of a backup.
#[derive(Debug, Clone, Copy)]
pub struct Directory<'a> {
    /// Its entries become the top entries of the snapshot.
    pub path: &'a Path,
    /// The patterns of names to leave out.
    pub excluded: &'a [&'a str],
    /// A locked file that keeps others from changing the directory. restic holds the lock too.
    pub lock: Option<&'a File>,
    /// The snapshot gets these tags.
    pub tags: &'a [String],
}

impl Repository {
    /// The same repository, opened by another of its passwords.
    #[must_use]
    pub fn with_password(&self, password: &str) -> Self {
        Self { cache: self.cache.clone(), access: self.access.clone().with_password(password.to_owned()) }
    }

    /// Fails soon if the repository is missing, does not answer, or has no such password.
    pub async fn open(&self) -> Result<(), Error> {
        self.run(Run { args: &["cat", "config", "--no-lock"], is_short: true, ..Run::default() }, |_| {}).await
    }

    /// Creates the repository unless it opens. restic refuses to overwrite one that exists.
    pub async fn create(&self) -> Result<(), Error> {
        let unopened = match self.open().await {
            Err(Error::Failed(why)) => why,
            other => return other,
        };
        match self.run(Run { args: &["init"], is_short: true, ..Run::default() }, |_| {}).await {
            Err(Error::Failed(why)) if why.contains("already") => Err(Error::Failed(unopened)),
            created => created,
        }
    }

    pub async fn add_password(&self, password: &str) -> Result<(), Error> {
        let args = &["key", "add", "--new-password-file", "/dev/stdin"];
        self.write(Run { args, input: Input::Bytes(password.as_bytes()), ..Run::default() }, |_| {}).await
    }

    pub async fn list(&self) -> Result<Listing, Error> {
        let run = |args| Run { args, is_short: true, ..Run::default() };
        let (answer, has_warned) =
            self.answer_and_warning(run(&["snapshots", "--json", "--no-lock"]), ANSWER_MAX_BYTES).await?;
        let snapshots = answer.and_then(|json| output::listed(&json)).ok_or(Error::Unreadable("snapshots"))?;
        let mut unreadable = Vec::new();
        // restic skips a snapshot that it cannot read, and succeeds. Each version words its warning differently.
        if has_warned {
            let files = self.answer(run(&["list", "snapshots", "--no-lock"]), ANSWER_MAX_BYTES).await?;
            let files = String::from_utf8_lossy(&files.ok_or(Error::Unreadable("list"))?).into_owned();
            let read = BTreeSet::from_iter(snapshots.iter().map(|it| it.long_id.as_str()));
            unreadable.extend(files.lines().filter(|id| !read.contains(id)).filter_map(|id| id.parse().ok()));
        }
        Ok(Listing { snapshots, unreadable })
    }

    /// Saves a directory as it was at `time`. `progress` gets the bytes that are done, and all bytes.
    pub async fn back_up(
        &self,
        host: &str,
        time: Timestamp,
        from: Directory<'_>,
        progress: impl Fn(u64, u64) + Sync,
    ) -> Result<SnapshotId, Error> {
        // The time has its milliseconds, because two snapshots may fall into one second.
        let time = time.utc().strftime("%F %T%.3f").to_string();
        let mut args = vec!["backup", "--json", "--host", host, "--time", &time, "."];
        args.extend(from.excluded.iter().flat_map(|pattern| ["--exclude", pattern]));
        args.extend(from.tags.iter().flat_map(|tag| ["--tag", tag]));
        let input = from.lock.map_or(Input::Nothing, Input::Lock);
        self.save(Run { args: &args, dir: Some(from.path), input, is_short: false }, progress).await
    }

    /// Saves one file that is in memory, and so never reaches this host's disk.
    pub async fn back_up_bytes(
        &self,
        host: &str,
        tags: &[String],
        name: &str,
        content: &[u8],
    ) -> Result<SnapshotId, Error> {
        let mut args = vec!["backup", "--json", "--host", host, "--stdin", "--stdin-filename", name];
        args.extend(tags.iter().flat_map(|tag| ["--tag", tag]));
        self.save(Run { args: &args, input: Input::Bytes(content), ..Run::default() }, |_, _| {}).await
    }

    async fn save(&self, run: Run<'_>, progress: impl Fn(u64, u64) + Sync) -> Result<SnapshotId, Error> {
        let mut lines = BackupLines::default();
        let follow = |event: Event<'_>| match event {
            Event::Output(bytes) => lines.feed(bytes),
            Event::Written(_) => progress(lines.progress.0, lines.progress.1),
            Event::Warning => {}
        };
        self.write(run, follow).await?;
        lines.snapshot.ok_or(Error::Unreadable("backup"))
    }

    /// The sum of the sizes of a snapshot's files.
    pub async fn size_bytes(&self, snapshot: &SnapshotId) -> Result<u64, Error> {
        self.stats(snapshot, "restore-size").await
    }

    /// The least space that a snapshot's files take, however sparse they are. `None` if this restic fills their holes.
    pub async fn least_bytes(&self, snapshot: &SnapshotId) -> Result<Option<u64>, Error> {
        if self.restores_holes().await? { self.stats(snapshot, "raw-data").await.map(Some) } else { Ok(None) }
    }

    /// Whether this restic keeps the holes of sparse files when it restores them.
    pub async fn restores_holes(&self) -> Result<bool, Error> {
        let help = self.answer(Run { args: &["restore", "--help"], ..Run::default() }, ANSWER_MAX_BYTES).await?;
        Ok(String::from_utf8_lossy(&help.unwrap_or_default()).contains("--sparse"))
    }

    async fn stats(&self, snapshot: &SnapshotId, mode: &str) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Stats {
            total_size: u64,
        }
        let args = &["stats", "--json", "--no-lock", "--mode", mode, snapshot.as_str()];
        let answer = self.answer(Run { args, ..Run::default() }, ANSWER_MAX_BYTES).await?.unwrap_or_default();
        // Some versions print their progress first.
        let stats = answer.split(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice::<Stats>(line).ok());
        stats.map(|stats| stats.total_size).ok_or(Error::Unreadable("stats"))
    }

    /// The top directories of a snapshot.
    pub async fn directories(&self, snapshot: &SnapshotId) -> Result<BTreeSet<VolumeName>, Error> {
        let args = &["ls", "--json", "--no-lock", snapshot.as_str(), "/"];
        let answer = self.answer(Run { args, is_short: true, ..Run::default() }, ANSWER_MAX_BYTES).await?;
        answer.map(|json| output::directories(&json)).ok_or(Error::Unreadable("ls"))
    }

    /// Writes a snapshot into a directory that exists: all of it, or `only` these top directories. `progress` gets about
    /// how many bytes are written.
    pub async fn restore(
        &self,
        snapshot: &SnapshotId,
        only: &[&VolumeName],
        to: &Path,
        progress: impl Fn(u64) + Sync,
    ) -> Result<(), Error> {
        let paths = Vec::from_iter(only.iter().map(|name| format!("/{name}")));
        let mut args = vec!["restore", "--no-lock", "--target", ".", snapshot.as_str()];
        args.extend(paths.iter().flat_map(|path| ["--include", path]));
        args.extend(self.restores_holes().await?.then_some("--sparse"));
        let follow = |event: Event<'_>| match event {
            Event::Output(_) | Event::Warning => {}
            Event::Written(bytes) => progress(bytes),
        };
        self.run(Run { args: &args, dir: Some(to), ..Run::default() }, follow).await
    }

    /// Reads one file of a snapshot.
    pub async fn read(&self, snapshot: &SnapshotId, name: &str, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let args = &["dump", "--no-lock", snapshot.as_str(), name];
        self.answer(Run { args, ..Run::default() }, max_bytes).await?.ok_or(Error::Unreadable("dump"))
    }

    /// Checks the structure of the repository. It does not read the content of files.
    pub async fn check(&self) -> Result<(), Error> {
        self.run(Run { args: &["check", "--no-lock"], ..Run::default() }, |_| {}).await
    }

    /// Reads all of a snapshot, and nothing of it from the cache.
    pub async fn read_back(&self, snapshot: &SnapshotId) -> Result<(), Error> {
        let args = &["dump", "--no-lock", "--no-cache", snapshot.as_str(), "/"];
        self.run(Run { args, ..Run::default() }, |_| {}).await
    }

    /// Deletes these snapshots, and all data that no other one needs.
    pub async fn delete(&self, snapshots: &[&Listed]) -> Result<(), Error> {
        for some in snapshots.chunks(FORGOTTEN_AT_ONCE) {
            let args = Vec::from_iter(["forget"].into_iter().chain(some.iter().map(|it| it.long_id.as_str())));
            self.write(Run { args: &args, ..Run::default() }, |_| {}).await?;
        }
        self.write(Run { args: &["prune"], ..Run::default() }, |_| {}).await
    }

    /// Deletes old snapshots. Those within `all` of a host's newest stay, and one for each hour within `hourly`.
    pub async fn prune(&self, all: Duration, hourly: Duration) -> Result<(), Error> {
        let [all, hourly] = [all, hourly].map(|time| format!("{}h", time.as_secs().div_ceil(3600)));
        let args = &["forget", "--prune", "--group-by", "host", "--keep-within", &all, "--keep-within-hourly", &hourly];
        self.write(Run { args, ..Run::default() }, |_| {}).await
    }

    /// Runs a command that takes a lock. If another lock is in its way, it removes the stale ones and tries again.
    async fn write(&self, run: Run<'_>, mut tell: impl FnMut(Event<'_>) + Send) -> Result<(), Error> {
        match self.run(run, &mut tell).await {
            Err(Error::Failed(why)) if why.contains("already locked") => {
                self.run(Run { args: &["unlock"], ..Run::default() }, |_| {}).await?;
                self.run(run, tell).await
            }
            done => done,
        }
    }

    /// What a command prints. `None` if that is longer than `max_bytes`.
    async fn answer(&self, run: Run<'_>, max_bytes: usize) -> Result<Option<Vec<u8>>, Error> {
        self.answer_and_warning(run, max_bytes).await.map(|(answer, _)| answer)
    }

    /// The same, and whether restic has warned of something.
    async fn answer_and_warning(&self, run: Run<'_>, max_bytes: usize) -> Result<(Option<Vec<u8>>, bool), Error> {
        let (mut answer, mut has_warned) = (Some(Vec::new()), false);
        let collect = |event: Event<'_>| {
            has_warned |= matches!(event, Event::Warning);
            if let Event::Output(bytes) = event {
                answer.take_if(|answer| answer.len() + bytes.len() > max_bytes);
                answer.iter_mut().for_each(|answer| answer.extend_from_slice(bytes));
            }
        };
        self.run(run, collect).await.map(|()| (answer, has_warned))
    }

    async fn run(&self, run: Run<'_>, mut tell: impl FnMut(Event<'_>) + Send) -> Result<(), Error> {
        run.finish(&self.access, &self.cache, &mut tell).await
    }
}
