//! The main loop of a supervisor. Until its process ends, it copies the output to the log and to all attached clients,
//! and the clients' input to the process. It has one thread, and nothing in it blocks.
//!
//! No output is dropped. While a client is behind, the output is not read, so the process waits as it would on a pipe.

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read, Write},
    os::{fd::OwnedFd, unix::net::UnixListener},
    time::{Duration, Instant},
};

use super::stop::Stop;
use crate::{
    container::record::now_ms,
    log::{
        LogStream,
        writer::{Lines, Log},
    },
    process::{self, Ended, ends::Ends, family},
    session::{
        client::{self, Client},
        frame::Frame,
    },
};

/// The most that is read from a process's output at once. Also the largest piece sent to a client.
const READ_BYTES: usize = 64 << 10;

/// The limit of what is read from each output at the end. Anything beyond it comes from a process that was left behind.
const LEFT_MAX_BYTES: usize = 1 << 20;

/// How long the children of an exec process may keep its output open after its end, as under Docker.
const LINGER: Duration = Duration::from_secs(2);

/// The limit of input that waits for the process. Above it, no more is read from clients.
const INPUT_MAX_BYTES: usize = 64 << 10;

/// The limit of clients that are attached to one process. Further ones are rejected.
const CLIENTS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Pump {
    ends: Ends,
    log: Option<Log>,
    lines: [Lines; 2],
    listener: Option<UnixListener>,
    clients: Vec<Client>,
    input: VecDeque<u8>,
    end_of_input: bool,
    /// The input of a process whose client has gone without ending it. Closing it would look like a complete input.
    broken_input: Option<File>,
    owner: Owner,
    stop: Option<Stop>,
}

/// Whether the process belongs to one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Clients come and go.
    Nobody,
    /// One client. When it is gone, a terminal hangs up, and a process whose input has not ended is killed.
    Client,
}

/// The source of an event.
#[derive(Debug, Clone, Copy)]
enum Who {
    Process,
    Stop,
    Listener,
    Output(usize),
    Input,
    Client(usize),
}

impl Pump {
    pub(crate) fn new(ends: Ends, owner: Owner) -> Self {
        Self {
            ends,
            log: None,
            lines: [Lines::new(LogStream::Stdout), Lines::new(LogStream::Stderr)],
            listener: None,
            clients: Vec::new(),
            input: VecDeque::new(),
            end_of_input: false,
            broken_input: None,
            owner,
            stop: None,
        }
    }

    pub(crate) fn log_to(mut self, log: Option<Log>) -> Self {
        self.log = log;
        self
    }

    pub(crate) fn with_stop(mut self, stop: Option<Stop>) -> Self {
        self.stop = stop;
        self
    }

    /// Whether the process was told to stop.
    pub(crate) fn has_stopped_it(&self) -> bool {
        self.stop.as_ref().is_some_and(Stop::has_begun)
    }

    /// Accepts clients on this socket.
    pub(crate) fn listen(mut self, listener: UnixListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        self.listener = Some(listener);
        Ok(self)
    }

    pub(crate) fn add(&mut self, client: Client) {
        if self.clients.len() < CLIENTS_MAX {
            self.clients.push(client);
        }
    }

    /// Runs until the process, which is our child, ends. Returns how it ended.
    pub(crate) fn run(&mut self, pid: i32, pidfd: &OwnedFd) -> io::Result<Ended> {
        let mut buffer = vec![0_u8; READ_BYTES];
        loop {
            let due = self.stop.as_ref().and_then(Stop::due);
            let ready = self.poll(Some(pidfd), due.map(|at| at.saturating_duration_since(Instant::now())))?;
            if let Some(stop) = &mut self.stop {
                stop.advance(pid, pidfd);
            }
            let ended = reap(pid)?;
            self.serve(ready, &mut buffer);
            self.dismiss(ended.is_none().then_some(pid));
            if let Some(ended) = ended {
                self.ends.slave = None;
                self.take_the_rest(&mut buffer);
                return Ok(ended);
            }
        }
    }

    /// After [`Self::run`], copies what the children of an exec process still write, until they close the output or [`LINGER`] is
    /// over. Time in which a client is behind does not count. A terminal ends with its process, as under Docker.
    pub(crate) fn linger(&mut self) -> io::Result<()> {
        self.stop = None;
        let (mut left, mut buffer) =
            (if self.ends.is_terminal { Duration::ZERO } else { LINGER }, vec![0_u8; READ_BYTES]);
        while !left.is_zero() && !self.clients.is_empty() && self.ends.outputs.iter().any(Option::is_some) {
            let (begun, counts) = (Instant::now(), !self.waits());
            let ready = self.poll(None, counts.then_some(left))?;
            self.serve(ready, &mut buffer);
            self.dismiss(None);
            if counts {
                left = left.saturating_sub(begun.elapsed());
            }
        }
        self.take_the_rest(&mut buffer);
        Ok(())
    }

    fn serve(&mut self, ready: Vec<(Who, PollFlags)>, buffer: &mut [u8]) {
        for (who, flags) in ready {
            match who {
                // The caller handles these.
                Who::Process | Who::Stop => {}
                Who::Listener => drop(self.accept()),
                Who::Output(n) => drop(self.copy(n, buffer)),
                Who::Input => self.feed(),
                Who::Client(n) => self.attend(n, flags),
            }
        }
    }

    /// Whether the output waits for a client.
    fn waits(&self) -> bool {
        self.clients.iter().any(Client::is_behind)
    }

    /// Sends the exit code to all clients, and waits until each has read everything or is gone.
    pub(crate) fn end(mut self, code: i32) {
        if let Some(input) = self.broken_input.take() {
            // A reader may have left the process's session. The pipe reports an error when the last one has ended.
            self.ends.outputs = [None, None];
            while poll(&mut [PollFd::new(&input, PollFlags::empty())], None) == Err(Errno::INTR) {}
        }
        while self.accept() {}
        self.listener = None;
        for client in &mut self.clients {
            client.tell(&Frame::Exit(code));
        }
        self.clients.retain(|c| !c.has_all());
        while !self.clients.is_empty() {
            let mut fds: Vec<_> = self.clients.iter().map(|c| PollFd::new(&c.socket, c.interest(false))).collect();
            if poll(&mut fds, None).is_err_and(|error| error != Errno::INTR) {
                return;
            }
            let hung_up: Vec<bool> = fds.iter().map(|fd| hung_up(fd.revents())).collect();
            for (client, hung_up) in self.clients.iter_mut().zip(hung_up) {
                client.gone |= hung_up;
                client.flush();
            }
            self.clients.retain(|c| !c.has_all());
        }
    }

    fn poll(&self, pidfd: Option<&OwnedFd>, timeout: Option<Duration>) -> io::Result<Vec<(Who, PollFlags)>> {
        let waits = self.waits();
        let hear = self.input.len() < INPUT_MAX_BYTES;
        let (mut who, mut fds): (Vec<_>, Vec<_>) =
            pidfd.map(|pidfd| (Who::Process, PollFd::new(pidfd, PollFlags::IN))).into_iter().unzip();
        if let Some(signals) = self.stop.as_ref().and_then(Stop::descriptor) {
            who.push(Who::Stop);
            fds.push(PollFd::new(signals, PollFlags::IN));
        }
        if let Some(listener) = &self.listener {
            who.push(Who::Listener);
            fds.push(PollFd::new(listener, PollFlags::IN));
        }
        for (n, output) in self.ends.outputs.iter().enumerate() {
            if let Some(output) = output.as_ref().filter(|_| !waits) {
                who.push(Who::Output(n));
                fds.push(PollFd::new(output, PollFlags::IN));
            }
        }
        if let Some(stdin) = self.ends.stdin.as_ref().filter(|_| !self.input.is_empty()) {
            who.push(Who::Input);
            fds.push(PollFd::new(stdin, PollFlags::OUT));
        }
        for (n, client) in self.clients.iter().enumerate() {
            who.push(Who::Client(n));
            fds.push(PollFd::new(&client.socket, client.interest(hear)));
        }
        match poll(&mut fds, timeout.map(timespec).as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
        let ready = who.into_iter().zip(fds.iter().map(PollFd::revents));
        Ok(ready.filter(|(_, flags)| !flags.is_empty()).collect())
    }

    /// Returns whether a client was waiting.
    fn accept(&mut self) -> bool {
        let Some(Ok((socket, _))) = self.listener.as_ref().map(UnixListener::accept) else { return false };
        if let Ok(client) = Client::new(socket) {
            self.add(client);
        }
        true
    }

    /// Copies one piece of output and returns its length. 0 if there is no more at the moment.
    fn copy(&mut self, n: usize, buffer: &mut [u8]) -> usize {
        let Some(output) = &mut self.ends.outputs[n] else {
            return 0;
        };
        let length = match output.read(buffer) {
            Ok(length) => length,
            Err(e) if matches!(e.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => return 0,
            // A terminal returns EIO when no process has it open any more.
            Err(_) => 0,
        };
        if length == 0 {
            self.ends.outputs[n] = None;
            return 0;
        }
        let bytes = &buffer[..length];
        if let Some(log) = &mut self.log {
            let mut encoded = Vec::new();
            self.lines[n].push(bytes, now_ms(), &mut encoded);
            // If the disk is full, lines are lost, but the container continues.
            log.append(&encoded);
        }
        if !self.clients.is_empty() {
            let stream = if n == 0 { LogStream::Stdout } else { LogStream::Stderr };
            let frame = Frame::Output(stream, bytes.to_vec().into());
            self.clients.iter_mut().for_each(|client| client.tell(&frame));
        }
        length
    }

    /// Reads the output that is there. After the end of a first process, the kernel has killed all other writers.
    fn take_the_rest(&mut self, buffer: &mut [u8]) {
        for n in 0..self.ends.outputs.len() {
            let mut left = LEFT_MAX_BYTES;
            while left > 0 {
                match self.copy(n, buffer) {
                    0 => break,
                    length => left = left.saturating_sub(length),
                }
            }
        }
        if let Some(log) = &mut self.log {
            let mut encoded = Vec::new();
            self.lines.iter_mut().for_each(|lines| lines.finish(now_ms(), &mut encoded));
            log.append(&encoded);
        }
    }

    fn attend(&mut self, n: usize, flags: PollFlags) {
        let client = &mut self.clients[n];
        if flags.contains(PollFlags::OUT) {
            client.flush();
        }
        let frames = if flags.contains(PollFlags::IN) { client.hear() } else { Vec::new() };
        client.gone |= hung_up(flags) && !flags.contains(PollFlags::IN);
        for frame in frames {
            match frame {
                Frame::Input(bytes) if self.ends.stdin.is_some() && !self.end_of_input => self.input.extend(bytes),
                // On a terminal, the client types the end of input itself.
                Frame::EndOfInput => self.end_of_input = !self.ends.is_terminal,
                Frame::Resize { rows, columns } => self.ends.resize(rows, columns),
                Frame::Leave => self.owner = Owner::Nobody,
                // The process has no open input, or the frame is not for a supervisor.
                Frame::Input(_) | Frame::Output(..) | Frame::Running | Frame::Failed(..) | Frame::Exit(_) => {}
            }
        }
        self.feed();
    }

    fn feed(&mut self) {
        while let Some(stdin) = &mut self.ends.stdin
            && !self.input.is_empty()
        {
            match stdin.write(self.input.as_slices().0) {
                Ok(n) => drop(self.input.drain(..n)),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return,
                // The process no longer reads.
                Err(_) => {
                    self.ends.stdin = None;
                    self.input.clear();
                }
            }
        }
        if self.end_of_input {
            self.ends.stdin = None;
        }
    }

    /// Removes clients that are gone. `running` is the process, unless it has been reaped.
    fn dismiss(&mut self, running: Option<i32>) {
        let before = self.clients.len();
        self.clients.retain(|c| !c.gone);
        // After the end of input, what waits here is still passed on.
        if self.owner != Owner::Client || self.clients.len() == before || self.end_of_input {
            return;
        }
        self.input.clear();
        if self.ends.is_terminal {
            (self.ends.stdin, self.ends.outputs) = (None, [None, None]);
        } else {
            self.broken_input = self.ends.stdin.take();
            if let Some(pid) = running.filter(|_| self.broken_input.is_some()) {
                family::kill_all(pid);
            }
        }
    }
}

fn hung_up(flags: PollFlags) -> bool {
    flags.intersects(PollFlags::HUP | PollFlags::ERR | PollFlags::NVAL)
}

fn timespec(duration: Duration) -> Timespec {
    Timespec { tv_sec: duration.as_secs().try_into().unwrap_or(i64::MAX), tv_nsec: duration.subsec_nanos().into() }
}

/// Reaps all children that have ended. Returns how `process` ended if it is one of them.
fn reap(process: i32) -> io::Result<Option<Ended>> {
    let mut ended = None;
    loop {
        match process::reap() {
            Ok(Some((pid, status))) if pid == process => ended = Some(status),
            Ok(None) | Err(Errno::CHILD) => return Ok(ended),
            Ok(Some(_)) | Err(Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
}

const _: () = assert!(READ_BYTES <= crate::session::frame::PAYLOAD_MAX_BYTES && READ_BYTES < client::BUFFER_BYTES);
