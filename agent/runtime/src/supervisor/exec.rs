//! Exec processes, which are added to a running container, and their supervisors.
//!
//! The daemon has threads and therefore must not fork into namespaces. So it runs its own program again, with a
//! directory that contains the request, and with a socket to the client as standard input. This supervisor lives as
//! long as the exec process, even if the daemon ends. But without the daemon, nobody reads the output any more.

use libcontainer::{container::builder::ContainerBuilder, syscall::syscall::SyscallType};
use nix::{
    errno::Errno,
    sys::wait::{WaitPidFlag, WaitStatus, waitpid},
};
use rustix::{
    fs::Uid,
    process::{PidfdFlags, pidfd_open},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use shoal_image::ids::Ids;
use shoal_rt::json;
use std::{
    collections::BTreeMap,
    fs,
    io::{self},
    os::{fd::AsFd, unix::net::UnixStream},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    thread,
    time::Duration,
};

use super::{
    init::{self, Parent},
    payload::{Confined, Payload, Streams},
    place::Place,
    pump::{Owner, Pump},
    stop::Stop,
};
use crate::{
    Size, cgroup,
    container::{mountinfo, record::Dir, rootfs},
    process::{
        self,
        failure::{Failure, os, silence},
        inherited, user,
    },
    session::{client::Client, frame::Frame},
    spec::{self, capabilities, filter::Filter},
};

/// The file that marks a directory as one for an exec process.
pub(crate) const REQUEST: &str = "exec.json";

/// What to run in a container, next to its first process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecConfig {
    pub args: Vec<String>,
    /// Variables in addition to the container's.
    pub env: BTreeMap<String, String>,
    /// The working directory. The default is the container's.
    pub workdir: Option<String>,
    /// The user, as `uid[:gid]` or names. The default is the container's.
    pub user: Option<String>,
    pub tty: bool,
    /// The initial size of the process's terminal.
    pub size: Option<Size>,
    /// Reads standard input from the session. Otherwise it is empty.
    pub stdin: bool,
    /// Gives the process all capabilities, and no seccomp filter.
    pub privileged: bool,
    /// After this time, the process and all that it has started are killed.
    #[serde(default)]
    pub time_limit: Option<Duration>,
}

/// How long to wait for leftover processes. They end by themselves within milliseconds.
const REAP_TRIES: u32 = 200;
const REAP_PAUSE: Duration = Duration::from_millis(10);

/// How long a [`Parent::Check`] may take to kill its processes. It may hang, because the container can stop it with a signal.
const CHECK_GRACE: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) config: ExecConfig,
    /// The directory of the container.
    pub(crate) container: PathBuf,
    /// The session ends as soon as the process runs.
    pub(crate) detached: bool,
}

pub(crate) fn supervise(dir: &Path) -> ExitCode {
    let Ok(mut client) = client() else {
        return ExitCode::FAILURE;
    };
    match start(dir) {
        Ok(Running { pid, mut pump, detached }) => {
            let _ = fs::remove_dir_all(dir);
            client.tell(&Frame::Running);
            if !detached {
                pump.add(client);
            }
            match watch(pid).and_then(|pidfd| pump.run(pid, &pidfd)).and_then(|ended| pump.linger().map(|()| ended)) {
                Ok(ended) => {
                    pump.end(ended.code);
                    ExitCode::SUCCESS
                }
                Err(_) => ExitCode::FAILURE,
            }
        }
        Err(failure) => {
            let _ = fs::remove_dir_all(dir);
            client.tell(&Frame::Failed(failure.fault(), failure.to_string()));
            reap_all();
            ExitCode::FAILURE
        }
    }
}

fn request(dir: &Path) -> Result<Request, Failure> {
    json::read(&dir.join(REQUEST), "a request to run a process in a container")
        .map_err(crate::Error::from)?
        .ok_or_else(|| Failure::NoRecord(dir.display().to_string()))
}

/// The specification that the container was started with.
fn written(container: &Dir) -> Result<serde_json::Value, Failure> {
    json::read(&container.at("config.json"), "a container's specification")
        .map_err(crate::Error::from)?
        .ok_or_else(|| Failure::NoRecord(container.path().display().to_string()))
}

/// Reaps what a failed start has left. Otherwise a zombie process would keep the container from ending.
fn reap_all() {
    for _ in 0..REAP_TRIES {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Err(Errno::ECHILD) => return,
            Ok(WaitStatus::StillAlive) => thread::sleep(REAP_PAUSE),
            Ok(_) | Err(_) => {}
        }
    }
}

/// The client, connected to our standard input.
fn client() -> Result<Client, Failure> {
    let socket = io::stdin().as_fd().try_clone_to_owned().map_err(os("duplicate standard input"))?;
    let client = Client::new(UnixStream::from(socket)).map_err(os("duplicate standard input"))?;
    silence()?;
    match nix::unistd::setsid() {
        // EPERM means that this process already leads a group, because it was run from a shell.
        Ok(_) | Err(Errno::EPERM) => Ok(client),
        Err(e) => Err(Failure::Os("start a session", e.into())),
    }
}

fn watch(pid: i32) -> io::Result<std::os::fd::OwnedFd> {
    let pid = rustix::process::Pid::from_raw(pid).ok_or(Errno::ESRCH)?;
    Ok(pidfd_open(pid, PidfdFlags::empty())?)
}

struct Running {
    pid: i32,
    pump: Pump,
    detached: bool,
}

fn start(dir: &Path) -> Result<Running, Failure> {
    let request = request(dir)?;
    let container = Dir(request.container);
    let record = container.record()?.ok_or_else(|| Failure::NoRecord(container.path().display().to_string()))?;
    let config = request.config;
    let started = container.started()?.ok_or(Failure::Ended)?;
    let first = process::open(&started).map_err(os("check the container's main process"))?.ok_or(Failure::Ended)?;

    let root = rootfs::of_running(started.pid).map_err(os("open the container's root"))?;
    let read = |path| rootfs::read_small(&rootfs::path_of(&root), path).map_err(os("read the container's users"));
    let wanted = config.user.as_ref().filter(|user| !user.is_empty()).unwrap_or(&record.user);
    let ids = Ids::read().map_err(os("read the available user IDs"))?;
    let (group, tuning) = (read("/etc/group")?, &record.options.tuning);
    let user = user::resolve(wanted, &read("/etc/passwd")?, &group)?.also_in(&tuning.groups, &group)?.on(&ids)?;
    drop(root);

    let mut env = record.variables(config.tty);
    env.extend(config.env.iter().map(|(name, value)| format!("{name}={value}")));
    let cwd = config.workdir.as_ref().filter(|w| !w.is_empty()).map_or(record.cwd.clone(), |w| record.cwd.join(w));
    let process = json!({
        "terminal": config.tty,
        "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
        "args": config.args,
        "env": spec::SETUP_ENVIRONMENT,
        "cwd": "/",
        "oomScoreAdj": tuning.oom_score_adj,
    });
    let path = dir.join("process.json");
    fs::write(&path, process.to_string()).map_err(os("write the command's OCI configuration"))?;

    // libcontainer creates sockets next to the state that it reads, so it gets a copy.
    let state = dir.join(&record.id);
    fs::create_dir(&state).map_err(os("create a directory"))?;
    for name in ["state.json", "youki_config.json"] {
        let original = container.at("oci").join(&record.id).join(name);
        fs::copy(original, state.join(name)).map_err(os("copy the container's state"))?;
    }

    let is_privileged = config.privileged || record.options.privileged;
    let written = written(&container)?;
    spec::keyring_in(&written).into_iter().for_each(inherited::join_keyring);
    mountinfo::hide_unreadable(rootfs::leave_host_mounts).map_err(os("read the host's mounts"))?;
    let mut confined = confined(&container, &written, user.uid, is_privileged, tuning.unconfined)?.within(&record);
    confined.first = Some(Arc::new(first));
    confined.terminal_of = config.tty.then(|| Uid::from_raw(user.uid));
    let builder = ContainerBuilder::new(record.id.clone(), SyscallType::default()).with_root_path(dir)?;
    let below = cgroup::below(&record.cgroup, started.pid);
    let build = |builder: ContainerBuilder| {
        builder.as_tenant().with_detach(true).with_sub_cgroup(below).with_process(Some(path)).build()
    };
    let streams = Streams { tty: config.tty, stdin: config.stdin, uid: user.uid };
    let parent = config.time_limit.map(|_| Parent::Check);
    let payload = Payload::new(confined, Place::of_exec(cwd), user.environment(&env), config.size, parent);
    let (pid, ends) = streams.give(dir, builder, payload, build)?;
    let stop = config.time_limit.and_then(|limit| Stop::after(limit, init::TIME_IS_UP, CHECK_GRACE));
    let pump = Pump::new(ends, Owner::Client).with_stop(stop);
    Ok(Running { pid: pid.as_raw(), pump, detached: request.detached })
}

/// An exec process gets the same restrictions as the container's first process, except for the user. A privileged one
/// gets none.
fn confined(
    container: &Dir,
    written: &serde_json::Value,
    uid: u32,
    privileged: bool,
    unconfined: bool,
) -> Result<Confined, Failure> {
    if privileged {
        let options = crate::Options { privileged, ..crate::Options::default() };
        let held = capabilities::held().map_err(os("read our own capabilities"))?;
        return Confined::new(uid, &capabilities::chosen(&[], &options, held)?, None);
    }
    let bounding = spec::bounding_in(written);
    let filter = (!unconfined).then(|| Filter::of(&bounding, &container.filters())).transpose();
    Confined::new(uid, &bounding, filter.map_err(os("create the seccomp filter"))?)
}
