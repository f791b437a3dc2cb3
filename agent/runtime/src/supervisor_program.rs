//! Chooses the program of supervisors.
//!
//! `shoal` is position-independent, so each of its processes has its own copy of all pointers in its constants. The separate
//! program `shoal-supervisor` is small and has a fixed address. It reads the daemon's records, so it must be of the daemon's
//! build. Without such a one, `shoal supervise` serves. Either runs only from a [`read_only`] handle.

mod read_only;

use std::{
    fs::{self, File, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};
use tokio::{process::Command, time::timeout};

const NAME: &str = "shoal-supervisor";
/// Where it may be, from the directory of `shoal`: where cargo leaves it, and where the packages do.
const PLACES: [&str; 2] = [".", "../lib/shoal"];
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// A program that calls [`crate::supervise()`] when it is started as `PROGRAM supervise DIR`.
#[derive(Debug, Clone)]
pub struct SupervisorProgram {
    own: Arc<Own>,
    separate: Option<Arc<Separate>>,
}

/// The daemon's own program. If it cannot be opened, only the starts of supervisors fail.
#[derive(Debug)]
struct Own {
    path: PathBuf,
    file: io::Result<File>,
}

/// The separate program. It is started through its descriptor, because an upgrade gives its path to another build.
#[derive(Debug)]
struct Separate {
    path: PathBuf,
    file: File,
    checked: Metadata,
}

impl From<PathBuf> for SupervisorProgram {
    fn from(path: PathBuf) -> Self {
        let file = read_only::handle(&path).and_then(|file| read_only::open(&file));
        Self { own: Arc::new(Own { path, file }), separate: None }
    }
}

impl SupervisorProgram {
    /// The subcommand of a supervisor.
    pub const VERB: &str = "supervise";
    /// The subcommand with which both programs print their build.
    pub const BUILD_VERB: &str = "build-id";

    /// The separate program that is installed with `own`, if it is of this build. Otherwise `own` itself.
    pub async fn find(own: &Path, build: &str) -> Self {
        let installed = fs::read_link(own).unwrap_or_else(|_| own.to_owned());
        for path in PLACES.map(|place| installed.with_file_name(place).join(NAME)) {
            match Separate::open(&path, own, build).await {
                Ok(separate) => return Self { separate: Some(Arc::new(separate)), ..own.to_owned().into() },
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(path = %path.display(), %error, "cannot use this program for supervisors"),
            }
        }
        tracing::info!("no {NAME} of this build is installed, so each container takes more memory");
        own.to_owned().into()
    }

    /// The command that supervises what is described in `dir`.
    pub(crate) fn command(&self, dir: &Path) -> io::Result<Command> {
        let mut command = match (self.separate(), &self.own.file) {
            (Some(separate), _) => separate.command(),
            (None, Ok(file)) => command_of(file, &self.own.path),
            (None, Err(error)) => return Err(io::Error::new(error.kind(), error.to_string())),
        };
        command.arg(Self::VERB).arg(dir).env_clear().current_dir("/");
        Ok(command)
    }

    /// The program's name in messages.
    pub(crate) fn path(&self) -> &Path {
        self.separate().map_or(&self.own.path, |separate| &separate.path)
    }

    fn separate(&self) -> Option<&Separate> {
        self.separate.as_deref().filter(|separate| separate.is_unchanged())
    }
}

impl Separate {
    async fn open(path: &Path, own: &Path, build: &str) -> io::Result<Self> {
        let file = read_only::handle(path)?;
        let (found, own) = (file.metadata()?, fs::metadata(own)?);
        // It runs as root, and `shoal` may have been copied into a directory such as /tmp.
        if ![0, own.uid()].contains(&found.uid()) || found.mode() & !own.mode() & 0o022 != 0 {
            return Err(io::Error::other("it can be changed by users who cannot change shoal"));
        }
        let file = read_only::open(&file)?;
        let separate = Self { path: path.to_owned(), checked: file.metadata()?, file };
        let mut command = separate.command();
        command.arg(SupervisorProgram::BUILD_VERB).env_clear().stdin(Stdio::null()).kill_on_drop(true);
        let said = timeout(ANSWER_TIMEOUT, command.output()).await??.stdout;
        match said.trim_ascii() == build.as_bytes() {
            true => Ok(separate),
            false => Err(io::Error::other(format!("it is not of the build {build}"))),
        }
    }

    fn command(&self) -> Command {
        command_of(&self.file, Path::new(NAME))
    }

    /// A package replaces the file, but `cp` writes into it.
    fn is_unchanged(&self) -> bool {
        let content = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
        self.file.metadata().is_ok_and(|now| content(&now) == content(&self.checked))
    }
}

fn command_of(file: &File, name: &Path) -> Command {
    let mut command = Command::new(read_only::path_of(file));
    command.arg0(name);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_separate_program_serves_only_while_it_is_the_one_that_was_checked() {
        let dir = tempfile::tempdir().unwrap();
        let (own, separate) = (dir.path().join("shoal"), dir.path().join(NAME));
        // Another process writes the files, so that no fork of this one keeps them busy.
        let sh = async |line: &str| {
            assert!(Command::new("sh").args(["-ec", line]).current_dir(&dir).status().await.unwrap().success());
        };
        // echo answers with the subcommand.
        let find = async || SupervisorProgram::find(&own, SupervisorProgram::BUILD_VERB).await;
        sh("install -m 755 /dev/null shoal").await;
        assert_eq!(find().await.path(), own);
        sh("install -m 757 /bin/echo shoal-supervisor").await;
        assert_eq!(find().await.path(), own, "anybody can change it");
        sh("chmod 755 shoal-supervisor").await;
        assert_eq!(SupervisorProgram::find(&own, "another").await.path(), own);

        let found = find().await;
        assert_eq!(found.path(), separate);
        sh("mv shoal-supervisor old; install /bin/false shoal-supervisor").await;
        assert_eq!(found.command(Path::new("dir")).unwrap().output().await.unwrap().stdout, b"supervise dir\n");
        sh("cp /bin/false old").await;
        // Only root can mount the file. Another user runs a copy of it.
        assert_eq!(found.path(), if rustix::process::geteuid().is_root() { own } else { separate }, "overwritten");
    }
}
