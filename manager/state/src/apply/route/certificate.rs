//! The settings of proxies, the accounts at ACME CAs, and the certificates of routed names.

use shoal_common::{Timestamp, file::FileName, proxy::ProxySettings, route::HostName, text::cut};
use std::sync::Arc;

use crate::{
    apply::{Entry, not_found},
    command::{AcmeAccount, CertificateSource, RouteChange},
    migration,
    reply::{Outcome, Reply},
    state::{Attempts, Domain, Proxy, State},
};

impl State {
    pub(crate) fn change_routes(&mut self, entry: Entry, change: &RouteChange) -> Outcome {
        match change {
            RouteChange::Configure { settings, account } => {
                settings.check()?;
                self.end_pauses(entry, settings);
                self.proxy.settings = Arc::new(settings.clone());
                account.iter().for_each(|account| self.keep_account(account));
            }
            RouteChange::Register { account } => self.keep_account(account),
            RouteChange::Renew { host, source } => {
                if !self.domains.contains_key(host) {
                    return Err(not_found("route", host));
                }
                self.change_domain(host, |domain| {
                    domain.renew_from = Some(source.clone());
                    // The count stays, so that the pauses after this attempt are as long as before.
                    if let Some(attempts) = domain.attempts.as_mut().filter(|it| !it.is_deferred(entry.at)) {
                        (attempts.last, attempts.error) = (Timestamp::default(), String::new());
                    }
                });
            }
            RouteChange::Attempt { host, source, addresses, is_hastened } => self.change_domain(host, |domain| {
                let before = domain.attempts_at(source);
                domain.attempts = Some(Attempts {
                    source: source.clone(),
                    count: before.map_or(0, |before| before.count).saturating_add(1),
                    hastened: before.map_or(0, |before| before.hastened).saturating_add((*is_hastened).into()),
                    last: entry.at,
                    addresses: addresses.clone(),
                    error: before.map(|before| before.error.clone()).unwrap_or_default(),
                    retry_after: None,
                });
            }),
            RouteChange::Fail { host, error, retry_after } => self.change_domain(host, |domain| {
                if let Some(attempts) = &mut domain.attempts {
                    attempts.error = cut(error.clone(), Attempts::ERROR_MAX_BYTES);
                    (attempts.last, attempts.retry_after) = (entry.at, *retry_after);
                }
            }),
            RouteChange::Store { host, certificate } => {
                self.proxy.certificates = entry.index;
                self.change_domain(host, |domain| {
                    let source = &certificate.source;
                    domain.attempts.take_if(|attempts| attempts.source == *source);
                    domain.renew_from.take_if(|asked| asked == source || *source != CertificateSource::SelfSigned);
                    domain.certificate = Some((Arc::new(certificate.clone()), entry.index));
                });
            }
            RouteChange::Reschedule { host, not_after, renewal } => self.change_domain(host, |domain| {
                if let Some((certificate, _)) = domain.certificate.as_mut().filter(|(it, _)| it.not_after == *not_after)
                {
                    Arc::make_mut(certificate).suggested_renewal = Some(*renewal);
                }
            }),
            RouteChange::Forget { host } => {
                if self.domains.get(host).is_some_and(|domain| domain.unused_since.is_some()) {
                    self.domains.remove(host);
                }
            }
        }
        Ok(Reply::Done)
    }

    /// Other settings of ACME may remove the cause of a failure, so the next attempt comes at once. A pause that the CA has
    /// demanded goes on.
    fn end_pauses(&mut self, entry: Entry, new: &ProxySettings) {
        let (old, is_guarded) = (self.proxy.settings.clone(), self.level >= migration::GUARDS_CERTIFICATES);
        if *old == *new || (is_guarded && old.has_acme_of(new)) {
            return;
        }
        for host in self.domains.keys().cloned().collect::<Vec<_>>() {
            self.change_domain(&host, |domain| {
                domain.attempts.take_if(|attempts| !is_guarded || !attempts.is_deferred(entry.at));
                let is_of_old_ca = |asked: &mut _| matches!(asked, CertificateSource::Acme(_));
                domain.renew_from.take_if(|asked| old.directory() != new.directory() && is_of_old_ca(asked));
            });
        }
    }

    fn keep_account(&mut self, account: &AcmeAccount) {
        let last = self.proxy.account.replace(Arc::new(account.clone()));
        if self.level >= migration::GUARDS_CERTIFICATES {
            let all = last.into_iter().chain(std::mem::take(&mut self.proxy.former_accounts));
            let others = all.filter(|it| it.directory != account.directory);
            self.proxy.former_accounts = others.take(Proxy::MAX_FORMER_ACCOUNTS).collect();
        }
    }

    /// The versions of a new secret begin at 1, so a name would take it for the removed secret that it has read before.
    pub(crate) fn read_secret_again(&mut self, secret: &FileName) {
        if self.level < migration::GUARDS_CERTIFICATES {
            return;
        }
        let is_it = |source: &CertificateSource| matches!(source, CertificateSource::Secret(name, _) if name == secret);
        for (host, domain) in &self.domains.clone() {
            if let Some(certificate) = domain.certificate().filter(|it| is_it(&it.source)) {
                self.change_domain(host, |domain| domain.renew_from = Some(certificate.source.clone()));
            }
            if domain.attempts.as_ref().is_some_and(|it| is_it(&it.source)) {
                self.change_domain(host, |domain| domain.attempts = None);
            }
        }
    }

    pub(super) fn change_domain(&mut self, host: &HostName, change: impl FnOnce(&mut Domain)) {
        if let Some(domain) = self.domains.get_mut(host) {
            change(Arc::make_mut(domain));
        }
    }
}
