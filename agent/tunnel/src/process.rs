//! The process of one link: `PROGRAM tunnel SOCKET LINK PORT MTU`.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::{
    ffi::OsString,
    fs,
    io::{self, Read as _, Write},
    net::Shutdown,
    os::{
        fd::AsFd,
        unix::{
            fs::MetadataExt as _,
            net::{UnixListener, UnixStream},
        },
    },
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use crate::{
    PrivateKey,
    carry::Tunnel,
    start::READY,
    tun,
    udp::Udp,
    wire::{self, Ask},
};

/// How often the timers of the protocol are checked.
const TICK: Duration = Duration::from_millis(250);

/// Runs until the link is deleted. `args` are the words after [`crate::VERB`].
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let process = Process::open(args);
    let said = process.as_ref().map_or_else(ToString::to_string, |_| READY.to_owned());
    // The daemon reads until this process has closed its standard output.
    let told = io::stdout().write_all(said.as_bytes()).and_then(|()| io::stdout().flush()).and_then(|()| silence());
    match (process, told) {
        (Ok(process), Ok(())) => {
            process.run();
            ExitCode::SUCCESS
        }
        (_, _) => ExitCode::FAILURE,
    }
}

fn silence() -> io::Result<()> {
    let null = fs::OpenOptions::new().read(true).write(true).open("/dev/null")?;
    Ok(nix::unistd::dup2_stdout(&null)?)
}

struct Process {
    tunnel: Arc<Tunnel>,
    listener: UnixListener,
    socket: PathBuf,
}

impl Process {
    fn open(args: impl Iterator<Item = OsString>) -> io::Result<Self> {
        let args: Vec<String> = args.filter_map(|arg| arg.into_string().ok()).collect();
        let usage = || io::Error::other("tunnel SOCKET LINK PORT MTU is an internal command: only the daemon runs it");
        let [socket, link, port, mtu] = args.as_slice() else { return Err(usage()) };
        let link = link.parse().map_err(|_| usage())?;
        let port = port.parse().map_err(|_| usage())?;
        let mtu = mtu.parse::<u32>().ok().and_then(|mtu| mtu.try_into().ok()).ok_or_else(usage)?;
        // Start a session, so that no signal to the daemon's group or terminal ends this process. This fails if run
        // from a shell.
        let _ = nix::unistd::setsid();
        let explain = |what: String| move |error: io::Error| io::Error::other(format!("cannot {what}: {error}"));
        let mut key = PrivateKey([0; 32]);
        io::stdin().read_exact(&mut key.0).map_err(explain("read the private key".to_owned()))?;
        let udp = Udp::bind(port).map_err(explain(format!("listen at UDP port {port}")))?;
        let socket = PathBuf::from(socket);
        let listener = listen(&socket).map_err(explain(format!("listen at {}", socket.display())))?;
        let tun = tun::create(&link).map_err(explain("create a TUN link".to_owned()))?;
        Ok(Self { tunnel: Arc::new(Tunnel::new(&key, tun, udp, port, mtu)), listener, socket })
    }

    fn run(self) {
        let mine = inode(&self.socket);
        let Ok((ends, held)) = UnixStream::pair() else { return };
        let held = Arc::new(held);
        for carry in [Tunnel::send, Tunnel::receive] {
            let (tunnel, held) = (self.tunnel.clone(), held.clone());
            thread::spawn(move || {
                // The process ends after a panic too, so that the daemon replaces it.
                let _ = panic::catch_unwind(AssertUnwindSafe(|| carry(&tunnel)));
                let _ = held.shutdown(Shutdown::Both);
            });
        }
        let mut due = Instant::now();
        loop {
            if due <= Instant::now() {
                self.tunnel.tick();
                due = Instant::now() + TICK;
            }
            let wait =
                PollTimeout::try_from(due.saturating_duration_since(Instant::now())).unwrap_or(PollTimeout::ZERO);
            let mut ready = [&self.listener.as_fd(), &ends.as_fd()].map(|fd| PollFd::new(*fd, PollFlags::POLLIN));
            let _ = poll(&mut ready, wait);
            let [is_asked, has_ended] = ready.map(|fd| fd.any().unwrap_or_default());
            if has_ended {
                break;
            }
            if is_asked
                && let Ok((client, _)) = self.listener.accept()
                // A client that hung up is no reason to end.
                && let Ok(true) = self.answer(client)
            {
                due = Instant::now();
            }
        }
        // Remove the socket only if it is still ours. A newer process for a link of this name may have replaced it.
        if mine.is_some() && inode(&self.socket) == mine {
            let _ = fs::remove_file(&self.socket);
        }
    }

    /// Returns whether there may be new peers.
    fn answer(&self, mut client: UnixStream) -> io::Result<bool> {
        wire::limit(&client)?;
        match wire::hear(&mut client)? {
            Ask::Observe => wire::say(&mut client, &self.tunnel.seen()).map(|()| false),
            Ask::Set { gone, come } => {
                self.tunnel.set(&gone, &come);
                wire::say(&mut client, &()).map(|()| true)
            }
        }
    }
}

/// Replaces the socket of an earlier process.
fn listen(socket: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => UnixListener::bind(socket),
    }
}

fn inode(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|file| file.ino())
}
