//! Asks Git about the files of a directory. No command here writes to the repository, because `.git` may be among what is sent.

use shoal_common::copy::FileStatus;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    io::{self, Seek as _, Write as _},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

const SUBMODULE_MODE: &[u8] = b"160000";
/// A hook has these for its own repository, which need not be that of the directory.
const OF_OTHER_REPOSITORY: [&str; 8] = [
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_COMMON_DIR",
    "GIT_OBJECT_DIRECTORY",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_QUARANTINE_PATH",
    "GIT_CEILING_DIRECTORIES",
];

/// What one repository says about a directory. All paths are relative to that.
#[derive(Debug, Clone, Default)]
pub(super) struct Listing {
    /// The files that Git does not ignore. Another repository counts as one file.
    statuses: BTreeMap<PathBuf, FileStatus>,
    /// The ignored files, and the directories that have no others.
    ignored: BTreeSet<PathBuf>,
}

impl Listing {
    /// `None` outside of a repository.
    pub(super) fn of(directory: &Path) -> io::Result<Option<Self>> {
        if !is_in_repository(directory)? {
            return Ok(None);
        }
        let said = git(directory, &["ls-files", "-z", "-v", "--stage", "--cached", "--others", "--exclude-standard"])?;
        let mut listing = Self::default();
        for (tag, rest) in said.split(|byte| *byte == 0).filter_map(|line| Some((line.first()?, line.get(2..)?))) {
            let name = if *tag == b'?' { Some(rest) } else { rest.splitn(2, |byte| *byte == b'\t').nth(1) };
            let path = PathBuf::from(OsStr::from_bytes(name.unwrap_or_default()));
            let is_empty = || std::fs::read_dir(directory.join(&path)).map_or(true, |mut all| all.next().is_none());
            let status = match tag {
                b'?' => FileStatus::Untracked,
                _ if rest.starts_with(SUBMODULE_MODE) && is_empty() => FileStatus::Omitted,
                // A sparse checkout lacks the file.
                b'S' | b's' if directory.join(&path).symlink_metadata().is_err() => FileStatus::Omitted,
                b'H' => FileStatus::Committed,
                // Git does not notice the edits of any other.
                _ => FileStatus::Modified,
            };
            listing.statuses.insert(path, status);
        }
        // Git fails to list the files of a directory that lies inside an ignored one.
        listing.ignored = match listing.statuses.is_empty() {
            true => [PathBuf::new()].into(),
            false => paths(&git(directory, &["ls-files", "-z", "-o", "-i", "--exclude-standard", "--directory"])?),
        };
        Ok(Some(listing))
    }

    /// Each with whether Git tracks it.
    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, bool)> {
        self.statuses.iter().map(|(path, status)| (path.as_path(), *status != FileStatus::Untracked))
    }

    pub(super) fn ignores_any(&self) -> bool {
        !self.ignored.is_empty()
    }

    /// Finds out which files differ from the last commit. Without a commit, all do.
    pub(super) fn compared(mut self, directory: &Path) -> Self {
        let changed = git(directory, &["diff-index", "-z", "--name-only", "--relative", "--ignore-submodules", "HEAD"]);
        let changed = changed.ok().map(|said| paths(&said));
        for (path, status) in self.statuses.iter_mut().filter(|(_, status)| **status == FileStatus::Committed) {
            if changed.as_ref().is_none_or(|all| all.contains(path)) {
                *status = FileStatus::Modified;
            }
        }
        self
    }

    /// A directory with a tracked file counts as [`FileStatus::Modified`].
    pub(super) fn status(&self, path: &Path) -> FileStatus {
        let mut inside = self.statuses.range(path.to_owned()..).take_while(|(it, _)| it.starts_with(path));
        match self.statuses.get(path) {
            Some(status) => *status,
            None if inside.any(|(_, it)| it.is_tracked()) => FileStatus::Modified,
            None if path.ancestors().any(|it| self.ignored.contains(it)) => FileStatus::Ignored,
            None => FileStatus::Untracked,
        }
    }

    /// What this checkout lacks, although the repository has it.
    pub(super) fn omitted(&self) -> impl Iterator<Item = &PathBuf> {
        self.statuses.iter().filter(|(_, status)| **status == FileStatus::Omitted).map(|(path, _)| path)
    }
}

pub(super) fn tracks(file: &Path) -> io::Result<bool> {
    let file = file.canonicalize()?;
    let Some((directory, name)) = file.parent().zip(file.file_name().and_then(OsStr::to_str)) else { return Ok(false) };
    Ok(is_in_repository(directory)? && !git(directory, &["--literal-pathspecs", "ls-files", "--", name])?.is_empty())
}

/// Those of the files that Git would ignore if the directory had them. No link may lie above one.
pub(super) fn would_ignore(directory: &Path, files: &[&Path]) -> io::Result<BTreeSet<PathBuf>> {
    if files.is_empty() || !is_in_repository(directory)? {
        return Ok(BTreeSet::new());
    }
    // A name that begins with a colon would be a pattern.
    let lines = Vec::from_iter(files.iter().map(|it| [b"./", it.as_os_str().as_bytes(), b"\0"].concat()));
    let mut input = tempfile::tempfile()?;
    input.write_all(&lines.concat()).and_then(|()| input.rewind())?;
    let done = run(directory, &["check-ignore", "-z", "--no-index", "--stdin"], input.into())?;
    // The status 1 means that it ignores none.
    let said = if done.status.code() == Some(1) { Vec::new() } else { answer(done)? };
    Ok(paths(&said).iter().map(|it| it.strip_prefix(".").unwrap_or(it).to_owned()).collect())
}

fn is_in_repository(directory: &Path) -> io::Result<bool> {
    Ok(directory.canonicalize()?.ancestors().any(is_repository))
}

/// Git passes over a directory `.git` without a `HEAD`. That of a submodule or a work tree is a file.
pub(super) fn is_repository(directory: &Path) -> bool {
    let own = directory.join(".git");
    own.is_file() || own.join("HEAD").try_exists().unwrap_or_else(|_| own.exists())
}

fn paths(said: &[u8]) -> BTreeSet<PathBuf> {
    said.split(|byte| *byte == 0).filter(|it| !it.is_empty()).map(|it| OsStr::from_bytes(it).into()).collect()
}

fn git(directory: &Path, words: &[&str]) -> io::Result<Vec<u8>> {
    answer(run(directory, words, Stdio::null())?)
}

fn run(directory: &Path, words: &[&str], input: Stdio) -> io::Result<Output> {
    let mut git = Command::new("git");
    for name in OF_OTHER_REPOSITORY {
        git.env_remove(name);
    }
    git.env("GIT_DISCOVERY_ACROSS_FILESYSTEM", "1").args(words).current_dir(directory).stdin(input);
    git.output().map_err(|error| {
        io::Error::other(format!("it lies in a repository, and git does not start ({error}): install it"))
    })
}

fn answer(done: Output) -> io::Result<Vec<u8>> {
    let why = format!("it lies in a repository, and git fails: {}", String::from_utf8_lossy(&done.stderr).trim());
    if done.status.success() { Ok(done.stdout) } else { Err(io::Error::other(why)) }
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
        let compared = Listing::of(&app).unwrap().unwrap().compared(&app);
        for (path, status) in
            [("same", Committed), ("edited", Modified), ("hidden", Modified), ("new", Untracked), (".env", Ignored)]
        {
            assert_eq!(compared.status(Path::new(path)), status, "{path}");
        }
        assert_eq!(Vec::from_iter(compared.omitted()), [Path::new("absent"), Path::new("sparse")]);
        assert_eq!(would_ignore(&app, &["gone", "gone2/.env"].map(Path::new)).unwrap(), ["gone2/.env".into()].into());
        assert_eq!(["same", "new"].map(|it| tracks(&app.join(it)).unwrap()), [true, false]);

        std::fs::write(top.path().join("shop/.git/index"), "damaged").unwrap();
        assert!(Listing::of(&app).unwrap_err().to_string().contains("git fails: fatal:"));
    }
}
