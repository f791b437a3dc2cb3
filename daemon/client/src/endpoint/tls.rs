//! A TLS connection to a manager's port, for a user who has a key.

use shoal_rt::{UserKey, connect::root_cause, tls::WrongPeer};
use std::{fmt, io, net::Ipv6Addr, str::FromStr, time::Duration};
use tokio::{net::TcpStream, time::timeout};

use crate::Client;

const PORT: u16 = 2377;
/// A host that is off sends no refusal, so a connection to it has to time out.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// `HOST[:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    host: String,
    port: u16,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it needs a key: set SHOAL_TOKEN, or create a context with --invitation")]
    NoKey,
    #[error(
        "it has another CA than the key knows: it is of another cluster, was restored from a backup with an earlier CA, \
         or the CA was rotated too often. An admin can give you a new key with 'user invite' or 'token create'"
    )]
    OtherCluster,
    #[error("that host is not a manager")]
    NoManager,
    #[error("{0}")]
    Connect(String),
}

impl Address {
    pub(crate) async fn connect(&self, key: Option<&UserKey>) -> Result<Client, Error> {
        let (to, key) = (self.clone(), key.ok_or(Error::NoKey)?.clone());
        let dial = move || {
            let (to, key) = (to.clone(), key.clone());
            async move {
                let shaken = async { key.connect(TcpStream::connect((to.host.as_str(), to.port)).await?).await };
                timeout(CONNECT_TIMEOUT, shaken).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
            }
        };
        Client::over(dial).await.map_err(|error| match WrongPeer::in_error(&error) {
            Some(WrongPeer::OtherCa) => Error::OtherCluster,
            Some(WrongPeer::OtherName) => Error::NoManager,
            None => Error::Connect(root_cause(&error)),
        })
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
            None => (text, Some(PORT)),
        };
        let is_name =
            |host: &&str| !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(ip) => ip.parse::<Ipv6Addr>().is_ok().then_some(ip),
            None => Some(host).filter(is_name),
        };
        let address = host.zip(port).map(|(host, port)| Self { host: host.to_owned(), port });
        address.ok_or_else(|| "expected tls://HOST or tls://HOST:PORT, with an IPv6 address in brackets".to_owned())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "tls://[{}]:{}", self.host, self.port),
            false => write!(f, "tls://{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_usual_port_unless_it_names_one() {
        for (text, shown) in [("m1", "m1:2377"), ("m1.example:7/", "m1.example:7"), ("[::1]", "[::1]:2377")] {
            assert_eq!(text.parse::<Address>().map(|address| address.to_string()), Ok(format!("tls://{shown}")));
        }
        for bad in ["", ":1", "m1:0", "m1:x", "::1", "[m1]", "ana@m1", "m1/api"] {
            assert!(bad.parse::<Address>().is_err(), "{bad}");
        }
    }
}
