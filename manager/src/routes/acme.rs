//! Talks to an ACME CA (RFC 8555): makes the cluster's account, orders a certificate for one name, and asks when to renew
//! it (RFC 9773).

use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewAccount, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use shoal_common::{Timestamp, file::Content, proxy::ProxySettings, route::HostName};
use shoal_state::{AcmeAccount, Certificate, CertificateSource};
use std::{ops::RangeInclusive, time::Duration};
use time::OffsetDateTime;

use super::{pem, transport::Transport};

/// How a CA is polled while it validates or signs.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(90));

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// The CA does not know the account any more, as after a reset of a private CA.
    pub(crate) lacks_account: bool,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self { why, lacks_account: false }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let Error::Api(problem) = error else { return error.to_string().into() };
        let kind = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or("error");
        let why = format!("the CA says: {} ({kind})", problem.detail.as_deref().unwrap_or("no reason"));
        Self { why, lacks_account: kind == "accountDoesNotExist" }
    }
}

#[derive(Debug)]
pub(crate) struct Ca {
    transport: Transport,
    directory: String,
}

impl Ca {
    pub(crate) fn of(settings: &ProxySettings) -> Result<Self, Failure> {
        let directory = settings.directory().ok_or("the cluster has no CA".to_owned())?.to_owned();
        Ok(Self { transport: Transport::new(settings.acme_ca.as_deref())?, directory })
    }

    pub(crate) fn retry_after(&self) -> Option<Timestamp> {
        self.transport.retry_after()
    }

    pub(crate) async fn register(&self, email: Option<&str>) -> Result<AcmeAccount, Failure> {
        let contact = email.map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        let new =
            NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };
        let builder = Account::builder_with_http(Box::new(self.transport.clone()));
        let (account, credentials) = builder.create(&new, self.directory.clone(), None).await?;
        Ok(AcmeAccount {
            directory: self.directory.clone(),
            url: account.id().to_owned(),
            email: email.map(str::to_owned),
            key: Content(credentials.private_key().secret_pkcs8_der().to_vec()),
            thumbprint: account.key_thumbprint().to_owned(),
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
    Err(problem
        .map(Error::Api)
        .or(status.err())
        .map_or("the CA has refused the order".to_owned().into(), Failure::from))
}
