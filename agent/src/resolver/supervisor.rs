//! Keeps a resolver of this build running. Starts one if there is none. Replaces one that has another build, has ended,
//! or does not answer.

use shoal_common::chain;
use std::{
    io,
    path::{Path, PathBuf},
    process::ExitStatus,
    time::Duration,
};
use tokio::{
    process::Child,
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    handover::Handover,
    wire::{self, BUILD, Connection, Reply, Request},
};
use crate::helper::{self, Restarts, process::Process};

/// How long a new process may take until it answers.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_PAUSE: Duration = Duration::from_millis(5);
/// The first and the longest pause before the resolver is restarted. The pause grows if it keeps ending at once.
const RESTART: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// A process that has run for this long resets the restart backoff.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// The pause between two pings.
const PING_EVERY: Duration = Duration::from_secs(1);
/// A process that has not answered for this long is reported as down. Callers wait this long for one to come up.
pub(super) const SILENT_AFTER: Duration = Duration::from_secs(1);
/// A process that has not answered for this long is killed and replaced. This must be longer than the delays of a busy
/// host, because killing the process breaks the connections that it proxies.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a process of another build may take to end by itself.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to keep the sockets of a replaced process for containers that still need one.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the kernel may take to end a killed process.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot start the resolver of this host")]
    Start(#[source] io::Error),
    #[error("the resolver of this host exited while starting: {0}; the daemon's log says why")]
    Ended(ExitStatus),
    #[error("the resolver of this host does not answer {} s after its start", START_TIMEOUT.as_secs())]
    Late,
    #[error("cannot find the process of this host's resolver")]
    Who(#[source] io::Error),
    #[error("cannot end the resolver of this host ({0})")]
    Kill(Process, #[source] io::Error),
    #[error("the resolver of this host ({0}) was killed and has not ended: it hangs in the kernel")]
    Stays(Process),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum State {
    /// The process answers. The number identifies it: it is the count of the processes that ended before it.
    Up(u64),
    /// The process does not answer, for this reason.
    Down(String),
}

#[derive(Debug)]
pub(super) struct ResolverSupervisor {
    pub(super) program: PathBuf,
    pub(super) run_dir: PathBuf,
    pub(super) resolv_conf: PathBuf,
    pub(super) state: watch::Sender<State>,
    /// Counts the processes that this daemon has seen end. The next one must be sent everything again.
    pub(super) ended: watch::Sender<u64>,
    pub(super) handover: Handover,
}

/// Why the supervisor has stopped watching a process.
enum End {
    Gone,
    Silent,
}

impl ResolverSupervisor {
    /// Keeps a resolver running. Never returns.
    pub(super) async fn run(&self) {
        let mut restarts = Restarts::new(RESTART, STABLE_AFTER);
        loop {
            match self.connect_or_start().await {
                Ok((connection, process)) => {
                    restarts.note_up();
                    self.watch(&connection, process).await;
                    self.ended.send_modify(|n| *n += 1);
                }
                Err(error) => self.down(chain(&error)),
            }
            sleep(restarts.pause()).await;
        }
    }

    /// Marks the resolver as down, and logs the reason if it is new.
    fn down(&self, why: String) {
        let down = State::Down(why);
        self.state.send_if_modified(|before| {
            let news = *before != down;
            if let (true, State::Down(why)) = (news, &down) {
                tracing::error!("DNS queries are not answered on this host: {why}");
            }
            *before = down;
            news
        });
    }

    /// Returns when the process has ended, or has been killed.
    async fn watch(&self, connection: &Connection, process: Option<Process>) {
        let number = *self.ended.borrow();
        self.state.send_replace(State::Up(number));
        match self.ping(connection, number, process.as_ref()).await {
            End::Gone => self.down("the resolver has ended; starting another one".to_owned()),
            End::Silent => {
                let who = who(process.as_ref());
                self.down(format!(
                    "the resolver ({who}) has not answered for {} s; replacing it",
                    PING_TIMEOUT.as_secs()
                ));
                if let Some(process) = process
                    && let Err(error) = kill(process).await
                {
                    self.down(chain(&error));
                }
            }
        }
    }

    async fn ping(&self, connection: &Connection, number: u64, process: Option<&Process>) -> End {
        let begun = Instant::now();
        loop {
            if begun.elapsed() > HANDOVER_TIMEOUT {
                self.handover.forget_sockets();
            }
            let answer = exchange(connection, &Request::Ping);
            tokio::pin!(answer);
            let answered = match timeout(SILENT_AFTER, &mut answer).await {
                Ok(answered) => answered,
                Err(_) => {
                    let who = who(process);
                    let why =
                        format!("the resolver of this host ({who}) does not answer; it will be replaced in a moment");
                    tracing::warn!("{why}");
                    self.state.send_replace(State::Down(why));
                    match timeout(PING_TIMEOUT - SILENT_AFTER, answer).await {
                        Ok(answered) => answered,
                        Err(_) => return End::Silent,
                    }
                }
            };
            if answered.is_err() {
                return End::Gone;
            }
            self.state.send_if_modified(|state| {
                let up = State::Up(number);
                let news = *state != up;
                *state = up;
                news
            });
            // The process sends nothing unasked. So if there is something to read, it has ended.
            tokio::select! {
                _ = connection.ends() => return End::Gone,
                () = shoal_rt::clock::tick(PING_EVERY) => {}
            }
        }
    }

    /// Connects to a process of this build. Starts one if there is none.
    async fn connect_or_start(&self) -> Result<(Connection, Option<Process>), Error> {
        let end = Instant::now() + START_TIMEOUT;
        let socket = super::socket(&self.run_dir);
        let mut started: Option<Child> = None;
        while Instant::now() < end {
            match Connection::connect(&socket).await {
                Ok(connection) => {
                    let process = Process::behind(&connection).map_err(Error::Who)?;
                    if is_of_this_build(&connection).await {
                        return Ok((connection, process));
                    }
                    if !self.handover.begin(process.as_ref()) {
                        // This daemon is ending. Leave the resolver alone, because the next daemon may be of the same build as
                        // it.
                        std::future::pending::<()>().await;
                    }
                    replace(&connection, process).await?;
                }
                Err(_) => match started.as_mut().map(Child::try_wait) {
                    Some(Ok(None)) => {}
                    // Our child has exited because an older resolver, which is ending, still held the lock. Try again.
                    Some(Ok(Some(status))) if status.success() => started = None,
                    Some(Ok(Some(status))) => return Err(Error::Ended(status)),
                    None => started = Some(self.start().map_err(Error::Start)?),
                    Some(Err(error)) => return Err(Error::Start(error)),
                },
            }
            sleep(START_PAUSE).await;
        }
        Err(Error::Late)
    }

    fn start(&self) -> io::Result<Child> {
        helper::command(&self.program, super::VERB).args([&self.run_dir, &self.resolv_conf]).spawn()
    }
}

async fn is_of_this_build(connection: &Connection) -> bool {
    match timeout(PING_TIMEOUT, exchange(connection, &Request::Hello)).await {
        Ok(Ok(Reply::Hello { version, .. })) if version == BUILD => true,
        Ok(Ok(Reply::Hello { version, .. })) => {
            tracing::info!(its = version, ours = BUILD, "the resolver of this host has another build; replacing it");
            false
        }
        Ok(Ok(Reply::Done | Reply::NeedsSockets | Reply::Unavailable(_) | Reply::Counted(_) | Reply::Failed(_))) => {
            false
        }
        // The process may be about to end.
        Ok(Err(error)) => {
            tracing::debug!(%error, "cannot read the answer of the resolver of this host");
            false
        }
        Err(_) => {
            tracing::warn!("the resolver of this host does not answer; replacing it");
            false
        }
    }
}

/// Ends a process that cannot be used.
async fn replace(connection: &Connection, process: Option<Process>) -> Result<(), Error> {
    // A stopped process, or one of a build that does not know this request, is killed below.
    let _: Result<io::Result<Reply>, _> = timeout(QUIT_TIMEOUT, exchange(connection, &Request::Quit)).await;
    let Some(process) = process else { return Ok(()) };
    let (process, ended) = on_a_thread(process, |process| process.ends_within(QUIT_TIMEOUT)).await;
    match ended {
        Ok(true) => Ok(()),
        Ok(false) => kill(process).await,
        Err(error) => Err(Error::Kill(process, error)),
    }
}

async fn kill(process: Process) -> Result<(), Error> {
    let (process, ended) = on_a_thread(process, |process| process.kill(KILL_TIMEOUT)).await;
    match ended {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Stays(process)),
        Err(error) => Err(Error::Kill(process, error)),
    }
}

async fn on_a_thread<T: Send + 'static>(
    process: Process,
    f: impl FnOnce(&Process) -> io::Result<T> + Send + 'static,
) -> (Process, io::Result<T>) {
    let done = tokio::task::spawn_blocking(move || {
        let done = f(&process);
        (process, done)
    });
    match done.await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down: nobody awaits this any longer.
            Err(_) => std::future::pending().await,
        },
    }
}

fn who(process: Option<&Process>) -> String {
    process.map_or("its process is not visible".to_owned(), Process::to_string)
}

/// Sends a request and waits for its answer, without a time limit.
pub(super) async fn exchange(connection: &Connection, ask: &Request) -> io::Result<Reply> {
    connection.send(&wire::encode(ask)?, &[]).await?;
    connection.receive().await?.ok_or(io::ErrorKind::ConnectionReset)?.decode()
}

/// Ends the resolver of the host at `run_dir`, if there is one. Blocks.
pub(super) fn quit(run_dir: &Path) -> io::Result<()> {
    use std::{io::Read as _, io::Write as _, os::unix::net::UnixStream};

    let mut connection = match UnixStream::connect(super::socket(run_dir)) {
        Ok(connection) => connection,
        Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => return Ok(()),
        Err(e) => return Err(e),
    };
    let process = Process::behind(&connection)?;
    connection.set_read_timeout(Some(QUIT_TIMEOUT))?;
    connection.write_all(&wire::encode(&Request::Quit)?)?;
    // Read the answer, then wait until the process closes the connection.
    let said = connection.read_to_end(&mut Vec::new()).map(drop);
    match process {
        None => said,
        Some(process) if process.ends_within(QUIT_TIMEOUT)? || process.kill(KILL_TIMEOUT)? => Ok(()),
        Some(process) => Err(io::Error::other(Error::Stays(process))),
    }
}
