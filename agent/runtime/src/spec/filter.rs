//! Seccomp filters as programs for the kernel. libseccomp needs several milliseconds to compile one. So each compiled
//! filter is kept in a file for the next containers.

#![allow(unsafe_code, reason = "seccomp(2) takes a pointer, and all libraries that call it compile a filter first")]

use data_encoding::HEXLOWER;
use libseccomp::{ScmpFilterContext, ScmpSyscall, ScmpVersion, error::SeccompError};
use nix::libc::{self, sock_filter, sock_fprog};
use rustix::fs::{MemfdFlags, memfd_create};
use sha2::{Digest, Sha256};
use shoal_rt::durable;
use std::{
    fs,
    io::{self, Read, Seek},
    path::Path,
};

use super::seccomp::{self, Profile};

/// The size of an instruction: `struct sock_filter` in linux/filter.h.
const INSTRUCTION: usize = 8;

#[derive(Debug, Clone)]
pub(crate) struct Filter(Vec<sock_filter>);

impl Filter {
    /// The filter of a container with these capabilities. Compiled ones are kept in `dir`.
    pub(crate) fn of(capabilities: &[impl AsRef<str>], dir: &Path) -> io::Result<Self> {
        let profile = seccomp::profile(capabilities);
        // The version is part of the cache key, because another version of libseccomp may know more system calls.
        let version = ScmpVersion::current().map_err(io::Error::other)?;
        let key = HEXLOWER.encode(&Sha256::digest(format!("{version} tree {profile:?}")));
        let path = dir.join(key);
        if let Some(kept) = fs::read(&path).ok().and_then(|bytes| Self::parse(&bytes)) {
            return Ok(kept);
        }
        let bytes = compile(&profile)?;
        // If caching the filter fails, for example because the disk is full, the next start compiles it again.
        let _ = fs::create_dir_all(dir).and_then(|()| durable::replace(&path, &bytes).map_err(durable::Error::into_io));
        Self::parse(&bytes).ok_or_else(|| io::Error::other("libseccomp has compiled an incomplete filter"))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (instructions, rest) = bytes.as_chunks::<INSTRUCTION>();
        let instruction = |&[code0, code1, jt, jf, k @ ..]: &[u8; INSTRUCTION]| sock_filter {
            code: u16::from_ne_bytes([code0, code1]),
            jt,
            jf,
            k: u32::from_ne_bytes(k),
        };
        (rest.is_empty() && !instructions.is_empty()).then(|| Self(instructions.iter().map(instruction).collect()))
    }

    /// Restricts this thread and every program that it will run. Needs `CAP_SYS_ADMIN` in the thread's user namespace.
    pub(crate) fn load(&self) -> io::Result<()> {
        let len = u16::try_from(self.0.len()).map_err(io::Error::other)?;
        let program = sock_fprog { len, filter: self.0.as_ptr().cast_mut() };
        // SAFETY: the kernel only reads `len` instructions at `filter`, which this call borrows.
        let done = unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program) };
        if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

fn compile(profile: &Profile) -> io::Result<Vec<u8>> {
    let mut file = fs::File::from(memfd_create("filter", MemfdFlags::CLOEXEC)?);
    export(profile, &file).map_err(io::Error::other)?;
    file.rewind()?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn export(profile: &Profile, to: &fs::File) -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(profile.otherwise)?;
    // A binary tree. Each time the kernel loads a filter, it runs it for all calls, to cache which are always allowed.
    filter.set_ctl_optimize(2)?;
    for architecture in profile.architectures {
        filter.add_arch(*architecture)?;
    }
    for rule in &profile.rules {
        // libseccomp does not know calls that are newer than itself. They are refused like all others.
        for call in rule.calls.iter().filter_map(|name| ScmpSyscall::from_name(name).ok()) {
            filter.add_rule_conditional(rule.action, call, rule.argument.as_slice())?;
        }
    }
    filter.export_bpf(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_compiled_once_for_all_containers_with_the_same_capabilities() {
        let dir = tempfile::tempdir().unwrap();
        let kept = || fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path()).collect::<Vec<_>>();
        let first = Filter::of(&["CAP_CHOWN"], dir.path()).unwrap();
        let [file] = &kept()[..] else { panic!("one file") };
        // Replacing the file with a shorter filter shows that the file is read.
        fs::write(file, &fs::read(file).unwrap()[..2 * INSTRUCTION]).unwrap();
        assert_eq!(Filter::of(&["CAP_CHOWN"], dir.path()).unwrap().0.len(), 2);
        // A damaged file is replaced.
        fs::write(file, [0; INSTRUCTION + 1]).unwrap();
        assert_eq!(Filter::of(&["CAP_CHOWN"], dir.path()).unwrap().0.len(), first.0.len());
        Filter::of(&["CAP_SYS_ADMIN"], dir.path()).unwrap();
        assert_eq!(kept().len(), 2);
    }
}
