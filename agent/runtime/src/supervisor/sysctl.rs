//! Finds the sysctl of a container that the kernel refused. libcontainer's errors name neither the setting nor the cause.

use nix::sched::{CloneFlags, setns, unshare};
use std::{
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Write},
    thread,
};

use crate::{container::record::Record, process::failure::Failure};

/// Replaces a failure of libcontainer with the first setting that the kernel refuses, if there is one.
pub(crate) fn explain(record: &Record, failure: Failure) -> Failure {
    if !matches!(failure, Failure::Container(_)) || record.options.tuning.sysctls.is_empty() {
        return failure;
    }
    // Use a separate thread, because the check leaves the host's namespaces for good.
    let refused = thread::scope(|scope| scope.spawn(|| first_refused(record)).join());
    refused.ok().and_then(Result::ok).flatten().unwrap_or(failure)
}

/// Tries the settings in the container's network namespace, and in a new IPC namespace.
#[allow(clippy::disallowed_methods, reason = "in a supervisor, on a thread of its own")]
fn first_refused(record: &Record) -> io::Result<Option<Failure>> {
    unshare(CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWNET)?;
    if !record.options.host_network {
        setns(File::open(&record.netns)?, CloneFlags::CLONE_NEWNET)?;
    }
    Ok(record.options.tuning.sysctls.iter().find_map(|(name, value)| {
        let file = OpenOptions::new().write(true).open(format!("/proc/sys/{}", name.replace('.', "/")));
        let error = file.and_then(|mut file| file.write_all(value.as_bytes())).err()?;
        let why = match error.kind() {
            ErrorKind::NotFound => "this kernel has no such setting for containers".to_owned(),
            ErrorKind::PermissionDenied => "only the host can change it".to_owned(),
            ErrorKind::InvalidInput => "the kernel does not accept this value".to_owned(),
            _ => error.to_string(),
        };
        Some(Failure::Sysctl { name: name.clone(), value: value.clone(), why })
    }))
}
