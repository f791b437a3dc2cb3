//! The keys of a route that change what a proxy does with its requests.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use super::HostName;
use crate::{file::FileName, parse};

const MAX_ALLOWED: usize = 256;
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// What `hsts=true` stands for.
const HSTS_USUAL: Duration = Duration::from_secs(365 * 24 * 3600);

/// The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Options {
    /// The name to which visitors are sent, with the same path and query.
    pub redirect: Option<HostName>,
    pub guard: Guard,
    pub compresses: bool,
    /// Whether a task gets the body of a request as it arrives, even a small one.
    pub is_unbuffered: bool,
    pub max_body_bytes: Option<u64>,
    /// How long a task may take to begin its answer.
    pub timeout: Option<Duration>,
    /// Whether a visitor stays with one task.
    pub is_sticky: bool,
    /// Whether tasks get the path without that of the route.
    pub strips: bool,
    /// How long browsers insist on HTTPS (RFC 6797). Zero withdraws that.
    pub hsts: Option<Duration>,
    /// The config that is shown while no task serves.
    pub page: Option<FileName>,
}

/// Who may use a route. A visitor must meet both conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Guard {
    /// The secret with the users and the hashes of their passwords.
    pub auth: Option<FileName>,
    /// Empty: all addresses.
    pub allowed: BTreeSet<IpNet>,
}

impl Guard {
    pub fn is_open(&self) -> bool {
        *self == Self::default()
    }
}

impl Options {
    pub(super) const KEYS: &str =
        "redirect, auth, allow, compress, buffer, max-body, timeout, sticky, strip, hsts and page";

    /// Returns `false` if the key is no option.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<bool, String> {
        let switch = || match value {
            "true" | "on" => Ok(true),
            "false" | "off" => Ok(false),
            _ => Err(format!("expected {key}=true or {key}=false")),
        };
        match key {
            "redirect" => {
                let name = value.parse().ok().filter(|name: &HostName| !name.is_wildcard());
                self.redirect = Some(name.ok_or("expected a name as redirect, without a scheme or a path")?);
            }
            "auth" => self.guard.auth = Some(value.parse().map_err(|_| "expected the name of a secret as auth")?),
            "allow" => {
                let net =
                    value.parse::<IpNet>().ok().or_else(|| Some(value.parse::<IpAddr>().ok()?.to_canonical().into()));
                self.guard.allowed.insert(net.ok_or("expected an address or a subnet as allow")?.trunc());
                if self.guard.allowed.len() > MAX_ALLOWED {
                    return Err(format!("expected at most {MAX_ALLOWED} subnets as allow"));
                }
            }
            "compress" => self.compresses = switch()?,
            "buffer" => self.is_unbuffered = !switch()?,
            "max-body" => {
                let bytes = parse::bytes(value).ok().filter(|bytes| *bytes > 0);
                self.max_body_bytes = Some(bytes.ok_or("expected a size such as 10m as max-body")?);
            }
            "timeout" => {
                let time = seconds(value).filter(|time| !time.is_zero() && *time <= TIMEOUT_MAX);
                self.timeout = Some(time.ok_or("expected whole seconds from 1s to 24h as timeout")?);
            }
            "sticky" => self.is_sticky = switch()?,
            "strip" => self.strips = switch()?,
            "hsts" => {
                let time = switch().ok().map(|is_on| is_on.then_some(HSTS_USUAL)).or_else(|| seconds(value).map(Some));
                self.hsts = time.ok_or("expected hsts=true, or whole seconds such as hsts=24h")?;
            }
            "page" => self.page = Some(value.parse().map_err(|_| "expected the name of a config as page")?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The options that are set, each as `KEY=VALUE`.
    pub fn fields(&self) -> Vec<String> {
        let Self { redirect, guard, compresses, is_unbuffered, max_body_bytes, timeout, is_sticky, strips, hsts, page } =
            self;
        let size = |bytes: u64| {
            let unit =
                [(30, "g"), (20, "m"), (10, "k")].into_iter().find(|(shift, _)| bytes.trailing_zeros() >= *shift);
            unit.map_or_else(|| bytes.to_string(), |(shift, unit)| format!("{}{unit}", bytes >> shift))
        };
        let first = [
            redirect.as_ref().map(|name| format!("redirect={name}")),
            guard.auth.as_ref().map(|secret| format!("auth={secret}")),
        ];
        let last = [
            compresses.then(|| "compress=true".to_owned()),
            is_unbuffered.then(|| "buffer=off".to_owned()),
            max_body_bytes.map(|bytes| format!("max-body={}", size(bytes))),
            timeout.map(|time| format!("timeout={}s", time.as_secs())),
            is_sticky.then(|| "sticky=true".to_owned()),
            strips.then(|| "strip=true".to_owned()),
            hsts.map(|time| if time == HSTS_USUAL { "hsts=true".into() } else { format!("hsts={}s", time.as_secs()) }),
            page.as_ref().map(|config| format!("page={config}")),
        ];
        let allowed = guard.allowed.iter().map(|net| Some(format!("allow={net}")));
        first.into_iter().chain(allowed).chain(last).flatten().collect()
    }
}

fn seconds(text: &str) -> Option<Duration> {
    parse::duration(text).ok().filter(|time| time.subsec_nanos() == 0)
}
