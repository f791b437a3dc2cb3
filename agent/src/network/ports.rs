//! The daemon's side of the published ports: asks the resolver to listen at them, and tracks which ones are
//! unavailable. It never asks for a port that the host has [yielded](crate::yielded).
//!
//! The requests to the resolver run beside the reconciler. So a resolver that does not answer delays published ports,
//! and nothing else.

use parking_lot::Mutex;
use shoal_common::{ServiceId, WorkloadId, assignment::Assignment, chain};
use shoal_plan::{Listener, Listeners, Publisher, Shared};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

use crate::{
    resolver::{Client, PortError},
    yielded::{self, Claim, Holder, Yielded, Yields},
};

/// How often the request for the ports is repeated. A client or the proxy may have given one of them up.
const TRY_AGAIN: Duration = Duration::from_secs(10);
/// The retry interval while the host lacks a port's address. A floating address arrives within 2 s.
const EXPECT_AGAIN: Duration = Duration::from_secs(1);
/// The pause after a failed request.
const ASK_AGAIN: Duration = Duration::from_millis(500);

type Open = Shared<BTreeSet<Listener>>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Wanted {
    listeners: Shared<Listeners>,
    holders: BTreeMap<WorkloadId, Holder>,
}

impl Wanted {
    fn claim(&self, listener: &Listener) -> Option<Claim> {
        let holder = match self.listeners.get(listener)?.publisher {
            Publisher::Container(id) => *self.holders.get(&id)?,
            Publisher::Service(id) => Holder::Service(id),
        };
        Some((holder, *listener))
    }

    /// The program to which the port is yielded.
    fn owner<'y>(&self, listener: &Listener, yields: &'y Yields) -> Option<&'y String> {
        yields.get(&self.claim(listener)?)
    }
}

/// The answer to the last request for ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PortStatus {
    /// Whether this daemon has no answer yet. The resolver still listens at the ports that an earlier daemon asked for.
    pub(crate) unasked: bool,
    /// The ports at which the resolver listens, or fails to for a harmless reason, such as a host without IPv6.
    open: Open,
    /// Ports that cannot be published for now, and why. Yielded ports are not among them.
    closed: BTreeMap<Listener, PortError>,
    /// Counts the answers that have yielded a port, so that each of them is a change.
    yields: u64,
}

/// The reconciler's view of the published ports.
#[derive(Debug)]
pub(crate) struct Ports {
    resolver: Client,
    yielded: Yielded,
    wanted: Wanted,
    /// The same for the [`Requester`]. `None` until the reconciler has an assignment.
    requested: watch::Sender<Option<Wanted>>,
    /// The last result of [`Self::not_open`], after the open ports from which it was computed.
    not_open: Mutex<Option<(Open, Vec<Listener>)>>,
    status: watch::Sender<PortStatus>,
}

impl PortStatus {
    /// Why a port that is not open cannot be published. `None` if the resolver has not answered for it yet.
    fn refusal(&self, listener: &Listener, yielded_to: Option<&String>) -> Option<PortError> {
        let taken = yielded_to.map(|owner| PortError::Taken(*listener, owner.clone()));
        taken.or_else(|| self.closed.get(listener).cloned())
    }

    /// Whether the firewall must not forward a port that is not open. Before the first answer, the rules of an earlier daemon
    /// stay, because removing them would cut connections.
    fn is_shut(&self, refusal: Option<&PortError>) -> bool {
        refusal.is_some() || !self.unasked
    }
}

/// Sends the requests to the resolver.
#[derive(Debug)]
pub(crate) struct Requester {
    resolver: Client,
    yielded: Yielded,
    wanted: watch::Receiver<Option<Wanted>>,
    status: watch::Sender<PortStatus>,
}

impl Ports {
    pub(crate) fn new(resolver: Client, yielded: Yielded) -> Self {
        let status = watch::Sender::new(PortStatus { unasked: true, ..PortStatus::default() });
        let (wanted, requested, not_open) = Default::default();
        Self { resolver, yielded, wanted, requested, not_open, status }
    }

    /// Returns the loop that sends the requests. The caller must run it.
    pub(crate) fn requester(&self) -> Requester {
        let (resolver, yielded) = (self.resolver.clone(), self.yielded.clone());
        Requester { resolver, yielded, wanted: self.requested.subscribe(), status: self.status.clone() }
    }

    /// Notifies of each answer that differs from the one before.
    pub(crate) fn changes(&self) -> watch::Receiver<PortStatus> {
        self.status.subscribe()
    }

    /// `listeners` is `None` if they have not changed.
    pub(crate) fn want(&mut self, assignment: &Assignment, listeners: Option<Shared<Listeners>>) {
        self.yielded.change(|yields| yielded::forget_unpublished(yields, assignment));
        let wanted = Wanted {
            listeners: listeners.unwrap_or_else(|| self.wanted.listeners.clone()),
            holders: yielded::holders(assignment).map(|(id, holder, _)| (id, holder)).collect(),
        };
        if wanted != self.wanted || self.requested.borrow().is_none() {
            self.not_open = Mutex::default();
            self.requested.send_replace(Some(wanted.clone()));
        }
        self.wanted = wanted;
    }

    /// Repeats the request now.
    pub(crate) fn ask_again(&self) {
        self.requested.send_modify(|_| ());
    }

    pub(crate) fn is_wanted(&self, listener: &Listener) -> bool {
        self.wanted.listeners.contains_key(listener)
    }

    pub(crate) fn is_open(&self, listener: &Listener) -> bool {
        self.status.borrow().open.contains(listener)
    }

    pub(crate) fn listeners(&self) -> &Listeners {
        &self.wanted.listeners
    }

    fn publisher(&self, listener: &Listener) -> Option<Publisher> {
        self.wanted.listeners.get(listener).map(|behind| behind.publisher)
    }

    /// The wanted ports at which the resolver does not listen, each with its [refusal](PortStatus::refusal). Each pass asks,
    /// so the ports are kept.
    fn not_open(&self) -> Vec<(Listener, Option<PortError>)> {
        let (status, yields, mut known) = (self.status.borrow(), self.yielded.now(), self.not_open.lock());
        known.take_if(|(open, _)| *open != status.open);
        let (open, rest) = known.get_or_insert_with(|| {
            let rest = self.wanted.listeners.keys().filter(|it| !status.open.contains(it));
            (status.open.clone(), rest.copied().collect())
        });
        open.clone_from(&status.open);
        rest.iter().map(|it| (*it, status.refusal(it, self.wanted.owner(it, &yields)))).collect()
    }

    fn refused(&self) -> impl Iterator<Item = (Listener, PortError)> {
        self.not_open().into_iter().filter_map(|(listener, why)| Some((listener, why?)))
    }

    /// Published ports that the firewall must not forward.
    pub(crate) fn shut(&self) -> BTreeSet<Listener> {
        let not_open = self.not_open().into_iter();
        not_open.filter(|(_, why)| self.status.borrow().is_shut(why.as_ref())).map(|(listener, _)| listener).collect()
    }

    /// Containers that cannot have one of their ports, and why.
    pub(crate) fn closed(&self) -> BTreeMap<WorkloadId, String> {
        let closed = self.refused().filter_map(|(listener, why)| match self.publisher(&listener)? {
            Publisher::Container(id) => Some((id, why.to_string())),
            Publisher::Service(_) => None,
        });
        closed.collect()
    }

    /// A message for each port that cannot be published. A service's port that is bound to one address is left out on hosts that
    /// neither have nor advertise that address.
    pub(crate) fn taken(&self, advertised: IpAddr) -> Vec<(Publisher, u16, String)> {
        let mut once = BTreeSet::new();
        let is_of_service = |listener: &Listener| matches!(self.publisher(listener), Some(Publisher::Service(_)));
        let is_translated = |why: &PortError| *why == PortError::Elsewhere(advertised);
        let faults = self
            .refused()
            .filter(|(listener, why)| is_translated(why) || !(why.is_elsewhere() && is_of_service(listener)));
        let closed = faults.filter(|(listener, _)| once.insert((listener.transport, listener.at.port())));
        let sentence = |listener: &Listener, why: &PortError| {
            let hint =
                if is_translated(why) { "; a router translates it, so bind the port to the private one" } else { "" };
            format!("port {} is not published here: {why}{hint}", listener.at.port())
        };
        closed
            .filter_map(|(listener, why)| {
                Some((self.publisher(&listener)?, listener.at.port(), sentence(&listener, &why)))
            })
            .collect()
    }

    /// Containers and services with a port that the resolver has not answered for yet.
    pub(crate) fn pending(&self) -> Pending {
        let mut pending = Pending::default();
        let unanswered = self.not_open().into_iter().filter(|(_, why)| why.is_none());
        for publisher in unanswered.filter_map(|(listener, _)| self.publisher(&listener)) {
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
    /// Repeats the request whenever the ports, the yielded ones or the resolver change. Never returns.
    pub(crate) async fn run(mut self) {
        let (mut ended, mut yields) = (self.resolver.ended(), self.yielded.changes());
        loop {
            // Wait for the first assignment. A request for no ports would close those that an earlier daemon asked for.
            let Ok(wanted) = self.wanted.wait_for(Option::is_some).await.map(|wanted| wanted.clone()) else {
                return std::future::pending().await;
            };
            let (wanted, number) = (wanted.unwrap_or_default(), *ended.borrow_and_update());
            let asked = {
                let yields = yields.borrow_and_update();
                let free = wanted.listeners.iter().filter(|(listener, _)| wanted.owner(listener, &yields).is_none());
                BTreeMap::from_iter(free.map(|(listener, behind)| (*listener, behind.to.clone())))
            };
            let again = match self.resolver.listen_at(asked.clone()).await {
                // The answer counts only if the resolver process has not ended meanwhile.
                Ok(closed) if *ended.borrow() == number => {
                    let pause = if closed.values().any(PortError::is_elsewhere) { EXPECT_AGAIN } else { TRY_AGAIN };
                    // A request costs time for each port, so a large one is repeated less often, unless a port waits for it.
                    let pause =
                        if closed.is_empty() { pause.mul_f64((asked.len() as f64 / 1000.0).max(1.0)) } else { pause };
                    let again = (!asked.is_empty()).then_some(pause);
                    self.note(&wanted, asked.into_keys().collect(), closed);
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
                Ok(()) = yields.changed() => {}
                () = pause => {}
            }
        }
    }

    fn note(&self, wanted: &Wanted, mut open: BTreeSet<Listener>, mut closed: BTreeMap<Listener, PortError>) {
        open.retain(|listener| !closed.contains_key(listener));
        let mut taken = Yields::new();
        for (listener, why) in &closed {
            match why {
                PortError::Taken(_, owner) => {
                    tracing::warn!(%listener, "this host leaves a published port to another program: {why}");
                    taken.extend(wanted.claim(listener).map(|claim| (claim, owner.clone())));
                }
                _ if self.status.borrow().closed.contains_key(listener) => {}
                PortError::Own(..) => tracing::warn!(%listener, "a published port does not work on this host: {why}"),
                PortError::Elsewhere(_) => tracing::info!(%listener, "this host lacks the address of a published port"),
            }
        }
        closed.retain(|_, why| !matches!(why, PortError::Taken(..)));
        let has_yielded = !taken.is_empty();
        self.yielded.change(|yields| yields.append(&mut taken));
        self.status.send_if_modified(|before| {
            let yields = before.yields + u64::from(has_yielded);
            let status = PortStatus { unasked: false, open: open.into(), closed, yields };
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
        let [closed, new] = [81, 82].map(|port| Listener { transport: Protocol::Tcp, at: ([0, 0, 0, 0], port).into() });
        let status =
            PortStatus { closed: [(closed, PortError::Elsewhere(closed.at.ip()))].into(), ..Default::default() };
        let refusals = [closed, new].map(|it| status.refusal(&it, None));
        assert_eq!(
            refusals.each_ref().map(|it| (it.is_some(), status.is_shut(it.as_ref()))),
            [(true, true), (false, true)]
        );
        // Existing rules stay, and a container that has not started yet waits. A yielded port gets no rule after a boot.
        let unasked = PortStatus { unasked: true, ..PortStatus::default() };
        assert!(!unasked.is_shut(None));
        assert!(unasked.is_shut(unasked.refusal(&new, Some(&"sshd".to_owned())).as_ref()));
    }
}
