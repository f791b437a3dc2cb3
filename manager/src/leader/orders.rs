//! Orders and renews certificates at the cluster's ACME CA.

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_common::{Timestamp, route::HostName};
use shoal_control::certificates::{Duty, due};
use shoal_rt::{Paced, clock};
use shoal_state::{AcmeAccount, Certificate, CertificateSource, RouteChange, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep},
};

use super::{
    PAUSE,
    certificates::{next, replacement},
    propose,
};
use crate::{
    Manager,
    routes::{
        acme::{Ca, Cause, Failure},
        addresses, probe, proxies,
    },
};

/// How many names are ordered at a time.
const MAX_ORDERS: usize = 4;
/// How many names are probed or ordered at a time.
const MAX_BUSY: usize = 32;
/// The pause between two probes of a name that waits after a failure.
const PROBE_EVERY: Duration = Duration::from_secs(15);
/// How often the CA is asked for the time of a certificate's renewal.
const RESCHEDULE_EVERY: Duration = Duration::from_secs(6 * 3600);
const RESCHEDULE_CHECK: Duration = Duration::from_secs(60);
/// No suggestion of the CA renews a certificate that is younger than this.
const MIN_AGE: Duration = Duration::from_secs(2 * 3600);

/// Each name proceeds by itself, so that one whose probe or order hangs delays no other.
pub(super) async fn run(manager: Manager) {
    let mut states = Paced::new(manager.consensus.state(), 5 * PAUSE);
    let orders = Orders { manager, turns: Semaphore::new(MAX_ORDERS), registering: Mutex::default() };
    let (mut running, mut busy, mut ended) = (FuturesUnordered::new(), BTreeSet::new(), BTreeMap::new());
    loop {
        let mut changed = pin!(next(&mut states));
        let state = loop {
            tokio::select! {
                state = &mut changed => break state,
                Some(host) = running.next() => {
                    busy.remove(&host);
                    ended.insert(host, Instant::now());
                }
            }
        };
        let Some(state) = state else { return };
        ended.retain(|host: &HostName, _| state.domains.contains_key(host));
        for (host, duty) in waiting(&state, &ended) {
            if busy.len() < MAX_BUSY && busy.insert(host.clone()) {
                running.push(orders.carry_out(state.clone(), host, duty));
            }
        }
    }
}

/// The names to order, and then those to probe. The name that has waited longest comes first.
fn waiting(state: &State, ended: &BTreeMap<HostName, Instant>) -> Vec<(HostName, Duty)> {
    if state.proxy.settings.directory().is_none() {
        return Vec::new();
    }
    let mut all = due(state, clock::now());
    all.retain(|(host, duty)| match duty {
        Duty::Get(source) => matches!(source, CertificateSource::Acme(_)),
        Duty::Hasten { .. } => ended.get(host).is_none_or(|at| at.elapsed() >= PROBE_EVERY),
        Duty::Forget => false,
    });
    all.sort_by_key(|(host, duty)| (matches!(duty, Duty::Hasten { .. }), ended.get(host).copied()));
    all
}

struct Orders {
    manager: Manager,
    turns: Semaphore,
    /// Held while the account is checked, so that only one order registers.
    registering: Mutex<()>,
}

impl Orders {
    /// Returns the name when it is done with it.
    async fn carry_out(&self, state: Arc<State>, host: HostName, duty: Duty) -> HostName {
        let addresses = addresses(&host).await;
        let (source, is_hastened) = match &duty {
            Duty::Get(source) => (source, false),
            Duty::Hasten { source, if_reached, if_moved } if !addresses.is_empty() => {
                let last = state.domains.get(&host).and_then(|domain| domain.attempts_at(source));
                let has_moved = *if_moved && last.is_some_and(|last| last.addresses != addresses);
                let is_reached = match state.proxy.present_account().filter(|_| *if_reached) {
                    Some(account) => probe::first_miss(&host, &addresses, &account.thumbprint).await.is_none(),
                    None => false,
                };
                if !is_reached && !has_moved {
                    return host;
                }
                (source, is_reached)
            }
            Duty::Hasten { .. } | Duty::Forget => return host,
        };
        let _turn = self.turns.acquire().await;
        // A new leader may not have applied its predecessor's last certificate yet, and the settings may have changed.
        if let Ok(state) = self.manager.consensus.read().await
            && due(&state, clock::now()).contains(&(host.clone(), duty.clone()))
        {
            Order { orders: self, state: &state, host: &host, source, addresses }.attempt(is_hastened).await;
        }
        host
    }

    /// The cluster's account. The CA is asked if there is none, if the settings differ, or if it is the `unknown` one.
    async fn account(&self, ca: &Ca<'_>, state: &State, unknown: Option<&AcmeAccount>) -> Result<AcmeAccount, Failure> {
        let _registering = self.registering.lock().await;
        let newest = self.manager.consensus.read().await.map_err(|error| error.to_string())?;
        let settings = &state.proxy.settings;
        let known = newest.proxy.account_for(settings).filter(|it| Some(*it) != unknown);
        if let Some(account) = known.filter(|it| it.email == settings.acme_email && it.has_binding_of(settings)) {
            return Ok(account.clone());
        }
        let account = ca.register(known).await?.account;
        let change = RouteChange::Register { account: account.clone() };
        if known != Some(&account) && !propose(&self.manager, change.into()).await {
            return Err("the account at the CA could not be recorded".to_owned().into());
        }
        Ok(account)
    }
}

struct Order<'a> {
    orders: &'a Orders,
    state: &'a State,
    host: &'a HostName,
    source: &'a CertificateSource,
    addresses: BTreeSet<IpAddr>,
}

impl Order<'_> {
    async fn attempt(self, is_hastened: bool) {
        let (manager, host) = (&self.orders.manager, self.host.clone());
        let (source, addresses) = (self.source.clone(), self.addresses.clone());
        if !propose(manager, RouteChange::Attempt { host: host.clone(), source, addresses, is_hastened }.into()).await {
            return;
        }
        let (ordered, retry_after) = match Ca::of(&self.state.proxy.settings) {
            Ok(ca) => (self.certificate(&ca).await, ca.retry_after()),
            Err(failure) => (Err(failure), None),
        };
        let newest = manager.consensus.state().borrow().clone();
        // An order takes a while, and the name may have another source by now.
        if newest.certificate_sources().get(&host).is_some_and(|wanted| wanted != self.source) {
            return;
        }
        let change = match ordered {
            Ok(certificate) => replacement(&newest, host, certificate),
            Err(Failure { why, .. }) => {
                tracing::warn!(%host, why, "cannot get a certificate");
                RouteChange::Fail { host, error: why, retry_after }
            }
        };
        propose(manager, change.into()).await;
    }

    async fn certificate(&self, ca: &Ca<'_>) -> Result<Certificate, Failure> {
        let account = self.orders.account(ca, self.state, None).await?;
        let certificate = match self.order(ca, &account).await {
            Err(Failure { cause: Cause::NoAccount, .. }) => {
                self.order(ca, &self.orders.account(ca, self.state, Some(&account)).await?).await?
            }
            ordered => ordered?,
        };
        // It would be ordered again at once, without a pause.
        if clock::now() >= certificate.renewal() {
            return Err("the CA's certificate is already due for renewal: compare the clocks".to_owned().into());
        }
        Ok(certificate)
    }

    async fn order(&self, ca: &Ca<'_>, account: &AcmeAccount) -> Result<Certificate, Failure> {
        proxies::answer_challenges(self.state, self.host, &account.thumbprint).await;
        let present = self.state.domains.get(self.host).and_then(|domain| domain.certificate());
        match ca.order(account, self.host, present.filter(|present| present.source == *self.source)).await {
            // Only this failure has to do with where the name leads.
            Err(Failure { why, cause: cause @ Cause::Challenge }) => {
                let miss = probe::first_miss(self.host, &self.addresses, &account.thumbprint).await;
                let miss = miss.as_ref().map(|miss| (miss.address, miss.why.as_str()));
                let seen = shoal_diagnosis::routes::way_of_challenge(self.state, self.host, &self.addresses, miss);
                Err(Failure { why: format!("{why}; {seen}"), cause })
            }
            ordered => ordered,
        }
    }
}

/// Keeps the time of each renewal inside the window that the CA suggests. The CA moves it before it revokes a certificate.
pub(super) async fn reschedule(manager: Manager) {
    let mut asked: BTreeMap<(HostName, Timestamp), Instant> = BTreeMap::new();
    loop {
        sleep(RESCHEDULE_CHECK).await;
        asked.retain(|_, at| at.elapsed() < RESCHEDULE_EVERY);
        let state = manager.consensus.state().borrow().clone();
        let Some(account) = state.proxy.present_account() else { continue };
        let source = CertificateSource::Acme(account.directory.clone());
        for (host, domain) in state.domains.iter() {
            let Some(it) = domain.certificate().filter(|it| it.source == source && domain.unused_since.is_none())
            else {
                continue;
            };
            if asked.contains_key(&(host.clone(), it.not_after)) {
                continue;
            }
            asked.insert((host.clone(), it.not_after), Instant::now());
            let Ok(ca) = Ca::of(&state.proxy.settings) else { break };
            let Some(window) = ca.window(account, it).await.filter(|window| !window.contains(&it.renewal())) else {
                continue;
            };
            let renewal = Timestamp(rand::random_range(window.start().0..=window.end().0)).max(it.not_before + MIN_AGE);
            propose(&manager, RouteChange::Reschedule { host: host.clone(), not_after: it.not_after, renewal }.into())
                .await;
        }
    }
}
