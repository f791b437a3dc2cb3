//! Asks Git about the files of a directory. No command here writes to the repository, because `.git` may be among what is sent.

use shoal_common::copy::FileStatus;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

const SUBMODULE_MODE: &[u8] = b"160000";

/// The files that Git does not ignore. All paths are relative to the directory.
#[derive(Debug, Clone, Default)]
pub(super) struct Listing {
    /// A file, or a directory that stands for all inside it.
    statuses: BTreeMap<PathBuf, FileStatus>,
    submodules: BTreeSet<PathBuf>,
}

impl Listing {
    /// `None` outside of a repository, and without Git.
    pub(super) fn of(directory: &Path) -> Option<Self> {
        let said = git(directory, &["ls-files", "-z", "-v", "--stage", "--cached", "--others", "--exclude-standard"])?;
        let mut listing = Self::default();
        for (tag, rest) in said.split(|byte| *byte == 0).filter_map(|line| Some((line.first()?, line.get(2..)?))) {
            let name = if *tag == b'?' { rest } else { rest.splitn(2, |byte| *byte == b'\t').nth(1)? };
            let path = PathBuf::from(OsStr::from_bytes(name));
            let status = match tag {
                b'?' => FileStatus::Untracked,
                // A sparse checkout lacks the file.
                b'S' | b's' if directory.join(&path).symlink_metadata().is_err() => FileStatus::Omitted,
                b'H' => FileStatus::Committed,
                // Git does not notice the edits of any other.
                _ => FileStatus::Modified,
            };
            listing.submodules.extend((*tag != b'?' && rest.starts_with(SUBMODULE_MODE)).then(|| path.clone()));
            listing.statuses.insert(path, status);
        }
        Some(listing)
    }

    /// Each with whether Git tracks it.
    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, bool)> {
        self.statuses.iter().map(|(path, status)| (path.as_path(), *status != FileStatus::Untracked))
    }

    pub(super) fn tracks(&self, path: &Path) -> bool {
        path.ancestors().find_map(|it| self.statuses.get(it)).is_some_and(|it| it.is_tracked())
    }

    /// Finds out which files differ from the last commit, and looks into submodules.
    pub(super) fn compared(mut self, directory: &Path) -> Compared {
        let changed = git(directory, &["diff-index", "-z", "--name-only", "--relative", "--ignore-submodules", "HEAD"]);
        let changed = changed.as_ref().map(|said| BTreeSet::from_iter(said.split(|byte| *byte == 0)));
        for (path, status) in self.statuses.iter_mut().filter(|(_, status)| **status == FileStatus::Committed) {
            if changed.as_ref().is_none_or(|all| all.contains(path.as_os_str().as_bytes())) {
                *status = FileStatus::Modified;
            }
        }
        for path in self.submodules {
            let own = directory.join(&path);
            // The files of a submodule that Git cannot list are not known to equal a commit.
            let is_empty = std::fs::read_dir(&own).map_or(true, |mut all| all.next().is_none());
            self.statuses.insert(path.clone(), if is_empty { FileStatus::Omitted } else { FileStatus::Untracked });
            if let Some(inner) = own.join(".git").exists().then(|| Self::of(&own)).flatten() {
                self.statuses.remove(&path);
                self.statuses.extend(inner.compared(&own).0.into_iter().map(|(name, it)| (path.join(name), it)));
            }
        }
        Compared(self.statuses)
    }
}

#[derive(Debug)]
pub(super) struct Compared(BTreeMap<PathBuf, FileStatus>);

impl Compared {
    pub(super) fn status(&self, path: &Path) -> FileStatus {
        if path.iter().any(|part| part == ".git") {
            return FileStatus::Committed;
        }
        // A file may have taken the place of a tracked directory, or the reverse.
        let above = path.ancestors().skip(1).find_map(|it| self.0.get(it)).filter(|it| !it.is_tracked());
        self.0.get(path).or(above).copied().unwrap_or(FileStatus::Ignored)
    }

    /// What this checkout lacks, although the repository has it.
    pub(super) fn omitted(&self) -> impl Iterator<Item = &PathBuf> {
        self.0.iter().filter(|(_, status)| **status == FileStatus::Omitted).map(|(path, _)| path)
    }
}

fn git(directory: &Path, words: &[&str]) -> Option<Vec<u8>> {
    let done = Command::new("git").args(words).current_dir(directory).stdin(Stdio::null()).output().ok()?;
    done.status.success().then_some(done.stdout)
}

#[cfg(test)]
mod tests {
    use super::{FileStatus::*, *};

    #[test]
    fn each_file_has_the_status_that_git_gives_it() {
        let top = tempfile::tempdir().unwrap();
        let script = "export GIT_CONFIG_GLOBAL=/dev/null; g() { git -c user.name=a -c user.email=a@a.test -c protocol.file.allow=always \"$@\"; }
            mkdir lib shop shop/app; cd lib; g init -q; echo 1 >code; echo '*.o' >.gitignore; g add .; g commit -qm 1
            cd ../shop; g init -q; echo '.env' >.gitignore; for f in same edited hidden sparse; do echo 1 >app/$f; done
            g submodule -q add ../lib app/here; g submodule -q add ../lib app/absent; g add .; g commit -qm 1
            g submodule -q deinit app/absent; cd app; g update-index --assume-unchanged hidden; g update-index --skip-worktree sparse
            rm sparse; for f in edited hidden new .env here/a.o; do echo 2 >$f; done";
        assert!(Command::new("sh").args(["-ec", script]).current_dir(top.path()).status().unwrap().success());
        let app = top.path().join("shop/app");
        let compared = Listing::of(&app).unwrap().compared(&app);
        for (path, status) in [
            ("same", Committed),
            ("edited", Modified),
            ("hidden", Modified),
            ("new", Untracked),
            (".env", Ignored),
            ("here/code", Committed),
            ("here/a.o", Ignored),
        ] {
            assert_eq!(compared.status(Path::new(path)), status, "{path}");
        }
        assert_eq!(Vec::from_iter(compared.omitted()), [Path::new("absent"), Path::new("sparse")]);
    }
}
