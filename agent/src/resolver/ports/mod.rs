//! Listens at the host's published ports. That keeps other programs from taking them, and accepts the connections that
//! the kernel cannot translate ([`shoal_plan::listen`]).

mod datagram;
mod owner;
mod proxy;

use serde::{Deserialize, Serialize};
use shoal_common::port::PublishedPort;
use shoal_plan::{Listener, nft::Protocol};
use socket2::{Domain, Socket, Type};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, TcpListener as StdTcpListener, UdpSocket as StdUdpSocket},
    path::{Path, PathBuf},
};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::{Mutex, watch},
    task::JoinHandle,
};

use crate::{floating, yielded};
use owner::PortOwner;

/// Connections that the kernel holds until they are accepted.
const BACKLOG: i32 = 128;
/// IANA's protocol number of SCTP, for socket(2).
const SCTP: i32 = 132;

/// Why the resolver does not listen at a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum PortError {
    #[error("{0} is in use by {1}; publish another port, or stop it and repeat the command")]
    Taken(Listener, String),
    /// The daemon or the proxy has the port, and may be about to give it up.
    #[error("{0} is in use by {1}; publish another port")]
    Own(Listener, String),
    #[error("this host has no address {0}; use one that it has")]
    Elsewhere(IpAddr),
}

impl PortOwner {
    fn error(&self, listener: Listener) -> PortError {
        let error = if self.is_shoal { PortError::Own } else { PortError::Taken };
        error(listener, self.to_string())
    }
}

impl PortError {
    pub(crate) fn is_elsewhere(&self) -> bool {
        matches!(self, Self::Elsewhere(_))
    }
}

#[derive(Debug, Default)]
pub(super) struct Ports {
    open: Mutex<BTreeMap<Listener, Open>>,
    /// The run directory, which lists the floating addresses that this host holds or stands by for.
    run_dir: Option<PathBuf>,
    /// The most sockets to keep open. `None`: half of the limit of open files.
    most: Option<usize>,
}

#[derive(Debug)]
struct Open {
    to: watch::Sender<Vec<SocketAddr>>,
    listening: JoinHandle<()>,
    /// Whether the port is bound to a floating address, which the host may not have yet.
    floats: bool,
}

impl Ports {
    pub(super) fn of_host(run_dir: &Path) -> Self {
        Self { run_dir: Some(run_dir.to_owned()), ..Self::default() }
    }

    pub(super) async fn is_empty(&self) -> bool {
        self.open.lock().await.is_empty()
    }

    /// Listens at these ports, and closes all others. Returns the ports that failed, and why. Accepted connections stay
    /// open.
    pub(super) async fn listen_at(&self, wanted: BTreeMap<Listener, Vec<SocketAddr>>) -> BTreeMap<Listener, PortError> {
        let mut open = self.open.lock().await;
        let floats = |at: &Listener| self.run_dir.as_ref().is_some_and(|dir| floating::is_expected(dir, at.at.ip()));
        let stays =
            |(listener, open): &(&Listener, &Open)| wanted.contains_key(listener) && (!open.floats || floats(listener));
        let surplus: Vec<Listener> = open.iter().filter(|it| !stays(it)).map(|(listener, _)| *listener).collect();
        for listener in surplus {
            if let Some(Open { listening, .. }) = open.remove(&listener) {
                listening.abort();
                // Wait until the old listener's socket is closed: the next listener may need the same port.
                let _ = listening.await;
            }
        }
        // A listener ends only if it panics. It is opened again below.
        open.retain(|_, open| !open.listening.is_finished());
        let (mut closed, mut taken, mut unheld) = (BTreeMap::new(), Vec::new(), 0);
        let most = self.most.unwrap_or_else(half_of_the_open_files);
        for (listener, to) in wanted {
            if let Some(open) = open.get(&listener) {
                open.to.send_replace(to);
                continue;
            }
            let opened = match open.len() < most {
                true => listen(listener, floats(&listener), to).map(Some),
                // The port is only checked. The kernel still translates it, but nothing reserves or proxies it.
                false => socket(listener, floats(&listener)).map(|_| None),
            };
            match opened {
                Ok(Some(opened)) => drop(open.insert(listener, opened)),
                Ok(None) => unheld += 1,
                Err(error) => match Refusal::of(listener, &error) {
                    Refusal::Taken => taken.push(listener),
                    Refusal::Elsewhere => drop(closed.insert(listener, PortError::Elsewhere(listener.at.ip()))),
                    Refusal::None => tracing::debug!(%listener, %error, "cannot listen at a published port"),
                },
            }
        }
        if unheld > 0 {
            tracing::warn!(
                unheld,
                most,
                "some published ports are not reserved or proxied: raise the limit of open files"
            );
        }
        if !taken.is_empty() {
            let owners = tokio::task::spawn_blocking(move || owner::of(&taken)).await.unwrap_or_default();
            closed.extend(owners.into_iter().map(|(listener, owner)| (listener, owner.error(listener))));
        }
        closed
    }
}

/// The other half is for the name servers of containers. Without them, no container of this host would start.
fn half_of_the_open_files() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.and_then(|files| usize::try_from(files / 2).ok()).unwrap_or(usize::MAX)
}

/// Fails if the resolver could not listen at one of these ports once the `ending` processes are gone. It binds none of
/// them, because the resolver may need one at that moment. This call blocks.
pub(crate) fn check(run_dir: &Path, ports: &[PublishedPort], ending: &[i32]) -> Result<(), PortError> {
    let listeners = Vec::from_iter(ports.iter().flat_map(yielded::listeners));
    if let Some(ip) = lacking(run_dir, &listeners).first() {
        return Err(PortError::Elsewhere(*ip));
    }
    let is_foreign = |pid| !ending.contains(&pid);
    match owner::of(&listeners).into_iter().find(|(_, owner)| owner.pid().is_some_and(is_foreign)) {
        Some((listener, owner)) => Err(owner.error(listener)),
        None => Ok(()),
    }
}

/// Why the resolver could not listen at these ports now. It leaves out SCTP, whose owners cannot be found. This call blocks.
pub(crate) fn obstacles(run_dir: &Path, listeners: &[Listener]) -> BTreeMap<Listener, PortError> {
    let lacking = lacking(run_dir, listeners);
    let (astray, mut here): (Vec<Listener>, Vec<_>) = listeners.iter().partition(|it| lacking.contains(&it.at.ip()));
    here.retain(|it| it.transport != Protocol::Sctp);
    // Only the kernel knows whether a socket at `::` has the port for IPv4 too.
    let is_in_use = |it: Listener| socket(it, true).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let taken = owner::of(&here).into_iter().filter(|(it, _)| is_in_use(*it)).map(|(it, owner)| (it, owner.error(it)));
    astray.into_iter().map(|it| (it, PortError::Elsewhere(it.at.ip()))).chain(taken).collect()
}

/// The addresses of these listeners that the host neither has nor stands by for.
fn lacking(run_dir: &Path, listeners: &[Listener]) -> BTreeSet<IpAddr> {
    let mut ips = BTreeSet::from_iter(listeners.iter().map(|it| it.at.ip()));
    ips.retain(|ip| {
        let any_port = Listener { transport: Protocol::Tcp, at: (*ip, 0).into() };
        let refusal = socket(any_port, floating::is_expected(run_dir, *ip)).map_err(|e| Refusal::of(any_port, &e));
        matches!(refusal, Err(Refusal::Elsewhere))
    });
    ips
}

fn listen(listener: Listener, floats: bool, to: Vec<SocketAddr>) -> io::Result<Open> {
    let socket = socket(listener, floats)?;
    let (to, leads) = watch::channel(to);
    let listening = match listener.transport {
        Protocol::Tcp => {
            let socket = TcpListener::from_std(StdTcpListener::from(socket))?;
            tokio::spawn(proxy::tcp(socket, leads))
        }
        Protocol::Udp => {
            let socket = UdpSocket::from_std(StdUdpSocket::from(socket))?;
            datagram::report_destinations(&socket)?;
            tokio::spawn(proxy::udp(socket, leads))
        }
        // SCTP ports are only reserved, not proxied.
        Protocol::Sctp => tokio::spawn(async move {
            let _held = socket;
            std::future::pending::<()>().await;
        }),
    };
    Ok(Open { to, listening, floats })
}

/// Listens at a port for another process. `None` if the kernel lacks the address family. The error has a sentence, and the
/// program that has the port, unless that is Shoal. This call blocks.
pub(crate) fn listening_socket(listener: Listener) -> Result<Option<Socket>, (String, Option<String>)> {
    match socket(listener, false) {
        Ok(socket) => Ok(Some(socket)),
        Err(error) if error.raw_os_error() == Some(nix::libc::EAFNOSUPPORT) => Ok(None),
        Err(error) => Err(match owner::of(&[listener]).remove(&listener) {
            Some(owner) => (format!("{listener} is in use by {owner}"), (!owner.is_shoal).then(|| owner.to_string())),
            None => (format!("cannot listen at {listener}: {error}"), None),
        }),
    }
}

fn socket(Listener { transport, at }: Listener, floats: bool) -> io::Result<Socket> {
    let (kind, protocol) = match transport {
        Protocol::Tcp => (Type::STREAM, socket2::Protocol::TCP),
        Protocol::Udp => (Type::DGRAM, socket2::Protocol::UDP),
        Protocol::Sctp => (Type::STREAM, socket2::Protocol::from(SCTP)),
    };
    let socket = Socket::new(Domain::for_address(at), kind, Some(protocol))?;
    if at.is_ipv6() {
        // IPv4 has its own listener.
        socket.set_only_v6(true)?;
    }
    if transport == Protocol::Tcp {
        // Connections that remain from a server that has ended (TIME_WAIT) must not block the port.
        socket.set_reuse_address(true)?;
    }
    if floats {
        // A standby must listen before it takes a floating address, because the daemon may be down at the failover. The option
        // covers IPv6 too.
        socket.set_freebind_v4(true)?;
    }
    socket.bind(&at.into())?;
    if transport != Protocol::Udp {
        socket.listen(BACKLOG)?;
    }
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Whether a published port is refused because the resolver cannot listen there, and why.
enum Refusal {
    /// The port is in use. It is refused only if a server has it, because a client's connection from this port will soon be gone.
    Taken,
    Elsewhere,
    /// The port is not refused. Either nobody can listen there (no IPv6, no SCTP), or the error is not about the port
    /// (too many open files).
    None,
}

impl Refusal {
    fn of(listener: Listener, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => Self::Taken,
            io::ErrorKind::AddrNotAvailable if !listener.at.ip().is_loopback() => Self::Elsewhere,
            _ => Self::None,
        }
    }
}

#[cfg(test)]
mod tests;
