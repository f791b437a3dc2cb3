//! Connections from this host to managers and other nodes.

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_common::{Invalid, NodeId};
use shoal_rt::{Credentials, Expect, connect::root_cause};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tonic::{Status, transport::Channel};

/// How long to wait for one manager to accept a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// How long one manager has to answer before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to the first manager that answers. A silent manager does not delay the attempt at the next one.
pub(super) async fn line(credentials: &Credentials, managers: BTreeMap<NodeId, SocketAddr>) -> Result<Channel, Status> {
    let mut last = "none is known".to_owned();
    let mut untried = managers.into_iter();
    let mut tried = FuturesUnordered::new();
    loop {
        match untried.next() {
            Some((node, addr)) => tried
                .push(async move { line_to(credentials, node, addr).await.map_err(|why| format!("{addr}: {why}")) }),
            None if tried.is_empty() => {
                return Err(Status::unavailable(format!("no manager can be reached: {last}")));
            }
            None => {}
        }
        let patience = if untried.len() == 0 { CONNECT_LIMIT } else { HEAD_START };
        match tokio::time::timeout(patience, tried.next()).await {
            Ok(Some(Ok(channel))) => return Ok(channel),
            Ok(Some(Err(why))) => last = why,
            Ok(None) | Err(_) => {}
        }
    }
}

pub(super) async fn line_to(credentials: &Credentials, node: NodeId, addr: SocketAddr) -> Result<Channel, String> {
    let connecting = shoal_rt::connect(addr, Expect::Node(node), credentials);
    match tokio::time::timeout(CONNECT_LIMIT, connecting).await {
        Ok(connected) => connected.map_err(|error| root_cause(&error)),
        Err(_) => Err("it does not answer".to_owned()),
    }
}

pub(super) async fn resolve(remote: &str) -> Result<SocketAddr, Status> {
    let bare = remote.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(remote);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok((ip, crate::config::DEFAULT_PORT).into());
    }
    let expected = "HOST:PORT of a manager, as printed by 'shoal join-token'";
    let with_port = match remote.rsplit_once(':') {
        Some((_, port)) if port.parse::<u16>().is_ok() => remote.to_owned(),
        Some(_) => return Err(Status::invalid_argument(Invalid::new("remote", remote, expected).to_string())),
        None => format!("{remote}:{}", crate::config::DEFAULT_PORT),
    };
    let found = tokio::net::lookup_host(&with_port).await;
    let found =
        found.map_err(|e| Status::unavailable(format!("cannot resolve {remote:?} as HOST:PORT of a manager: {e}")))?;
    let none =
        || Status::unavailable(format!("cannot resolve {remote:?} as HOST:PORT of a manager: it has no address"));
    found.into_iter().next().ok_or_else(none)
}

/// Describes the remote for an error: what the user typed, and the parsed address if that differs. For example,
/// `fd00::b:2377` is an address without a port.
pub(super) fn understood(remote: &str, address: SocketAddr) -> String {
    if address.to_string() == remote { remote.to_owned() } else { format!("{remote} (taken as {address})") }
}
