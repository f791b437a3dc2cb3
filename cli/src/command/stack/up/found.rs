//! Looks at a path of this machine that a project mounts.

use std::{
    fs, io,
    path::Path,
    process::{Command, Stdio},
};

use super::layout::Found;

const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];
/// The files by which PostgreSQL, MariaDB and MySQL, MongoDB, Redis, LevelDB and RocksDB, and MinIO are known.
const DATA_NAMES: [&str; 8] =
    ["PG_VERSION", "ibdata1", "WiredTiger", "dump.rdb", "appendonlydir", "appendonly.aof", "CURRENT", ".minio.sys"];
const DATA_EXTENSIONS: [&str; 4] = ["db", "sqlite", "sqlite3", "mdb"];
/// How many levels of a directory are searched for these files.
const DATA_DEPTH: usize = 3;

pub(super) fn find(path: &Path) -> io::Result<Found> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
        Err(error) => Err(error),
        Ok(about) if !about.is_dir() => Ok(Found::File),
        Ok(_) if is_empty(path)? => Ok(Found::EmptyDirectory),
        Ok(_) => Ok(if has_database(path, DATA_DEPTH) || is_ignored(path) { Found::Data } else { Found::Directory }),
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

fn has_database(directory: &Path, depth: usize) -> bool {
    let is_data = |entry: fs::DirEntry| {
        let path = entry.path();
        DATA_NAMES.iter().any(|it| entry.file_name() == *it)
            || path.extension().is_some_and(|found| DATA_EXTENSIONS.iter().any(|it| found == *it))
            || (entry.file_type().is_ok_and(|it| it.is_dir()) && has_database(&path, depth - 1))
    };
    depth > 0 && fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(is_data))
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
        ] {
            let path = project.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, text)).unwrap();
        }
        let found = ["scripts", "pg", "app", "uploads", "new"].map(|name| find(&project.path().join(name)).unwrap());
        assert_eq!(found, [Found::Directory, Found::Data, Found::Data, Found::Data, Found::EmptyDirectory]);
    }
}
