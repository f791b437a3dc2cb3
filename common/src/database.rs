//! What a database is. Clients and hosts both ask [`of`].
//!
//! A user decides other cases with `x-shoal-send` and `x-shoal-keep`.

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// A directory with one of these belongs to PostgreSQL, MariaDB or MySQL, MongoDB, or MinIO.
const DIRECTORY_MARKS: [&str; 4] = ["PG_VERSION", "ibdata1", "WiredTiger", ".minio.sys"];
/// The mark of LevelDB and RocksDB, and how it begins.
const LEVELDB_MARK: (&str, &[u8]) = ("CURRENT", b"MANIFEST-");
const REDIS_DUMP: &str = "dump.rdb";
const REDIS_LOGS: [&str; 2] = ["appendonlydir", "appendonly.aof"];
const SQLITE_EXTENSIONS: [&str; 3] = ["db", "sqlite", "sqlite3"];
const LMDB_EXTENSION: &str = "mdb";
const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";
/// SQLite appends one of these to the name of its database.
const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];
/// The size of SQLite's smallest page. Each of its databases has whole pages. As much of a file tells text from binary data.
const PAGE_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// It has SQLite's header, whatever its name.
    Sqlite,
    /// It marks its directory as that of a database.
    Mark,
    RedisDump,
    RedisLog,
    /// It has the name of a database, and is no text. An encrypted database has no header.
    Binary,
}

/// What the entry at this path is. `bytes` is the size of a regular file, and 0 for anything else. Few files are opened.
pub fn of<R: Read>(path: &Path, bytes: u64, open: impl FnOnce() -> io::Result<R>) -> io::Result<Option<Kind>> {
    let is_named = |names: &[&str]| names.iter().any(|it| path.ends_with(it));
    let by_name = [(&DIRECTORY_MARKS[..], Kind::Mark), (&[REDIS_DUMP], Kind::RedisDump), (&REDIS_LOGS, Kind::RedisLog)];
    if let Some((_, kind)) = by_name.iter().find(|(names, _)| is_named(names)) {
        return Ok(Some(*kind));
    }
    let mut head = Vec::new();
    if bytes > 0 && (bytes.is_multiple_of(PAGE_BYTES) || has_known_name(path)) {
        open()?.take(PAGE_BYTES).read_to_end(&mut head)?;
    }
    Ok(match is_named(&[LEVELDB_MARK.0]) {
        _ if head.starts_with(SQLITE_HEADER) => Some(Kind::Sqlite),
        true => head.starts_with(LEVELDB_MARK.1).then_some(Kind::Mark),
        false => (has_known_name(path) && !is_text(&head)).then_some(Kind::Binary),
    })
}

/// Text in any encoding but UTF-16 has no control characters.
fn is_text(head: &[u8]) -> bool {
    let is_utf16 = head.starts_with(b"\xff\xfe") || head.starts_with(b"\xfe\xff");
    is_utf16 || head.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace())
}

pub fn has_sqlite_name(path: &Path) -> bool {
    path.extension().is_some_and(|found| SQLITE_EXTENSIONS.iter().any(|it| found == *it))
}

/// Whether databases have this name. Other files may have it too.
pub fn has_known_name(path: &Path) -> bool {
    marks().chain([REDIS_DUMP]).chain(REDIS_LOGS).any(|it| path.ends_with(it))
        || has_sqlite_name(path)
        || path.extension().is_some_and(|it| it == LMDB_EXTENSION)
}

fn marks() -> impl Iterator<Item = &'static str> {
    DIRECTORY_MARKS.into_iter().chain([LEVELDB_MARK.0])
}

/// The paths at which a database at this path has its journals.
pub fn journals(path: &Path) -> impl Iterator<Item = PathBuf> {
    JOURNAL_SUFFIXES.iter().map(move |suffix| {
        let mut journal = path.as_os_str().to_owned();
        journal.push(suffix);
        journal.into()
    })
}

/// Finds the database to which a path in one tree belongs.
#[derive(Debug)]
pub struct Databases<F> {
    /// [`of`] for a path of the tree. `None` also if nothing is there.
    kind_at: F,
    /// Whether each directory that has been looked at has a mark.
    marked: BTreeMap<PathBuf, bool>,
}

impl<F: Fn(&Path) -> io::Result<Option<Kind>>> Databases<F> {
    pub fn new(kind_at: F) -> Self {
        Self { kind_at, marked: BTreeMap::new() }
    }

    /// The path may be the database itself, its journal, or lie in its directory. It need not exist.
    pub fn at(&mut self, path: &Path) -> io::Result<Option<Kind>> {
        let main = JOURNAL_SUFFIXES.iter().find_map(|suffix| path.to_str()?.strip_suffix(suffix)).map(Path::new);
        let log = path.parent().filter(|it| it.ends_with(REDIS_LOGS[0]));
        for it in [Some(path), main, log].into_iter().flatten() {
            if let Some(kind) = (self.kind_at)(it)? {
                return Ok(Some(kind));
            }
        }
        for directory in path.ancestors().skip(1) {
            if !self.marked.contains_key(directory) {
                let has = |has, mark| io::Result::Ok(has || (self.kind_at)(&directory.join(mark))? == Some(Kind::Mark));
                let is_marked = marks().try_fold(false, has)?;
                self.marked.insert(directory.to_owned(), is_marked);
            }
            if self.marked[directory] {
                return Ok(Some(Kind::Mark));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_counts_under_any_name_and_plain_text_under_none() {
        let sqlite = [SQLITE_HEADER, &[0; 496]].concat();
        for (name, content, kind) in [
            ("app.db3", &sqlite[..], Some(Kind::Sqlite)),
            ("app.db", &sqlite, Some(Kind::Sqlite)),
            ("sealed.db", b"\x9c\x03\xe1", Some(Kind::Binary)),
            ("example.db", b"$ORIGIN example.\r\n@\tIN SOA caf\xe9", None),
            ("example.db", b"\xff\xfe@\0", None),
            ("empty.sqlite3", b"", None),
            ("photo.jpg", &[1; 512], None),
            ("CURRENT", b"MANIFEST-000004\n", Some(Kind::Mark)),
            ("CURRENT", b"1.2\n", None),
        ] {
            assert_eq!(of(Path::new(name), content.len() as u64, || Ok(content)).unwrap(), kind, "{name}");
        }
    }
}
