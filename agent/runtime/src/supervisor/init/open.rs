//! Makes the init process readable for its container. Cron jobs write to `/proc/1/fd/1`, and read `/proc/1/environ`.
//!
//! The process is a fork of its supervisor, so it is not *dumpable*: the kernel hides its descriptors, memory and program from
//! the container. Showing them is safe under three conditions. The process has only the container's streams, rights and filters.
//! Its memory has only the container's record. Its program is read-only, like that of every supervisor.

use nix::{libc, sys::prctl::set_dumpable};
use std::io;

use crate::process::{stat::ProcessStat, user::Environment};

/// With one of these capabilities, a container could write to the host's libraries through `/proc/1/map_files`.
const OPEN_MAPPED_FILES: [&str; 2] = ["CAP_SYS_ADMIN", "CAP_CHECKPOINT_RESTORE"];

/// Whether a container with these capabilities may be allowed to read `/proc/1` of its init process.
pub(crate) fn is_safe(bounding: &[&str]) -> bool {
    !OPEN_MAPPED_FILES.iter().any(|capability| bounding.contains(capability))
}

/// Makes this process readable. The supervisor's descriptors must be closed before. If this fails, the program still
/// runs.
pub(super) fn open(env: &Environment) {
    let _ = show_environment(env);
    let _ = set_dumpable(true);
}

/// `struct prctl_mm_map` of linux/prctl.h.
#[repr(C)]
struct MemoryMap {
    /// Start and end of the code, of the data and of the heap, the start of the stack, and start and end of the arguments
    /// and of the environment.
    addresses: [u64; 11],
    auxv: u64,
    auxv_size: u32,
    exe_fd: i32,
}

/// `/proc/1/environ` shows the environment of the last execve(2), which was the supervisor's. `PR_SET_MM_MAP` is the
/// one way to change that without `CAP_SYS_RESOURCE`, and it requires all other addresses too.
fn show_environment(env: &Environment) -> io::Result<()> {
    let stat = ProcessStat::read("self")?.ok_or(io::ErrorKind::NotFound)?;
    // The fields are numbered as in proc_pid_stat(5). The kernel refuses an address of 0.
    let field = |number: usize| stat.field(number).unwrap_or(0);
    let variables = env.iter().flat_map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes(), b"\0"].concat());
    let environment = variables.collect::<Vec<u8>>().leak().as_ptr_range();
    // SAFETY: with 0, brk(2) only returns the end of the heap.
    let brk = unsafe { libc::syscall(libc::SYS_brk, 0_usize) } as u64;
    let (start, end) = (environment.start as u64, environment.end as u64);
    let addresses =
        [field(26), field(27), field(45), field(46), field(47), brk, field(28), field(48), field(49), start, end];
    let map = MemoryMap { addresses, auxv: 0, auxv_size: 0, exe_fd: -1 };
    let option = libc::PR_SET_MM_MAP as libc::c_ulong;
    // SAFETY: the kernel only reads `map`. The environment is never freed, and all other addresses stay as they are.
    match unsafe { libc::prctl(libc::PR_SET_MM, option, &raw const map, size_of::<MemoryMap>(), 0_usize) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
