//! Talks to an ACME CA (RFC 8555): makes the cluster's account, orders a certificate for one name, and asks when to renew
//! it (RFC 9773).

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, ExternalAccountKey, Identifier,
    NewAccount, NewOrder, Order, OrderStatus, RetryPolicy,
};
use shoal_common::{Timestamp, file::Content, proxy::ProxySettings, route::HostName, text::cut};
use shoal_state::{AcmeAccount, Certificate, CertificateSource};
use std::{ops::RangeInclusive, time::Duration};
use time::OffsetDateTime;

use super::{pem, transport::Transport};

/// How a CA is polled while it validates or signs.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(90));
/// How much of a CA's message is kept.
const DETAIL_MAX_BYTES: usize = 500;

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) why: String,
    pub(crate) cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The CA does not know the account any more, as after a reset of a private CA.
    NoAccount,
    /// The account may not do this, for example because it is deactivated.
    Unauthorized,
    /// The CA does not take the contact address.
    Contact,
    /// The CA has not found the answer to its challenge under the name.
    Challenge,
    /// Any other refusal of the request itself.
    Refused,
    /// The CA is not reached, is overloaded, or gives no valid answer.
    Other,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { why, cause: Cause::Other }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let problem = match error {
            Error::Api(problem) => problem,
            Error::Json(_) => return "the answer is not that of an ACME CA: check --acme-directory".to_owned().into(),
            other => return other.to_string().into(),
        };
        let kind = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or("error");
        let cause = match kind {
            "accountDoesNotExist" => Cause::NoAccount,
            "unauthorized" => Cause::Unauthorized,
            "invalidContact" | "invalidEmail" | "unsupportedContact" => Cause::Contact,
            "rateLimited" | "serverInternal" | "badNonce" | "caa" => Cause::Other,
            _ => Cause::Refused,
        };
        let said = format!("{} ({kind})", cut(problem.detail.unwrap_or("no reason".to_owned()), DETAIL_MAX_BYTES));
        let remedy = match kind {
            "externalAccountRequired" => "; set --acme-eab-kid and --acme-eab-key-file",
            _ => "",
        };
        Self { why: format!("the CA says: {}{remedy}", said.replace(char::is_control, " ")), cause }
    }
}

/// The cluster's account at a CA.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) account: AcmeAccount,
    /// Why the account lacks the contact address. Certificates need none.
    pub(crate) refused_contact: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Ca<'s> {
    transport: Transport,
    directory: String,
    settings: &'s ProxySettings,
}

impl<'s> Ca<'s> {
    pub(crate) fn of(settings: &'s ProxySettings) -> Result<Self, Failure> {
        let directory = settings.directory().ok_or("the cluster has no CA".to_owned())?.to_owned();
        Ok(Self { transport: Transport::new(settings.acme_ca.as_deref())?, directory, settings })
    }

    pub(crate) fn retry_after(&self) -> Option<Timestamp> {
        self.transport.retry_after()
    }

    /// Gives the `known` account the contact address of the settings, or creates an account. The known one is preferred,
    /// because the CA exempts only its own renewals from limits, and a binding may be good for only one account.
    pub(crate) async fn register(&self, known: Option<&AcmeAccount>) -> Result<Registration, Failure> {
        let email = &self.settings.acme_email;
        let contact = email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        if let Some(known) = known.filter(|known| known.has_binding_of(self.settings)) {
            match self.sign_in(known).await?.update_contacts(contact.as_slice()).await.map_err(Failure::from) {
                Ok(()) => {
                    let account = AcmeAccount { email: email.clone(), ..known.clone() };
                    return Ok(Registration { account, refused_contact: None });
                }
                Err(Failure { cause: Cause::NoAccount | Cause::Unauthorized, .. }) => {}
                Err(Failure { cause: Cause::Contact | Cause::Refused, why }) if known.email != *email => {
                    return Ok(Registration { account: known.clone(), refused_contact: Some(why) });
                }
                Err(failure) => return Err(failure),
            }
        }
        match self.create_account(contact.as_slice()).await {
            Err(Failure { cause: Cause::Contact, why }) if contact.is_some() => {
                Ok(Registration { account: self.create_account(&[]).await?, refused_contact: Some(why) })
            }
            created => Ok(Registration { account: created?, refused_contact: None }),
        }
    }

    async fn create_account(&self, contact: &[&str]) -> Result<AcmeAccount, Failure> {
        let new = NewAccount { contact, terms_of_service_agreed: true, only_return_existing: false };
        let binding = self.settings.acme_binding.as_ref();
        let key = binding.map(|binding| ExternalAccountKey::new(binding.id.clone(), &binding.key.0));
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, credentials) = builder.create(&new, self.directory.clone(), key.as_ref()).await?;
        Ok(AcmeAccount {
            directory: self.directory.clone(),
            url: account.id().to_owned(),
            email: self.settings.acme_email.clone().filter(|_| !contact.is_empty()),
            key: Content(credentials.private_key().secret_pkcs8_der().to_vec()),
            thumbprint: account.key_thumbprint().to_owned(),
            binding: binding.map(|binding| binding.id.clone()),
        })
    }

    async fn sign_in(&self, account: &AcmeAccount) -> Result<Account, Error> {
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        builder.from_parts(account.url.clone(), account.key.0.as_slice().into(), self.directory.clone()).await
    }

    /// Every proxy must already answer the account's challenges for the name.
    pub(crate) async fn order(
        &self,
        account: &AcmeAccount,
        host: &HostName,
        replaced: Option<&Certificate>,
    ) -> Result<Certificate, Failure> {
        let (account, names) = (self.sign_in(account).await?, [Identifier::Dns(host.to_string())]);
        let mut order = None;
        if let Some(replaced) = replaced.and_then(identifier) {
            // A CA may not know `replaces`, or may count a lost order as the replacement.
            order = account.new_order(&NewOrder::new(&names).replaces(replaced)).await.ok();
        }
        let mut order = match order {
            Some(order) => order,
            None => account.new_order(&NewOrder::new(&names)).await?,
        };
        prove(&mut order).await?;
        let key = order.finalize().await?;
        let text = format!("{key}\n{}", order.poll_certificate(&POLLING).await?);
        let read = pem::read(host, CertificateSource::Acme(self.directory.clone()), text.as_bytes());
        Ok(read.map_err(|why| format!("the CA's answer cannot be used: {why}"))?)
    }

    /// When the CA wants a certificate renewed. `None` if it does not say.
    pub(crate) async fn window(&self, account: &AcmeAccount, of: &Certificate) -> Option<RangeInclusive<Timestamp>> {
        let (info, _) = self.sign_in(account).await.ok()?.renewal_info(&identifier(of)?).await.ok()?;
        let at = |time: OffsetDateTime| Some(Timestamp(u64::try_from(time.unix_timestamp()).ok()? * 1000));
        Some(at(info.suggested_window.start)?..=at(info.suggested_window.end)?).filter(|window| !window.is_empty())
    }
}

fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let chain = pem::chain(certificate.chain.as_bytes()).ok()?;
    CertificateIdentifier::try_from(chain.first()?).ok().map(CertificateIdentifier::into_owned)
}

/// Has the CA fetch its challenge from the name, and waits for the result.
async fn prove(order: &mut Order) -> Result<(), Failure> {
    if let Some(mut pending) =
        order.authorizations().next().await.transpose()?.filter(|it| it.status == AuthorizationStatus::Pending)
    {
        let challenge = pending.challenge(ChallengeType::Http01);
        challenge.ok_or("the CA offers no HTTP challenge".to_owned())?.set_ready().await?;
    }
    let status = order.poll_ready(&POLLING).await;
    if matches!(status, Ok(OrderStatus::Ready)) {
        return Ok(());
    }
    // The challenge has the precise reason.
    let mut problem = None;
    if let Some(Ok(mut authorization)) = order.authorizations().next().await {
        problem =
            authorization.refresh().await.ok().and_then(|it| it.challenges.iter().find_map(|it| it.error.clone()));
    }
    Err(match problem.map(|problem| Failure::from(Error::Api(problem))) {
        Some(Failure { why, cause: Cause::Refused | Cause::Unauthorized }) => Failure { why, cause: Cause::Challenge },
        Some(failure) => failure,
        None => status.err().map_or("the CA has refused the order".to_owned().into(), Failure::from),
    })
}
