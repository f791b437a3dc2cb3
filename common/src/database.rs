//! The names by which the files of common databases are known.
//!
//! These lists decide the digests of uploads and the names of volumes that are deployed, so they never change. A user decides
//! other cases with `x-shoal-send`.

use std::{ffi::OsStr, path::Path};

/// A directory with one of these belongs to PostgreSQL, MariaDB or MySQL, MongoDB, LevelDB or RocksDB, or MinIO.
pub const DIRECTORY_MARKS: [&str; 5] = ["PG_VERSION", "ibdata1", "WiredTiger", "CURRENT", ".minio.sys"];
/// SQLite appends one of these to the name of its database.
pub const JOURNAL_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];
/// How each of SQLite's databases begins.
pub const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";

const REDIS_NAMES: [&str; 3] = ["dump.rdb", "appendonlydir", "appendonly.aof"];
const SQLITE_EXTENSIONS: [&str; 3] = ["db", "sqlite", "sqlite3"];
const LMDB_EXTENSION: &str = "mdb";

pub fn has_sqlite_name(path: &Path) -> bool {
    path.extension().is_some_and(|found| SQLITE_EXTENSIONS.iter().any(|it| found == *it))
}

pub fn marks_its_directory(path: &Path) -> bool {
    DIRECTORY_MARKS.iter().any(|it| path.ends_with(it))
}

/// Whether the name is that of a database, or of the mark of one.
pub fn has_known_name(path: &Path) -> bool {
    marks_its_directory(path)
        || REDIS_NAMES.iter().any(|it| path.ends_with(it))
        || has_sqlite_name(path)
        || path.extension() == Some(OsStr::new(LMDB_EXTENSION))
}

/// Whether the path lies in the directory of Redis's logs.
pub fn is_in_redis_log(path: &Path) -> bool {
    path.parent().is_some_and(|it| it.ends_with(REDIS_NAMES[1]))
}

/// The database whose journal the path would be.
pub fn of_journal(path: &Path) -> Option<&Path> {
    JOURNAL_SUFFIXES.iter().find_map(|suffix| path.to_str()?.strip_suffix(suffix)).map(Path::new)
}
