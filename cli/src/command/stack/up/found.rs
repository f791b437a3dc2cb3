//! Looks at a path of this machine that a project mounts.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::layout::Found;

const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];
/// The files by which PostgreSQL, MariaDB and MySQL, MongoDB, Redis, LevelDB and RocksDB, and MinIO are known.
const DATA_NAMES: [&str; 8] =
    ["PG_VERSION", "ibdata1", "WiredTiger", "dump.rdb", "appendonlydir", "appendonly.aof", "CURRENT", ".minio.sys"];
const SQLITE_EXTENSIONS: [&str; 3] = ["db", "sqlite", "sqlite3"];
const LMDB_EXTENSION: &str = "mdb";
/// How many levels of a directory are searched for these files.
const DATA_DEPTH: usize = 3;
/// The files by which a program's sources are known. A run on this machine leaves an SQLite database among them.
const SOURCE_NAMES: [&str; 7] =
    ["Dockerfile", "Containerfile", "manage.py", "pyproject.toml", "requirements.txt", "Gemfile", "composer.json"];

pub(super) fn find(path: &Path) -> io::Result<Found> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
        Err(error) => Err(error),
        Ok(about) if !about.is_dir() => Ok(Found::File),
        Ok(_) if is_empty(path)? => Ok(Found::EmptyDirectory),
        Ok(_) => Ok(if has_data(path) || is_ignored(path) { Found::Data } else { Found::Directory }),
    }
}

/// Whether the tree has no files. Git keeps no empty directory, so projects put a placeholder there.
fn is_empty(directory: &Path) -> io::Result<bool> {
    let counts_as_empty = |entry: &fs::DirEntry| match entry.file_type().is_ok_and(|it| it.is_dir()) {
        true => is_empty(&entry.path()).unwrap_or(false),
        false => PLACEHOLDERS.iter().any(|it| entry.file_name() == *it),
    };
    Ok(fs::read_dir(directory)?.all(|entry| entry.as_ref().is_ok_and(counts_as_empty)))
}

fn has_data(directory: &Path) -> bool {
    let has_sources = has_sources(directory);
    databases(directory, DATA_DEPTH).iter().any(|it| !(has_sources && is_sqlite(it)))
}

fn has_sources(directory: &Path) -> bool {
    SOURCE_NAMES.iter().any(|name| directory.join(name).is_file())
}

fn is_sqlite(path: &Path) -> bool {
    path.extension().is_some_and(|found| SQLITE_EXTENSIONS.iter().any(|it| found == *it))
}

fn databases(directory: &Path, depth: usize) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if DATA_NAMES.iter().any(|it| path.ends_with(it))
            || is_sqlite(&path)
            || path.extension().is_some_and(|it| it == LMDB_EXTENSION)
        {
            all.push(path);
        } else if depth > 1 && entry.file_type().is_ok_and(|it| it.is_dir()) {
            all.extend(databases(&path, depth - 1));
        }
    }
    all.sort();
    all
}

/// The databases that lie among the sources in this directory.
pub(super) fn local_databases(directory: &Path) -> Vec<PathBuf> {
    let all = if has_sources(directory) { databases(directory, DATA_DEPTH) } else { Vec::new() };
    all.into_iter().filter(|it| is_sqlite(it)).collect()
}

/// Whether a writable copy gets this path. Tasks write their own bytecode, so that of this machine would always conflict. And a journal
/// of this machine would damage the tasks' database.
pub(super) fn is_copied(path: &Path, local_databases: &[PathBuf]) -> bool {
    let belongs_to = |database: &PathBuf| {
        let suffix = path.as_os_str().as_encoded_bytes().strip_prefix(database.as_os_str().as_encoded_bytes());
        matches!(suffix, Some(b"" | b"-wal" | b"-shm" | b"-journal"))
    };
    !path.ends_with("__pycache__") && !local_databases.iter().any(belongs_to)
}

/// Whether the directory is in a repository, and Git ignores all of its files but placeholders.
fn is_ignored(directory: &Path) -> bool {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(directory);
    let listed = git.stdin(Stdio::null()).output().ok().filter(|it| it.status.success());
    listed.is_some_and(|listed| {
        let names = String::from_utf8_lossy(&listed.stdout);
        names.split_terminator('\0').all(|name| PLACEHOLDERS.iter().any(|it| Path::new(name).ends_with(it)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_data_if_it_has_a_database_or_git_ignores_its_files() {
        let project = tempfile::tempdir().unwrap();
        assert!(Command::new("git").args(["init", "-q"]).arg(project.path()).status().unwrap().success());
        for (file, text) in [
            ("scripts/init.sh", ""),
            ("pg/17/docker/PG_VERSION", ""),
            ("app/db.sqlite3", ""),
            ("uploads/.gitignore", "*.jpg"),
            ("uploads/cat.jpg", ""),
            ("new/.gitkeep", ""),
            ("pg/Dockerfile", ""),
        ] {
            let path = project.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
        }
        let found = ["scripts", "pg", "app", "uploads", "new"].map(|name| find(&project.path().join(name)).unwrap());
        assert_eq!(found, [Found::Directory, Found::Data, Found::Data, Found::Data, Found::EmptyDirectory]);
    }
}
