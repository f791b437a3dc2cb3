//! One-off commands, as `compose run` starts them. Each is a job with one task that borrows the data and the network rules of
//! another service, its *base*. It is never changed or repeated, and the leader removes it after its end.

use std::time::Duration;

use crate::{
    Name,
    service::{ContainerSpec, ServiceSpec},
    setting::ONE_OFF,
};

/// How long a host waits for the client of a one-off: before the start, and between two of its heartbeats.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How much input a client with heartbeats may send that the host has not confirmed. The host holds that much in memory.
pub const UNCONFIRMED_MAX_BYTES: usize = 1 << 20;
const INFIX: &str = "-run-";
const DIGITS: usize = 6;
/// What the 63 bytes of a name leave for that of the base.
const BASE_BYTES: usize = 63 - INFIX.len() - DIGITS;

pub fn name(base: &str, random: u32) -> String {
    format!("{}{INFIX}{:0DIGITS$x}", base.get(..BASE_BYTES).unwrap_or(base), random % (1 << (4 * DIGITS)))
}

/// The base that a name from [`name`] begins with, if that belongs to `stack`. Other hosts know a service only by its name.
pub fn base_in(stack: &Name, name: &Name) -> Option<Name> {
    let (base, digits) = name.as_str().rsplit_once(INFIX)?;
    base.strip_prefix(stack.as_str())?.strip_prefix('_')?;
    base.parse().ok().filter(|_| digits.len() == DIGITS && digits.bytes().all(|it| it.is_ascii_hexdigit()))
}

impl<N> ServiceSpec<N> {
    /// The name of the base, if this is a one-off.
    pub fn one_off_of(&self) -> Option<&str> {
        self.job.as_ref().and(ONE_OFF.get(&self.container.labels)).map(String::as_str)
    }
}

impl ContainerSpec {
    /// Whether this is a one-off that runs only while a client is attached.
    pub fn needs_client(&self) -> bool {
        self.terminal.stdin && ONE_OFF.is_set(&self.labels)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_leads_back_only_to_a_service_of_the_same_stack() {
        let base = |stack: &str, name: &str| base_in(&stack.parse().unwrap(), &name.parse().unwrap());
        assert_eq!(base("shop", &name("shop_web", u32::MAX)).unwrap().as_str(), "shop_web");
        assert_eq!((base("sho", &name("shop_web", 1)), base("shop", "shop_test-run-nightly")), (None, None));
        assert!(name(&"a".repeat(63), 1).parse::<Name>().is_ok());
    }
}
