//! Connections from this host to managers.

use futures::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared, WeakShared},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use shoal_common::{Invalid, NodeId};
use shoal_rt::{Credentials, Expect, connect::root_cause};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tonic::{Code, Status, transport::Channel};

/// How long to wait for one manager to accept a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// How long one manager has to answer before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);

/// How many addresses of a name are tried. Each silent one costs a timeout.
const MAX_ADDRESSES: usize = 8;

type Attempt = BoxFuture<'static, Result<Channel, Status>>;

/// Lets calls that begin together share one attempt to connect. Otherwise each would wait for its turn to shake hands,
/// and the last ones of a burst would take a manager that is busy with the first ones for silent. No connection is kept
/// for later calls, because its manager may be gone by then.
#[derive(Default)]
pub(super) struct SharedDial(Mutex<Option<WeakShared<Attempt>>>);

impl SharedDial {
    /// The connection of the attempt that is under way, or else of `own`.
    pub(super) async fn connect(&self, own: Attempt) -> Result<Channel, Status> {
        // An attempt that began before this call may have met a fault that is over, so only its success counts.
        if let Some(earlier) = self.under_way()
            && let Ok(channel) = earlier.await
        {
            return Ok(channel);
        }
        self.under_way_or(own).await
    }

    fn under_way(&self) -> Option<Shared<Attempt>> {
        unfinished(&self.0.lock())
    }

    fn under_way_or(&self, own: Attempt) -> Shared<Attempt> {
        let mut last = self.0.lock();
        let attempt = unfinished(&last).unwrap_or_else(|| own.shared());
        *last = attempt.downgrade();
        attempt
    }
}

fn unfinished(attempt: &Option<WeakShared<Attempt>>) -> Option<Shared<Attempt>> {
    attempt.as_ref()?.upgrade().filter(|it| it.peek().is_none())
}

/// Connects to the first manager that answers. A silent manager does not delay the attempt at the next one.
pub(super) async fn any_manager(
    credentials: &Credentials,
    managers: BTreeMap<NodeId, SocketAddr>,
) -> Result<Channel, Status> {
    let mut last = "none is known".to_owned();
    let mut untried = managers.into_iter();
    let mut tried = FuturesUnordered::new();
    loop {
        match untried.next() {
            Some((node, addr)) => {
                tried.push(async move { dial(credentials, node, addr).await.map_err(|why| format!("{addr}: {why}")) })
            }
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

async fn dial(credentials: &Credentials, node: NodeId, addr: SocketAddr) -> Result<Channel, String> {
    let connecting = shoal_rt::connect(addr, Expect::Node(node), credentials);
    match tokio::time::timeout(CONNECT_LIMIT, connecting).await {
        Ok(connected) => connected.map_err(|error| root_cause(&error)),
        Err(_) => Err("it does not answer".to_owned()),
    }
}

/// The addresses of a remote that a user has named. There is at least one.
pub(super) async fn resolve(remote: &str) -> Result<Vec<SocketAddr>, Status> {
    let bare = remote.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(remote);
    if let Ok(ip) = bare.parse::<IpAddr>() {
        return Ok(vec![(ip, crate::config::DEFAULT_PORT).into()]);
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
    Some(Vec::from_iter(found.take(MAX_ADDRESSES))).filter(|all| !all.is_empty()).ok_or_else(none)
}

/// Why an attempt at one address of a name has failed.
pub(super) enum Miss {
    /// Nothing has changed, and another address may work.
    OfAddress(Status),
    Final(Status),
}

/// Tries the addresses in their order. If none works, the error has each different reason, and the code of the first.
pub(super) async fn try_each<T, F: Future<Output = Result<T, Miss>>>(
    addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Status> {
    let mut missed: Vec<Status> = Vec::new();
    for address in addresses {
        match attempt(*address).await {
            Ok(done) => return Ok(done),
            Err(Miss::Final(why)) => return Err(why),
            Err(Miss::OfAddress(why)) if missed.iter().any(|it| it.message() == why.message()) => {}
            Err(Miss::OfAddress(why)) => missed.push(why),
        }
    }
    let code = missed.first().map_or(Code::Unavailable, Status::code);
    Err(Status::new(code, Vec::from_iter(missed.iter().map(Status::message)).join("; at another address: ")))
}

/// Describes the remote for an error: what the user typed, and the parsed address if that differs. For example,
/// `fd00::b:2377` is an address without a port.
pub(super) fn understood(remote: &str, address: SocketAddr) -> String {
    if address.to_string() == remote { remote.to_owned() } else { format!("{remote} (taken as {address})") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    /// Makes 25 calls at once. Returns how many have succeeded, and how many attempts were made, of which the first
    /// `failures` fail.
    async fn burst(dial: &SharedDial, failures: usize) -> (usize, usize) {
        let made = Arc::new(AtomicUsize::new(0));
        let attempt = || {
            let made = Arc::clone(&made);
            async move {
                let has_failed = made.fetch_add(1, Ordering::Relaxed) < failures;
                // This task runs only when all calls wait.
                tokio::spawn(async {}).await.unwrap();
                match has_failed {
                    true => Err(Status::unavailable("it does not answer")),
                    false => Ok(Channel::from_static("http://127.0.0.1:1").connect_lazy()),
                }
            }
        };
        let outcomes = join_all((0..25).map(|_| dial.connect(attempt().boxed()))).await;
        (outcomes.iter().flatten().count(), made.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn calls_that_begin_together_share_a_connection_and_later_ones_get_a_new_one() {
        let dial = SharedDial::default();
        assert_eq!(burst(&dial, 0).await, (25, 1));
        assert_eq!(burst(&dial, 0).await, (25, 1));
    }

    #[tokio::test]
    async fn each_address_of_a_name_is_tried_until_one_gives_a_final_answer() {
        let attempt = |address: SocketAddr| async move {
            match address.port() {
                1 => Ok(address.port()),
                2 => Err(Miss::Final(Status::unauthenticated("wrong token"))),
                port => Err(Miss::OfAddress(Status::unavailable(format!("{port} is silent")))),
            }
        };
        for (ports, expected) in [
            (&[3, 1, 2][..], Ok(1)),
            (&[3, 2, 1], Err("wrong token")),
            (&[3, 3, 4], Err("3 is silent; at another address: 4 is silent")),
        ] {
            let addresses = Vec::from_iter(ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))));
            assert_eq!(try_each(&addresses, attempt).await.as_ref().copied().map_err(Status::message), expected);
        }
    }

    #[tokio::test]
    async fn a_call_fails_only_by_an_attempt_that_began_after_it() {
        assert_eq!(burst(&SharedDial::default(), 1).await, (24, 2));
        assert_eq!(burst(&SharedDial::default(), usize::MAX).await, (0, 2));
    }
}
