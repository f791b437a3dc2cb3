//! One run of restic.

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal, setpriority_process};
use shoal_common::snapshot::Access;
use shoal_rt::tasks;
use std::{
    env,
    fs::File,
    io,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
    runtime::Handle,
    time::{interval, timeout},
};

use crate::output;

const PROGRAM: &str = "restic";
/// Tasks get the processors first.
const NICENESS: i32 = 10;
/// How long a run may make no progress. restic itself retries a dead server for a quarter of an hour.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
const SHORT_TIMEOUT: Duration = Duration::from_secs(30);
/// A run that a user waits for ends after this many requests have failed.
const SHORT_RETRIES: usize = 2;
/// Reading and writing this much counts as progress. Failed requests take far less.
const PROGRESS_BYTES: u64 = 256 << 10;
/// How long an interrupted restic may take to remove its lock.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
const STDERR_KEPT_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("restic is not installed: install the package restic, 0.14 or newer")]
    Missing,
    #[error("cannot run restic: {0}")]
    Unstarted(String),
    #[error("restic: {0}")]
    Failed(String),
    #[error("restic has made no progress for {seconds} s: {last}")]
    Stalled { seconds: u64, last: String },
    #[error("cannot read the answer of restic {0}")]
    Unreadable(&'static str),
}

pub fn is_installed() -> bool {
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|dir| dir.join(PROGRAM).is_file())
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Input<'a> {
    #[default]
    Nothing,
    Bytes(&'a [u8]),
    /// A locked file, which stays locked for as long as restic lives.
    Lock(&'a File),
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Run<'a> {
    pub(crate) args: &'a [&'a str],
    pub(crate) dir: Option<&'a Path>,
    pub(crate) input: Input<'a>,
    /// Whether a repository that does not answer has to show at once.
    pub(crate) is_short: bool,
}

/// What a run tells its caller.
pub(crate) enum Event<'a> {
    Output(&'a [u8]),
    /// How many bytes restic has written so far.
    Written(u64),
    /// restic has written to its standard error. It may still succeed.
    Warning,
}

impl Run<'_> {
    pub(crate) async fn finish(
        self,
        access: &Access,
        cache: &Path,
        tell: &mut (dyn FnMut(Event<'_>) + Send),
    ) -> Result<(), Error> {
        let unstarted = |error: io::Error| Error::Unstarted(error.to_string());
        let spawned = self.command(access, cache).map_err(unstarted)?.spawn();
        let mut child = spawned.map_err(|error| if is_installed() { unstarted(error) } else { Error::Missing })?;
        let (stdin, pid) = (child.stdin.take(), child.id());
        let (mut stdout, mut stderr) = child.stdout.take().zip(child.stderr.take()).expect("both streams are pipes");
        let mut running = Running(Some(child));
        let mut feeding = std::pin::pin!(async {
            if let (Some(mut stdin), Input::Bytes(bytes)) = (stdin, self.input) {
                // If restic does not read, its status says why.
                let _ = stdin.write_all(bytes).await;
            }
            std::future::pending::<()>().await;
        });
        let (mut out, mut err, mut said) = (vec![0; 64 << 10], vec![0; 4 << 10], Vec::new());
        let (mut are_open, mut printed, mut checks) = ([true; 2], 0, interval(Duration::from_secs(1)));
        let (limit, mut last) = (if self.is_short { SHORT_TIMEOUT } else { LONG_TIMEOUT }, (Instant::now(), 0));
        let reason = |said: &[u8]| access.without_secrets(&output::reason(&String::from_utf8_lossy(said)));
        while are_open.contains(&true) {
            tokio::select! {
                () = &mut feeding => {}
                count = stdout.read(&mut out), if are_open[0] => {
                    let count = count.unwrap_or(0);
                    (are_open[0], printed) = (count > 0, printed + count as u64);
                    tell(Event::Output(&out[..count]));
                }
                count = stderr.read(&mut err), if are_open[1] => {
                    let count = count.unwrap_or(0);
                    are_open[1] = count > 0;
                    if count > 0 {
                        tell(Event::Warning);
                    }
                    said.extend_from_slice(&err[..count]);
                    said.drain(..said.len().saturating_sub(STDERR_KEPT_BYTES));
                    if self.is_short && String::from_utf8_lossy(&said).matches("retrying after").count() >= SHORT_RETRIES {
                        return Err(Error::Failed(reason(&said)));
                    }
                }
                _ = checks.tick() => {
                    match pid.and_then(transferred) {
                        Some((read, written)) => {
                            tell(Event::Written(written));
                            // Status lines come without progress too.
                            let moved = (read + written).saturating_sub(printed);
                            last = if moved >= last.1 + PROGRESS_BYTES { (Instant::now(), moved) } else { last };
                        }
                        None if self.is_short => {}
                        // The kernel does not count, so a long run cannot be told from one that hangs.
                        None => last.0 = Instant::now(),
                    }
                    if last.0.elapsed() >= limit {
                        let last = Some(reason(&said)).filter(|text| !text.is_empty());
                        let last = last.unwrap_or_else(|| format!("{access} does not answer"));
                        return Err(Error::Stalled { seconds: limit.as_secs(), last });
                    }
                }
            }
        }
        let status = running.0.as_mut().expect("only a drop takes the child").wait().await.map_err(unstarted)?;
        match reason(&said) {
            _ if status.success() => Ok(()),
            why if why.is_empty() || status.code().is_none() => {
                Err(Error::Failed(format!("it has ended with {status}")))
            }
            why if why.starts_with("wrong password") => Err(Error::Failed(format!(
                "{why}; in an env-file, blanks at the end of a password count only in single quotes"
            ))),
            why => Err(Error::Failed(why)),
        }
    }

    #[allow(unsafe_code, reason = "only the child itself can ask for a signal at its parent's death")]
    fn command(&self, access: &Access, cache: &Path) -> io::Result<Command> {
        let mut command = Command::new(PROGRAM);
        for (name, _) in env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RESTIC_")) {
            command.env_remove(name);
        }
        command.args(self.args).current_dir(self.dir.unwrap_or(Path::new("/")));
        command.env("RESTIC_CACHE_DIR", cache).envs(access.variables()).env("RESTIC_REPOSITORY", access.url());
        command.env("RESTIC_PROGRESS_FPS", "1").env("TZ", "UTC");
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).stdin(match self.input {
            Input::Nothing => Stdio::null(),
            Input::Bytes(_) => Stdio::piped(),
            Input::Lock(file) => file.try_clone()?.into(),
        });
        // SAFETY: the closure only makes two system calls, which take no lock and allocate nothing.
        unsafe {
            command.pre_exec(|| {
                // A daemon that already has a lower priority cannot set this one.
                let _ = setpriority_process(None, NICENESS);
                // An orphan would take the end of its input for the end of the data, and save half of it.
                Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
            });
        }
        Ok(command)
    }
}

/// The bytes that a process has read and written, on files and on sockets.
fn transferred(pid: u32) -> Option<(u64, u64)> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    let field = |name| text.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
    field("rchar: ").zip(field("wchar: "))
}

/// Interrupts restic when it is dropped, so that it removes its lock, and kills it a moment later.
struct Running(Option<Child>);

impl Drop for Running {
    fn drop(&mut self) {
        let Some(mut child) = self.0.take() else { return };
        let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) else { return };
        if kill_process(pid, Signal::INT).is_ok() && Handle::try_current().is_ok() {
            tasks::detached("the end of restic", async move {
                if timeout(CLEANUP_TIMEOUT, child.wait()).await.is_err() {
                    // This fails only if it has just ended.
                    let _ = child.kill().await;
                }
            });
        }
    }
}
