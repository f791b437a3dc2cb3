//! Looks at a path of this machine that a project mounts.

use shoal_common::database::{self, Kind, has_known_name, has_sqlite_name};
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
    pub(super) git: Option<Listing>,
    /// Why Git has not answered, although the path lies in a repository. Only some mounts need its answer.
    pub(super) git_error: Option<String>,
}

impl Contents {
    /// A file that its user would expect the tasks to get. `directory` is the path itself.
    pub(super) fn code(&self, directory: &Path, is_exempt: &dyn Fn(&Path) -> bool) -> Option<PathBuf> {
        // What looks like the data of a run on this machine is no change that the user waits for.
        let counts = |is_tracked: bool| is_tracked || self.found != Found::Data;
        let first = self.tracked.clone().or(self.unignored.clone().filter(|_| counts(false)))?;
        if !is_exempt(&first) {
            return Some(first);
        }
        let Some(git) = &self.git else { return first_file(directory, Path::new(""), is_exempt).ok()? };
        let mut files = git.files().filter(|(it, is_tracked)| counts(*is_tracked) && !is_placeholder(it));
        files.find(|(it, _)| !is_exempt(it)).map(|(it, _)| it.to_owned())
    }
}

pub(super) fn find(path: &Path) -> io::Result<Contents> {
    let plain = |found| Ok(Contents { found, ..Contents::default() });
    let first = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return plain(Found::Nothing),
        Err(error) => return Err(error),
        Ok(about) if !about.is_dir() => return plain(Found::File),
        Ok(_) => first_file(path, Path::new(""), &|_| false)?,
    };
    let Some(first) = first else { return plain(Found::EmptyDirectory) };
    let (git, git_error) = Listing::of(path).map_or_else(|error| (None, Some(error.to_string())), |git| (git, None));
    let databases = databases(path, DATA_DEPTH);
    let listed = |is_wanted: fn(bool) -> bool| {
        let mut files = git.iter().flat_map(Listing::files);
        files.find(|(it, is_tracked)| is_wanted(*is_tracked) && !is_placeholder(it)).map(|(it, _)| it.to_owned())
    };
    let (tracked, unignored) =
        (listed(|is_tracked| is_tracked), if git.is_some() { listed(|_| true) } else { Some(first.clone()) });
    let has_sources = SOURCE_NAMES.iter().any(|name| path.join(name).is_file());
    let database = databases.iter().find(|it| !(has_sources && has_sqlite_name(it)));
    let database = database.and_then(|it| Some(it.strip_prefix(path).ok()?.to_owned()));
    let evidence = database.or(unignored.is_none().then_some(first));
    let found = if evidence.is_some() { Found::Data } else { Found::Directory };
    Ok(Contents { found, evidence, tracked, unignored, git, git_error })
}

/// Git keeps no empty directory, so projects put a placeholder there.
pub(super) fn is_placeholder(path: &Path) -> bool {
    PLACEHOLDERS.iter().any(|it| path.ends_with(it))
}

/// The first file in the directory `below` of `top`, relative to `top`. A directory that cannot be read counts as a file.
pub(super) fn first_file(top: &Path, below: &Path, is_exempt: &dyn Fn(&Path) -> bool) -> io::Result<Option<PathBuf>> {
    Ok(fs::read_dir(top.join(below))?.find_map(|entry| {
        let Ok(entry) = entry else { return Some(below.to_owned()) };
        let path = Some(below.join(entry.file_name())).filter(|it| !is_exempt(it))?;
        match entry.file_type().is_ok_and(|it| it.is_dir()) {
            true => first_file(top, &path, is_exempt).unwrap_or(Some(path)),
            false => Some(path).filter(|it| !is_placeholder(it)),
        }
    }))
}

/// `None` also if nothing is there, or if it cannot be read.
pub(super) fn database_at(path: &Path) -> Option<Kind> {
    let about = fs::symlink_metadata(path).ok()?;
    database::of(path, if about.is_file() { about.len() } else { 0 }, || fs::File::open(path)).ok()?
}

fn databases(directory: &Path, depth: usize) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        // The files of a program that runs as another user may be closed to this one.
        if has_known_name(&path) && (database_at(&path).is_some() || path.is_dir() || fs::File::open(&path).is_err()) {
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
            ("app/db.sqlite3", "SQLite format 3\0"),
            ("scripts/example.db", "@ IN SOA"),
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
