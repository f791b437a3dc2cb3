//! Routes: the names and paths under which the hosts' proxies serve services over HTTP and HTTPS.

mod guards;
mod options;
pub mod passwords;

use serde::{Deserialize, Serialize};
use std::{borrow::Borrow, collections::BTreeSet, fmt, ops::RangeInclusive, str::FromStr};

pub use guards::{keep_guards, nearest};
pub use options::{Guard, Options};

use crate::{
    Invalid,
    file::{FileKind, FileName},
    text::cut,
};

pub const HTTP_PORT: u16 = 80;
pub const HTTPS_PORT: u16 = 443;
/// The ports by which proxies reach tasks. They exist only inside the routing mesh and on the loopback link.
pub const TASK_PORTS: RangeInclusive<u16> = 61_000..=65_535;
pub const MAX_PER_SERVICE: usize = 32;
/// How many names a cluster may have, including those that it keeps after their last route.
pub const MAX_NAMES: usize = 4096;
/// Where a CA looks for the answer to a challenge (RFC 8555 §8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// A request with the cluster's id in this header gets the name of its task in the same header of the answer.
pub const TRACE_HEADER: &str = "shoal-trace";
/// The size of one password file or page, and of all that the routes of a cluster name. Each proxy holds all of them.
pub const FILE_MAX_BYTES: usize = 128 << 10;
pub const FILES_MAX_BYTES: usize = 8 << 20;
const PATH_MAX_BYTES: usize = 255;
const SHOWN_BYTES: usize = 300;

/// A DNS name in lower case, without a final dot. Its first label may be `*`, which stands for any one label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostName(String);

impl HostName {
    pub const MAX_BYTES: usize = 253;

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with('*')
    }

    /// The wildcard that covers a name.
    pub fn wildcard_of(name: &str) -> Option<String> {
        let is_label =
            |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b));
        name.split_once('.').filter(|(first, _)| is_label(first)).map(|(_, parent)| format!("*.{parent}"))
    }

    /// A name that a request can have: this one, or one that this wildcard covers.
    #[must_use]
    pub fn example(&self) -> Self {
        Self(self.0.replace('*', "shoal-check"))
    }

    /// Whether clients take it for their own host, without asking DNS (RFC 6761 §6.3).
    pub fn is_localhost(&self) -> bool {
        self.0.rsplit('.').next() == Some("localhost")
    }

    /// Whether its certificate comes from the cluster's ACME CA.
    pub fn is_ordered(&self, from: Option<Authority>) -> bool {
        let (is_single, last) = self.0.rsplit_once('.').map_or((true, self.as_str()), |(_, last)| (false, last));
        match from {
            _ if self.is_localhost() || self.is_wildcard() => false,
            Some(Authority::Public) => !is_single && !["internal", "local", "test"].contains(&last),
            Some(Authority::Chosen) => true,
            None => false,
        }
    }
}

impl FromStr for HostName {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let name = s.strip_suffix('.').unwrap_or(s).to_ascii_lowercase();
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && !label.starts_with('-')
                && !label.ends_with('-')
                && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
        };
        let is_address = name.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
        // Clients accept no wildcard for a whole top-level domain.
        let labels = name.strip_prefix("*.").filter(|parent| parent.contains('.')).unwrap_or(&name);
        if name.len() <= Self::MAX_BYTES && labels.split('.').all(is_label) && !is_address {
            return Ok(Self(name));
        }
        let expected =
            "a DNS name such as shop.example.com or *.example.com, of a-z, 0-9 and '-': no address or scheme";
        Err(Invalid::new("host", cut(s.to_owned(), SHOWN_BYTES), expected))
    }
}

impl TryFrom<String> for HostName {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<HostName> for String {
    fn from(name: HostName) -> Self {
        name.0
    }
}

impl Borrow<str> for HostName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// `--route`: the requests for a name and a path go to a port of the service's tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Route {
    pub host: HostName,
    /// Whole segments, each after a slash. Empty: all paths.
    pub path: String,
    /// `None` if the route redirects.
    pub port: Option<u16>,
    /// Whether the tasks speak HTTP/2 without TLS, as for gRPC.
    pub is_h2c: bool,
    /// The secret with the certificate chain and the key of the name.
    pub certificate: Option<FileName>,
    /// The percentage of the route's requests. `None`: all that no other service takes.
    pub weight: Option<u8>,
    pub check: Check,
    pub options: Options,
}

/// Which request a new task has to answer before it gets visitors.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// One for the route's own path, and only in an update whose old version answers it.
    #[default]
    LikeOld,
    Path(String),
    Off,
}

impl FromStr for Check {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let is_plain =
            s.len() <= PATH_MAX_BYTES && s.bytes().all(|b| b.is_ascii_graphic() && !b"#\"<>\\`".contains(&b));
        match s {
            "none" => Ok(Self::Off),
            _ if s.starts_with('/') && is_plain => Ok(Self::Path(s.to_owned())),
            _ => Err(format!(
                "expected check=none, or a path such as check=/health of up to {PATH_MAX_BYTES} characters"
            )),
        }
    }
}

/// A GET request that a task has to answer with less than 500.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteCheck {
    pub host: HostName,
    /// It begins with a slash, and may have a query.
    pub path: String,
    pub port: u16,
    pub is_h2c: bool,
    /// Whether the version that the task replaces has answered it.
    pub old_passes: bool,
    /// The route, if that version has answered below 400. The task then must not have [lost the page](is_page_lost).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_at: Option<Route>,
}

/// Whether a visitor gets the page, or is sent on to another.
pub fn is_page_found(status: u32) -> bool {
    (1..400).contains(&status)
}

/// A wrong list of hosts, wrong permissions and an empty document root give these statuses.
pub fn is_page_lost(status: u32) -> bool {
    matches!(status, 400 | 403 | 404)
}

impl Route {
    /// The request that proves a task of this route. `None` if its user wants none.
    pub fn request(&self) -> Option<RouteCheck> {
        let path = match &self.check {
            Check::LikeOld if self.path.is_empty() || self.options.strips => "/",
            Check::LikeOld => &self.path,
            Check::Path(path) => path,
            Check::Off => return None,
        };
        let (host, path) = (self.host.example(), path.to_owned());
        Some(RouteCheck { host, path, port: self.port?, is_h2c: self.is_h2c, old_passes: false, found_at: None })
    }

    /// That request as it is sent to a proxy.
    pub fn request_at_proxy(&self) -> Option<RouteCheck> {
        let (request, prefix) = (self.request()?, if self.options.strips { &self.path } else { "" });
        Some(RouteCheck { path: format!("{prefix}{}", request.path), ..request })
    }

    /// Whether a page that `old` had must still be there. Behind another guard, a program may rightly refuse the check.
    pub fn continues(&self, old: &Route) -> bool {
        self.has_address_of(old) && old.port.is_some() && self.options.guard == old.options.guard
    }

    /// Whether the route names another page than `old`. That page has to be there if the old one was.
    pub fn replaces_check_of(&self, old: &Route) -> bool {
        self.weight.is_none() && matches!(self.check, Check::Path(_)) && self.check != old.check
    }

    /// Whether the check's path belongs to the route, so that a proxy can lead it there.
    pub fn contains_check(&self) -> bool {
        self.request_at_proxy().is_some_and(|request| request.path.starts_with(self.path.as_str()))
    }

    /// The URL of the check at a proxy.
    pub fn check_url(&self) -> Option<String> {
        self.request_at_proxy().map(|request| format!("https://{}{}", request.host, request.path))
    }

    /// Tells a user how to give up the page that the check asks for.
    pub fn how_to_give_up_page(&self) -> String {
        // A stack file has other names for secrets and configs, and a long list of subnets may be cut off.
        let how = match self.files().next().is_none() && self.options.guard.is_open() {
            true => format!("write the route as '{}'", Self { check: Check::Off, ..self.clone() }),
            false => format!("give the route {} check=none", self.address()),
        };
        format!("if that is intended, {how}, or name another page with check=/PATH")
    }

    /// The secrets and configs that the route names.
    pub fn files(&self) -> impl Iterator<Item = (FileKind, &FileName)> {
        self.certificate.iter().map(|name| (FileKind::Secret, name)).chain(self.files_of_proxy())
    }

    /// Those of them that a proxy gets as they are.
    pub fn files_of_proxy(&self) -> impl Iterator<Item = (FileKind, &FileName)> {
        let passwords = self.options.guard.auth.iter().map(|name| (FileKind::Secret, name));
        passwords.chain(self.options.page.iter().map(|name| (FileKind::Config, name)))
    }

    pub fn files_mut(&mut self) -> impl Iterator<Item = (FileKind, &mut FileName)> {
        let secrets = self.certificate.iter_mut().chain(&mut self.options.guard.auth);
        let configs = self.options.page.iter_mut().map(|name| (FileKind::Config, name));
        secrets.map(|name| (FileKind::Secret, name)).chain(configs)
    }

    /// Whether this route gets the requests of the other if there is none nearer.
    pub fn covers(&self, other: &Route) -> bool {
        self.host == other.host && is_below(other.path.as_bytes(), &self.path)
    }

    /// `HOST[/PATH]`.
    pub fn address(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    pub fn has_address_of(&self, other: &Route) -> bool {
        (&self.host, &self.path) == (&other.host, &other.path)
    }

    fn short(s: &str) -> Result<Self, String> {
        let expected = "expected HOST[/PATH]:PORT, such as shop.example.com:8000, with the port of the container";
        let (address, port) = s.rsplit_once(':').filter(|_| !s.contains("://")).ok_or(expected)?;
        let (host, path) = split_address(address).map_err(|invalid| invalid.reason)?;
        Ok(Self {
            host,
            path,
            port: Some(parse_port(port)?),
            is_h2c: false,
            certificate: None,
            weight: None,
            check: Check::default(),
            options: Options::default(),
        })
    }

    fn long(s: &str) -> Result<Self, String> {
        let (mut host, mut port, mut path, mut check) = (None, None, String::new(), Check::default());
        let (mut is_h2c, mut certificate, mut weight, mut seen) = (false, None, None, BTreeSet::new());
        let mut options = Options::default();
        for field in s.split(',') {
            let expected = "expected KEY=VALUE between the commas; repeat allow= for each subnet";
            let (key, value) = field.trim().split_once('=').ok_or(expected)?;
            match (key, value) {
                _ if !seen.insert(key) && key != "allow" => return Err(format!("{key} is given twice")),
                ("host", _) => host = Some(value.parse().map_err(|invalid: Invalid| invalid.reason)?),
                ("path", _) => path = parse_path(value).map_err(|invalid| invalid.reason)?,
                ("port", _) => port = Some(parse_port(value)?),
                ("protocol", "http" | "h2c") => is_h2c = value == "h2c",
                ("protocol", _) => return Err("expected protocol=http or protocol=h2c".to_owned()),
                ("cert", _) => certificate = Some(value.parse().map_err(|_| "expected the name of a secret as cert")?),
                ("weight", _) => {
                    let percent = value.parse().ok().filter(|percent| *percent <= 100);
                    weight = Some(percent.ok_or("expected a weight from 0 to 100")?);
                }
                ("check", _) => check = value.parse()?,
                _ if options.set(key, value)? => {}
                _ => {
                    return Err(format!(
                        "expected the keys host, path, port, protocol, cert, weight, check, {}",
                        Options::KEYS
                    ));
                }
            }
        }
        let host = host.filter(|_| port.is_some() || options.redirect.is_some());
        let host = host.ok_or("expected at least host=NAME, and port=PORT or redirect=NAME")?;
        let of_redirect = ["host", "path", "cert", "redirect", "hsts", "auth", "allow"];
        if let Some(key) = seen.iter().find(|key| options.redirect.is_some() && !of_redirect.contains(key)) {
            return Err(format!("a redirect reaches no task, so it has no {key}"));
        }
        Ok(Self { host, path, port, is_h2c, certificate, weight, check, options })
    }

    fn checked(self) -> Result<Self, String> {
        let why = if self.host.is_wildcard() && self.certificate.is_none() {
            "no certificate can be ordered for a wildcard: write host=NAME,port=PORT,cert=SECRET"
        } else if self.options.redirect.as_ref() == Some(&self.host) {
            "it redirects to its own name; plain HTTP is redirected to HTTPS anyway"
        } else if self.options.strips && self.path.is_empty() {
            "strip needs a path to remove"
        } else {
            return Ok(self);
        };
        Err(why.to_owned())
    }
}

/// Reads `HOST[/PATH]`.
pub fn split_address(text: &str) -> Result<(HostName, String), Invalid> {
    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    Ok((host.parse()?, parse_path(path)?))
}

/// Whether `path` is `prefix`, or lies below it.
pub fn is_below(path: &[u8], prefix: &str) -> bool {
    path.strip_prefix(prefix.as_bytes()).is_some_and(|rest| rest.first().is_none_or(|next| *next == b'/'))
}

fn parse_path(text: &str) -> Result<String, Invalid> {
    let path = text.strip_suffix('/').unwrap_or(text);
    let is_segment = |segment: &str| {
        !["", ".", ".."].contains(&segment)
            && segment.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~".contains(&b))
    };
    let fits = path.is_empty() || path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment));
    if fits && path.len() <= PATH_MAX_BYTES {
        return Ok(path.to_owned());
    }
    let expected = format!("a path such as /api/v1: up to {PATH_MAX_BYTES} letters, digits and -._~ with slashes");
    Err(Invalid::new("path", cut(text.to_owned(), SHOWN_BYTES), expected))
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|port| *port > 0).ok_or("expected the port of the container, from 1 to 65535")
}

impl FromStr for Route {
    type Err = Invalid;
    fn from_str(s: &str) -> Result<Self, Invalid> {
        let read = if s.contains('=') { Self::long(s) } else { Self::short(s) };
        read.and_then(Self::checked).map_err(|reason| Invalid::because("route", cut(s.to_owned(), SHOWN_BYTES), reason))
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, path, port, is_h2c, certificate, weight, check, options } = self;
        let is_short = !is_h2c && certificate.is_none() && weight.is_none() && *check == Check::LikeOld;
        if let Some(port) = port.filter(|_| is_short && *options == Options::default()) {
            return write!(f, "{host}{path}:{port}");
        }
        let fields = [
            Some(format!("host={host}")),
            (!path.is_empty()).then(|| format!("path={path}")),
            port.map(|port| format!("port={port}")),
            is_h2c.then(|| "protocol=h2c".to_owned()),
            certificate.as_ref().map(|secret| format!("cert={secret}")),
            weight.map(|percent| format!("weight={percent}")),
            match check {
                Check::LikeOld => None,
                Check::Path(path) => Some(format!("check={path}")),
                Check::Off => Some("check=none".to_owned()),
            },
        ];
        f.write_str(&Vec::from_iter(fields.into_iter().flatten().chain(options.fields())).join(","))
    }
}

impl TryFrom<String> for Route {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<Route> for String {
    fn from(route: Route) -> Self {
        route.to_string()
    }
}

/// The kind of CA that a cluster orders certificates from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Authority {
    /// Let's Encrypt, which serves only public names.
    Public,
    /// The user has named its directory.
    Chosen,
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: [(&str, &str); 11] = [
        ("redirect=A.test,host=www.a.test,hsts=0", "host=www.a.test,redirect=a.test,hsts=0s"),
        ("host=*.A.test,port=80,cert=tls", "host=*.a.test,port=80,cert=tls"),
        ("host=a,port=80,compress=false,buffer=on,hsts=off", "a:80"),
        (
            "allow=::1,allow=10.1.2.3/8,auth=users,host=a,port=80,page=sorry.html",
            "host=a,port=80,auth=users,allow=10.0.0.0/8,allow=::1/128,page=sorry.html",
        ),
        (
            "hsts=on,strip=true,sticky=true,timeout=2m,max-body=1536k,buffer=off,compress=on,host=a,path=/x,port=80",
            "host=a,path=/x,port=80,compress=true,buffer=off,max-body=1536k,timeout=120s,sticky=true,strip=true,hsts=true",
        ),
        ("check=/up?deep=1,port=80,host=a", "host=a,port=80,check=/up?deep=1"),
        ("check=none,port=80,host=a", "host=a,port=80,check=none"),
        ("Shop.Example.com.:8000", "shop.example.com:8000"),
        ("a.test/api/v1/:80", "a.test/api/v1:80"),
        ("port=80,host=a,path=/,protocol=http", "a:80"),
        (
            "weight=0,cert=tls.pem,protocol=h2c,port=9,path=/x,host=a",
            "host=a,path=/x,port=9,protocol=h2c,cert=tls.pem,weight=0",
        ),
    ];

    #[test]
    fn a_route_has_one_spelling() {
        for (given, shown) in GOOD {
            assert_eq!(given.parse::<Route>().unwrap().to_string(), shown);
        }
        let bad = "a a:0 a:x *.a:80 10.0.0.1:80 https://a:80 a/../b:80 a//b:80 a/%2e:80 a_b:80 host=a host=a,port=1,port=2 \
                   host=a,port=1,weight=101 host=a,port=1,path=x host=a,port=1,strip=1 :80 \
                   host=a,port=1,check=up host=a,port=1,check=/a\r\nb *.a.test:80 host=*.test,port=1,cert=a \
                   host=a.*.test,port=1,cert=a host=a,redirect=a host=a,redirect=b,port=1 host=a,redirect=https://b \
                   host=a,redirect=*.b.test host=a,port=1,strip=true host=a,port=1,allow= host=a,port=1,allow=::1,::2 \
                   host=a,port=1,timeout=0s host=a,port=1,timeout=5ms host=a,port=1,max-body=0 host=a,port=1,hsts=1 \
                   host=a,port=1,auth=a,auth=b";
        for text in bad.split(' ') {
            assert!(text.parse::<Route>().is_err(), "{text}");
        }
    }

    #[test]
    fn private_names_are_ordered_only_from_a_chosen_ca() {
        let names = ["a.example.com", "a.test", "a.internal", "shop", "a.localhost", "localhost", "*.example.com"];
        let ordered = |from| names.into_iter().filter(|it| it.parse::<HostName>().unwrap().is_ordered(from)).count();
        assert_eq!([None, Some(Authority::Public), Some(Authority::Chosen)].map(ordered), [0, 1, 4]);
    }
}
