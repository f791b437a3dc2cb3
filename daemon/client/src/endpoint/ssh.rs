//! A connection through the system's `ssh`, which runs `shoal dial-stdio` on the daemon's host. So the user's keys, agent,
//! known hosts and jump hosts work as they always do.

mod root;
mod shared;

use std::{
    fmt, io,
    net::Ipv6Addr,
    num::NonZeroU16,
    pin::pin,
    process::{ExitStatus, Stdio},
    str::FromStr,
    time::Duration,
};
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader, Join},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    sync::oneshot,
    time::timeout,
};

use super::Attendance;
use crate::Client;
pub(crate) use root::RootLogin;
use shared::SharedLogin;

/// The line that `shoal dial-stdio` prints once it has reached the daemon. The daemon's bytes follow.
pub const GREETING: &str = "shoal dial-stdio 1\n";

/// How much the start files of the remote shell may print before the greeting.
const NOISE_MAX_BYTES: u64 = 64 << 10;
/// A longer line of ssh is shown in parts.
const LINE_MAX_BYTES: u64 = 4096;
/// How long to read ssh's stderr after its end. A process that it has left, such as a proxy, may keep the pipe open.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// A host that is off must not delay the attempt at the next host for long. The user's own setting takes precedence.
const CONNECT_TIMEOUT: &str = "-oConnectTimeout=10";
/// How long ssh may take to print its settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an earlier login may take to answer. Its host may be gone, which ssh would notice only after 45 s.
const SHARED_TIMEOUT: Duration = Duration::from_secs(3);

const OPTIONS: [&str; 3] = [
    // A host that is gone must not keep `logs -f` waiting forever.
    "ServerAliveInterval=15",
    // These override settings that the user may have for interactive logins.
    "ClearAllForwardings=yes",
    "RemoteCommand=none",
];

/// A shell script that runs ssh with signals ignored. Ctrl-C reaches the whole process group, but `run` still needs the
/// connection to forward it to the container. A separate process group would keep ssh from asking for a password. ssh ends when
/// its input does.
const WITHOUT_SIGNALS: &str = r#"command -v ssh >/dev/null || { echo 'ssh is not installed here' >&2; exit 255; }; trap '' HUP INT QUIT TERM; exec ssh "$@""#;

/// Runs the words that follow as root. The login shell only has to understand single quotes.
const AS_ROOT: &str = r#"sh -c 'set -- env "SSH_CONNECTION=$SSH_CONNECTION" "$@"; [ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"' sh"#;

/// `[USER@]HOST[:PORT][/SOCKET]`. No part can be taken for an option by ssh, or means anything to a shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    user: Option<String>,
    host: String,
    port: Option<NonZeroU16>,
    socket: Option<String>,
    /// Whether commands run as root there, through sudo if need be.
    is_root: bool,
    /// The login of a [`RootLogin`]. It is boxed, because errors carry a destination.
    root_login: Option<Box<SharedLogin>>,
}

/// Why ssh gave no connection. The messages of ssh and of the remote command have been shown already.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run ssh: {0}")]
    Run(io::Error),
    #[error("ssh failed")]
    Ssh,
    #[error("shoal is not in the user's PATH on that host")]
    NoShoal,
    #[error("shoal is too old there: it has no command dial-stdio")]
    OldShoal,
    #[error("no daemon answers there")]
    NoDaemon,
    #[error("the user may not open the daemon's socket there")]
    Forbidden,
    #[error("'shoal dial-stdio' did not answer there ({0})")]
    Ended(ExitStatus),
    #[error("the login prints more than {NOISE_MAX_BYTES} bytes before 'shoal dial-stdio' answers")]
    Noise,
    #[error("the program that listens there is not a shoal daemon: {0}")]
    OtherProgram(tonic::transport::Error),
}

impl Error {
    /// ssh exits with the status of the remote command, or with 255. The exit statuses of `shoal` are the same in all
    /// versions.
    fn of(status: ExitStatus) -> Self {
        match status.code() {
            Some(255) => Self::Ssh,
            Some(127) => Self::NoShoal,
            Some(2) => Self::OldShoal,
            Some(7) => Self::NoDaemon,
            Some(8) => Self::Forbidden,
            Some(_) | None => Self::Ended(status),
        }
    }
}

type Stream = Join<BufReader<ChildStdout>, ChildStdin>;

impl Destination {
    pub(super) async fn connect(&self, attendance: Attendance) -> Result<Client, Error> {
        // Open the first stream here: tonic would hide the cause of a failure.
        let (mut first, to) = (Some(self.open(attendance).await?), self.clone());
        let dial = move || {
            let (first, to) = (first.take(), to.clone());
            async move {
                match first {
                    Some(stream) => Ok(stream),
                    None => to.open(attendance).await.map_err(io::Error::other),
                }
            }
        };
        Client::over(dial).await.map_err(Error::OtherProgram)
    }

    async fn open(&self, attendance: Attendance) -> Result<Stream, Error> {
        let settings = self.settings(attendance).await;
        let mut options = Vec::from_iter(connect_timeout(&settings).map(str::to_owned));
        // If that login has ended, ssh logs in for this connection alone.
        options.extend(self.root_login.iter().flat_map(|login| ["-oControlMaster=no".to_owned(), login.path_option()]));
        let Some(login) = SharedLogin::of(&settings).filter(|_| !self.is_root) else {
            return self.start(&options, attendance).await;
        };
        options.extend(login.options());
        // A failure may come from the login's age, as when the user has joined a group since. So only a new login reports one.
        if let Some(stream) = self.through(&login, &options).await {
            return Ok(stream);
        }
        let first = self.start(&options, attendance).await?;
        Ok(self.through(&login, &options).await.unwrap_or(first))
    }

    /// An ssh that shares a login ends at Ctrl-C even if that is ignored. It asks for no password, so it can have a process group of its own.
    async fn through(&self, login: &SharedLogin, options: &[String]) -> Option<Stream> {
        if !login.exists() {
            return None;
        }
        let stream =
            timeout(SHARED_TIMEOUT, self.start(options, Attendance::Unattended)).await.ok().and_then(Result::ok);
        if stream.is_none() {
            login.forget();
        }
        stream
    }

    async fn start(&self, options: &[String], attendance: Attendance) -> Result<Stream, Error> {
        let mut ssh = Command::new("/bin/sh");
        if matches!(attendance, Attendance::Unattended) {
            ssh.process_group(0);
        }
        let mut ssh = ssh
            .args(["-c", WITHOUT_SIGNALS, "ssh"])
            .args(options)
            .args(self.arguments(attendance))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // ssh must not inherit stderr: it would make it non-blocking for this process too.
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(Error::Run)?;
        let pipes = ssh.stdin.take().zip(ssh.stdout.take()).zip(ssh.stderr.take());
        let ((stdin, stdout), stderr) = pipes.expect("all three are piped");
        let (report, ended) = oneshot::channel();
        let (greeted, is_given_up) = oneshot::channel::<()>();
        shoal_rt::tasks::detached("ssh", async move {
            tokio::select! {
                // Nobody waits for the exit status once the greeting has arrived.
                status = attend(ssh, stderr, attendance) => drop(report.send(status)),
                Err(_) = is_given_up => {}
            }
        });
        let mut stdout = BufReader::new(stdout);
        if is_greeted(&mut stdout).await? {
            let _ = greeted.send(());
            return Ok(tokio::io::join(stdout, stdin));
        }
        drop(stdin);
        let status = ended.await.map_err(io::Error::other).flatten().map_err(Error::Run)?;
        Err(Error::of(status))
    }

    /// The user's configuration for this host. It is empty if ssh does not print it.
    async fn settings(&self, attendance: Attendance) -> String {
        let mut ssh = Command::new("ssh");
        ssh.arg("-G").args(self.arguments(attendance)).stdin(Stdio::null()).kill_on_drop(true);
        let Ok(Ok(settings)) = timeout(SETTINGS_TIMEOUT, ssh.output()).await else { return String::new() };
        String::from_utf8_lossy(&settings.stdout).into_owned()
    }

    fn arguments(&self, attendance: Attendance) -> Vec<String> {
        let mut words = self.login(attendance);
        words.extend(["shoal", "dial-stdio"].map(str::to_owned));
        words.extend(self.socket.iter().map(|socket| format!("--host={socket}")));
        words
    }

    /// The arguments before the remote command.
    fn login(&self, attendance: Attendance) -> Vec<String> {
        let batch = matches!(attendance, Attendance::Unattended).then_some("BatchMode=yes");
        let mut words = vec!["-T".to_owned()];
        words.extend(OPTIONS.into_iter().chain(batch).map(|option| format!("-o{option}")));
        words.extend(self.user.iter().map(|user| format!("-l{user}")));
        words.extend(self.port.map(|port| format!("-p{port}")));
        words.extend(["--", &self.host].into_iter().chain(self.is_root.then_some(AS_ROOT)).map(str::to_owned));
        words
    }
}

/// The option, unless it would override the user's own setting.
fn connect_timeout(settings: &str) -> Option<&'static str> {
    let is_own = |line: &str| line.strip_prefix("connecttimeout ").is_some_and(|seconds| seconds != "none");
    (!settings.lines().any(is_own)).then_some(CONNECT_TIMEOUT)
}

/// Reads up to the end of the greeting. Returns false if the output ends without one.
async fn is_greeted(output: impl AsyncBufRead + Unpin) -> Result<bool, Error> {
    let (mut output, mut line) = (output.take(NOISE_MAX_BYTES), Vec::new());
    while output.read_until(b'\n', &mut line).await.map_err(Error::Run)? > 0 {
        if line.ends_with(GREETING.as_bytes()) {
            return Ok(true);
        }
        line.clear();
    }
    if output.limit() == 0 { Err(Error::Noise) } else { Ok(false) }
}

/// Shows ssh's messages to the user until ssh exits.
async fn attend(mut ssh: Child, stderr: ChildStderr, attendance: Attendance) -> io::Result<ExitStatus> {
    let mut lines = pin!(async {
        let (mut stderr, mut line) = (BufReader::new(stderr), Vec::new());
        while let Ok(1..) = (&mut stderr).take(LINE_MAX_BYTES).read_until(b'\n', &mut line).await {
            attendance.note(String::from_utf8_lossy(&line).trim_end());
            line.clear();
        }
    });
    tokio::select! {
        () = &mut lines => ssh.wait().await,
        status = ssh.wait() => {
            let _ = timeout(LAST_LINES_TIMEOUT, lines).await;
            status
        }
    }
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (authority, socket) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (user, address) = authority.rsplit_once('@').map_or((None, authority), |(user, rest)| (Some(user), rest));
        if user.is_some_and(|user| user.contains(':')) {
            return Err("expected no password in the address: use a key, or let ssh ask".to_owned());
        }
        if user.is_some_and(|user| !is_plain(user, "@")) {
            return Err("expected a user name of letters, digits and ._-@ that does not begin with '-'".to_owned());
        }
        let (host, port) = host_and_port(address)?;
        let socket = Some(socket).filter(|socket| !["", "/"].contains(socket));
        if socket.is_some_and(|socket| !is_plain(socket, "/")) {
            return Err("expected the path of a socket, of letters, digits and ._-/".to_owned());
        }
        Ok(Self {
            user: user.map(str::to_owned),
            host: host.to_owned(),
            port,
            socket: socket.map(str::to_owned),
            is_root: false,
            root_login: None,
        })
    }
}

fn host_and_port(address: &str) -> Result<(&str, Option<NonZeroU16>), &'static str> {
    let (host, rest) = match address.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, rest)) => {
            let (ip, zone) = host.split_once('%').map_or((host, None), |(ip, zone)| (ip, Some(zone)));
            if ip.parse::<Ipv6Addr>().is_err() || zone.is_some_and(|zone| !is_plain(zone, "")) {
                return Err("expected an IPv6 address between the brackets");
            }
            (host, rest)
        }
        None if address.matches(':').count() > 1 => return Err("expected brackets around an IPv6 address"),
        None => Some(address.split_at(address.find(':').unwrap_or(address.len())))
            .filter(|(host, _)| is_plain(host, ""))
            .ok_or("expected a host name of letters, digits and ._- that does not begin with '-'")?,
    };
    if rest.is_empty() {
        return Ok((host, None));
    }
    let port = rest.strip_prefix(':').and_then(|port| port.parse().ok());
    Ok((host, Some(port.ok_or("expected a port from 1 to 65535 after the host and ':'")?)))
}

fn is_plain(word: &str, also: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c) || also.contains(c);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed)
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        write!(f, "ssh://{user}{host}{port}{}", self.socket.as_deref().unwrap_or_default())
    }
}

/// The node label with the address at which ssh reaches a host.
pub const SSH_LABEL: &str = "shoal.ssh";

/// Reads `ssh://[USER@]HOST[:PORT]`.
pub fn destination(text: &str) -> Result<Destination, String> {
    text.strip_prefix("ssh://").ok_or("expected ssh://[USER@]HOST[:PORT]")?.parse()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_gets_each_part_of_the_address() {
        let to: Destination = "ops@[2001:db8::1]:2222/run/s.sock".parse().expect("an address");
        let line = to.arguments(Attendance::Unattended).join(" ");
        let end = "-oBatchMode=yes -lops -p2222 -- 2001:db8::1 shoal dial-stdio --host=/run/s.sock";
        assert!(line.ends_with(end), "{line}");
    }

    #[tokio::test]
    async fn what_a_login_prints_before_the_greeting_is_skipped() {
        let output = format!("Welcome!\nno newline{GREETING}frames");
        let mut rest = output.as_bytes();
        assert!(matches!(is_greeted(&mut rest).await, Ok(true)));
        assert_eq!(rest, b"frames");
        assert!(matches!(is_greeted(&b"This account is not available.\n"[..]).await, Ok(false)));
        assert!(matches!(is_greeted(BufReader::new(tokio::io::repeat(b'y'))).await, Err(Error::Noise)));
    }
}
