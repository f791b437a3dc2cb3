//! Proxies what reaches a published port's socket, because the kernel cannot translate it ([`shoal_plan::listen`]).

use nix::sys::socket::{setsockopt, sockopt::Priority};
use parking_lot::Mutex;
use shoal_plan::listen::PROXIED_CLASS;
use socket2::{SockRef, TcpKeepalive};
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsFd,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream, UdpSocket},
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

use super::datagram::{self, Client};

/// The most connections of one port that are proxied at a time. Further ones wait.
const MAX_CONNECTIONS: usize = 4096;
/// The most clients of one UDP port at a time. Datagrams from others are dropped.
const MAX_CLIENTS: usize = 4096;
/// How long to wait for a connection before trying the next server. A host that has lost its power does not answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a silent UDP client is remembered. The kernel does the same for a flow of one question and one answer
/// (`nf_conntrack_udp_timeout`).
const IDLE: Duration = Duration::from_secs(30);
/// The pause after an accept that failed, for example because too many files are open.
const PAUSE: Duration = Duration::from_millis(100);
/// The proxy answers the keepalive probes of both ends, so it must notice by itself that one has vanished.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(15)).with_retries(4);
/// The largest datagram.
const DATAGRAM: usize = 65_535;

/// Round robin over the servers of a port.
#[derive(Debug)]
struct RoundRobin {
    to: watch::Receiver<Vec<SocketAddr>>,
    taken: usize,
}

impl RoundRobin {
    fn next(&mut self) -> Vec<SocketAddr> {
        let mut to = self.to.borrow().clone();
        self.taken = self.taken.wrapping_add(1);
        let first = self.taken.checked_rem(to.len()).unwrap_or(0);
        to.rotate_left(first);
        to
    }

    fn lead_to(&self, server: &UdpSocket) -> bool {
        server.peer_addr().is_ok_and(|at| self.to.borrow().contains(&at))
    }
}

pub(super) async fn tcp(listener: TcpListener, to: watch::Receiver<Vec<SocketAddr>>) {
    let mut turns = RoundRobin { to, taken: 0 };
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((client, _)) => {
                let to = turns.next();
                // The task is detached, because a connection outlives its listener.
                tokio::spawn(async move {
                    let _permit = permit;
                    pass(client, &to).await;
                });
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                sleep(PAUSE).await;
            }
        }
    }
}

async fn pass(mut client: TcpStream, to: &[SocketAddr]) {
    let (Ok(from), Ok(at)) = (client.peer_addr(), client.local_addr()) else { return };
    for to in to {
        let connect = async {
            let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            classify(&socket, from.ip(), Some(at.ip()))?;
            socket.connect(*to).await
        };
        match timeout(CONNECT_TIMEOUT, connect).await {
            Ok(Ok(mut server)) => {
                for end in [&client, &server] {
                    // Without it, the connection still works.
                    let _ = SockRef::from(end).set_tcp_keepalive(&KEEPALIVE);
                }
                let passed = copy_bidirectional(&mut client, &mut server).await;
                tracing::trace!(%to, ?passed, "a connection was passed on");
                return;
            }
            Ok(Err(error)) => tracing::debug!(%to, %error, "cannot pass a connection on"),
            Err(_) => tracing::debug!(%to, "cannot pass a connection on: no answer"),
        }
    }
    // Reset the connection, as if nobody listened.
    let _ = SockRef::from(&client).set_linger(Some(Duration::ZERO));
}

/// Tells the host's table that a socket speaks for another machine: a client at `from` that has asked at another address.
fn classify(socket: &impl AsFd, from: IpAddr, at: Option<IpAddr>) -> io::Result<()> {
    if !from.is_loopback() && Some(from) != at {
        setsockopt(socket, Priority, &(i32::from(PROXIED_CLASS) << 16))?;
    }
    Ok(())
}

type Clients = Arc<Mutex<BTreeMap<Client, Arc<UdpSocket>>>>;

pub(super) async fn udp(socket: UdpSocket, to: watch::Receiver<Vec<SocketAddr>>) {
    let socket = Arc::new(socket);
    let clients = Clients::default();
    let mut turns = RoundRobin { to, taken: 0 };
    // A host may publish thousands of ports that never get a datagram here, so the buffer comes with the first one.
    let mut datagram = Vec::new();
    loop {
        if datagram.is_empty() && socket.readable().await.is_ok() {
            datagram = vec![0; DATAGRAM];
        }
        let (length, client) = match datagram::receive(&socket, &mut datagram).await {
            Ok(received) => received,
            // The error refers to an earlier datagram that could not be delivered.
            Err(error) => {
                tracing::trace!(%error, "cannot receive a datagram");
                continue;
            }
        };
        // If the port no longer leads to the client's server, choose another one.
        let known = clients.lock().get(&client).filter(|server| turns.lead_to(server)).cloned();
        let server = match known {
            Some(server) => server,
            None => match turns.next().first() {
                Some(to) if clients.lock().len() < MAX_CLIENTS => match connected(*to, client).await {
                    Ok(server) => {
                        let server = Arc::new(server);
                        clients.lock().insert(client, Arc::clone(&server));
                        let answers =
                            answers(Arc::downgrade(&socket), Arc::clone(&server), client, Arc::clone(&clients));
                        tokio::spawn(answers);
                        server
                    }
                    Err(error) => {
                        tracing::debug!(%to, %error, "cannot pass a datagram on");
                        continue;
                    }
                },
                Some(_) | None => continue,
            },
        };
        if let Err(error) = server.send(&datagram[..length]).await {
            tracing::trace!(%error, "cannot pass a datagram on");
            clients.lock().remove(&client);
        }
    }
}

async fn connected(to: SocketAddr, client: Client) -> io::Result<UdpSocket> {
    let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    classify(&socket, client.at.ip(), client.asked)?;
    socket.connect(to).await?;
    Ok(socket)
}

/// Proxies what the server answers, until it has been silent for a while. Does not keep the socket open, because the
/// next listener may need the port.
async fn answers(socket: Weak<UdpSocket>, server: Arc<UdpSocket>, client: Client, clients: Clients) {
    let mut datagram = vec![0; DATAGRAM];
    while let Ok(Ok(length)) = timeout(IDLE, server.recv(&mut datagram)).await {
        let Some(socket) = socket.upgrade() else { return };
        if let Err(error) = datagram::answer(&socket, &datagram[..length], client).await {
            tracing::trace!(?client, %error, "cannot pass an answer on");
        }
    }
    let mut clients = clients.lock();
    // The client may have another server by now.
    if clients.get(&client).is_some_and(|current| Arc::ptr_eq(current, &server)) {
        clients.remove(&client);
    }
}
