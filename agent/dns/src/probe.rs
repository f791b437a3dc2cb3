//! Single queries that find out whether a server answers, and counts of the queries of containers.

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

/// Since this process began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub queries: u64,
    /// Those for upstream servers.
    pub forwarded: u64,
}

impl Counts {
    pub fn now() -> Self {
        Self { queries: QUERIES.load(Ordering::Relaxed), forwarded: FORWARDED.load(Ordering::Relaxed) }
    }
}

/// The addresses of one family that a server has for a name. `None`: it answers that it has failed. The caller limits the time.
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
