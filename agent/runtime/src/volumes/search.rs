//! Searches a volume for a database.

use rustix::fs::OFlags;
use shoal_common::{database, unnamed::Holds};
use std::{
    collections::VecDeque,
    fs::{self, DirEntry, File},
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::{Duration, Instant},
};

/// The start and the end of a task are reported only after a search.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a file tells text from binary data.
const HEAD_BYTES: u64 = 512;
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
            match unless_gone(judge(&entry, directory == volume))? {
                Some(Holds::Database) => return Ok(Holds::Database),
                Some(Holds::Sqlite) => (has_sqlite, entries) = (true, entries.min(TOP_ENTRIES)),
                Some(Holds::Dump) => has_dump = true,
                Some(Holds::Unknown) => is_unsure = true,
                // An empty file may be a mount point, or a lock.
                Some(Holds::Files) if !has_files && kind.is_file() => {
                    has_files = unless_gone(entry.metadata())?.is_some_and(|inode| inode.len() > 0);
                }
                Some(Holds::Files) | None => {}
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

fn judge(entry: &DirEntry, is_at_top: bool) -> io::Result<Holds> {
    let name = entry.file_name();
    let (text, name) = (name.to_string_lossy(), Path::new(&name));
    let (is_known, is_current) = (database::has_known_name(name), text == "CURRENT");
    // Redis writes its dump under a temporary name first.
    if is_at_top && name.extension().is_some_and(|it| it == "rdb") && (is_known || text.starts_with("temp-")) {
        return Ok(Holds::Dump);
    }
    if !is_known {
        return Ok(Holds::Files);
    }
    if (database::marks_its_directory(name) && !is_current) || text.starts_with("appendonly") {
        return Ok(Holds::Database);
    }
    // Other programs use the remaining names too, so the content decides.
    let head = if entry.file_type()?.is_file() { head(&entry.path())? } else { Vec::new() };
    let header: &[u8] = if is_current { b"MANIFEST-" } else { database::SQLITE_HEADER };
    Ok(match (head.starts_with(header), head.contains(&0)) {
        (true, _) if is_current => Holds::Database,
        (true, _) => Holds::Sqlite,
        (false, true) => Holds::Unknown,
        (false, false) => Holds::Files,
    })
}

/// The program may have replaced the file by a link or a pipe meanwhile.
fn head(path: &Path) -> io::Result<Vec<u8>> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let mut head = Vec::new();
    File::options().read(true).custom_flags(flags).open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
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
