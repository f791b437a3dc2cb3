//! Parses and formats the small values of the command line.

pub use shoal_common::parse::{bytes, cpus, duration, ip, pids, subnet};
use shoal_common::{
    Timestamp,
    port::Protocol,
    service::{FixedAddresses, HOST_NETWORK, NO_NETWORK, ReplaceAfter},
};
use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub key: String,
    pub value: String,
}

impl From<&KeyValue> for (String, String) {
    fn from(pair: &KeyValue) -> Self {
        (pair.key.clone(), pair.value.clone())
    }
}

pub fn key_value(s: &str) -> Result<KeyValue, String> {
    let (key, value) = s.split_once('=').unwrap_or((s, ""));
    if key.is_empty() {
        return Err("expected KEY=VALUE".to_owned());
    }
    Ok(KeyValue { key: key.to_owned(), value: value.to_owned() })
}

/// As [`key_value`], but refuses a key without a value.
pub fn setting(s: &str) -> Result<KeyValue, String> {
    if s.contains('=') { key_value(s) } else { Err("expected NAME=VALUE".to_owned()) }
}

pub fn ip4(s: &str) -> Result<Ipv4Addr, String> {
    s.parse().map_err(|_| "expected an IPv4 address such as 10.0.1.3".to_owned())
}

pub fn ip6(s: &str) -> Result<Ipv6Addr, String> {
    s.parse().map_err(|_| "expected an IPv6 address such as fd00::3".to_owned())
}

/// The value of a flag that can also restore the default, which is `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrDefault<T>(pub Option<T>);

pub fn replace_after(s: &str) -> Result<OrDefault<ReplaceAfter>, String> {
    let given = (!matches!(s, "" | "default")).then(|| s.parse()).transpose();
    let max_hours = ReplaceAfter::MAX.as_secs() / 3600;
    given.map(OrDefault).map_err(|_| format!("expected a time up to {max_hours}h such as 2m, never, or default"))
}

/// The value of a service's `--network`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    pub network: String,
    pub aliases: Vec<String>,
    pub fixed: FixedAddresses,
    pub gw_priority: i32,
}

pub fn attachment(s: &str) -> Result<Attachment, String> {
    let mut out =
        Attachment { network: String::new(), aliases: vec![], fixed: FixedAddresses::default(), gw_priority: 0 };
    if !s.contains('=') {
        return Ok(Attachment { network: s.to_owned(), ..out });
    }
    for part in s.split(',') {
        match part.split_once('=') {
            Some(("name", v)) => v.clone_into(&mut out.network),
            Some(("alias", v)) => out.aliases.push(v.to_owned()),
            Some(("ip", v)) => {
                out.fixed.v4 = Some(v.parse().map_err(|_| "ip: expected an IPv4 address, such as 10.0.1.3")?)
            }
            Some(("ip6", v)) => {
                out.fixed.v6 = Some(v.parse().map_err(|_| "ip6: expected an IPv6 address, such as fd00::3")?)
            }
            Some(("gw-priority", v)) => {
                out.gw_priority = v.parse().map_err(|_| "gw-priority: expected a whole number")?
            }
            Some(("mac-address", v)) => out.fixed.mac = Some(v.parse().map_err(|why| format!("{why}"))?),
            Some(("driver-opt", _)) => return Err("driver-opt is not supported for services yet".to_owned()),
            Some(_) | None => {
                return Err(
                    "expected NAME, or name=NAME,alias=ALIAS,ip=ADDRESS,ip6=ADDRESS,mac-address=MAC,gw-priority=N"
                        .to_owned(),
                );
            }
        }
    }
    out.fixed = FixedAddresses::new(out.fixed.v4, out.fixed.v6, out.fixed.mac);
    if !out.fixed.is_unset() && [HOST_NETWORK, NO_NETWORK].contains(&out.network.as_str()) {
        return Err(format!("a task on the network {} has no address of its own", out.network));
    }
    if out.network.is_empty() { Err("name=NAME is missing".to_owned()) } else { Ok(out) }
}

/// A port that a service announces inside its networks (SRV record).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    pub name: String,
    pub port: u16,
    pub protocol: Protocol,
}

pub fn port(s: &str) -> Result<Port, String> {
    let expected = || "expected NAME=PORT[/tcp|udp], such as http=80/tcp".to_owned();
    let (name, rest) = s.split_once('=').ok_or_else(expected)?;
    let (number, protocol) = rest.split_once('/').unwrap_or((rest, "tcp"));
    let port = number.parse().ok().filter(|p| *p > 0).ok_or_else(expected)?;
    Ok(Port { name: name.to_owned(), port, protocol: protocol.parse().map_err(|_| expected())? })
}

/// A command in one argument, split as a shell would split it, without any expansion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Words(pub Vec<String>);

pub fn words(s: &str) -> Result<Words, String> {
    let mut out = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    let mut chars = s.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some('\''), '\'') | (Some('"'), '"') => quote = None,
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None | Some('"'), '\\') => {
                let next = chars.next().ok_or_else(|| "the last backslash escapes nothing".to_owned())?;
                // Inside double quotes a shell keeps a backslash that escapes nothing.
                if quote.is_some() && !matches!(next, '"' | '\\' | '$' | '`') {
                    word.get_or_insert_default().push('\\');
                }
                word.get_or_insert_default().push(next);
            }
            (None, c) if c.is_whitespace() => out.extend(word.take()),
            (_, c) => word.get_or_insert_default().push(c),
        }
    }
    if let Some(q) = quote {
        return Err(format!("the quotation mark {q} is not closed"));
    }
    out.extend(word);
    Ok(Words(out))
}

/// Parses whole seconds, as Docker does, or a duration such as `10s`.
pub fn seconds(s: &str) -> Result<u64, String> {
    s.parse().or_else(|_| duration(s).map(|d| d.as_secs())).map_err(|_| "expected a number of seconds".to_owned())
}

/// The time from which logs are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    Ago(Duration),
    /// The time since 1970.
    At(Duration),
}

impl Since {
    /// The last millisecond that is not after this time: for an upper bound.
    pub fn epoch_ms(self, now: Timestamp) -> u64 {
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        match self {
            Self::At(time) => ms(time),
            Self::Ago(span) => now.0.saturating_sub(ms(span)),
        }
    }

    /// The first millisecond that is not before this time: for a lower bound.
    pub fn first_ms(self, now: Timestamp) -> u64 {
        let is_between = matches!(self, Self::At(time) if time.subsec_nanos() % 1_000_000 != 0);
        self.epoch_ms(now).saturating_add(is_between.into())
    }
}

/// As in Docker, an architecture without an operating system means Linux.
pub fn platform(s: &str) -> Result<shoal_common::Platform, shoal_common::Invalid> {
    if s.contains('/') || s == "linux" { s.parse() } else { shoal_common::Platform::new("linux", s, "") }
}

pub fn since(s: &str) -> Result<Since, String> {
    if let Ok(d) = duration(s) {
        return Ok(Since::Ago(d));
    }
    let (seconds, fraction) = s.split_once('.').unwrap_or((s, ""));
    if let Ok(seconds) = seconds.parse::<u64>()
        && fraction.bytes().all(|b| b.is_ascii_digit())
        && let Ok(nanos) = format!("{fraction:0<9.9}").parse()
    {
        return Ok(Since::At(Duration::new(seconds, nanos)));
    }
    let expected = "expected a duration such as 10m, a time such as 2026-01-31T13:00:00Z, or seconds since 1970";
    shoal_common::time::since_1970(s).map(Since::At).ok_or_else(|| expected.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_in_one_word_is_split_as_a_shell_would() {
        for (text, want) in [
            ("nginx -g 'daemon off;'", vec!["nginx", "-g", "daemon off;"]),
            (r#"sh -c "echo \"a b\"""#, vec!["sh", "-c", r#"echo "a b""#]),
            (r"a\ b  c", vec!["a b", "c"]),
            ("''", vec![""]),
            ("", vec![]),
            (r#""a\n""#, vec![r"a\n"]),
        ] {
            assert_eq!(words(text), Ok(Words(want.into_iter().map(str::to_owned).collect())), "{text}");
        }
        assert!(words("'open").is_err() && words("end\\").is_err());
    }

    #[test]
    fn networks_and_ports_are_read_in_both_notations() {
        let blue =
            Attachment { network: "blue".into(), aliases: vec![], fixed: FixedAddresses::default(), gw_priority: 0 };
        assert_eq!(attachment("blue"), Ok(blue.clone()));
        assert_eq!(
            attachment("name=blue,alias=db,alias=sql"),
            Ok(Attachment { aliases: vec!["db".into(), "sql".into()], ..blue })
        );
        assert!(attachment("alias=db").is_err() && attachment("name=b,what=1").is_err());
        assert_eq!(port("http=80"), Ok(Port { name: "http".into(), port: 80, protocol: Protocol::Tcp }));
        assert_eq!(port("dns=53/udp"), Ok(Port { name: "dns".into(), port: 53, protocol: Protocol::Udp }));
        for bad in ["80", "http=0", "http=70000", "http=80/icmp"] {
            assert!(port(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_time_is_a_date_or_a_duration_ago() {
        for (text, bounds) in
            [("1970-01-01T00:00:01Z", (1000, 1000)), ("12.544000001", (12_545, 12_544)), ("12.5", (12_500, 12_500))]
        {
            let time = since(text).unwrap();
            assert_eq!((time.first_ms(Timestamp(0)), time.epoch_ms(Timestamp(0))), bounds, "{text}");
        }
        assert_eq!(since("10m"), Ok(Since::Ago(Duration::from_secs(600))));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
    }
}
