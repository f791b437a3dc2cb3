//! A *line* is a TCP connection that a worker opens because a manager has asked for it. So a worker needs no open port.
//!
//! The worker sends [`GREETING`] and the ticket of the request. From then on the connection is like one that the manager has
//! dialled: the manager is the client of TLS, and the worker's listener serves it. A ticket proves nothing. Whoever guesses one
//! fails the handshake.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{Semaphore, mpsc, oneshot},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The first bytes of a line. No record of TLS begins with the first of them.
const GREETING: &[u8; 10] = b"shoal-line";
/// A connection that has sent neither a greeting nor anything else after this time is closed.
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a manager only dials. That is the whole cost of a port that drops packets.
const HEAD_START: Duration = Duration::from_millis(50);
/// How much longer it only dials once TCP has connected. A line would add to the load that slows the handshake.
const HANDSHAKE_HEAD_START: Duration = Duration::from_secs(1);
/// How many lines a manager asks for at a time. They leave most of its listener's handshakes to sessions.
const ASKED_AT_ONCE: usize = 256;
/// How long a line that does not arrive counts for that limit.
const TURN: Duration = Duration::from_millis(250);
/// The pause before a request is repeated. The session that has taken it may be dead.
const REPEAT_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a request that has found no session.
const NO_SESSION_PAUSE: Duration = Duration::from_millis(200);
/// How long a worker that refuses connections may be between two sessions.
const SESSION_GAP: Duration = Duration::from_millis(400);
/// How many lines of a worker may wait for its listener.
const OPENED: usize = 16;

/// Tells a manager which of its requests a line answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// One attempt to ask a worker for a line.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    pub ticket: Ticket,
    pub is_repeated: bool,
}

/// Sends a request over the worker's session. The result says whether there is one.
pub type Ask = Arc<dyn Fn(Attempt) -> BoxFuture<'static, bool> + Send + Sync>;

/// Connects a host's listener with the code that waits for lines or opens them. Clones share it.
#[derive(Debug, Clone)]
pub struct Switchboard(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    expected: Mutex<BTreeMap<Ticket, oneshot::Sender<TcpStream>>>,
    turns: Semaphore,
    listener: Mutex<Option<mpsc::Sender<(TcpStream, SocketAddr)>>>,
}

/// A ticket is valid until this is dropped.
struct Expected<'s>(&'s Shared, Ticket);

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        self.0.expected.lock().remove(&self.1);
    }
}

impl Default for Switchboard {
    fn default() -> Self {
        let turns = Semaphore::new(ASKED_AT_ONCE);
        Self(Arc::new(Shared { expected: Mutex::default(), turns, listener: Mutex::default() }))
    }
}

impl Switchboard {
    /// Opens a line to the manager at `addr`, and passes it to this host's listener. The caller limits the time.
    pub async fn open(&self, addr: SocketAddr, ticket: Ticket) -> io::Result<()> {
        let listener = self.0.listener.lock().clone().ok_or(io::ErrorKind::NotConnected)?;
        let mut stream = TcpStream::connect(addr).await?;
        let greeting = [GREETING.as_slice(), ticket.0.to_be_bytes().as_slice()].concat();
        stream.write_all(&greeting).await?;
        listener.send((stream, addr)).await.map_err(|_| io::ErrorKind::NotConnected.into())
    }

    /// The lines that this host opens from now on, for its listener.
    pub(crate) fn opened(&self) -> mpsc::Receiver<(TcpStream, SocketAddr)> {
        let (listener, opened) = mpsc::channel(OPENED);
        *self.0.listener.lock() = Some(listener);
        opened
    }

    /// Passes a line to the request that waits for it. Returns any other connection, unread, unless it stays silent.
    pub(crate) async fn sort(&self, mut stream: TcpStream) -> Option<TcpStream> {
        let Some(ticket) = timeout(GREETING_TIMEOUT, read_ticket(&mut stream)).await.ok()?.ok()? else {
            return Some(stream);
        };
        let request = self.0.expected.lock().remove(&ticket)?;
        drop(request.send(stream));
        None
    }

    /// Asks for a line until it arrives. Gives up only if the worker has no session and dialling `has_failed`.
    async fn request(&self, ask: &Ask, has_failed: &AtomicBool) -> io::Result<TcpStream> {
        let (ticket, (sender, arrived)) = (Ticket(rand::random()), oneshot::channel());
        self.0.expected.lock().insert(ticket, sender);
        let _expected = Expected(&self.0, ticket);
        let asking = async {
            let (begun, mut is_repeated) = (Instant::now(), false);
            loop {
                let turn = self.0.turns.acquire().await;
                if ask(Attempt { ticket, is_repeated }).await {
                    sleep(TURN).await;
                    drop(turn);
                    sleep(REPEAT_PAUSE).await;
                } else if has_failed.load(Ordering::Relaxed) && begun.elapsed() >= SESSION_GAP {
                    return;
                } else {
                    drop(turn);
                    sleep(NO_SESSION_PAUSE).await;
                }
                is_repeated = true;
            }
        };
        tokio::select! {
            Ok(stream) = arrived => Ok(stream),
            () = asking => Err(io::ErrorKind::NotConnected.into()),
        }
    }
}

/// `None` if the connection is no line.
async fn read_ticket(stream: &mut TcpStream) -> io::Result<Option<Ticket>> {
    let mut greeting = [0_u8; GREETING.len()];
    if stream.peek(&mut greeting).await? == 0 || greeting[0] != GREETING[0] {
        return Ok(None);
    }
    stream.read_exact(&mut greeting).await?;
    if greeting != *GREETING {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(Some(Ticket(stream.read_u64().await?)))
}

/// How a manager gets the connections of one channel to a worker.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) switchboard: Switchboard,
    pub(crate) ask: Ask,
    /// Set once a connection has been a line.
    pub(crate) has_line: Arc<AtomicBool>,
}

impl Connector {
    /// Dials, and asks for a line if that does not succeed at once. The first complete handshake counts, because another machine
    /// may have the private address of a worker behind NAT. An error is that of dialling. The caller limits the time.
    pub(crate) async fn connect(
        &self,
        addr: SocketAddr,
        tls: TlsConnector,
        name: ServerName<'static>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let (is_reached, has_failed) = (AtomicBool::new(false), AtomicBool::new(false));
        let mut dialled = pin!(async {
            let stream = TcpStream::connect(addr).await?;
            is_reached.store(true, Ordering::Relaxed);
            stream.set_nodelay(true)?;
            tls.connect(name.clone(), stream).await
        });
        let mut line = pin!(async {
            let stream = self.switchboard.request(&self.ask, &has_failed).await?;
            let stream = tls.connect(name.clone(), stream).await?;
            self.has_line.store(true, Ordering::Relaxed);
            Ok::<_, io::Error>(stream)
        });
        let mut early = timeout(HEAD_START, &mut dialled).await;
        if early.is_err() && is_reached.load(Ordering::Relaxed) {
            early = timeout(HANDSHAKE_HEAD_START, &mut dialled).await;
        }
        let outcome = match early {
            Ok(outcome) => outcome,
            Err(_) => tokio::select! {
                outcome = &mut dialled => outcome,
                opened = &mut line => match opened {
                    Ok(stream) => return Ok(stream),
                    Err(_) => return dialled.await,
                },
            },
        };
        match outcome {
            Ok(stream) => Ok(stream),
            Err(error) => {
                has_failed.store(true, Ordering::Relaxed);
                line.await.map_err(|_| error)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn only_a_line_with_an_expected_ticket_is_passed_on_and_other_connections_stay_unread() {
        let (listener, switchboard) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Switchboard::default());
        let (sender, mut arrived) = oneshot::channel();
        switchboard.0.expected.lock().insert(Ticket(7), sender);
        let line = |ticket: u64| [GREETING.as_slice(), ticket.to_be_bytes().as_slice()].concat();
        for (sent, is_returned, arrives) in [
            (vec![22, 3, 1], true, false),
            (vec![b's'; 18], false, false),
            (line(8), false, false),
            (line(7), false, true),
        ] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(&sent).await.unwrap();
            let returned = switchboard.sort(listener.accept().await.unwrap().0).await;
            assert_eq!((returned.is_some(), arrived.try_recv().is_ok()), (is_returned, arrives), "{sent:?}");
            if let Some(mut stream) = returned {
                assert_eq!(stream.read_u8().await.unwrap(), sent[0]);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn thousands_of_lines_are_asked_for_in_turns_and_leave_no_ticket() {
        let (switchboard, asked) = (Switchboard::default(), Arc::new(Mutex::new(0_usize)));
        let count = Arc::clone(&asked);
        let ask: Ask = Arc::new(move |_| {
            *count.lock() += 1;
            std::future::ready(true).boxed()
        });
        let has_failed = AtomicBool::new(true);
        let all = futures::future::join_all((0..5000).map(|_| switchboard.request(&ask, &has_failed)));
        assert!(timeout(TURN / 2, all).await.is_err());
        assert_eq!(*asked.lock(), ASKED_AT_ONCE);
        assert!(switchboard.0.expected.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_is_waited_for_as_long_as_dialling_may_succeed() {
        let ask: Ask = Arc::new(|_| std::future::ready(false).boxed());
        for has_failed in [true, false] {
            let (switchboard, flag) = (Switchboard::default(), AtomicBool::new(has_failed));
            let ended = timeout(SESSION_GAP * 2, switchboard.request(&ask, &flag)).await;
            assert_eq!(ended.is_ok(), has_failed);
        }
    }
}
