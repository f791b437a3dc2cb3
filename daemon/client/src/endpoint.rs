//! Where a daemon answers, and the one place that connects to it.

pub mod ssh;
pub mod tls;

use serde::{Deserialize, Serialize};
use shoal_rt::UserKey;
use std::{fmt, path::PathBuf, str::FromStr};

use crate::Client;
use ssh::Destination;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Endpoint {
    /// A socket of this machine.
    Unix(PathBuf),
    Ssh(Destination),
    Tls(tls::Address),
}

/// Whether a user is present while a connection is opened.
#[derive(Debug, Clone, Copy)]
pub enum Attendance {
    /// ssh may ask for a password. The function shows a line to the user: one of ssh, or why a host was skipped.
    Attended(fn(&str)),
    /// Nothing is asked or shown, as for the completion of a shell.
    Unattended,
}

impl Attendance {
    pub(crate) fn note(self, line: &str) {
        match self {
            Self::Attended(show) => show(line),
            Self::Unattended => {}
        }
    }
}

/// Why an endpoint gave no connection.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Unix(#[from] crate::Error),
    #[error("cannot connect to {0}: {1}")]
    Ssh(Destination, ssh::Error),
    #[error("cannot connect to {0}: {1}")]
    Tls(tls::Address, tls::Error),
}

impl Error {
    /// True if a daemon is there, and this user may not use it.
    pub fn is_forbidden(&self) -> bool {
        matches!(
            self,
            Self::Unix(crate::Error::Forbidden(_))
                | Self::Ssh(_, ssh::Error::Forbidden)
                | Self::Tls(_, tls::Error::NoKey)
        )
    }
}

impl Endpoint {
    /// Opens one connection, which carries all calls of the client and of its clones.
    pub async fn dial(&self, attendance: Attendance, key: Option<&UserKey>) -> Result<Client, Error> {
        match self {
            Self::Unix(socket) => Ok(Client::connect(socket).await?),
            Self::Tls(to) => to.connect(key).await.map(Client::remote).map_err(|e| Error::Tls(to.clone(), e)),
            Self::Ssh(to) => to.connect(attendance).await.map(Client::remote).map_err(|e| Error::Ssh(to.clone(), e)),
        }
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            Some(("unix", _)) => {
                Err("expected an absolute path after unix://: unix:///run/shoal/shoal.sock".to_owned())
            }
            Some(("tls", rest)) => rest.parse().map(Self::Tls),
            Some(("ssh", rest)) => rest.parse().map(Self::Ssh),
            Some((scheme, _)) => {
                Err(format!("{scheme}:// is not supported: expected ssh://HOST, tls://HOST or the path of a socket"))
            }
            None if text.is_empty() => {
                Err("expected ssh://HOST, tls://HOST or the path of the daemon's socket".to_owned())
            }
            None => Ok(Self::Unix(text.into())),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) if path.is_absolute() => write!(f, "unix://{}", path.display()),
            Self::Unix(path) => path.display().fmt(f),
            Self::Tls(address) => address.fmt(f),
            Self::Ssh(destination) => destination.fmt(f),
        }
    }
}

impl TryFrom<String> for Endpoint {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Endpoint> for String {
    fn from(endpoint: Endpoint) -> Self {
        endpoint.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_shown_as_it_was_given() {
        for text in [
            "unix:///run/s.sock",
            "s.sock",
            "ssh://m1",
            "ssh://ops@m1.example:2222/run/a-b/shoal.sock",
            "ssh://ana@corp.example@192.0.2.1",
            "ssh://[2001:db8::1]",
            "ssh://ops@[fe80::1%eth0]:22",
        ] {
            assert_eq!(text.parse::<Endpoint>().expect(text).to_string(), text);
        }
        assert_eq!("ssh://m1/".parse::<Endpoint>(), "ssh://m1".parse());
    }

    #[test]
    fn nothing_is_accepted_that_ssh_or_a_shell_would_interpret() {
        for (text, why) in [
            ("ssh://-v", "host name"),
            ("ssh://ops@-v", "host name"),
            ("ssh://[-v]", "IPv6"),
            ("ssh://-v@m1", "user name"),
            ("ssh://@m1", "user name"),
            ("ssh://a b@m1", "user name"),
            ("ssh://ops:word@m1", "password"),
            ("ssh://", "host name"),
            ("ssh://m$1", "host name"),
            ("ssh://m1?a=b", "host name"),
            ("ssh://m1:0", "port"),
            ("ssh://m1:65536", "port"),
            ("ssh://2001:db8::1", "brackets"),
            ("ssh://[::1]22", "port"),
            ("ssh://m1/a b", "socket"),
            ("ssh://m1/a;b", "socket"),
            ("tcp://m1:2375", "not supported"),
            ("unix://s.sock", "absolute"),
            ("", "expected"),
        ] {
            let said = text.parse::<Endpoint>().expect_err(text);
            assert!(said.contains(why), "{text}: {said}");
        }
    }
}
