//! The embedded container runtime: images, overlayfs root file systems, OCI containers, logs and exit codes.
//!
//! There is no other daemon. [`Runtime`] is the daemon's side: it keeps the image store, starts one small *supervisor*
//! process per container, and reads the files that supervisors write. [`supervise()`] is the supervisor: it builds the
//! container, copies its output into the log, waits for it, and records how it ended. A supervisor has its own session
//! and mount namespace. So the daemon can be killed and restarted without affecting the container, and the exit code is
//! known even if no daemon was running.
//!
//! A supervisor owns the pipes or the terminal of its container, and serves clients that attach through a socket. A
//! process that is added to a container ([`Runtime::exec`]) has its own supervisor, with a single client.
//!
//! Invariants:
//! - **A supervisor holds the lock on `live/ID` from before its start until it ends.** So if the lock is free, nobody
//!   writes about this container any more.
//! - **A container with an `exit.json` has no running process.** While it is being restarted, its new first process may
//!   exist, but waits to be started.
//! - **While a container is being restarted, it counts as ended until `exit.json` is removed.** That happens after
//!   everything is set up, and before the first process runs. So an end is final only if the lock is free.
//! - **A container whose lease has run out is frozen until a renewal**, or killed while it is frozen. Its supervisor
//!   freezes it, with or without a daemon. On a host without a freezer, the supervisor kills it.
//! - **A container that is frozen for a snapshot is thawed whatever dies**: by the process that copies, by its daemon, or
//!   by the next daemon (`mirror`).
//! - **A slow client cannot stall a container**: one that reads nothing for a second is disconnected.
//! - **Unreadable files are set aside and reported, never deleted** ([`SetAside`]).
//!
//! Known limits:
//! - It needs root, at least in a user namespace. Devices are filtered by the device cgroup on v1, or by a BPF program
//!   on v2. If there is neither, the container gets no `CAP_MKNOD`. In any case a container can open devices only
//!   through its own `/dev`: its root file system and volumes are mounted `nodev`.
//! - In a user namespace in which only root is mapped, all files of an image belong to root, its users have no
//!   supplementary groups, and containers can run only as root. Without cgroups, a container with limits is refused.
//! - After a reboot, all containers count as ended. If one is restarted, everything that it wrote before is there only
//!   if it was created `durable`.
//! - Output, and so the container, may wait up to a second for a slow client.
//! - Standard input that is kept open stays open if a client leaves without ending it.
//! - Sessions end with the daemon. An exec process then continues without a client, unless it has a terminal, which
//!   hangs up, or an input that has not ended: then it is killed. A client that detaches announces this, and then the process continues.
//! - A client that reads a log more slowly than it is rotated misses lines, and gets a notice with their number.
//! - A supervisor stays in the daemon's own cgroup: under systemd the unit needs `KillMode=process`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod cgroup;
mod config;
mod container;
mod devices;
mod error;
mod lease;
mod log;
mod mirror;
mod process;
mod runtime;
mod session;
mod socket;
mod spec;
mod supervisor;
mod supervisor_program;
mod volumes;

pub use cgroup::{
    helper::{enter_limited_cgroup, remove_empty_cgroups},
    stats::Stats,
};
pub use config::{
    ContainerConfig, ContainerState, ContainerStatus, Exit, Fault, Mount, MountSource, Options, RuntimeConfig,
    SentFiles, Size,
};
pub use container::mountinfo::MountEntry;
pub use error::{Error, SetAside};
pub use lease::BootTime;
pub use log::{LogLine, LogStream, keep::read_kept_log, reader::LogOptions};
pub use process::{boot_id, has_ended, open_pid, stat::ProcessStat};
pub use runtime::{ContainerUsage, Export, Keep, Mirror, Running, Runtime, Socket, WritableMounts};
pub use session::{Session, Stdin, Terminal};
pub use shoal_image::{Image, ImageSummary, Images, Reference};
pub use spec::PIDS_LIMIT_DEFAULT;
pub use supervisor::{exec::ExecConfig, supervise};
pub use supervisor_program::SupervisorProgram;
pub use volumes::sent::{
    Conflicts, Dropped, Listed, MergeReport, Trial,
    aside::{AsideVersion, VersionsAction},
};
pub use volumes::{AboutVolume, Volume, Volumes};
