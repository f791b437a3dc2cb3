//! Keeps a visitor with one task, at whichever host its requests arrive.
//!
//! A cookie names the task. Without one, the visitor's address chooses it, so clients that keep no cookies stay too. All
//! builds must compute the same from both.

use hyper::{
    HeaderMap,
    header::{COOKIE, HeaderValue},
};
use std::net::IpAddr;

const NAME: &str = "shoal-task";
/// A browser sends one cookie for each route above the path.
const MAX_COOKIES: usize = 8;

#[derive(Debug)]
pub(crate) struct Affinity {
    address: u64,
    cookies: Vec<u64>,
}

impl Affinity {
    pub(crate) fn of(visitor: IpAddr, headers: &HeaderMap) -> Self {
        let bits = match visitor {
            IpAddr::V4(ip) => ip.to_bits().into(),
            IpAddr::V6(ip) => (ip.to_bits() >> 64) as u64,
        };
        let pairs = headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|b| *b == b';'));
        let value = |pair: &[u8]| {
            let hex = str::from_utf8(pair.trim_ascii()).ok()?.strip_prefix(NAME)?.strip_prefix('=')?;
            u64::from_str_radix(hex, 16).ok()
        };
        Self { address: mix(bits), cookies: pairs.filter_map(value).take(MAX_COOKIES).collect() }
    }

    pub(crate) fn names(&self, task: u64) -> bool {
        self.cookies.contains(&mix(task))
    }

    /// Stands in for chance when a service is chosen.
    pub(crate) fn chance(&self) -> u32 {
        self.address as u32
    }

    /// The task with the highest score is chosen, so that only the visitors of a task that ends move (rendezvous hashing).
    pub(crate) fn score(&self, task: u64) -> u64 {
        mix(self.address ^ mix(task))
    }

    /// The `Set-Cookie` for this task, unless the visitor has it.
    pub(crate) fn cookie(&self, task: u64, path: &str, is_https: bool) -> Option<HeaderValue> {
        let (path, secure) = (if path.is_empty() { "/" } else { path }, if is_https { "; Secure" } else { "" });
        let cookie = || format!("{NAME}={:016x}; Path={path}; HttpOnly; SameSite=Lax{secure}", mix(task));
        (!self.names(task)).then(cookie)?.try_into().ok()
    }
}

/// The finalizer of SplitMix64.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
