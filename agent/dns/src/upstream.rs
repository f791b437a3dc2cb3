//! Forwards queries for external names to upstream servers.
//!
//! Each query has a random ID and comes from a random port. A reply must match the ID, the port, the server's address
//! and the question (RFC 5452). So a forger has to guess 32 bits within one round trip.

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use hickory_proto::{
    op::{Header, MessageType, Query, ResponseCode},
    serialize::binary::{BinDecodable, BinDecoder},
};
use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpStream, UdpSocket},
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    frame::{read_frame, write_frame},
    query::Transport,
    query::{Parsed, parse},
    reply::server_failure,
    resolv_conf::RESOLVER_ADDRESS,
    share::{Permit, Share},
};

/// How long to wait for a reply before the next attempt starts in parallel.
const HEAD_START: Duration = Duration::from_millis(1500);

/// How long to wait for any reply. It is less than libc's own timeout of 5 s (resolv.conf(5)), so the client does not
/// retry while we are still trying.
const TIMEOUT: Duration = Duration::from_millis(4500);

/// How many attempts to make, over all servers; with fewer servers, they are tried again. libc also uses three servers.
const ATTEMPTS: usize = 3;

/// The largest possible UDP payload, in bytes.
const DATAGRAM_BYTES: usize = 65_535;

/// Opens sockets to upstream servers, in a certain network namespace.
pub trait Way: fmt::Debug + Send + Sync {
    /// A socket bound to `local` in that namespace.
    fn udp(&self, local: SocketAddr) -> BoxFuture<'_, io::Result<UdpSocket>>;
    fn tcp(&self, server: SocketAddr) -> BoxFuture<'_, io::Result<TcpStream>>;
}

/// Uses the network namespace of this process.
#[derive(Debug, Clone, Copy, Default)]
pub struct OwnWay;

impl Way for OwnWay {
    fn udp(&self, local: SocketAddr) -> BoxFuture<'_, io::Result<UdpSocket>> {
        UdpSocket::bind(local).boxed()
    }

    fn tcp(&self, server: SocketAddr) -> BoxFuture<'_, io::Result<TcpStream>> {
        TcpStream::connect(server).boxed()
    }
}

/// The servers that answer queries for external names.
#[derive(Debug, Clone)]
pub struct Servers {
    pub addresses: watch::Receiver<Vec<SocketAddr>>,
    pub way: Arc<dyn Way>,
}

/// Queries the servers one after the other, within the container's `share`, and keeps listening to the earlier ones.
/// Returns a server's reply with the ID of the original query, or `SERVFAIL` if no server replied. `None` if `query` is
/// not a query. `permit` is for the first attempt, if the caller has taken one already.
pub(crate) async fn forward(
    query: &[u8],
    transport: Transport,
    servers: &[SocketAddr],
    way: &dyn Way,
    share: &Share,
    mut permit: Option<Permit>,
) -> Option<Vec<u8>> {
    let Parsed::Asked(asked) = parse(query) else { return None };
    let failure = || server_failure(&asked.metadata, &asked.question, asked.edns.as_ref());
    let servers: Vec<SocketAddr> = servers.iter().copied().filter(|s| !is_ourselves(*s)).collect();
    let exchange = async |server: SocketAddr, _permit| {
        let exchange = Exchange::new(query, &asked.question);
        let replied = match transport {
            Transport::Udp => exchange.by_udp(server, way).await,
            Transport::Tcp => exchange.by_tcp(server, way).await,
        };
        replied.inspect_err(|error| tracing::debug!(%server, %error, "cannot query an upstream server"))
    };
    let (mut turns, mut attempts) = (servers.iter().cycle().take(ATTEMPTS), FuturesUnordered::new());
    let (end, mut poor) = (Instant::now() + TIMEOUT, None);
    while Instant::now() < end {
        // Do not ask again if the only server has refused.
        if let Some(server) = turns.next().filter(|_| poor.is_none() || servers.len() > 1) {
            match permit.take().or_else(|| share.forward()) {
                Some(permit) => attempts.push(exchange(*server, permit)),
                None => tracing::debug!("a container has too many queries to upstream servers in flight"),
            }
        }
        match timeout_at(end.min(Instant::now() + HEAD_START), attempts.next()).await {
            Ok(Some(Ok((code, mut reply)))) => {
                reply[..2].copy_from_slice(&query[..2]);
                if is_final(code) {
                    return Some(reply);
                }
                poor = Some(reply);
            }
            Ok(None) => break,
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
    poor.or_else(failure)
}

fn is_ourselves(server: SocketAddr) -> bool {
    server.ip().to_canonical() == RESOLVER_ADDRESS
}

/// Whether this reply is final, so that no other server is asked. libc decides the same way.
fn is_final(code: ResponseCode) -> bool {
    !matches!(code, ResponseCode::ServFail | ResponseCode::NotImp | ResponseCode::Refused)
}

/// One question to one server.
pub(crate) struct Exchange<'a> {
    id: u16,
    question: &'a Query,
    query: Vec<u8>,
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(query: &[u8], question: &'a Query) -> Self {
        let id: u16 = rand::random();
        let mut query = query.to_vec();
        query[..2].copy_from_slice(&id.to_be_bytes());
        Self { id, question, query }
    }

    pub(crate) async fn by_udp(&self, server: SocketAddr, way: &dyn Way) -> io::Result<(ResponseCode, Vec<u8>)> {
        let any: IpAddr = match server {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        // Port 0: the kernel chooses a random port. On a connected socket the kernel delivers only what this server
        // sends, and reports at once if its port is closed.
        let socket = way.udp(SocketAddr::new(any, 0)).await?;
        socket.connect(server).await?;
        socket.send(&self.query).await?;
        // The buffer is not zeroed, so that only the pages that the reply needs are touched.
        let mut reply = Vec::with_capacity(DATAGRAM_BYTES);
        loop {
            reply.clear();
            socket.recv_buf(&mut reply).await?;
            // Any other message may be a forgery while the real reply is still on its way.
            if let Some(code) = self.answered_by(&reply) {
                return Ok((code, reply));
            }
        }
    }

    async fn by_tcp(&self, server: SocketAddr, way: &dyn Way) -> io::Result<(ResponseCode, Vec<u8>)> {
        let mut stream = way.tcp(server).await?;
        stream.set_nodelay(true)?;
        write_frame(&mut stream, &self.query).await?;
        loop {
            let Some(reply) = read_frame(&mut stream).await? else {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the server closed the connection"));
            };
            if let Some(code) = self.answered_by(&reply) {
                return Ok((code, reply));
            }
        }
    }

    fn answered_by(&self, reply: &[u8]) -> Option<ResponseCode> {
        let mut decoder = BinDecoder::new(reply);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.id != self.id || metadata.message_type != MessageType::Response || counts.queries != 1 {
            return None;
        }
        let question = Query::read(&mut decoder).ok()?;
        (question == *self.question).then_some(metadata.response_code)
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
