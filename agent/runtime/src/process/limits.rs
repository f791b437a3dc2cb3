//! Limits of each process, getrlimit(2).

use rustix::process::{Resource, Rlimit, setrlimit};
use shoal_common::service::Ulimit;
use std::io;

/// Sets a limit for this process and those that it starts.
pub(crate) fn set(limit: &Ulimit) -> io::Result<()> {
    let number = |n: u64| (n != Ulimit::UNLIMITED).then_some(n);
    let resource = resource(&limit.name).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
    Ok(setrlimit(resource, Rlimit { current: number(limit.soft), maximum: number(limit.hard) })?)
}

fn resource(name: &str) -> Option<Resource> {
    Some(match name {
        "core" => Resource::Core,
        "cpu" => Resource::Cpu,
        "data" => Resource::Data,
        "fsize" => Resource::Fsize,
        "locks" => Resource::Locks,
        "memlock" => Resource::Memlock,
        "msgqueue" => Resource::Msgqueue,
        "nice" => Resource::Nice,
        "nofile" => Resource::Nofile,
        "nproc" => Resource::Nproc,
        "rss" => Resource::Rss,
        "rtprio" => Resource::Rtprio,
        "rttime" => Resource::Rttime,
        "sigpending" => Resource::Sigpending,
        "stack" => Resource::Stack,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_known() {
        assert!(Ulimit::NAMES.iter().all(|name| resource(name).is_some()));
    }
}
