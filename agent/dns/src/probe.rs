//! Single queries that test whether a server answers, and the counters of containers' queries.

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use serde::{Deserialize, Serialize};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicU64, Ordering},
};

use crate::upstream::{Exchange, Way};

pub(crate) static QUERIES: AtomicU64 = AtomicU64::new(0);
pub(crate) static FORWARDED: AtomicU64 = AtomicU64::new(0);

/// The number of queries since this process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub queries: u64,
    /// The queries that went to upstream servers.
    pub forwarded: u64,
}

impl Counts {
    pub fn now() -> Self {
        Self { queries: QUERIES.load(Ordering::Relaxed), forwarded: FORWARDED.load(Ordering::Relaxed) }
    }
}

/// Asks a server for the addresses of a name, in one family. Returns `None` if it reports a failure. There is no
/// timeout.
pub async fn lookup(way: &dyn Way, server: SocketAddr, name: &str, is_v6: bool) -> io::Result<Option<Vec<IpAddr>>> {
    let mut name = Name::from_ascii(name).map_err(io::Error::other)?;
    name.set_fqdn(true);
    let question = Query::query(name, if is_v6 { RecordType::AAAA } else { RecordType::A });
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(question.clone());
    let query = query.to_vec().map_err(io::Error::other)?;
    let (code, reply) = Exchange::new(&query, &question).by_udp(server, way).await?;
    let reply = Message::from_vec(&reply).map_err(io::Error::other)?;
    let addresses = reply.answers.iter().filter_map(|record| record.data.ip_addr()).collect();
    Ok(matches!(code, ResponseCode::NoError | ResponseCode::NXDomain).then_some(addresses))
}
