//! Renews this host's certificate, and updates the CAs that it trusts.

use anyhow::Context as _;
use shoal_common::{LogIndex, NodeId};
use shoal_manager::{ca, membership::bootstrap};
use shoal_proto::{
    convert,
    pb::{self, certificate_authority_client::CertificateAuthorityClient},
};
use shoal_rt::{Expect, Identity, clock};
use std::time::Duration;
use tonic::transport::Channel;

use super::role::RoleController;

/// How long one manager may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

type Authority = CertificateAuthorityClient<Channel>;

impl RoleController {
    /// Unless the present certificate `is_old`, only one with another role replaces it.
    pub(super) async fn renew(&self, is_old: bool) -> anyhow::Result<()> {
        let present = self.credentials.current();
        if !present.is_valid(clock::now())
            && let Some(renewed) = self.handle.manager().ok().and_then(|manager| bootstrap::renewed(&manager))
        {
            return self.keep(renewed?.after(&present));
        }
        let renewed = self.ask(|mut authority| async move {
            let (key, signing_request_der) = ca::signing_request()?;
            let reply = authority.renew(pb::RenewRequest { signing_request_der }).await.map_err(said)?.into_inner();
            Ok(Identity::new(key, reply.certificate_der, reply.ca_der)?.trusting(&convert::trust(reply.trust)))
        });
        let (node, renewed) = renewed.await.context("cannot get a new certificate")?;
        let renewed = renewed.after(&present);
        anyhow::ensure!(renewed.node == present.node, "{node} sent the certificate of {}", renewed.node);
        let is_issuer = if renewed.trust.is_empty() { renewed.ca == present.ca } else { renewed.has_present_issuer() };
        anyhow::ensure!(is_issuer, "{node} sent the certificate of another CA");
        anyhow::ensure!(
            renewed.is_valid(clock::now()),
            "the certificate from {node} is not valid by this host's clock"
        );
        // The assignment is out of date then. Each new certificate would end the session that brings a newer one.
        anyhow::ensure!(
            is_old || renewed.role != present.role,
            "{node} says that this host is still a {}",
            present.role
        );
        self.keep(renewed)
    }

    /// Tells the managers that this host has completed a step of a CA rotation.
    pub(super) async fn confirm(&self, step: LogIndex) -> anyhow::Result<()> {
        let confirmed = self.ask(|mut authority| async move {
            authority.confirm_trust(pb::ConfirmTrustRequest { step: step.0 }).await.map_err(said)
        });
        confirmed.await.map(drop).context("cannot confirm a step of the rotation of the CA")
    }

    pub(super) fn keep(&self, identity: Identity) -> anyhow::Result<()> {
        identity.store(&self.config.identity()).context("cannot store the new certificate")?;
        match identity.certificate == self.credentials.current().certificate {
            true => tracing::info!(roots = identity.trust.roots.len(), "the CAs that this host trusts have changed"),
            false => tracing::info!(role = %identity.role, "this host has a new certificate"),
        }
        self.credentials.replace(identity);
        Ok(())
    }

    /// Asks the managers in turn, and returns the first answer with the manager that gave it.
    async fn ask<T, F>(&self, call: impl Fn(Authority) -> F) -> anyhow::Result<(NodeId, T)>
    where
        F: Future<Output = anyhow::Result<T>>,
    {
        let mut last = anyhow::anyhow!("no manager is known");
        for (node, addr) in self.agent.managers() {
            let asked = async {
                call(Authority::new(shoal_rt::connect(addr, Expect::Node(node), &self.credentials).await?)).await
            };
            match tokio::time::timeout(ANSWER_TIMEOUT, asked).await {
                Ok(Ok(answer)) => return Ok((node, answer)),
                Ok(Err(error)) => last = error.context(node),
                Err(_) => last = anyhow::anyhow!("{node} does not answer"),
            }
        }
        Err(last)
    }
}

fn said(status: tonic::Status) -> anyhow::Error {
    anyhow::Error::msg(status.message().to_owned())
}
