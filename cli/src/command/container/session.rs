//! Connects this terminal to a process in a container: forwards input, prints output, and returns the exit code.

use shoal_client::{
    Client,
    containers::{life, session},
    state::ContainerExt as _,
};
use shoal_common::one_off::{CLIENT_TIMEOUT, UNCONFIRMED_MAX_BYTES};
use shoal_docker::host::keys::{Keys, Pressed};
use shoal_proto::pb;
use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use tokio::{
    io::AsyncReadExt as _,
    signal::unix::SignalKind,
    sync::{Semaphore, mpsc},
    task::{JoinHandle, block_in_place},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;

use super::terminal::{Raw, size, sizes};
use crate::{
    failure::{Exit, Failure},
    interrupt::Listener,
    out,
};

/// How many messages of input may wait to be sent.
const UNSENT: usize = 16;
/// Maximum size of one read from stdin.
const PIECE_BYTES: usize = 32 << 10;
/// How long to wait until the daemon has registered that we detach.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How the process's input is connected.
#[derive(Debug, Clone, Default)]
pub(super) struct Input {
    pub(super) stdin: bool,
    /// The process has a terminal.
    pub(super) tty: bool,
    pub(super) detach: Keys,
    /// Ask the process to draw its screen again: this terminal has not seen what it drew before.
    pub(super) redraw: bool,
}

/// How a session ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    pub(super) code: ExitCode,
    /// The process has ended. This is false if the user has detached.
    pub(super) has_ended: bool,
}

pub(super) struct Session {
    output: session::Output,
    input: Input,
    typed: mpsc::Sender<pb::AttachInput>,
    /// With heartbeats: how many more bytes of input the host has room for.
    room: Option<Arc<Semaphore>>,
}

/// Attaches to a process. Its output arrives from now on.
pub(super) async fn attach(client: &Client, of: &pb::Container, input: Input) -> Result<Session, Failure> {
    input.check()?;
    let (typed, messages) = mpsc::channel(UNSENT);
    let output = session::attach(client, of, input.size(), ReceiverStream::new(messages)).await?;
    Ok(Session { output, input, typed, room: None })
}

pub(super) async fn exec(client: &Client, node: u64, start: pb::ExecStart, input: Input) -> Result<Session, Failure> {
    input.check()?;
    let (typed, messages) = mpsc::channel(UNSENT);
    let output = session::exec(client, node, start, input.size(), ReceiverStream::new(messages)).await?;
    Ok(Session { output, input, typed, room: None })
}

impl Input {
    /// Fails before anything is created for a session that cannot work.
    pub(super) fn check(&self) -> Result<(), Failure> {
        if self.tty && self.stdin && !std::io::stdin().is_terminal() {
            return Err(Failure::usage("the input device is not a TTY: leave out -t"));
        }
        Ok(())
    }

    /// The size of this terminal, if the process gets one.
    fn size(&self) -> Option<pb::WindowSize> {
        let (rows, columns) = size().filter(|_| self.tty)?;
        Some(pb::WindowSize { rows: rows.into(), columns: columns.into() })
    }
}

impl Session {
    /// Shows the host that this client is alive, for as long as the session lasts. Call it before any input is sent.
    pub(super) async fn send_heartbeats(&mut self) {
        let (to, heartbeat) = (self.typed.clone(), pb::AttachInput { heartbeat: true, ..Default::default() });
        self.room = Some(Arc::new(Semaphore::new(UNCONFIRMED_MAX_BYTES)));
        let mut sent = to.send(heartbeat.clone()).await;
        tokio::spawn(async move {
            while sent.is_ok() {
                tokio::time::sleep(CLIENT_TIMEOUT / 6).await;
                sent = to.send(heartbeat.clone()).await;
            }
        });
    }

    /// Runs until the process ends or the user presses the detach keys.
    pub(super) async fn follow(self) -> Result<Ending, Failure> {
        let left_alone = |code| Ok(Ending { code, has_ended: false });
        let Session { mut output, input, typed, room } = self;
        // In raw mode, our terminal must be restored before a signal ends us.
        let (raw, mut signals) =
            if input.tty && input.stdin { (Some(Raw::enter()?), Some(Signals::listen()?)) } else { (None, None) };
        let sizing = input.tty.then(|| tokio::spawn(resize(typed.clone(), input.redraw)));
        let (left, mut leaves) = mpsc::channel(1);
        // Without a terminal, input is plain bytes, in which the detach keys have no meaning.
        let keys = input.tty.then_some(input.detach);
        let typing = input.stdin.then(|| tokio::spawn(type_in(typed, room.clone(), keys, left)));
        let ended = loop {
            let message = tokio::select! {
                // When the user detaches, the stream ends too. Check for the detach first.
                biased;
                Some(left) = leaves.recv() => {
                    if let Err(error) = left {
                        break Err(Failure::new(Exit::General, format!("cannot read the input: {error}")));
                    }
                    // The daemon closes the stream once it has registered that we detach.
                    let heard = async { while let Ok(Some(_)) = output.message().await {} };
                    let _ = timeout(LEAVE_TIMEOUT, heard).await;
                    break left_alone(ExitCode::SUCCESS);
                }
                // A shell reports this status for a program that a signal has ended.
                number = next(signals.as_mut()) => {
                    break left_alone(ExitCode::from(u8::try_from(128 + number).unwrap_or(u8::MAX)));
                }
                message = output.message() => message,
            };
            match message {
                Ok(Some(message)) => {
                    room.iter().for_each(|room| room.add_permits(message.taken_bytes as usize));
                    // A slow reader blocks this call, and the connection must stay alive meanwhile.
                    match block_in_place(|| out::both(&message.stdout, &message.stderr)) {
                        // Nobody reads the output any more (`| head`). The status is that of a program that SIGPIPE has ended.
                        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => break left_alone(ExitCode::from(141)),
                        Err(e) => break Err(e.into()),
                        Ok(()) => {}
                    }
                    if let Some(code) = message.exit_code {
                        let code = ExitCode::from(u8::try_from(code.rem_euclid(256)).unwrap_or(u8::MAX));
                        break Ok(Ending { code, has_ended: true });
                    }
                }
                Ok(None) => {
                    break Err(Failure::new(Exit::General, "the daemon ended the session before the process ended"));
                }
                Err(status) => break Err(status.into()),
            }
        };
        for task in [sizing, typing].into_iter().flatten() {
            task.abort();
        }
        drop(raw);
        ended
    }

    /// Calls `print` with each line of output, without its newline, and with whether it went to stderr. Returns the
    /// exit code. The process must have no terminal and no input.
    pub(super) async fn lines(
        mut self,
        mut print: impl FnMut(bool, &[u8]) -> Result<(), Failure>,
    ) -> Result<u8, Failure> {
        let mut begun = [Vec::new(), Vec::new()];
        while let Some(message) = self.output.message().await? {
            for (bytes, is_error) in [(&message.stdout, false), (&message.stderr, true)] {
                let rest = &mut begun[usize::from(is_error)];
                rest.extend_from_slice(bytes);
                while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = rest.drain(..=end).collect();
                    print(is_error, &line[..end])?;
                }
            }
            if let Some(code) = message.exit_code {
                for (rest, is_error) in begun.iter().zip([false, true]).filter(|(rest, _)| !rest.is_empty()) {
                    print(is_error, rest)?;
                }
                return Ok(u8::try_from(code.rem_euclid(256)).unwrap_or(u8::MAX));
            }
        }
        Err(Failure::new(Exit::General, "the daemon ended the session before the process ended"))
    }

    /// Runs [`Self::follow`] in a task, so that the caller can start the process or forward signals meanwhile.
    pub(super) fn follow_in_background(self) -> JoinHandle<Result<Ending, Failure>> {
        tokio::spawn(self.follow())
    }
}

/// After this many interrupts the command exits, even if the container does not end. Docker's client does the same.
const MAX_INTERRUPTS: u32 = 3;

/// Waits until the session ends, and forwards these signals to the container.
pub(super) async fn pass_signals(
    client: &Client,
    of: &pb::Container,
    following: &mut JoinHandle<Result<Ending, Failure>>,
    mut signals: Option<Signals>,
) -> Result<Ending, Failure> {
    let mut refused = 0;
    loop {
        let number = tokio::select! {
            ended = &mut *following => {
                return ended.map_err(|e| Failure::new(Exit::General, e.to_string()))?;
            }
            number = next(signals.as_mut()) => number,
        };
        refused += u32::from(matches!(number, nix::libc::SIGINT | nix::libc::SIGTERM));
        if refused == MAX_INTERRUPTS {
            following.abort();
            let named = of.name();
            let then = format!(" and keeps running: shoal stop {named} ends it");
            out::note(format!("container {named} ignores the signals{}", if of.service == 0 { &then } else { "" }));
            return Ok(Ending { code: ExitCode::FAILURE, has_ended: false });
        }
        // The process may have ended in the meantime.
        let _ = life::send_signal(client, of, &number.to_string()).await;
    }
}

/// Signals that end this program, unless it listens for them.
pub(super) struct Signals {
    terminate: Listener,
    hang_up: Listener,
    interrupt: Listener,
    quit: Listener,
}

impl Signals {
    pub(super) fn listen() -> Result<Self, Failure> {
        let [terminate, hang_up, interrupt, quit] =
            [SignalKind::terminate(), SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit()]
                .map(Listener::of);
        Ok(Self { terminate: terminate?, hang_up: hang_up?, interrupt: interrupt?, quit: quit? })
    }
}

/// Waits for the next signal, and returns its number. Without `signals`, it waits forever.
async fn next(signals: Option<&mut Signals>) -> i32 {
    let Some(signals) = signals else { return std::future::pending().await };
    tokio::select! {
        () = signals.terminate.recv() => nix::libc::SIGTERM,
        () = signals.hang_up.recv() => nix::libc::SIGHUP,
        () = signals.interrupt.recv() => nix::libc::SIGINT,
        () = signals.quit.recv() => nix::libc::SIGQUIT,
    }
}

async fn resize(to: mpsc::Sender<pb::AttachInput>, redraw: bool) {
    let mut changes = sizes();
    if let Some((rows, columns)) = size().filter(|_| redraw) {
        // The kernel signals only a change of size (SIGWINCH), so send another size first.
        let resize = Some(pb::WindowSize { rows: u32::from(rows) + 1, columns: u32::from(columns) + 1 });
        let _ = to.send(pb::AttachInput { resize, ..Default::default() }).await;
    }
    loop {
        if let Some((rows, columns)) = size() {
            let resize = Some(pb::WindowSize { rows: rows.into(), columns: columns.into() });
            if to.send(pb::AttachInput { resize, ..Default::default() }).await.is_err() {
                return;
            }
        }
        match &mut changes {
            Some(changes) => drop(changes.recv().await),
            None => std::future::pending().await,
        }
    }
}

/// Sends the input. `left` learns that the user has detached, or that the input has broken off.
async fn type_in(
    to: mpsc::Sender<pb::AttachInput>,
    room: Option<Arc<Semaphore>>,
    mut keys: Option<Keys>,
    left: mpsc::Sender<io::Result<()>>,
) {
    let mut stdin = tokio::io::stdin();
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = match stdin.read(&mut piece).await {
            Ok(read) => read,
            // A terminal that has hung up reports an error instead of an end.
            Err(_) if keys.is_some() => 0,
            Err(error) => return drop(left.send(Err(error)).await),
        };
        let mut message = pb::AttachInput { stdin_closed: read == 0, ..Default::default() };
        let pressed = match &mut keys {
            Some(keys) => keys.press(&piece[..read]),
            None => Pressed::Through(piece[..read].to_vec()),
        };
        let (Pressed::Through(bytes) | Pressed::Leave(bytes)) = &pressed;
        message.stdin.clone_from(bytes);
        message.leave = matches!(pressed, Pressed::Leave(_));
        let leaves = message.leave;
        if leaves {
            let _ = left.send(Ok(())).await;
        }
        if let Some(room) = room.as_ref().filter(|_| !leaves) {
            let bytes = u32::try_from(message.stdin.len()).expect("a piece is short");
            room.acquire_many(bytes).await.expect("the semaphore is never closed").forget();
        }
        let sent = to.send(message).await;
        if leaves {
            return;
        }
        if read == 0 || sent.is_err() {
            // The process may continue without input. Returning would close the stream, so wait here.
            std::future::pending::<()>().await;
        }
    }
}
