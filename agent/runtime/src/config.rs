//! What the agent passes to the runtime about a container, and what it gets back.

use serde::{Deserialize, Serialize};
use shoal_common::{
    health::Probe,
    name::Labels,
    service::{BindOptions, ContainerSpec, Resources, TmpfsOptions, Tuning, VolumeOptions},
};
use std::{collections::BTreeMap, path::PathBuf};

use crate::{lease::BootTime, supervisor_program::SupervisorProgram};

/// The directories and cgroups of a runtime. Two runtimes on one host must not share them.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The directory of the images, and of the files and logs of containers. It survives a reboot.
    pub data_dir: PathBuf,
    /// The directory of the locks of running supervisors. It may be on a tmpfs.
    pub run_dir: PathBuf,
    /// The parent of the containers' cgroups, as a path in each hierarchy: `/shoal/m1`.
    pub cgroup_parent: String,
    pub supervisor: SupervisorProgram,
}

/// A container to start. Its network namespace must exist and be set up.
#[derive(Debug, Clone)]
pub struct ContainerConfig {
    /// An ID that is unique among the containers on this host: `task-12`.
    pub id: String,
    pub spec: ContainerSpec,
    pub resources: Resources,
    /// Stored with the container and returned by `list`, so that callers can recognise their own containers.
    pub labels: Labels,
    /// A bind-mounted network namespace to join.
    pub netns: PathBuf,
    /// The name in the UTS namespace and in `/etc/hostname`.
    pub hostname: String,
    /// Lines of `/etc/hosts` after those for localhost.
    pub hosts: Vec<String>,
    /// The complete content of `/etc/resolv.conf`.
    pub resolv_conf: String,
    pub options: Options,
}

/// The options of a container. All are off by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// Whether the standard streams are a terminal. The output is then a single stream.
    pub tty: bool,
    /// The terminal's size at the start. If `None`, the client that attaches sets it.
    pub size: Option<Size>,
    /// Keeps standard input open for clients that attach. Otherwise it is empty.
    pub stdin: bool,
    pub mounts: Vec<Mount>,
    /// The paths of anonymous volumes, which are deleted with the container. They work like the volumes that the image
    /// declares.
    pub own_volumes: Vec<PathBuf>,
    /// The named volumes that take the place of anonymous volumes, and of those that the image declares, by their paths. A
    /// container that is started again keeps the ones that it has.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kept_volumes: BTreeMap<PathBuf, String>,
    /// Capabilities in addition to the default ones: `NET_ADMIN`, `CAP_NET_ADMIN` or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// Gives the container all capabilities and devices, no seccomp filter, and no hidden parts of `/proc` and `/sys`.
    pub privileged: bool,
    /// Makes the root file system read-only. Mounts can still be writable.
    pub read_only: bool,
    /// `SIGQUIT`, `QUIT` or `3`. Default: that of the image, else SIGTERM.
    pub stop_signal: Option<String>,
    /// Uses the supervisor's network namespace, which is the host's, instead of `netns`.
    pub host_network: bool,
    /// The container whose IPC namespace and `/dev/shm` this one joins. It must run at each start of this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipc_of: Option<String>,
    /// Whether data that the container syncs to its root file system survives a power cut. If not, syncs are ignored, which is
    /// faster and suits containers that are never restarted.
    pub durable: bool,
    pub tuning: Tuning,
    /// The time at which the container is frozen, unless [`crate::Runtime::renew_lease`] names a later one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<BootTime>,
    /// The IDs of further images, whose files are among the `mounts`. They cannot be removed while the container exists.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounted_images: Vec<String>,
    /// By the targets of those `mounts` that are volumes with a subpath.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sent_files: BTreeMap<PathBuf, SentFiles>,
}

/// An upload that is merged into a volume before a container starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentFiles {
    /// The directory of the host that has the files.
    pub path: PathBuf,
    /// The reference of the upload.
    pub upload: String,
    /// The id of the container's service. A one-off or a standalone container has none.
    pub service: Option<String>,
    /// What the log wants there, if it says so. Then `path` is needed only for a volume that does not exist yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merge: Option<shoal_common::copy::Merge>,
}

/// The size of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub rows: u16,
    pub columns: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub source: MountSource,
    /// The absolute path in the container. Created if the image does not have it.
    pub target: PathBuf,
    pub read_only: bool,
    #[serde(default)]
    pub bind: BindOptions,
    #[serde(default)]
    pub volume: VolumeOptions,
    #[serde(default)]
    pub tmpfs: TmpfsOptions,
}

impl Mount {
    pub fn new(source: MountSource, target: impl Into<PathBuf>) -> Self {
        let (bind, volume, tmpfs) = Default::default();
        Self { source, target: target.into(), read_only: false, bind, volume, tmpfs }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountSource {
    /// A file or directory on the host.
    Bind(PathBuf),
    /// A named volume, created on demand. An empty one is filled with the image's content at the target.
    Volume(String),
    /// A file system in memory. The variant has braces because earlier releases stored a field in it.
    Tmpfs {},
    /// A socket that only this container has. The caller serves it: see [`crate::Runtime::sockets`].
    Socket(shoal_common::user::Access),
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code as a shell reports it. For a killed container, it is 128 plus the signal.
    pub code: i32,
    /// The signal that killed the first process. A process can also exit with a code above 128 by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
    /// The kernel killed a process of the container because of its memory limit.
    pub oom: bool,
    pub finished_at_ms: u64,
    /// The reason, if the container did not end by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Why a process could not be started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// The program does not exist.
    NotFound,
    /// The file is not a program, or the user may not run it.
    NotExecutable,
    /// The program is not the cause.
    #[default]
    Other,
}

impl Fault {
    /// The exit code that a shell would report. Docker uses the same ones.
    pub fn exit_code(self) -> i32 {
        match self {
            Fault::NotFound => 127,
            Fault::NotExecutable => 126,
            Fault::Other => 125,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerState {
    /// The container's supervisor runs, but its first process does not run yet.
    Created,
    Running {
        pid: i32,
        started_at_ms: u64,
    },
    Exited(Exit),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerStatus {
    pub id: String,
    pub image: String,
    pub state: ContainerState,
    pub labels: Labels,
    pub hostname: String,
    pub options: Options,
    pub created_at_ms: u64,
    /// The time of the last start, even if the container has ended since. `None` if it never ran.
    pub started_at_ms: Option<u64>,
    /// The container's health check.
    pub probe: Option<Probe>,
}
