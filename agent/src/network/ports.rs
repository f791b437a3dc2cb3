//! The daemon's side of the published ports: asks the resolver to listen at them, and tracks which ones are
//! unavailable.
//!
//! The requests to the resolver run beside the reconciler. So a resolver that does not answer delays published ports,
//! and nothing else.

use parking_lot::Mutex;
use shoal_common::{ServiceId, WorkloadId, chain};
use shoal_plan::{Listener, Listeners, Publisher, Shared};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

use crate::resolver::{Client, PortError};

/// How often the request for the ports is repeated. A program that occupied one of them may have ended.
const TRY_AGAIN: Duration = Duration::from_secs(10);
/// The retry interval while the host lacks a port's address. A floating address arrives within 2 s.
const EXPECT_AGAIN: Duration = Duration::from_secs(1);
/// The pause after a failed request.
const ASK_AGAIN: Duration = Duration::from_millis(500);

type Wanted = BTreeMap<Listener, Vec<SocketAddr>>;
type Open = Shared<BTreeSet<Listener>>;

/// The answer to the last request for ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PortStatus {
    /// Whether this daemon has no answer yet. The resolver still listens at the ports that an earlier daemon asked for.
    pub(crate) unasked: bool,
    /// The ports at which the resolver listens, or fails to for a harmless reason, such as a host without IPv6.
    open: Open,
    /// Ports that cannot be published, and why: mostly, another program of this host has them.
    closed: BTreeMap<Listener, PortError>,
}

impl PortStatus {
    fn is_pending(&self, listener: &Listener) -> bool {
        !self.open.contains(listener) && !self.closed.contains_key(listener)
    }

    /// Whether the firewall must not forward the port: the resolver cannot listen there, or has not answered for it yet. Before
    /// the first answer, the rules of an earlier daemon stay, because removing them would cut connections.
    fn is_shut(&self, listener: &Listener) -> bool {
        self.closed.contains_key(listener) || (self.is_pending(listener) && !self.unasked)
    }
}

/// The reconciler's view of the published ports.
#[derive(Debug)]
pub(crate) struct Ports {
    resolver: Client,
    /// `None` until the reconciler has an assignment.
    wanted: watch::Sender<Option<Wanted>>,
    listeners: Shared<Listeners>,
    /// The last result of [`Self::not_open`], after the open ports from which it was computed.
    not_open: Mutex<Option<(Open, Vec<Listener>)>>,
    status: watch::Sender<PortStatus>,
}

/// Sends the requests to the resolver.
#[derive(Debug)]
pub(crate) struct Requester {
    resolver: Client,
    wanted: watch::Receiver<Option<Wanted>>,
    status: watch::Sender<PortStatus>,
}

impl Ports {
    pub(crate) fn new(resolver: Client) -> Self {
        let status = watch::Sender::new(PortStatus { unasked: true, ..PortStatus::default() });
        Self {
            resolver,
            wanted: watch::Sender::default(),
            listeners: Shared::default(),
            not_open: Mutex::default(),
            status,
        }
    }

    /// Returns the loop that sends the requests. The caller must run it.
    pub(crate) fn requester(&self) -> Requester {
        Requester { resolver: self.resolver.clone(), wanted: self.wanted.subscribe(), status: self.status.clone() }
    }

    /// Notifies of each answer that differs from the one before.
    pub(crate) fn changes(&self) -> watch::Receiver<PortStatus> {
        self.status.subscribe()
    }

    pub(crate) fn want(&mut self, listeners: Shared<Listeners>) {
        if listeners == self.listeners && self.wanted.borrow().is_some() {
            self.listeners = listeners;
            return;
        }
        (self.listeners, self.not_open) = (listeners, Mutex::default());
        let wanted: Wanted = self.listeners.iter().map(|(listener, behind)| (*listener, behind.to.clone())).collect();
        self.wanted.send_if_modified(|before| {
            let news = before.as_ref() != Some(&wanted);
            *before = Some(wanted);
            news
        });
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    fn publisher(&self, listener: &Listener) -> Option<Publisher> {
        self.listeners.get(listener).map(|behind| behind.publisher)
    }

    /// The wanted ports at which the resolver does not listen. Each pass asks, so the result is kept.
    fn not_open(&self, status: &PortStatus) -> Vec<Listener> {
        let mut known = self.not_open.lock();
        known.take_if(|(open, _)| *open != status.open);
        let (open, rest) = known.get_or_insert_with(|| {
            (status.open.clone(), self.listeners.keys().filter(|it| !status.open.contains(it)).copied().collect())
        });
        open.clone_from(&status.open);
        rest.clone()
    }

    /// Published ports that the firewall must not forward.
    pub(crate) fn shut(&self) -> BTreeSet<Listener> {
        let status = self.status.borrow();
        self.not_open(&status).into_iter().filter(|listener| status.is_shut(listener)).collect()
    }

    /// Containers that cannot have one of their ports, and why.
    pub(crate) fn closed(&self) -> BTreeMap<WorkloadId, String> {
        let status = self.status.borrow();
        let closed = status.closed.iter().filter_map(|(listener, why)| match self.publisher(listener)? {
            Publisher::Container(id) => Some((id, why.to_string())),
            Publisher::Service(_) => None,
        });
        closed.collect()
    }

    /// A message for each port that cannot be published. A service's port that is bound to one address is left out on hosts that
    /// neither have nor advertise that address.
    pub(crate) fn taken(&self, advertised: IpAddr) -> Vec<(Publisher, u16, String)> {
        let status = self.status.borrow();
        let mut once = BTreeSet::new();
        let is_of_service = |listener| matches!(self.publisher(listener), Some(Publisher::Service(_)));
        let is_translated = |why: &PortError| *why == PortError::Elsewhere(advertised);
        let faults = status
            .closed
            .iter()
            .filter(|(listener, why)| is_translated(why) || !(why.is_elsewhere() && is_of_service(*listener)));
        let closed = faults.filter(|(listener, _)| once.insert((listener.transport, listener.at.port())));
        let sentence = |listener: &Listener, why: &PortError| {
            let hint =
                if is_translated(why) { "; a router translates it, so bind the port to the private one" } else { "" };
            format!("port {} is not published here: {why}{hint}", listener.at.port())
        };
        closed
            .filter_map(|(listener, why)| {
                Some((self.publisher(listener)?, listener.at.port(), sentence(listener, why)))
            })
            .collect()
    }

    /// Containers and services with a port that the resolver has not answered for yet.
    pub(crate) fn pending(&self) -> Pending {
        let status = self.status.borrow();
        let mut pending = Pending::default();
        let unanswered = self.not_open(&status).into_iter().filter(|listener| status.is_pending(listener));
        for publisher in unanswered.filter_map(|listener| self.publisher(&listener)) {
            match publisher {
                Publisher::Container(id) => drop(pending.containers.insert(id)),
                Publisher::Service(id) => drop(pending.services.insert(id)),
            }
        }
        pending
    }
}

/// Containers and services that wait for one of their ports.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    pub(crate) containers: BTreeSet<WorkloadId>,
    pub(crate) services: BTreeSet<ServiceId>,
}

impl Requester {
    /// Repeats the request whenever the ports or the resolver change. Never returns.
    pub(crate) async fn run(mut self) {
        let mut ended = self.resolver.ended();
        loop {
            // Wait for the first assignment. A request for no ports would close those that an earlier daemon asked for.
            let Ok(wanted) = self.wanted.wait_for(Option::is_some).await.map(|wanted| wanted.clone()) else {
                return std::future::pending().await;
            };
            let (wanted, number) = (wanted.unwrap_or_default(), *ended.borrow_and_update());
            let again = match self.resolver.listen_at(wanted.clone()).await {
                // The answer counts only if the resolver process has not ended meanwhile.
                Ok(closed) if *ended.borrow() == number => {
                    let pause = if closed.values().any(PortError::is_elsewhere) { EXPECT_AGAIN } else { TRY_AGAIN };
                    // A request costs time for each port, so a large one is repeated less often, unless a port waits for it.
                    let pause =
                        if closed.is_empty() { pause.mul_f64((wanted.len() as f64 / 1000.0).max(1.0)) } else { pause };
                    let again = (!wanted.is_empty()).then_some(pause);
                    self.note(wanted, closed);
                    again
                }
                Ok(_) => Some(Duration::ZERO),
                Err(error) => {
                    tracing::debug!(error = chain(&error), "cannot listen at the published ports");
                    Some(ASK_AGAIN)
                }
            };
            let pause = async {
                match again {
                    Some(pause) => sleep(pause).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = self.wanted.changed() => if changed.is_err() { std::future::pending::<()>().await },
                changed = ended.changed() => if changed.is_err() { std::future::pending::<()>().await },
                () = pause => {}
            }
        }
    }

    fn note(&self, wanted: Wanted, closed: BTreeMap<Listener, PortError>) {
        let open = BTreeSet::from_iter(wanted.into_keys().filter(|listener| !closed.contains_key(listener))).into();
        self.status.send_if_modified(|before| {
            for (listener, why) in closed.iter().filter(|(listener, _)| !before.closed.contains_key(listener)) {
                match why {
                    PortError::Taken(..) => {
                        tracing::warn!(%listener, "a published port does not work on this host: {why}")
                    }
                    PortError::Elsewhere(_) => {
                        tracing::info!(%listener, "this host lacks the address of a published port")
                    }
                }
            }
            let status = PortStatus { unasked: false, open, closed };
            let news = *before != status;
            *before = status;
            news
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_plan::nft::Protocol;

    #[test]
    fn no_rule_leads_to_a_port_before_it_has_a_listener_except_those_of_an_earlier_daemon() {
        let [open, closed, new] = [80, 81, 82]
            .map(|port| Listener { transport: Protocol::Tcp, at: SocketAddr::new([0, 0, 0, 0].into(), port) });
        let status = PortStatus {
            unasked: false,
            open: BTreeSet::from([open]).into(),
            closed: [(closed, PortError::Elsewhere(closed.at.ip()))].into(),
        };
        assert_eq!([open, closed, new].map(|l| status.is_shut(&l)), [false, true, true]);
        assert_eq!([open, closed, new].map(|l| status.is_pending(&l)), [false, false, true]);
        let unasked = PortStatus { unasked: true, ..PortStatus::default() };
        // Existing rules stay, and a container that has not started yet waits.
        assert!(!unasked.is_shut(&new) && unasked.is_pending(&new));
    }
}
