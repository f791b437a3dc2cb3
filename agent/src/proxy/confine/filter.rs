//! The system calls of the proxy. It cannot open a file, run a program, make memory executable, signal another process, or
//! create a socket of the network other than TCP.
//!
//! All other calls fail with ENOSYS, and do not end the process. A newer C library tries newer calls, and falls back after that
//! error. `clone3` is refused in this way too, because a filter cannot read its flags.

use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall, error::SeccompError};
use nix::libc;

/// The calls that may have any arguments. Some exist on only one architecture.
const CALLS: [&str; 7] = [
    // Connections, and the log's files.
    "accept4 close connect fstat ftruncate getpeername getsockname getsockopt lseek newfstatat read readv recvfrom recvmsg \
     sendmsg sendto setsockopt shutdown statx write writev",
    // The spool.
    "fadvise64 fallocate fdatasync fstatfs pread64 pwrite64",
    // Waiting.
    "clock_nanosleep epoll_create1 epoll_ctl epoll_pwait epoll_pwait2 epoll_wait eventfd2 futex nanosleep poll ppoll \
     restart_syscall sched_yield",
    // The allocators.
    "brk getcpu madvise mremap munmap",
    // Threads. glibc aborts if a new one cannot call rseq.
    "exit exit_group getpid gettid rseq sched_getaffinity set_robust_list setpriority",
    // Signals, which also report a stack overflow.
    "rt_sigaction rt_sigprocmask rt_sigreturn sigaltstack",
    // Time and chance.
    "clock_gettime getrandom gettimeofday",
];

/// The bits of a socket's type that are not flags (linux/net.h).
const SOCK_TYPE_MASK: u32 = 0xf;
/// How many bytes a socket has not sent yet (linux/sockios.h).
const SIOCOUTQNSD: u32 = 0x894b;

/// Restricts this thread, and those that it starts.
pub(super) fn load() -> Result<(), SeccompError> {
    let refuse = ScmpAction::Errno(libc::ENOSYS);
    let mut filter = ScmpFilterContext::new(refuse)?;
    filter.set_act_badarch(refuse)?;
    for (name, conditions) in rules() {
        // libseccomp does not know calls that are newer than itself. They are refused like all others.
        if let Ok(call) = ScmpSyscall::from_name(name) {
            filter.add_rule_conditional(ScmpAction::Allow, call, &conditions)?;
        }
    }
    filter.load()
}

/// A call is allowed if all conditions of one of its rules hold.
fn rules() -> Vec<(&'static str, Vec<ScmpArgCompare>)> {
    // The upper half of a register is undefined for an `int`, so each comparison has a mask.
    let masked = |index, mask: u32, value: u32| {
        ScmpArgCompare::new(index, ScmpCompareOp::MaskedEqual(mask.into()), value.into())
    };
    let is = |index, value: i32| masked(index, u32::MAX, value.cast_unsigned());
    let stream = masked(1, SOCK_TYPE_MASK, libc::SOCK_STREAM.cast_unsigned());
    let thread = libc::CLONE_THREAD.cast_unsigned();

    let mut rules = Vec::from_iter(CALLS.iter().flat_map(|names| names.split(' ')).map(|name| (name, Vec::new())));
    rules.extend(["mmap", "mprotect"].map(|name| (name, vec![masked(2, libc::PROT_EXEC.cast_unsigned(), 0)])));
    rules.push(("clone", vec![masked(0, thread, thread)]));
    // abort(3) signals its own thread.
    rules.push(("tgkill", vec![masked(0, u32::MAX, std::process::id())]));
    rules.push(("prctl", vec![is(0, libc::PR_SET_NAME)]));
    // Each tokio runtime has a pair for signals.
    rules.push(("socketpair", vec![is(0, libc::AF_UNIX), stream]));
    for family in [libc::AF_INET, libc::AF_INET6] {
        rules.extend([0, libc::IPPROTO_TCP].map(|protocol| ("socket", vec![is(0, family), stream, is(2, protocol)])));
    }
    let commands = [libc::F_DUPFD_CLOEXEC, libc::F_GETFD, libc::F_SETFD, libc::F_GETFL, libc::F_SETFL];
    rules.extend(commands.map(|command| ("fcntl", vec![is(1, command)])));
    let requests = [libc::FIONBIO as u32, libc::FIONREAD as u32, libc::TIOCOUTQ as u32, SIOCOUTQNSD];
    rules.extend(requests.map(|request| ("ioctl", vec![masked(1, u32::MAX, request)])));
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use libseccomp::ScmpArch;
    use std::{
        fs::File,
        io,
        net::{TcpListener, UdpSocket},
        os::unix::net::UnixDatagram,
        process::Command,
        thread,
    };
    use tokio::{net::TcpStream, runtime::Builder};

    #[test]
    fn no_name_is_misspelt_and_arm64_lacks_only_calls_that_have_a_successor() {
        let number = |name| i32::from(ScmpSyscall::from_name_by_arch(name, ScmpArch::Aarch64).expect(name));
        let lacking = Vec::from_iter(rules().into_iter().map(|(name, _)| name).filter(|name| number(name) < 0));
        assert_eq!(lacking, ["epoll_wait", "poll"]);
    }

    #[test]
    fn a_filtered_thread_has_threads_memory_and_tcp_and_nothing_else() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, own) = (listener.local_addr().unwrap(), std::env::current_exe().unwrap());
        let filtered = thread::spawn(move || {
            load().unwrap();
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(TcpStream::connect(address)).unwrap().set_nodelay(true).unwrap();
            listener.accept().unwrap();
            let worker = thread::Builder::new().name("worker".to_owned()).spawn(|| vec![1_u8; 64 << 20].len());
            assert_eq!(worker.unwrap().join().unwrap(), 64 << 20);
            assert!(thread::spawn(|| panic!("a panic ends only its thread")).join().is_err());

            let refusals: [io::Result<()>; 4] = [
                File::open(&own).map(drop),
                UdpSocket::bind("127.0.0.1:0").map(drop),
                UnixDatagram::unbound().map(drop),
                Command::new("/bin/true").status().map(drop),
            ];
            assert_eq!(refusals.map(|it| it.unwrap_err().raw_os_error()), [Some(libc::ENOSYS); 4]);
        });
        filtered.join().unwrap();
    }
}
