//! A helper's process, held by a pidfd. So a signal never reaches another process that has been given the same PID
//! since.

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::fstat,
    io::Errno,
    process::{Pid, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_send_signal},
};
use shoal_runtime::open_pid;
use socket2::Socket;
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    net::SocketAddr,
    os::fd::{AsFd, OwnedFd},
    time::{Duration, Instant},
};

#[derive(Debug)]
pub(crate) struct Process {
    pid: Pid,
    fd: OwnedFd,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pid {}", self.pid.as_raw_nonzero())
    }
}

impl Process {
    /// The process that listens at the other end of a connection, even if it has not accepted the connection yet.
    /// `None` if it has ended, or if this process cannot see its PID namespace.
    pub(crate) fn behind(connection: &impl AsFd) -> io::Result<Option<Self>> {
        let Some(pid) = Pid::from_raw(getsockopt(connection, PeerCredentials)?.pid()) else { return Ok(None) };
        let Some(fd) = open_pid(pid.as_raw_pid())? else { return Ok(None) };
        // The connection is still open, so its listener still runs. So the pidfd refers to that process, not to a later one with
        // the same PID.
        let mut hung_up = [PollFd::new(connection, PollFlags::RDHUP)];
        poll(&mut hung_up, Some(&Timespec::default()))?;
        let gone = hung_up[0].revents().intersects(PollFlags::HUP | PollFlags::RDHUP | PollFlags::ERR);
        Ok((!gone).then_some(Self { pid, fd }))
    }

    /// Duplicates the process's sockets that are bound to this address, and returns them by inode. They stay open when
    /// the process ends, and keep their queued packets.
    pub(crate) fn sockets_at(&self, at: SocketAddr) -> io::Result<BTreeMap<u64, OwnedFd>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(format!("/proc/{}/fd", self.pid.as_raw_nonzero()))? {
            let Some(number) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            // An error means that the process has closed the descriptor meanwhile.
            let Ok(fd) = pidfd_getfd(&self.fd, number, PidfdGetfdFlags::empty()) else { continue };
            let socket = Socket::from(fd);
            if socket.local_addr().is_ok_and(|local| local.as_socket() == Some(at)) {
                found.insert(fstat(&socket)?.st_ino, socket.into());
            }
        }
        Ok(found)
    }

    /// Sends SIGKILL, which ends a stopped process too, and waits. Returns whether it has ended. Blocks.
    pub(crate) fn kill(&self, limit: Duration) -> io::Result<bool> {
        match pidfd_send_signal(&self.fd, Signal::KILL) {
            Ok(()) | Err(Errno::SRCH) => self.ends_within(limit),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Waits up to `limit` for the process to end. Returns whether it has ended. Blocks.
    pub(crate) fn ends_within(&self, limit: Duration) -> io::Result<bool> {
        let end = Instant::now() + limit;
        loop {
            let left = Timespec::try_from(end.saturating_duration_since(Instant::now())).map_err(io::Error::other)?;
            match poll(&mut [PollFd::new(&self.fd, PollFlags::IN)], Some(&left)) {
                Ok(ended) => return Ok(ended > 0),
                Err(Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io::Read as _,
        net::UdpSocket,
        process::{Command, Stdio},
    };

    /// Connects to $ARGV[0], binds a UDP socket, and prints its port.
    const BOUND: &str = r#"use IO::Socket::UNIX; use IO::Socket::INET; $| = 1;
        my $line = IO::Socket::UNIX->new(Listen => 1, Local => $ARGV[0]);
        my $socket = IO::Socket::INET->new(LocalAddr => "127.0.0.1", Proto => "udp");
        print $socket->sockport, "\n"; close STDOUT; sleep 60"#;

    #[test]
    fn a_socket_that_was_taken_over_misses_nothing_when_its_process_ends() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("line");
        let mut child = Command::new("perl").args(["-e", BOUND]).arg(&path).stdout(Stdio::piped()).spawn().unwrap();
        let mut port = String::new();
        child.stdout.take().unwrap().read_to_string(&mut port).unwrap();
        let at = SocketAddr::from(([127, 0, 0, 1], port.trim().parse().unwrap()));
        let connection = std::os::unix::net::UnixStream::connect(&path).unwrap();
        let process = Process::behind(&connection).unwrap().unwrap();
        let mut taken = process.sockets_at(at).unwrap();
        assert_eq!(taken.len(), 1);
        let asking = UdpSocket::bind("127.0.0.1:0").unwrap();
        asking.send_to(b"before", at).unwrap();
        assert!(process.kill(Duration::from_secs(5)).unwrap());
        child.wait().unwrap();
        asking.send_to(b"after", at).unwrap();
        let socket = UdpSocket::from(taken.pop_first().unwrap().1);
        let mut heard = [0; 9];
        let mut hear = || socket.recv(&mut heard).map(|length| heard[..length].to_vec()).unwrap();
        assert_eq!([hear(), hear()], [b"before".to_vec(), b"after".to_vec()]);
    }
}
