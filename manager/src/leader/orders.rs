//! Orders and renews certificates at the cluster's ACME CA.

use futures::future::join_all;
use shoal_common::{Timestamp, route::HostName};
use shoal_control::certificates::{Duty, due};
use shoal_rt::{Paced, clock};
use shoal_state::{AcmeAccount, Certificate, CertificateSource, RouteChange, State};
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{PAUSE, certificates::next, propose};
use crate::{
    Manager,
    routes::{
        acme::{Ca, Failure},
        addresses, proxies,
    },
};

/// How many names are ordered at a time.
const BATCH: usize = 4;
/// How often a name that waits after a failure is looked up in DNS.
const LOOKUP_EVERY: Duration = Duration::from_secs(60);
/// How often the CA is asked for the time of a certificate's renewal.
const RESCHEDULE_EVERY: Duration = Duration::from_secs(6 * 3600);
/// No suggestion of the CA renews a certificate that is younger than this.
const MIN_AGE: Duration = Duration::from_secs(2 * 3600);

pub(super) async fn run(manager: Manager) {
    let (mut states, mut looked_up) = (Paced::new(manager.consensus.state(), 5 * PAUSE), BTreeMap::new());
    while let Some(state) = next(&mut states).await {
        looked_up.retain(|_, at: &mut Instant| at.elapsed() < LOOKUP_EVERY);
        if batch(&state, &looked_up).is_empty() {
            continue;
        }
        // A new leader may not have applied its predecessor's last certificate yet.
        let Ok(state) = manager.consensus.read().await else { continue };
        let (account, mut orders) = (Mutex::new(state.proxy.present_account().cloned()), Vec::new());
        for (host, source, if_moved) in batch(&state, &looked_up) {
            looked_up.insert(host.clone(), Instant::now());
            orders.push(Order { manager: &manager, state: &state, account: &account, host, source }.attempt(if_moved));
        }
        join_all(orders).await;
    }
}

/// The next names to order, each with whether that depends on a change in DNS. Those come last.
fn batch(state: &State, looked_up: &BTreeMap<HostName, Instant>) -> Vec<(HostName, CertificateSource, bool)> {
    if state.proxy.settings.directory().is_none() {
        return Vec::new();
    }
    let mut all = Vec::from_iter(due(state, clock::now()).into_iter().filter_map(|(host, duty)| match duty {
        Duty::Get(source @ CertificateSource::Acme(_)) => Some((host, source, false)),
        Duty::GetIfMoved(source) if !looked_up.contains_key(&host) => Some((host, source, true)),
        Duty::Get(_) | Duty::GetIfMoved(_) | Duty::Forget => None,
    }));
    all.sort_by_key(|(_, _, if_moved)| *if_moved);
    all.truncate(BATCH);
    all
}

struct Order<'a> {
    manager: &'a Manager,
    state: &'a State,
    /// The orders of a batch share it, so that only one of them registers.
    account: &'a Mutex<Option<AcmeAccount>>,
    host: HostName,
    source: CertificateSource,
}

impl Order<'_> {
    async fn attempt(self, if_moved: bool) {
        let (host, source, addresses) = (self.host.clone(), self.source.clone(), addresses(&self.host).await);
        let last = self.state.domains.get(&host).and_then(|domain| domain.attempts_at(&source));
        if if_moved && (addresses.is_empty() || last.is_some_and(|last| last.addresses == addresses)) {
            return;
        }
        // A failure with the former settings must not delay an attempt with the new ones.
        if self.manager.consensus.state().borrow().proxy.settings != self.state.proxy.settings {
            return;
        }
        if !propose(self.manager, RouteChange::Attempt { host: host.clone(), source, addresses }.into()).await {
            return;
        }
        let (ordered, retry_after) = match Ca::of(&self.state.proxy.settings) {
            Ok(ca) => (self.certificate(&ca).await, ca.retry_after()),
            Err(failure) => (Err(failure), None),
        };
        let change = match ordered {
            Ok(certificate) => RouteChange::Store { host, certificate },
            Err(Failure { why, .. }) => {
                tracing::warn!(%host, why, "cannot get a certificate");
                RouteChange::Fail { host, error: why, retry_after }
            }
        };
        propose(self.manager, change.into()).await;
    }

    async fn certificate(&self, ca: &Ca) -> Result<Certificate, Failure> {
        let account = self.account(ca, None).await?;
        let certificate = match self.order(ca, &account).await {
            Err(failure) if failure.lacks_account => self.order(ca, &self.account(ca, Some(&account)).await?).await?,
            ordered => ordered?,
        };
        // It would be ordered again at once, without a pause.
        if clock::now() >= certificate.renewal() {
            return Err("the CA's certificate is already due for renewal: compare the clocks".to_owned().into());
        }
        Ok(certificate)
    }

    async fn order(&self, ca: &Ca, account: &AcmeAccount) -> Result<Certificate, Failure> {
        proxies::answer_challenges(self.state, &self.host, &account.thumbprint).await;
        let present = self.state.domains.get(&self.host).and_then(|domain| domain.certificate());
        ca.order(account, &self.host, present.filter(|present| present.source == self.source)).await
    }

    /// The cluster's account. A new one is made if there is none, if it has another address, or if it is the `unknown` one.
    async fn account(&self, ca: &Ca, unknown: Option<&AcmeAccount>) -> Result<AcmeAccount, Failure> {
        let (mut shared, email) = (self.account.lock().await, &self.state.proxy.settings.acme_email);
        if let Some(account) = shared.as_ref().filter(|it| it.email == *email && Some(*it) != unknown) {
            return Ok(account.clone());
        }
        let account = ca.register(email.as_deref()).await?;
        if !propose(self.manager, RouteChange::Register { account: account.clone() }.into()).await {
            return Err("the account at the CA could not be recorded".to_owned().into());
        }
        Ok(shared.insert(account).clone())
    }
}

/// Keeps the time of each renewal inside the window that the CA suggests. The CA moves it before it revokes a certificate.
pub(super) async fn reschedule(manager: Manager) {
    let mut asked: BTreeMap<(HostName, Timestamp), Instant> = BTreeMap::new();
    loop {
        sleep(LOOKUP_EVERY).await;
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
