//! Both ends of a probe: a process on a server that listens where the daemon will, and connects to other servers on request.
//!
//! The probe writes a `Hello`. Then it answers each line of `Attempt`s with a line of `Outcome`s, until its input ends.
//! All lines are JSON. A client and its servers may be of different releases, so fields can only be added.

use futures::future::join_all;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, Lines, Take},
    net::{TcpListener, TcpStream},
    process::{Child, ChildStdin, ChildStdout},
    time::{sleep, timeout},
};

use crate::endpoint::ssh::RootLogin;

/// The subcommand of a probe.
pub const VERB: &str = "probe-addresses";
/// Precedes each line of a probe. Others may come from the start files of the remote shell.
const MARK: &str = "shoal probe ";
/// The kernel repeats a lost SYN after 1 s and after 3 s.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// A probe whose client has vanished must not keep the daemon's port.
const LIFETIME: Duration = Duration::from_secs(600);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How much either end reads in all.
const INPUT_MAX_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) port: u16,
    /// The address that the server's settings name.
    pub(super) advertised: Option<IpAddr>,
    /// What the probe says to each connection. The same private address may lead to another machine from each server.
    pub(super) token: u64,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) to: SocketAddr,
    /// That of the probe which should answer there. `None` for a manager's daemon.
    pub(super) token: Option<u64>,
}

/// The address from which the connection was made, or why none was.
pub(super) type Outcome = Result<IpAddr, String>;

/// Runs the server's end. `settings` has the daemon's `listen-addr` and `advertise-addr`, or why they cannot be read.
pub async fn serve(
    settings: Result<(SocketAddr, Option<IpAddr>), String>,
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let listening = settings.and_then(|(at, advertised)| {
        let listener = shoal_rt::incoming::listen(at).map_err(|it| format!("cannot listen on {at}: {}", it.source))?;
        Ok((listener, Hello { port: at.port(), advertised, token: rand::random() }))
    });
    send(&mut output, &listening.as_ref().map(|(_, hello)| hello)).await?;
    let Ok((listener, hello)) = listening else { return Ok(()) };
    let answer = async {
        let mut lines = lines(input);
        while let Some(attempts) = receive::<Vec<Attempt>>(&mut lines).await? {
            send(&mut output, &join_all(attempts.into_iter().map(attempt)).await).await?;
        }
        Ok(())
    };
    tokio::select! {
        done = answer => done,
        () = greet(&listener, hello.token) => Ok(()),
        () = sleep(LIFETIME) => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn greet(listener: &TcpListener, token: u64) {
    loop {
        match listener.accept().await {
            // The other end reports a failure.
            Ok((mut stream, _)) => drop(stream.write_u64(token).await),
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn attempt(Attempt { to, token }: Attempt) -> Outcome {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await.map_err(|_| "no answer")?;
    let mut stream = stream.map_err(|error| error.kind().to_string())?;
    let from = stream.local_addr().map_err(|error| error.to_string())?.ip();
    if from == to.ip() {
        return Err("it has that address itself".to_owned());
    }
    if token.is_some() && timeout(CONNECT_TIMEOUT, stream.read_u64()).await.ok().and_then(Result::ok) != token {
        return Err("another machine answers there".to_owned());
    }
    Ok(from)
}

/// The client's end.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) hello: Hello,
    ssh: Child,
    input: ChildStdin,
    output: Lines<BufReader<Take<ChildStdout>>>,
}

impl Probe {
    /// Returns once the probe listens.
    pub(super) async fn start(login: &RootLogin) -> io::Result<Self> {
        let mut ssh = login.command(&format!("shoal {VERB}")).spawn()?;
        let (input, output) = ssh.stdin.take().zip(ssh.stdout.take()).expect("both are piped");
        let mut output = lines(output);
        if let Some(hello) = receive::<Result<Hello, String>>(&mut output).await? {
            return Ok(Self { hello: hello.map_err(io::Error::other)?, ssh, input, output });
        }
        drop(input);
        let ended = ssh.wait_with_output().await?;
        Err(io::Error::other(format!("{} ({})", String::from_utf8_lossy(&ended.stderr).trim(), ended.status)))
    }

    /// Makes all attempts at once, and returns their outcomes in the same order.
    pub(super) async fn connect(&mut self, attempts: &[Attempt]) -> io::Result<Vec<Outcome>> {
        send(&mut self.input, &attempts).await?;
        let outcomes = timeout(ANSWER_TIMEOUT, receive::<Vec<Outcome>>(&mut self.output)).await??;
        outcomes.filter(|all| all.len() == attempts.len()).ok_or_else(|| io::Error::other("it has not answered"))
    }

    /// Returns when the port is free for the daemon. If it is not, the daemon says so.
    pub(super) async fn end(mut self) {
        drop(self.input);
        let _ = timeout(ANSWER_TIMEOUT, self.ssh.wait()).await;
    }
}

fn lines<R: AsyncRead + Unpin>(input: R) -> Lines<BufReader<Take<R>>> {
    BufReader::new(input.take(INPUT_MAX_BYTES)).lines()
}

async fn send(output: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    output.write_all(format!("{MARK}{}\n", serde_json::to_string(message)?).as_bytes()).await?;
    output.flush().await
}

async fn receive<T: DeserializeOwned>(
    lines: &mut Lines<BufReader<Take<impl AsyncRead + Unpin>>>,
) -> io::Result<Option<T>> {
    loop {
        match lines.next_line().await {
            Ok(None) => return Ok(None),
            Ok(Some(line)) => {
                if let Some((_, message)) = line.split_once(MARK) {
                    return Ok(Some(serde_json::from_str(message)?));
                }
            }
            // A line that is not UTF-8 is none of ours.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_expected_probe_counts_as_reached() {
        // The kernel connects to it from 127.0.0.1.
        let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let outcomes = async { join_all([Some(7), Some(8), None].map(|token| attempt(Attempt { to, token }))).await };
        let outcomes = tokio::select! {
            () = greet(&listener, 7) => unreachable!(),
            outcomes = outcomes => outcomes,
        };
        let from = Ok(IpAddr::from([127, 0, 0, 1]));
        assert_eq!(outcomes, [from.clone(), Err("another machine answers there".to_owned()), from]);

        let own = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let outcome = attempt(Attempt { to: own.local_addr().unwrap(), token: None }).await;
        assert_eq!(outcome, Err("it has that address itself".to_owned()));
    }

    #[tokio::test]
    async fn what_a_login_prints_is_skipped() {
        let mut output = lines(&b"Gr\xfc\xdfe\nno newlineshoal probe [1]\nshoal probe {\n"[..]);
        assert_eq!(receive(&mut output).await.unwrap(), Some([1]));
        assert!(receive::<[u8; 1]>(&mut output).await.is_err());
        assert_eq!(receive::<[u8; 1]>(&mut output).await.unwrap(), None);
    }
}
