//! The first process of a container with `--init`. A program that was not written to be one ignores signals without a
//! handler, and never collects children that lost their parents.

#![allow(unsafe_code, reason = "fork(2) and sigwait(3) have no safe interface")]

use nix::{
    libc,
    sys::{
        signal::{SigSet, SigmaskHow, kill, sigprocmask},
        wait::{WaitPidFlag, WaitStatus, waitpid},
    },
    unistd::{ForkResult, Pid, fork, getpid, setpgid, tcsetpgrp},
};
use rustix::mount::{MountFlags, mount_bind, mount_remount};
use std::{
    env, fs, io,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{self, Command},
};

use crate::{
    failure::{Failure, os},
    record::Dir,
    rootfs,
};

/// The program of this process.
const OWN: &str = "/proc/self/exe";

/// Runs this program again from a read-only mount, unless it is there. The container sees its first process as
/// `/proc/1/exe`, and could otherwise replace the program `shoal` of its host through it.
pub(crate) fn from_read_only(dir: &Dir) -> Result<(), Failure> {
    let is_read_only = |path: &Path| {
        let flags = rustix::fs::statvfs(path).map_err(io::Error::from)?.f_flag;
        Ok::<_, io::Error>(flags.contains(rustix::fs::StatVfsMountFlags::RDONLY))
    };
    if is_read_only(Path::new(OWN)).map_err(os("check our own program"))? {
        return Ok(());
    }
    rootfs::leave_host_mounts().map_err(os("create a mount namespace"))?;
    let program = dir.at("init");
    let mounted = fs::File::create(&program).and_then(|_| {
        // The link itself leads to a mount of the namespace that we have just left.
        mount_bind(fs::read_link(OWN)?, &program)?;
        mount_remount(&program, MountFlags::BIND | MountFlags::RDONLY, c"")?;
        is_read_only(&program)
    });
    if !mounted.map_err(os("mount our own program"))? {
        return Err(Failure::Os("protect our own program", io::ErrorKind::PermissionDenied.into()));
    }
    Err(os("run our own program again")(Command::new(program).args(env::args_os().skip(1)).exec()))
}

/// Returns in a new process, which becomes the user's program. The present one stays as the container's first process,
/// and ends as the program ends. Must be called while there is one thread.
pub(crate) fn stay_behind() -> io::Result<()> {
    let all = SigSet::all();
    // A signal that comes before the program exists waits until it does.
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None)?;
    // SAFETY: there is only one thread, so the child can go on like any other process.
    match unsafe { fork() }? {
        ForkResult::Parent { child } => serve(child, &all),
        ForkResult::Child => {
            // A terminal sends its signals to the program's group, and not to the first process as well.
            setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
            // Fails without a terminal.
            let _ = tcsetpgrp(io::stdin(), getpid());
            sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)?;
            Ok(())
        }
    }
}

fn serve(program: Pid, signals: &SigSet) -> ! {
    let _ = nix::sys::prctl::set_name(c"init");
    // Descriptors that the program closes when it starts. Others wait for their end.
    // SAFETY: nothing here uses a descriptor above the standard streams any more.
    let _ = unsafe { libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, 0) };
    loop {
        let mut signal = 0;
        // SAFETY: both pointers are valid during the call.
        if unsafe { libc::sigwait(signals.as_ref(), &raw mut signal) } != 0 {
            continue;
        }
        if signal != libc::SIGCHLD {
            // SAFETY: kill(2) takes no pointer. nix knows no real-time signals.
            let _ = unsafe { libc::kill(program.as_raw(), signal) };
            continue;
        }
        while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            match status {
                WaitStatus::Exited(pid, code) if pid == program => process::exit(code),
                WaitStatus::Signaled(pid, signal, _) if pid == program => process::exit(128 + signal as i32),
                WaitStatus::StillAlive => break,
                _ => {}
            }
        }
        // It may have ended together with others, before this process could wait for it.
        if kill(program, None).is_err() {
            process::exit(128 + libc::SIGKILL);
        }
    }
}
