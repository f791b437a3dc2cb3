//! Joins a cluster, for `shoal join`.

use shoal_common::node::{Availability, NodeDescription, Role};
use shoal_proto::pb::{self, certificate_authority_client::CertificateAuthorityClient};
use shoal_rt::{Credentials, Identity, JoinToken, connect::root_cause, tls::WrongPeer, token::CaDigest};
use std::net::IpAddr;
use tonic::Status;

use super::{
    Cluster, JOIN_TIMEOUT, REACHED_TIMEOUT,
    departure::withdraw,
    failed,
    joined::{Joined, Stage},
    joining,
    role::remove_dir,
};
use crate::dial::{resolve, understood};

impl Cluster {
    pub(crate) async fn join(
        &self,
        token: &JoinToken,
        remote: &str,
        advertise_addr: &str,
        wanted: Availability,
    ) -> Result<pb::JoinClusterReply, Status> {
        let mut active = self.active.lock().await;
        self.not_yet_in(active.as_ref())?;
        let manager = resolve(remote).await?;
        let (control_addr, origin) = self.control_addr(advertise_addr, Some(manager)).await?;
        let listener = self.listen()?;
        let description = self.describe(control_addr, origin).await.map_err(failed)?;
        let (key, signing_request_der) = joining::key(&self.config.joining(), token, control_addr).map_err(failed)?;
        let request = pb::JoinRequest {
            secret: token.secret.clone(),
            signing_request_der,
            description: Some(description.clone().into()),
            availability: pb::Availability::from(wanted).into(),
        };
        // Name the remote host: its message may say "this host" and mean itself.
        let refuses = |status: Status| Status::new(status.code(), format!("{remote} refuses: {}", status.message()));
        let asked = async {
            let channel = shoal_rt::connect::connect_joiner(manager, token.ca).await.map_err(|e| {
                Status::unavailable(match WrongPeer::in_error(&e) {
                    Some(wrong) => format!("{remote} is not a manager of the token's cluster: {wrong}"),
                    None => format!("cannot reach a manager at {}: {}", understood(remote, manager), root_cause(&e)),
                })
            })?;
            CertificateAuthorityClient::new(channel).join(request).await.map_err(refuses)
        };
        let reply = tokio::time::timeout(JOIN_TIMEOUT, asked)
            .await
            .map_err(|_| {
                Status::deadline_exceeded(format!(
                    "{} did not answer within {JOIN_TIMEOUT:?}",
                    understood(remote, manager)
                ))
            })??
            .into_inner();

        let managers = shoal_proto::convert::managers(&reply.managers)
            .map_err(|e| Status::internal(format!("cannot parse the answer of {remote}: {e}")))?;
        let identity = Identity::new(key, reply.certificate_der, reply.ca_der).map_err(failed)?;
        let identity = identity.trusting(&shoal_proto::convert::trust(reply.trust));
        // After a CA rotation, the token may name an earlier CA. TLS has checked that the current CA is its successor.
        let earlier = identity.trust.lineage.iter().map(|certificate| &certificate.0[..]);
        if !earlier.chain([&identity.ca[..]]).any(|ca| CaDigest::of(ca) == token.ca) {
            return Err(Status::unavailable(format!("{remote} answers with the certificate of another CA")));
        }
        let joined = Joined { control_addr, managers, incarnation: None, stage: Stage::Entering, origin: Some(origin) };
        self.host.delete_stored_assignment().map_err(failed)?;
        remove_dir(&self.config.raft_dir()).map_err(failed)?;
        joined.store(&self.config.joined()).map_err(failed)?;
        identity.store(&self.config.identity()).map_err(failed)?;
        let joined = self.entered(joined).map_err(failed)?;
        let warnings = Vec::from_iter(hidden_by_router(&description, &reply.seen_from));
        let who = pb::JoinClusterReply { node: identity.node.0, role: pb::Role::from(identity.role).into(), warnings };
        let is_manager = identity.role == Role::Manager;
        let present = self.activate(Credentials::new(identity), joined, description, listener, None);
        if is_manager && !self.is_heard().await {
            let (credentials, agent) = (present.credentials.clone(), present.agent.clone());
            let manager = self.handle.manager();
            present.end().await;
            // The servers have stopped now. If the leader reached this host just before, the host may already be a voter that the
            // quorum needs, so it stays.
            if manager.is_ok_and(|manager| manager.consensus.leadership().borrow().has_members()) {
                *active = Some(self.again(credentials).await.map_err(failed)?);
                return Ok(who);
            }
            // Leave again. A manager that the others cannot reach would count for the quorum and never vote.
            withdraw(&credentials, &agent, None).await;
            self.clear().await.map_err(|why| failed(anyhow::Error::msg(why)))?;
            return Err(Status::unavailable(format!(
                "no manager has reached this host at {control_addr} within {} s, so it has left the cluster again: open \
                 that port to all managers, or name another address with --advertise-addr",
                REACHED_TIMEOUT.as_secs()
            )));
        }
        *active = Some(present);
        Ok(who)
    }

    /// Waits until the leader has reached this new manager. Only the leader can write the first entry of its log.
    async fn is_heard(&self) -> bool {
        let heard = async {
            let mut slot = self.slot.subscribe();
            let opened = slot.wait_for(Option::is_some).await.ok().and_then(|slot| slot.clone());
            let Some(manager) = opened else { return };
            let mut leadership = manager.consensus.leadership();
            // An error means that the Raft member has ended: the leader cannot reach it any more.
            if leadership.wait_for(|known| known.has_members()).await.is_err() {
                std::future::pending().await
            }
        };
        tokio::time::timeout(REACHED_TIMEOUT, heard).await.is_ok()
    }
}

/// Returns a warning if the manager has seen an address that this host neither has nor advertises, which suggests NAT.
/// The join is not refused, because the request may have passed a load balancer.
fn hidden_by_router(description: &NodeDescription, seen_from: &str) -> Option<String> {
    let NodeDescription { vtep, own, .. } = description;
    let seen =
        seen_from.parse().ok().filter(|seen: &IpAddr| seen != vtep && !seen.is_loopback() && !own.contains(seen))?;
    Some(format!(
        "this host advertises {vtep}, but the manager sees it as {seen}; hosts accept overlays and published ports only from \
         advertised addresses. If a router translates this one, run 'shoal leave', remove the node with \
         'shoal node rm' on a manager, and join with --advertise-addr {seen}"
    ))
}
