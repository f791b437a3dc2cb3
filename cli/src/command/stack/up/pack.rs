//! Packs a path of the project for its upload, without what must not reach the cluster.

use shoal_client::uploads::{LocalImage, MountPoints, pack_files};
use shoal_common::{
    copy::{FileStatus, Statuses},
    database::{has_sqlite_name, marks_its_directory, of_journal},
    upload::Digest,
};
use std::{
    cell::RefCell,
    io,
    path::{Path, PathBuf},
    thread,
};

use super::{
    found::{Contents, Found},
    git::Listing,
};

/// All paths but the first are relative to it.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) contents: Contents,
    pub(super) points: MountPoints,
    /// Whether its host merges it into a volume.
    pub(super) is_copy: bool,
    /// See [`withheld_databases`].
    pub(super) databases: Vec<PathBuf>,
    /// Other paths of the project inside it, which send nothing.
    pub(super) unsent: Vec<PathBuf>,
    /// What other mounts hide from all tasks. It is sent unless the upload would be too large, because deployed digests include it.
    pub(super) hidden: Vec<PathBuf>,
}

#[derive(Debug)]
pub(super) struct Upload {
    pub(super) digest: Digest,
    pub(super) image: LocalImage,
    /// Only of a copy.
    pub(super) statuses: Option<Statuses>,
}

/// Each path that packing has met, and whether it is sent.
type Met = Vec<(PathBuf, bool)>;

/// The databases of this machine that a copy does not get, unless its user wants all files.
pub(super) fn withheld_databases(contents: &Contents, is_written: bool) -> Vec<PathBuf> {
    let is_data = contents.found == Found::Data && is_written;
    contents.databases.iter().filter(|it| is_data || (contents.has_sources && has_sqlite_name(it))).cloned().collect()
}

impl Source {
    /// This blocks.
    pub(super) fn pack(&self) -> io::Result<Upload> {
        if self.contents.found == Found::Nothing {
            let (digest, image) = pack_files(tempfile::tempdir()?.path(), &self.points, &|_| true)?;
            return Ok(Upload { digest, image, statuses: None });
        }
        thread::scope(|scope| {
            let git = self.contents.git.clone().filter(|_| self.is_copy);
            let git = git.map(|listing| scope.spawn(|| listing.compared(&self.path)));
            let (digest, image, files) = match self.pack_without(&[]) {
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge && !self.hidden.is_empty() => {
                    self.pack_without(&self.hidden)
                }
                packed => packed,
            }?;
            let git = git.and_then(|asked| asked.join().ok());
            let status = |(path, is_sent): (PathBuf, bool)| {
                let status = git.as_ref().map_or(FileStatus::Untracked, |git| git.status(&path));
                (path, if is_sent { status } else { FileStatus::Omitted })
            };
            let omitted = git.iter().flat_map(|git| git.omitted()).map(|path| (path.clone(), false));
            let statuses = self.is_copy.then(|| Statuses::of_files(files.into_iter().chain(omitted).map(status)));
            Ok(Upload { digest, image, statuses })
        })
    }

    fn pack_without(&self, hidden: &[PathBuf]) -> io::Result<(Digest, LocalImage, Met)> {
        let files = RefCell::new(Vec::new());
        let is_sent = |path: &Path| {
            let path = path.strip_prefix(&self.path).unwrap_or(path);
            // Tasks write their own bytecode, so that of this machine would always conflict.
            if self.is_copy && path.ends_with("__pycache__") {
                return false;
            }
            let is_sent = !self.unsent.iter().chain(hidden).any(|it| it == path) && !self.is_of_database(path);
            files.borrow_mut().push((path.to_owned(), is_sent));
            is_sent
        };
        let (digest, image) = pack_files(&self.path, &self.points, &is_sent)?;
        Ok((digest, image, files.into_inner()))
    }

    /// A journal of this machine would damage the tasks' database. Beside the mark of a database, only tracked files are code.
    fn is_of_database(&self, path: &Path) -> bool {
        self.databases.iter().any(|database| {
            let has_code = |git: &Listing| git.files().any(|(it, is_tracked)| is_tracked && it.starts_with(path));
            let is_beside = || {
                database.parent().is_some_and(|it| path.starts_with(it) && path != it)
                    && !self.contents.git.as_ref().is_some_and(|git| git.tracks(path) || has_code(git))
            };
            path == database || of_journal(path) == Some(database) || (marks_its_directory(database) && is_beside())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::found::find, *};
    use std::process::Command;

    #[test]
    fn a_copy_gets_the_code_and_none_of_the_databases_of_this_machine() {
        let project = tempfile::tempdir().unwrap();
        let script = "git init -q; mkdir -p pg/base media __pycache__ node_modules; touch app.py pg/init.sql; git add .
            echo '*' >.git/info/exclude; touch dump.rdb dev.db dev.db-wal pg/PG_VERSION pg/base/1 media/a.jpg __pycache__/a.pyc
            truncate -s 300M node_modules/large";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(project.path()).status().unwrap().success());
        let contents = find(project.path()).unwrap();
        let mut source = Source {
            path: project.path().to_owned(),
            databases: withheld_databases(&contents, true),
            contents,
            points: MountPoints::new(),
            is_copy: true,
            unsent: Vec::new(),
            hidden: Vec::new(),
        };
        assert_eq!(source.pack().unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        source.hidden.push("node_modules".into());
        let statuses = source.pack().unwrap().statuses.unwrap();
        let status = |path: &str| statuses.of(Path::new(path));
        assert_eq!(["app.py", "pg/init.sql"].map(status), [FileStatus::Modified; 2]);
        assert_eq!(status("media/a.jpg"), FileStatus::Ignored);
        for path in ["dump.rdb", "dev.db", "dev.db-wal", "pg/PG_VERSION", "pg/base/1", "node_modules/large"] {
            assert_eq!(status(path), FileStatus::Omitted, "{path}");
        }
    }
}
