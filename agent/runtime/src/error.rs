//! Errors of the runtime. Each says what we were doing, and to what.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use crate::Fault;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Image(#[from] shoal_image::Error),
    #[error(transparent)]
    Json(#[from] shoal_rt::json::Error),
    #[error("cannot {doing} {path}")]
    File {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Durable(shoal_rt::durable::Error),
    #[error(
        "{0:?} cannot be the id of a container: expected 1 to 63 of a-z, A-Z, 0-9, '-', '_' and '.', not beginning with '.'"
    )]
    Id(String),
    #[error("container {0} exists already and has not ended; stop or remove it first")]
    Exists(String),
    #[error(
        "container {container} was created from image {made_from} and cannot be started from {wanted}; remove it first"
    )]
    OtherImage { container: String, made_from: String, wanted: String },
    #[error("container {container} cannot be started: {files}; put them back, or remove the container (shoal rm)")]
    SetAside { container: String, files: SetAside },
    #[error("cannot read the record of container {container} from disk at the moment, will try again: {why}")]
    Unread { container: String, why: String },
    #[error("there is no container {0} on this host")]
    NoSuchContainer(String),
    #[error("image {image} names no command and none was given for container {container}")]
    NoCommand { container: String, image: String },
    #[error(
        "container {container} has {limits}, but this host has no cgroups to enforce limits (for example, in a lab \
         without root): leave out the limits, or use another host"
    )]
    NoCgroups { container: String, limits: String },
    #[error("cannot start container {container}: {reason}")]
    Start { container: String, reason: String, fault: Fault },
    #[error("container {0} does not run")]
    NotRunning(String),
    #[error("container {0} is paused: resume it with 'shoal unpause'")]
    Paused(String),
    #[error("container {0} is frozen because its lease has run out: it runs again once the managers confirm it")]
    Fenced(String),
    #[error("cannot pause or unpause container {container}")]
    Pause { container: String, source: std::io::Error },
    #[error("cannot copy the files of container {container}")]
    Copy { container: String, source: std::io::Error },
    #[error("cannot run {command:?} in container {container}: {reason}")]
    Exec { container: String, command: String, reason: String, fault: Fault },
    #[error("cannot attach to container {container}")]
    Attach {
        container: String,
        #[source]
        source: io::Error,
    },
    #[error("the exit code of {command:?} in container {container} is lost")]
    Lost { container: String, command: String },
    #[error("the output of container {0} is incomplete: its supervisor closed the connection before the end")]
    CutOff(String),
    #[error("cannot send signal {signal} to container {container}")]
    Signal {
        container: String,
        signal: i32,
        #[source]
        source: io::Error,
    },
    #[error("container {0} has not ended after SIGKILL")]
    WontDie(String),
    #[error("{0:?} is not a stop signal: expected a name such as SIGQUIT or QUIT, or a number such as 3")]
    StopSignal(String),
    #[error("{0:?} is not a capability: expected a name such as NET_ADMIN or CAP_NET_ADMIN, or ALL")]
    Capability(String),
    #[error("cannot mount at {0:?}: expected an absolute path below / without '..'")]
    MountTarget(PathBuf),
    #[error("cannot mount {path} of this host into container {container}")]
    MountSource {
        container: String,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the paths and volumes of the container do not answer within {0} s; perhaps their server is down")]
    Unanswered(u64),
    #[error("this host has no device {0}")]
    NoDevice(String),
    #[error("{} does not exist on this host: {}", .0.display(), instead_of(.0))]
    NoMountSource(PathBuf),
    // The cause is part of the message instead of a `#[source]`, because a supervisor reports only the message.
    #[error("cannot mount {kind} {device} for volume {volume}: {why}")]
    MountVolume { volume: String, kind: String, device: String, why: io::Error },
    #[error(
        "volume {volume} exists on this host with other options: it has {has}, but {wanted} was requested; remove it (shoal volume \
         rm {volume}), or use another name"
    )]
    VolumeDiffers { volume: String, has: String, wanted: String },
    #[error(
        "{0:?} cannot be the name of a volume: expected 1 to 200 of a-z, A-Z, 0-9, '-', '_' and '.', beginning with a letter or \
         digit"
    )]
    VolumeName(String),
    #[error("there is no volume {0} on this host")]
    NoSuchVolume(String),
    #[error("volume {volume} is in use by {}: remove what uses it first", .users.join(", "))]
    VolumeInUse { volume: String, users: Vec<String> },
    #[error("there is a volume {0} on this host already: remove it first, or choose another name")]
    VolumeExists(String),
    #[error("{} may write to volume {volume} during the export: stop the containers first, or pass --force", .users.join(", "))]
    VolumeWritten { volume: String, users: Vec<String> },
    #[error("a container may have written to volume {0} since it was copied")]
    VolumeChanged(String),
    #[error("volume {0} is a separate file system (--opt); copy it with the tools of that file system")]
    VolumeBacked(String),
    #[error("cannot export volume {volume}")]
    Export { volume: String, source: io::Error },
    #[error("cannot import volume {volume}")]
    Import { volume: String, source: io::Error },
    #[error("cannot copy the volumes: {0}")]
    Mirror(String),
    #[error("a container with these volumes has started or ended during the copy")]
    MirrorDisturbed,
    #[error("volume {volume} cannot be replaced: {why}")]
    Irreplaceable { volume: String, why: &'static str },
    #[error("the snapshot has no volume {0}")]
    NotInSnapshot(String),
    #[error("a worker thread of the runtime failed to {0}")]
    Worker(&'static str),
}

impl Error {
    /// Why the process could not be started.
    pub fn fault(&self) -> Fault {
        match self {
            Error::Start { fault, .. } | Error::Exec { fault, .. } => *fault,
            _ => Fault::Other,
        }
    }

    pub(crate) fn file(doing: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Error {
        let path = path.into();
        move |source| Error::File { doing, path, source }
    }
}

/// Advice for the user when a container mounts a path that its host does not have.
fn instead_of(path: &Path) -> &'static str {
    match path.ends_with("docker.sock") {
        true => "mount /var/run/docker.sock without the choice 'host', and the container gets a socket of its own",
        false => "create it, or add bind-create-src to the mount (in a stack file: bind.create_host_path)",
    }
}

/// The files of a container that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetAside {
    /// Where the files are now.
    pub path: PathBuf,
    pub why: String,
}

impl fmt::Display for SetAside {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, why } = self;
        write!(f, "its files on this host could not be read and were set aside in {}: {why}", path.display())
    }
}
