//! Packs a path of the project for its upload, without what must not reach the cluster.

use shoal_client::uploads::{Choice, LocalImage, MountPoints, pack_files};
use shoal_common::{
    copy::{FileStatus, Statuses},
    database::Databases,
    upload::Digest,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::Metadata,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::{
    found::{Contents, Found, database_at, is_placeholder},
    git::{self, Listing},
};

/// All paths but the first are relative to it.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) contents: Contents,
    pub(super) points: MountPoints,
    /// Whether its host merges it into a volume.
    pub(super) is_copy: bool,
    /// `x-shoal-send: all`. Otherwise a copy gets no database that Git does not track.
    pub(super) is_mirror: bool,
    pub(super) skips_ignored: bool,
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
    pub(super) met: Met,
}

/// What has become of the paths of a source. Nothing inside an unsent directory is listed.
#[derive(Debug, Clone, Default)]
pub(super) struct Met {
    /// Those that are sent, and those that are [`FileStatus::Omitted`].
    pub(super) statuses: BTreeMap<PathBuf, FileStatus>,
    /// The outermost paths that have only ignored files and placeholders.
    pub(super) ignored: BTreeSet<PathBuf>,
    pub(super) databases: BTreeSet<PathBuf>,
    /// The outermost paths that [others cannot read](is_closed), and those of them with a file that is sent as private.
    pub(super) closed: BTreeSet<PathBuf>,
    pub(super) private: BTreeSet<PathBuf>,
}

impl Met {
    /// A directory such as `dist` often has a tracked placeholder, so that Git names each of its files.
    fn join_ignored(&mut self, top: &Path) {
        let code = self.statuses.keys().filter(|it| !is_placeholder(it) && !top.join(it).is_dir());
        let with_code = BTreeSet::from_iter(code.flat_map(|it| it.ancestors()));
        let is_free = |it: &&Path| it.file_name().is_some() && !with_code.contains(it);
        let marked =
            BTreeSet::from_iter(self.statuses.keys().filter(|it| is_placeholder(it)).flat_map(|it| it.parent()));
        let outermost = |path: &PathBuf| {
            let free = || path.ancestors().take_while(is_free);
            free().find(|it| marked.contains(it)).or(free().last()).unwrap_or(path).to_owned()
        };
        self.ignored = self.ignored.iter().map(outermost).collect();
    }
}

/// Whether other users of this machine cannot read a file, or enter a directory.
pub(super) fn is_closed(about: &Metadata) -> bool {
    !about.is_symlink() && about.mode() & if about.is_dir() { 0o001 } else { 0o004 } == 0
}

pub(super) fn is_gits(path: &Path) -> bool {
    path.iter().any(|part| part == ".git")
}

/// Tasks write their own bytecode, so that of this machine would always conflict.
pub(super) fn is_bytecode(path: &Path) -> bool {
    path.iter().any(|part| part == "__pycache__")
}

impl Source {
    /// This blocks.
    pub(super) fn pack(&self) -> io::Result<Upload> {
        if self.contents.found == Found::Nothing {
            let (digest, image) =
                pack_files(tempfile::tempdir()?.path(), &self.points, &mut |_, _| Ok(Choice::Public))?;
            return Ok(Upload { digest, image, statuses: None, met: Met::default() });
        }
        self.need_git(self.skips_ignored)?;
        match self.pack_without(&[]) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge && !self.hidden.is_empty() => {
                self.pack_without(&self.hidden)
            }
            packed => packed,
        }
    }

    fn pack_without(&self, hidden: &[PathBuf]) -> io::Result<Upload> {
        let (mut met, mut repositories) = (Met::default(), BTreeMap::new());
        let compared = |git: Listing, at: &Path| if self.is_copy { git.compared(&self.path.join(at)) } else { git };
        repositories.extend(self.contents.git.clone().map(|git| (PathBuf::new(), compared(git, Path::new("")))));
        let mut databases = Databases::new(|path: &Path| Ok(database_at(&self.path.join(path))));
        let (digest, image) = pack_files(&self.path, &self.points, &mut |path, about| {
            let (is_top, is_gits) = (path.as_os_str().is_empty(), is_gits(path));
            let mut status = status(&repositories, path);
            if self.is_copy && is_bytecode(path) {
                return Ok(Choice::Unsent);
            }
            if self.skips_ignored && status == FileStatus::Ignored && !is_gits {
                met.ignored.extend((!met.ignored.contains(Path::new(""))).then(|| path.to_owned()));
                return Ok(Choice::Unsent);
            }
            // A link cannot take the place of a mount point.
            let is_hidden = hidden.iter().chain(self.hidden.iter().filter(|_| self.is_copy && about.is_symlink()));
            let is_unsent = self.unsent.iter().chain(is_hidden).any(|it| it == path);
            let is_own = is_top || is_gits || is_unsent || status.is_tracked();
            let is_database = self.is_copy && !self.is_mirror && !is_own && databases.at(path)?.is_some();
            if is_unsent || is_database {
                met.databases.extend(is_database.then(|| path.to_owned()));
                met.statuses.insert(path.to_owned(), FileStatus::Omitted);
                return Ok(Choice::Unsent);
            }
            if about.is_dir() && !is_top && !is_gits && git::is_repository(&self.path.join(path)) {
                match Listing::of(&self.path.join(path)) {
                    Ok(inner) => repositories.extend(inner.map(|git| (path.to_owned(), compared(git, path)))),
                    Err(error) if self.skips_ignored => return Err(error),
                    Err(_) => {}
                }
                status = status.min(self::status(&repositories, path));
            }
            met.statuses.insert(path.to_owned(), if is_gits { FileStatus::Committed } else { status });
            // A pipeline often clones into a temporary directory, which has the mode 0700.
            let mut closed = path.ancestors().find(|it| met.closed.contains(*it));
            if closed.is_none() && is_closed(about) && !(is_top && git::is_repository(&self.path)) {
                met.closed.insert(path.to_owned());
                closed = Some(path);
            }
            // What Git tracks has the modes of the checkout's umask.
            let Some(closed) = closed.filter(|_| about.is_file() && !status.is_tracked()) else {
                return Ok(Choice::Public);
            };
            self.need_git(!self.is_mirror)?;
            if self.contents.found == Found::File && git::tracks(&self.path)? {
                return Ok(Choice::Public);
            }
            met.private.insert(closed.to_owned());
            Ok(Choice::Private)
        })?;
        let omitted = repositories.iter().flat_map(|(at, git)| git.omitted().map(|path| at.join(path)));
        met.statuses.extend(omitted.map(|path| (path, FileStatus::Omitted)));
        met.statuses.remove(Path::new(""));
        if !met.ignored.is_empty() {
            met.join_ignored(&self.path);
        }
        let statuses = self.is_copy.then(|| Statuses::of_files(met.statuses.clone()));
        Ok(Upload { digest, image, statuses, met })
    }

    fn need_git(&self, is_needed: bool) -> io::Result<()> {
        self.contents.git_error.clone().filter(|_| is_needed).map_or(Ok(()), |why| Err(io::Error::other(why)))
    }
}

/// The nearest repository at or above the path decides.
fn status(repositories: &BTreeMap<PathBuf, Listing>, path: &Path) -> FileStatus {
    let nearest = path.ancestors().find_map(|at| Some(repositories.get(at)?.status(path.strip_prefix(at).ok()?)));
    nearest.unwrap_or(FileStatus::Untracked)
}

#[cfg(test)]
mod tests {
    use super::{super::found::find, *};
    use std::process::Command;

    fn project(script: &str) -> (tempfile::TempDir, Source) {
        let project = tempfile::tempdir().unwrap();
        let script = format!("chmod 755 .; umask 022; {script}");
        assert!(Command::new("sh").args(["-ec", &script]).current_dir(project.path()).status().unwrap().success());
        let (path, contents) = (project.path().to_owned(), find(project.path()).unwrap());
        (project, Source { path, contents, is_copy: true, skips_ignored: true, ..Source::default() })
    }

    fn shown<'p>(paths: impl IntoIterator<Item = &'p PathBuf>) -> String {
        Vec::from_iter(paths.into_iter().map(|it| it.to_string_lossy()).filter(|it| !it.contains(".git"))).join(" ")
    }

    #[test]
    fn a_copy_gets_what_git_does_not_ignore_and_no_untracked_database() {
        let (_project, source) = project(
            "git init -q; mkdir -p pg/base media __pycache__ a/b/c lib new; touch app.py pg/init.sql
             sqlite3 lookup.db 'create table t(n)'; git add .; printf '.env\\nmedia\\n*.log\\n' >.gitignore
             touch .env media/a.jpg __pycache__/a.pyc new/a.log new/a.py pg/PG_VERSION pg/base/1 a/b/c/rows-wal
             sqlite3 a/b/c/rows2 'create table t(n)'; mv a/b/c/rows2 a/b/c/rows; echo '@ IN SOA' >example.db
             cd lib; git init -q; echo '*.o' >.gitignore; touch code a.o",
        );
        let met = source.pack().unwrap().met;
        let sent = met.statuses.iter().filter(|(_, it)| **it != FileStatus::Omitted).map(|(path, _)| path);
        assert_eq!(shown(sent), "a a/b a/b/c app.py example.db lib lib/code lookup.db new new/a.py pg pg/init.sql");
        assert_eq!(shown(&met.ignored), ".env lib/a.o media new/a.log");
        assert_eq!(shown(&met.databases), "a/b/c/rows a/b/c/rows-wal pg/PG_VERSION pg/base");
    }

    #[test]
    fn what_other_mounts_hide_is_left_out_only_if_the_upload_would_be_too_large() {
        let (_project, mut source) = project("mkdir node_modules; truncate -s 300M node_modules/large");
        assert_eq!(source.pack().unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        source.hidden.push("node_modules".into());
        assert_eq!(source.pack().unwrap().statuses.unwrap().of(Path::new("node_modules/large")), FileStatus::Omitted);
    }

    #[test]
    fn what_others_cannot_read_is_private_unless_git_tracks_it() {
        let script = "git init -q; mkdir keys src; touch src/a keys/.gitkeep; git add .; echo .env >.gitignore; touch .env keys/a open";
        let digest = |modes: &str| {
            let (_project, mut source) = project(&format!("{script}; {modes}"));
            (source.is_copy, source.skips_ignored, source.unsent) = (false, false, vec![".git".into()]);
            source.pack().map(|it| (it.digest, shown(&it.met.private))).unwrap()
        };
        assert_eq!(digest("chmod go= . src src/a"), digest("true"));
        assert_eq!(digest("chmod o= .env keys").1, ".env keys");
        assert_ne!(digest("chmod o= keys").0, digest("true").0);
    }
}
