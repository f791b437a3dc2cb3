//! What happens to a container's output.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::{Invalid, port::Protocol};

/// The syslog facilities, indexed by their numbers (RFC 5424 §6.2.1).
const FACILITIES: [&str; 24] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp", "ntp",
    "audit", "alert", "clock", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];

/// What is kept of a container's output.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogPolicy {
    /// No output is kept: only attached clients see it.
    pub none: bool,
    /// The size at which a log file is rotated. 0 means 10 MiB.
    pub file_bytes: u64,
    /// How many log files are kept. 0 means 3.
    pub files: u32,
    /// Where lines are also forwarded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward: Option<Box<Forward>>,
}

impl LogPolicy {
    /// The limit for `files`, because each reader has to look for all of them.
    pub const MAX_FILES: u32 = 100;
    /// The smallest file size, which leaves space for at least one line.
    const MIN_BYTES: u64 = 64 << 10;

    /// Parses Docker's names of drivers and options. `local` and `json-file` are the same here.
    pub fn of_options(driver: &str, options: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let forward = |to| Some(Box::new(Forward { to, tag: None }));
        let (none, forward) = match driver {
            "" | "json-file" | "local" => (false, None),
            "none" => (true, None),
            "journald" => (false, forward(Sink::Journald)),
            "syslog" => (false, forward(Sink::Syslog(Syslog::default()))),
            _ => return Err(Invalid::new("log-driver", driver, "json-file, local, journald, syslog or none")),
        };
        let mut policy = Self { none, forward, ..Self::default() };
        for (key, value) in options {
            let wrong = |expected: &str| Invalid::new("log-opt", format!("{key}={value}"), expected);
            match key.as_str() {
                _ if none => {
                    return Err(Invalid::because(
                        "log-opt",
                        format!("{key}={value}"),
                        "the driver none takes no options",
                    ));
                }
                "max-size" => {
                    let bytes = crate::parse::bytes(value).ok().filter(|bytes| *bytes >= Self::MIN_BYTES);
                    policy.file_bytes = bytes.ok_or_else(|| wrong("a size of at least 64k, such as 10m"))?;
                }
                "max-file" => {
                    let files = value.parse().ok().filter(|files| (1..=Self::MAX_FILES).contains(files));
                    policy.files = files.ok_or_else(|| wrong("a number of files from 1 to 100"))?;
                }
                _ => match &mut policy.forward {
                    Some(forward) => forward.set(key, value).map_err(wrong)?,
                    None => return Err(wrong("max-size or max-file")),
                },
            }
        }
        Ok(policy)
    }

    /// The driver and its options.
    pub fn options(&self) -> (&'static str, BTreeMap<String, String>) {
        let set = [("max-size", self.file_bytes), ("max-file", self.files.into())];
        let set = set.into_iter().filter(|(_, n)| *n > 0);
        let mut options: BTreeMap<_, _> = set.map(|(key, n)| (key.to_owned(), n.to_string())).collect();
        let Some(forward) = &self.forward else { return (if self.none { "none" } else { "" }, options) };
        let mut add = |key: &str, value: Option<String>| options.extend(value.map(|value| (key.to_owned(), value)));
        add("tag", forward.tag.clone());
        let Sink::Syslog(syslog) = &forward.to else { return ("journald", options) };
        add("syslog-address", syslog.server.as_ref().map(|server| format!("{}://{}", server.protocol, server.at)));
        add("syslog-facility", syslog.facility.and_then(|n| FACILITIES.get(usize::from(n))).map(|&name| name.into()));
        add("syslog-format", syslog.is_rfc5424.then(|| "rfc5424".to_owned()));
        ("syslog", options)
    }

    /// Whether the log lines go to a syslog server whose address the user has given.
    pub fn names_a_server(&self) -> bool {
        matches!(self.forward.as_deref(), Some(Forward { to: Sink::Syslog(Syslog { server: Some(_), .. }), .. }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Forward {
    pub to: Sink,
    /// The tag of the lines. `None`: the container's name.
    pub tag: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sink {
    Journald,
    Syslog(Syslog),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Syslog {
    /// The syslog server. `None`: `/dev/log` of the host.
    pub server: Option<Server>,
    /// The syslog facility. `None`: `daemon`.
    pub facility: Option<u8>,
    /// Whether the format is RFC 5424. Otherwise it is RFC 3164.
    pub is_rfc5424: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Server {
    pub protocol: Protocol,
    /// The server's address, as `HOST:PORT`.
    pub at: String,
}

impl Forward {
    const TAG_MAX_BYTES: usize = 128;

    /// The tag of a container's lines.
    pub fn tag_of(&self, name: &str, id: &str, image: &str) -> String {
        let values = [("{{.Name}}", name), ("{{.ID}}", id), ("{{.FullID}}", id), ("{{.ImageName}}", image)];
        let tag = self.tag.as_deref().unwrap_or(name).to_owned();
        values.iter().fold(tag, |tag, (field, value)| tag.replace(field, value))
    }

    /// Applies one option. The error says what was expected.
    fn set(&mut self, key: &str, value: &str) -> Result<(), &'static str> {
        match (key, &mut self.to) {
            ("tag", _) => {
                self.tag = Some(value.to_owned());
                let is_word = value.bytes().all(|byte| byte.is_ascii_graphic());
                if !is_word
                    || !(1..=Self::TAG_MAX_BYTES).contains(&value.len())
                    || self.tag_of("", "", "").contains("{{")
                {
                    return Err(
                        "up to 128 characters without spaces, which may use {{.Name}}, {{.ID}} or {{.ImageName}}",
                    );
                }
            }
            ("syslog-address", Sink::Syslog(_)) if matches!(value, "unix:///dev/log" | "unixgram:///dev/log") => {}
            ("syslog-address", Sink::Syslog(syslog)) => {
                syslog.server =
                    Some(Server::parse(value).ok_or("udp://HOST:PORT, tcp://HOST:PORT or unix:///dev/log")?);
            }
            ("syslog-facility", Sink::Syslog(syslog)) => {
                let named = (0..).zip(FACILITIES).find(|(number, name)| *name == value || value.parse() == Ok(*number));
                syslog.facility = Some(named.ok_or("a facility such as daemon or local0")?.0);
            }
            ("syslog-format", Sink::Syslog(syslog)) if matches!(value, "rfc3164" | "rfc5424" | "rfc5424micro") => {
                syslog.is_rfc5424 = value != "rfc3164";
            }
            ("syslog-format", Sink::Syslog(_)) => return Err("rfc3164 or rfc5424"),
            (_, Sink::Syslog(_)) => {
                return Err("syslog-address, syslog-facility, syslog-format, tag, max-size or max-file");
            }
            (_, Sink::Journald) => return Err("tag, max-size or max-file"),
        }
        Ok(())
    }
}

impl Server {
    fn parse(url: &str) -> Option<Self> {
        let (scheme, at) = url.split_once("://")?;
        let protocol = scheme.parse().ok().filter(|protocol| *protocol != Protocol::Sctp)?;
        let (host, port) = at.rsplit_once(':').filter(|_| !at.ends_with(']')).unwrap_or((at, "514"));
        let is_name =
            (1..=253).contains(&host.len()) && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b));
        let at = format!("{host}:{}", port.parse::<std::num::NonZeroU16>().ok()?);
        (is_name || at.parse::<std::net::SocketAddr>().is_ok()).then_some(Self { protocol, at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn syslog(key: &str, value: &str) -> Result<LogPolicy, Invalid> {
        LogPolicy::of_options("syslog", &[(key.to_owned(), value.to_owned())].into())
    }

    #[test]
    fn options_of_syslog_read_back_or_are_refused() {
        for (key, value) in [
            ("syslog-address", "udp://logs.example"),
            ("syslog-address", "tcp://[2001:db8::1]"),
            ("syslog-address", "unix:///dev/log"),
            ("syslog-facility", "local3"),
            ("syslog-format", "rfc5424"),
            ("tag", "shop/{{.Name}}"),
            ("max-file", "2"),
        ] {
            let policy = syslog(key, value).unwrap();
            let (driver, options) = policy.options();
            assert_eq!(LogPolicy::of_options(driver, &options), Ok(policy), "{value}");
        }
        for (key, value) in [
            ("syslog-address", "unix:///run/shoal/shoal.sock"),
            ("syslog-address", "tcp+tls://logs.example"),
            ("syslog-address", "udp://logs.example:0"),
            ("syslog-facility", "24"),
            ("tag", "a\nPRIORITY=0"),
            ("tag", "{{.DaemonName}}"),
        ] {
            assert_eq!(syslog(key, value).unwrap_err().field, "log-opt", "{value}");
        }
    }
}
