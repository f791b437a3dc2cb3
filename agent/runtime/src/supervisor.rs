//! The supervisor of one container: builds it, stores its output, waits for it, and records how it ended.
//!
//! It is single-threaded until it has forked. It is started with the container's lock as standard input, and a pipe to
//! the daemon as standard output. There it writes one line: that the container runs, or why not. Its standard error may
//! be a socket to a client that attached before the start, so that this client gets all output.
//!
//! SIGTERM does not end it. It stops the container as `stop` would, and stays to store the last output.
//!
//! libcontainer creates the namespaces, the cgroup, `/dev`, `/proc` and `/sys`. runc and dockerd do more, and so does
//! this crate, by one rule: **nothing of a container steers a process that is still privileged.** These are the
//! counterparts of runc 1.5 and Docker 26.1:
//!
//! - The supervisor runs from a read-only mount (CVE-2019-5736, `supervisor_program/read_only.rs`).
//! - It is not dumpable while it joins a container (CVE-2016-9962, `supervisor/payload.rs`). As under runc, that does
//!   not stop a container with `SYS_PTRACE`.
//! - It loads no library of the image (CVE-2019-14271): it parses `/etc/passwd` itself, and sets the variables only at
//!   execve(2) (`process/user.rs`). It opens only ordinary files (`container/rootfs.rs`).
//! - The user's mounts are attached after `pivot_root`, by descriptors, so no race leads them out of the root
//!   (CVE-2021-30465, CVE-2024-45310, `container/mount.rs`).
//! - libcontainer uses `/dev`, `/dev/null` and the console before any shared file is mounted, and `/dev` is never a
//!   symlink (CVE-2025-31133, CVE-2025-52565, CVE-2026-41579, `spec/trees.rs`).
//! - The masks in `/proc` and `/sys` go on top of the user's mounts, and a mounted `/dev` is left alone
//!   (`spec/trees.rs`, `supervisor/dev.rs`).
//! - Unlike runc, it allows mounts inside `/proc`. But sysctls are written before them, and the AppArmor profile is
//!   entered by a path that crosses no mount (CVE-2019-16884, CVE-2019-19921, CVE-2025-52881, `spec/apparmor.rs`).
//! - The working directory is checked, and descriptors are closed (CVE-2024-21626, `supervisor/place.rs`,
//!   `process/inherited.rs`).
//! - A process gets no inheritable capabilities (CVE-2022-29162), and keeps its user's main group (CVE-2022-36109).
//!   Limits, AppArmor, no-new-privileges and seccomp also apply to an exec process (`supervisor/payload.rs`).
//! - Cgroups are read-only (CVE-2023-25809), and devices are filtered (`cgroup.rs`).
//! - A container gets a session keyring, the umask 022, and default signal actions (`process/inherited.rs`).
//! - Files are copied on a thread with the container's root, without `/proc` and devices (CVE-2018-15664,
//!   `runtime/files.rs`).
//!
//! Not done: SELinux labels, remapped users, and hooks.

mod dev;
pub(crate) mod exec;
mod fence;
mod init;
mod ipc;
mod payload;
mod place;
mod pump;
mod stop;
mod sysctl;

use libcontainer::{container::builder::ContainerBuilder, syscall::syscall::SyscallType};
use nix::errno::Errno;
use rustix::process::{PidfdFlags, pidfd_open};
use serde::{Deserialize, Serialize};
use shoal_common::service::ContainerSpec;
use shoal_image::ids::Ids;
use std::{
    fs::{self, File, Permissions},
    io::{self, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{fs::PermissionsExt as _, net::UnixStream},
    },
    path::Path,
    process::ExitCode,
    thread,
    time::Duration,
};

use crate::{
    cgroup::{self, Cgroups},
    config::{Exit, Fault},
    container::{
        hosts, mountinfo,
        record::{Dir, Record, Started, now_ms},
        rootfs,
    },
    devices::{self, Node},
    log::{
        forward::Forwarder,
        writer::{self, Log},
    },
    mirror,
    process::{
        self, ends,
        failure::{Failure, os, silence},
        inherited, user,
    },
    session::client::Client,
    socket,
    spec::{self, HostSupport, capabilities, filter::Filter, mounts, trees::Trees},
};
use fence::Fence;
use init::Parent;
use payload::{Confined, Payload, Streams};
use place::Place;
use pump::{Owner, Pump};
use stop::{Stop, Terminations};

/// The exit code of a container that never ran. Docker uses the same one.
const CODE_NOT_STARTED: i32 = 128;

/// How often to try to write the exit status if the disk is full.
const EXIT_TRIES: u32 = 60;
const EXIT_PAUSE: Duration = Duration::from_secs(1);

const OOM_SCORE_ADJ: &str = "/proc/self/oom_score_adj";

/// The line that reports the start to the daemon.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Report {
    Running(Started),
    Failed { fault: Fault, reason: String },
}

/// Runs a supervisor until its process has ended: that of the container in `dir`, or that of an exec process that is
/// described there. If `dir` is a mirror, it updates that instead. Must be called before any thread is started.
pub fn supervise(dir: &Path) -> ExitCode {
    // The kernel has named the process after the descriptor of its program.
    let _ = nix::sys::prctl::set_name(c"supervise");
    if dir.join(mirror::REQUEST).exists() {
        return mirror::update(dir);
    }
    if dir.join(exec::REQUEST).exists() { exec::supervise(dir) } else { supervise_container(dir) }
}

fn supervise_container(dir: &Path) -> ExitCode {
    let dir = Dir(dir.to_owned());
    let mut output = None;
    let outcome = stand_apart().and_then(|io| {
        let report = output.insert(io.report);
        let terminations = Terminations::catch().map_err(os("catch signals"))?;
        let mut record = dir.record()?.ok_or_else(|| Failure::NoRecord(dir.path().display().to_string()))?;
        let mut netns = None;
        if !record.options.host_network {
            let file = rootfs::take_netns(&record.netns).map_err(os("open the network namespace"))?;
            record.netns = rootfs::path_of(netns.insert(file));
        }
        let container = start(&record, &dir, io.client, terminations)?;
        // From now on, the container keeps its network namespace alive.
        drop(netns);
        // The container runs even if the daemon is gone.
        let _ = say(report, &Report::Running(container.started.clone()));
        output = None;
        process::release_memory();
        let end = container.wait(&record, &dir);
        // The lock is released only after everything is written.
        drop(io.lock);
        Ok(end)
    });
    match outcome {
        Ok(Ok((pump, code))) => {
            pump.end(code);
            ExitCode::SUCCESS
        }
        Ok(Err(_)) => ExitCode::FAILURE,
        Err(failure) => {
            let (fault, reason) = (failure.fault(), failure.to_string());
            if let Ok(Some(record)) = dir.record() {
                let _ = cgroup::remove(&record.cgroup);
            }
            let _ = rootfs::unmount(&dir);
            // If a container cannot be restarted, it keeps its last exit status.
            if matches!(dir.exit(), Ok(None)) {
                let reason = Some(reason.clone());
                let code = if fault == Fault::Other { CODE_NOT_STARTED } else { fault.exit_code() };
                let exit = Exit { code, signal: None, oom: false, finished_at_ms: now_ms(), reason };
                let _ = dir.write_exit(&exit);
            }
            if let Some(mut report) = output {
                let _ = say(&mut report, &Report::Failed { fault, reason });
            }
            ExitCode::FAILURE
        }
    }
}

/// The original standard streams.
struct Stdio {
    lock: OwnedFd,
    report: File,
    /// A client that attached before the start.
    client: Option<Client>,
}

/// Gives this process its own session, mount namespace and standard streams. Orphaned processes of the container become
/// its children.
fn stand_apart() -> Result<Stdio, Failure> {
    let keep = |fd: &dyn AsFd| fd.as_fd().try_clone_to_owned().map_err(os("duplicate stdin, stdout or stderr"));
    let error = keep(&io::stderr())?;
    let client = match rustix::net::sockopt::socket_type(&error) {
        Ok(_) => Some(Client::new(UnixStream::from(error)).map_err(os("duplicate stdin, stdout or stderr"))?),
        Err(_) => None,
    };
    let io = Stdio { lock: keep(&io::stdin())?, report: File::from(keep(&io::stdout())?), client };
    silence()?;
    match nix::unistd::setsid() {
        // EPERM means that this process already leads a group, because it was run from a shell.
        Ok(_) | Err(Errno::EPERM) => {}
        Err(e) => return Err(Failure::Os("start a session", e.into())),
    }
    nix::sys::prctl::set_child_subreaper(true)
        .map_err(|e| Failure::Os("become the parent of orphaned container processes", e.into()))?;
    rootfs::leave_host_mounts().map_err(os("create a mount namespace"))?;
    Ok(io)
}

fn say(to: &mut File, report: &Report) -> io::Result<()> {
    let mut line = serde_json::to_vec(report)?;
    line.push(b'\n');
    to.write_all(&line)
}

/// A container that runs.
struct Running {
    started: Started,
    pidfd: OwnedFd,
    pump: Pump,
    fence: Option<Fence>,
}

fn start(record: &Record, dir: &Dir, client: Option<Client>, terminations: Terminations) -> Result<Running, Failure> {
    // An earlier start may have left this directory.
    match fs::remove_dir_all(dir.at("oci")) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(os("remove the state of an earlier start")(e)),
        Ok(()) | Err(_) => {}
    }
    let ids = Ids::read().map_err(os("read the available user IDs"))?;
    rootfs::mount_overlay(record, dir, &ids).map_err(os("mount the root file system"))?;
    if dir.started()?.is_none() && !dir.exit()?.is_some_and(|exit| exit.is_unstarted()) {
        rootfs::complete(record, dir, &ids).map_err(os("complete the root file system"))?;
    }
    let root = dir.at("rootfs");
    rootfs::make_own_directories(&root).map_err(os("complete the root file system"))?;
    let read = |path| rootfs::read_small(&root, path).map_err(os("read the image's users"));
    let (group, tuning) = (read("/etc/group")?, &record.options.tuning);
    let user = user::resolve(&record.user, &read("/etc/passwd")?, &group)?.also_in(&tuning.groups, &group)?.on(&ids)?;
    shoal_image::paths::make_directory(&root, &record.cwd)
        .map_err(|e| Failure::WorkingDirectory(record.cwd.clone(), e))?;
    let socket = socket::Listeners::of(record).map_err(os("create the container's socket"))?;
    mounts::attach(record, dir)?;
    if let Some(other) = &record.options.ipc_of {
        ipc::borrow(other, dir)?;
    }
    write_files(record, dir)?;
    let trees = Trees::at_start(record, dir)?;
    let passwd = trees.read(Path::new("/etc/passwd")).map_err(os("read the mounted /etc/passwd"))?;
    let user = user.with_home_in(&passwd.unwrap_or_default());
    mountinfo::hide_unreadable(|| Ok(())).map_err(os("read the host's mounts"))?;

    // Save our own OOM score. libcontainer overwrites it with the container's, so that the container inherits it.
    let own_oom_score = fs::read_to_string(OOM_SCORE_ADJ).map_err(os("read Shoal's own out-of-memory score"))?;
    let cgroups = Cgroups::of_host();
    let devices = devices::chosen(&tuning.devices)?;
    let device_filter = device_filter(record, cgroups, &ids, &devices)?;
    let host = HostSupport {
        cgroup_namespaces: Path::new("/proc/self/ns/cgroup").exists(),
        filters_devices: cgroups == Cgroups::V1 || device_filter.is_some(),
        limits_pids: cgroup::limits_pids(),
        cgroups,
        ids,
        capabilities: capabilities::held().map_err(os("read our own capabilities"))?,
        oom_score_adj: own_oom_score.trim().parse().unwrap_or_default(),
        devices,
    };
    let config = dir.at("config.json");
    let bounding = spec::bounding(record, &host)?;
    let filter =
        (!record.options.privileged && !tuning.unconfined).then(|| Filter::of(&bounding, &dir.filters())).transpose();
    let filter = filter.map_err(os("create the seccomp filter"))?;
    let specified = spec::spec(record, dir, &user, &host, &bounding, &trees);
    spec::keyring_in(&specified).into_iter().for_each(inherited::join_keyring);
    let text =
        serde_json::to_vec(&specified).map_err(|e| Failure::Os("write the container's OCI configuration", e.into()))?;
    fs::write(&config, text).map_err(os("write the container's OCI configuration"))?;

    let log = (!tuning.log.none)
        .then(|| Log::open(dir.path(), writer::limits(&tuning.log)))
        .transpose()
        .map_err(os("open the log"))?;
    let log =
        log.map(|log| log.forwarding(tuning.log.forward.as_ref().map(|to| Forwarder::new(to, record, dir.path()))));
    let builder = ContainerBuilder::new(record.id.clone(), SyscallType::default()).with_root_path(dir.at("oci"))?;
    let build = |builder: ContainerBuilder| builder.as_init(dir.path()).with_systemd(false).with_detach(true).build();
    let streams = Streams { tty: record.options.tty, stdin: record.options.stdin, uid: user.uid };
    let confined = Confined::new(user.uid, &bounding, filter)?.within(record);
    let init = tuning.init.then(|| Parent::Init { is_open: init::open::is_safe(&bounding) });
    let payload = Payload::new(
        confined,
        Place::of_first(record, trees),
        user.environment(&record.variables(record.options.tty)),
        record.options.size,
        init,
    );
    let (mut container, ends) =
        streams.give(dir.path(), builder, payload, build).map_err(|e| sysctl::explain(record, e))?;
    fs::write(OOM_SCORE_ADJ, own_oom_score).map_err(os("restore our own out-of-memory score"))?;
    if let Some(filter) = device_filter {
        // The first process still waits to be started.
        for cgroup in cgroup::directories(&record.cgroup) {
            filter.attach(&cgroup).map_err(os("filter the container's devices"))?;
        }
    }
    cgroup::limit_swap(&record.cgroup, record.resources.limits.memory_bytes, record.options.tuning.memory_swap_bytes)
        .map_err(os("limit the container's swap"))?;
    let grace = record.stop_grace.unwrap_or(ContainerSpec::DEFAULT_STOP_GRACE);
    let stop = Stop::when_terminated(terminations, record.stop_signal, grace);
    let listener = ends::listen(&record.attach).map_err(os("listen for attach connections"))?;
    let pump = Pump::new(ends, Owner::Nobody).log_to(log).with_stop(Some(stop));
    let mut pump = pump.listen(listener).map_err(os("listen for attach connections"))?;
    if let Some(client) = client {
        pump.add(client);
    }
    let pid = container.pid().map_or(0, |pid| pid.as_raw());
    let pidfd = rustix::process::Pid::from_raw(pid)
        .ok_or(Errno::ESRCH.into())
        .and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).map_err(io::Error::from))
        .map_err(os("monitor the container's main process"))?;
    let start_ticks = process::start_ticks(pid).map_err(os("check the container's main process"))?.unwrap_or_default();
    let boot_id = process::boot_id().map_err(os("read the boot ID"))?;
    socket.map(socket::Listeners::lend).transpose().map_err(os("share the container's socket with the daemon"))?;
    let started = Started { pid, start_ticks, boot_id, started_at_ms: now_ms() };
    dir.reserve_exit().map_err(os("reserve disk space for the exit status"))?;
    let fence = Fence::of(record, &pidfd).map_err(os("enforce the container's lease"))?;
    // The start is recorded before the old exit status is removed. So if there is no exit status, the recorded start is
    // the current one.
    dir.write_started(&started)?;
    dir.remove_exit()?;
    container.start()?;
    Ok(Running { started, pidfd, pump, fence })
}

/// Loads a device filter if nothing else filters the container's devices. `None` if the kernel does not support it, or
/// in a user namespace. Then the container gets no `CAP_MKNOD`.
fn device_filter(
    record: &Record,
    cgroups: Cgroups,
    ids: &Ids,
    devices: &[Node],
) -> Result<Option<cgroup::Filter>, Failure> {
    if cgroups != Cgroups::Unified || record.options.privileged || !ids.are_all() {
        return Ok(None);
    }
    match cgroup::Filter::load(devices) {
        Ok(filter) => Ok(Some(filter)),
        Err(e) if matches!(e.raw_os_error(), Some(nix::libc::ENOSYS | nix::libc::EINVAL | nix::libc::EPERM)) => {
            Ok(None)
        }
        Err(e) => Err(os("load the device filter")(e)),
    }
}

fn write_files(record: &Record, dir: &Dir) -> Result<(), Failure> {
    hosts::forget(dir).map_err(os("delete the list of earlier lines in /etc/hosts"))?;
    let hosts = match record.options.host_network.then(|| fs::read("/etc/hosts")) {
        Some(Ok(of_host)) => hosts::first_with_hosts(&record.hosts, &String::from_utf8_lossy(&of_host)),
        Some(Err(_)) | None => hosts::first(&record.hosts),
    };
    for (name, text) in
        [(hosts::FILE, &hosts), ("hostname", &format!("{}\n", record.hostname)), ("resolv.conf", &record.resolv_conf)]
    {
        // The file of an earlier start may have another mode.
        let write =
            |path| fs::write(path, text).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o644)));
        write(&dir.at(name)).map_err(os("write a file for /etc"))?;
    }
    Ok(())
}

impl Running {
    /// Waits for the end of the first process, and records it. The caller must then notify the attached clients.
    fn wait(mut self, record: &Record, dir: &Dir) -> Result<(Pump, i32), Failure> {
        let process::Ended { code, signal } =
            self.pump.run(self.started.pid, &self.pidfd).map_err(os("wait for the container"))?;
        let is_fenced = self.fence.take().is_some_and(|fence| fence.has_killed());
        let oom = cgroup::oom_killed(&record.cgroup);
        // Anything that remains here is removed with the container.
        let _ = cgroup::remove(&record.cgroup);
        let _ = rootfs::unmount(dir);
        let _ = fs::remove_file(&record.attach);
        let reason = self.pump.has_stopped_it().then_some(Exit::SHUTDOWN);
        let reason = reason.or(is_fenced.then_some(Exit::FENCED)).map(str::to_owned);
        let exit = Exit { code, signal, oom, finished_at_ms: now_ms(), reason };
        let mut tries = 0..EXIT_TRIES;
        while let Err(e) = dir.write_exit(&exit) {
            // Without the exit status, the container counts as lost, and a successful job would run again.
            if tries.next().is_none() {
                return Err(e.into());
            }
            thread::sleep(EXIT_PAUSE);
        }
        Ok((self.pump, code))
    }
}
