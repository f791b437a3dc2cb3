//! Looks at a path of this machine that a project mounts.

use shoal_common::database::{has_known_name, has_sqlite_name};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::git::Listing;

const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];
/// How many levels of a directory are searched for databases.
const DATA_DEPTH: usize = 3;
/// The files by which a program's sources are known. A run on this machine leaves an SQLite database among them.
const SOURCE_NAMES: [&str; 7] =
    ["Dockerfile", "Containerfile", "manage.py", "pyproject.toml", "requirements.txt", "Gemfile", "composer.json"];

/// What this machine has at a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Found {
    #[default]
    Nothing,
    /// It may have further directories, but no files.
    EmptyDirectory,
    Directory,
    /// A directory whose files look like the data of a program.
    Data,
    File,
}

/// What is known of a path. The files in it are named relative to it, and none is a placeholder.
#[derive(Debug, Clone, Default)]
pub(super) struct Contents {
    pub(super) found: Found,
    /// The file for which it counts as [`Found::Data`].
    pub(super) evidence: Option<PathBuf>,
    /// A file that Git tracks.
    pub(super) tracked: Option<PathBuf>,
    /// A file that Git does not ignore. Without a repository, that is any.
    pub(super) unignored: Option<PathBuf>,
    /// Those of its databases that lie near the top.
    pub(super) databases: Vec<PathBuf>,
    /// Whether it has the sources of a program.
    pub(super) has_sources: bool,
    pub(super) git: Option<Listing>,
}

pub(super) fn find(path: &Path) -> io::Result<Contents> {
    let plain = |found| Ok(Contents { found, ..Contents::default() });
    let first = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return plain(Found::Nothing),
        Err(error) => return Err(error),
        Ok(about) if !about.is_dir() => return plain(Found::File),
        Ok(_) => first_file(path)?,
    };
    let relative = |it: PathBuf| it.strip_prefix(path).unwrap_or(&it).to_owned();
    let Some(first) = first.map(relative) else { return plain(Found::EmptyDirectory) };
    let (git, databases) = (Listing::of(path), Vec::from_iter(databases(path, DATA_DEPTH).into_iter().map(relative)));
    let listed = |is_wanted: fn(bool) -> bool| {
        let mut files = git.iter().flat_map(Listing::files);
        files.find(|(it, is_tracked)| is_wanted(*is_tracked) && !is_placeholder(it)).map(|(it, _)| it.to_owned())
    };
    let (tracked, unignored) =
        (listed(|is_tracked| is_tracked), if git.is_some() { listed(|_| true) } else { Some(first.clone()) });
    let has_sources = SOURCE_NAMES.iter().any(|name| path.join(name).is_file());
    let database = databases.iter().find(|it| !(has_sources && has_sqlite_name(it))).cloned();
    let evidence = database.or(unignored.is_none().then_some(first));
    let found = if evidence.is_some() { Found::Data } else { Found::Directory };
    Ok(Contents { found, evidence, tracked, unignored, databases, has_sources, git })
}

/// Git keeps no empty directory, so projects put a placeholder there.
fn is_placeholder(path: &Path) -> bool {
    PLACEHOLDERS.iter().any(|it| path.ends_with(it))
}

/// A directory that cannot be read counts as a file.
fn first_file(directory: &Path) -> io::Result<Option<PathBuf>> {
    Ok(fs::read_dir(directory)?.find_map(|entry| {
        let Ok(entry) = entry else { return Some(directory.to_owned()) };
        match entry.file_type().is_ok_and(|it| it.is_dir()) {
            true => first_file(&entry.path()).unwrap_or_else(|_| Some(entry.path())),
            false => Some(entry.path()).filter(|it| !is_placeholder(it)),
        }
    }))
}

fn databases(directory: &Path, depth: usize) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if has_known_name(&path) {
            all.push(path);
        } else if depth > 1 && entry.file_type().is_ok_and(|it| it.is_dir()) {
            all.extend(databases(&path, depth - 1));
        }
    }
    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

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
        let found =
            ["scripts", "pg", "app", "uploads", "new"].map(|name| find(&project.path().join(name)).unwrap().found);
        assert_eq!(found, [Found::Directory, Found::Data, Found::Data, Found::Data, Found::EmptyDirectory]);
    }
}
