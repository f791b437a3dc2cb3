//! Searches a volume for a database.

use rustix::fs::OFlags;
use shoal_common::{
    database::{self, Kind},
    unnamed::Holds,
};
use std::{
    collections::VecDeque,
    fs::{self, DirEntry, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::{Duration, Instant},
};

/// The start and the end of a task are reported only after a search.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How many names a search of the top reads. That takes milliseconds, however large the volume is.
const TOP_ENTRIES: usize = 10_000;

pub(crate) fn search(volume: &Path) -> Holds {
    walk(volume, Instant::now() + TIMEOUT, usize::MAX).unwrap_or(Holds::Unknown)
}

pub(crate) fn search_top(directory: &Path) -> Holds {
    walk(directory, Instant::now() + TIMEOUT, TOP_ENTRIES).unwrap_or(Holds::Unknown)
}

/// Databases lie near the top, so the walk is breadth-first.
fn walk(volume: &Path, deadline: Instant, mut entries: usize) -> io::Result<Holds> {
    let mut pending = VecDeque::from([volume.to_owned()]);
    let (mut has_dump, mut has_files, mut has_sqlite, mut is_unsure) = (false, false, false, false);
    'walk: while let Some(directory) = pending.pop_front() {
        for entry in unless_gone(fs::read_dir(&directory))?.into_iter().flatten() {
            if entries == 0 || Instant::now() >= deadline {
                is_unsure = true;
                break 'walk;
            }
            entries -= 1;
            let entry = entry?;
            let Some(kind) = unless_gone(entry.file_type())? else { continue };
            match unless_gone(judge(&entry, kind.is_file(), directory == volume))?.flatten() {
                Some(Holds::Database) => return Ok(Holds::Database),
                Some(Holds::Sqlite) => (has_sqlite, entries) = (true, entries.min(TOP_ENTRIES)),
                Some(Holds::Dump) => has_dump = true,
                Some(Holds::Unknown) => is_unsure = true,
                Some(Holds::Files) => has_files = true,
                None => {}
            }
            pending.extend(kind.is_dir().then(|| entry.path()));
        }
    }
    Ok(match (has_dump, has_files || has_sqlite || is_unsure) {
        (true, false) => Holds::Dump,
        (true, true) => Holds::Database,
        (false, _) if has_sqlite => Holds::Sqlite,
        (false, _) if is_unsure => Holds::Unknown,
        (false, _) => Holds::Files,
    })
}

/// `None` for an empty file, which may be a mount point or a lock, and for anything else that has no content.
fn judge(entry: &DirEntry, is_file: bool, is_at_top: bool) -> io::Result<Option<Holds>> {
    let (path, bytes) = (entry.path(), if is_file { entry.metadata()?.len() } else { 0 });
    // Redis writes its dump under a temporary name first.
    let is_new_dump = entry.file_name().to_str().is_some_and(|it| it.starts_with("temp-") && it.ends_with(".rdb"));
    // The program may have replaced the file by a link or a pipe meanwhile.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    Ok(match database::of(&path, bytes, || File::options().read(true).custom_flags(flags).open(&path))? {
        kind if is_at_top && (is_new_dump || kind == Some(Kind::RedisDump)) => Some(Holds::Dump),
        Some(Kind::Mark | Kind::RedisLog) => Some(Holds::Database),
        Some(Kind::Sqlite) => Some(Holds::Sqlite),
        Some(Kind::Binary | Kind::RedisDump) => Some(Holds::Unknown),
        None => (bytes > 0).then_some(Holds::Files),
    })
}

/// The program goes on deleting files during the search.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn a_database_is_known_by_its_mark_or_its_header() {
        for (script, holds) in [
            ("mkdir -p 17/main; echo 17 >17/main/PG_VERSION", Holds::Database),
            ("sqlite3 app.db 'create table t(n)'", Holds::Sqlite),
            ("mkdir -p a/b/c/d; sqlite3 a/b/c/d/rows 'create table t(n)'", Holds::Sqlite),
            ("sqlite3 app.db 'create table t(n)'; mkdir pg; echo 17 >pg/PG_VERSION", Holds::Database),
            ("echo MANIFEST-000001 >CURRENT", Holds::Database),
            ("echo REDIS >dump.rdb; mkdir appendonlydir", Holds::Database),
            ("echo REDIS >dump.rdb; echo a >nodes.conf", Holds::Database),
            ("echo REDIS >dump.rdb; echo R >temp-7.rdb; touch redis.conf", Holds::Dump),
            ("head -c 9 /dev/zero >Thumbs.db", Holds::Unknown),
            ("echo a >index.php; echo a >example.db; echo 1.2 >CURRENT; mkfifo pipe.db; ln -s / root", Holds::Files),
        ] {
            let volume = tempfile::tempdir().unwrap();
            assert!(Command::new("sh").args(["-ec", script]).current_dir(&volume).status().unwrap().success());
            assert_eq!([search(volume.path()), search_top(volume.path())], [holds; 2], "{script}");
            assert_eq!(walk(volume.path(), Instant::now(), usize::MAX).unwrap(), Holds::Unknown);
            assert_eq!(walk(volume.path(), Instant::now() + TIMEOUT, 0).unwrap(), Holds::Unknown);
        }
    }
}
