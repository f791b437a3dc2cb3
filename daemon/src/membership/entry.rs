//! Joins a cluster, for `shoal join`.

use shoal_common::{
    machine::join_key,
    node::{Availability, NodeDescription, Role},
};
use shoal_manager::{Leadership, ca};
use shoal_proto::pb::{self, certificate_authority_client::CertificateAuthorityClient};
use shoal_rt::{Credentials, Identity, JoinToken, connect::root_cause, tls::WrongPeer, token::CaDigest};
use std::net::SocketAddr;
use tonic::{Code, Status, transport::Channel};

use super::{
    Cluster, JOIN_TIMEOUT, REACHED_TIMEOUT, SESSION_TIMEOUT,
    active::Active,
    departure::withdraw,
    failed,
    joined::{AddressOrigin, Joined, Stage},
    joining, rejoin,
    role::remove_dir,
};
use crate::dial::{Miss, resolve, try_each, understood};

/// A manager's certificate for this host, and what the host has asked with.
struct Admission {
    manager: SocketAddr,
    origin: AddressOrigin,
    description: NodeDescription,
    key: Vec<u8>,
    join_key: Option<u64>,
    reply: pb::Certificate,
}

impl Cluster {
    pub(crate) async fn join(
        &self,
        token: Option<&JoinToken>,
        remote: &str,
        advertise_addr: &str,
        wanted: Availability,
    ) -> Result<pb::JoinClusterReply, Status> {
        let mut active = self.active.lock().await;
        // With a token, a host that has its managers may be meant to become a new node, so it is refused below.
        if let Some(member) = active.as_ref().filter(|member| token.is_none() || !member.agent.status().connected) {
            let (credentials, agent) = (member.credentials.clone(), member.agent.clone());
            drop(active);
            let mut warnings = rejoin::find_manager(&credentials, &agent, remote, token.is_some()).await?;
            if !advertise_addr.is_empty() || wanted != Availability::Active {
                warnings.push("--advertise-addr and --availability have no effect on a member".to_owned());
            }
            let (node, role) = (credentials.current().node.0, pb::Role::from(credentials.current().role).into());
            return Ok(pb::JoinClusterReply { node, role, warnings, was_member: true });
        }
        self.not_yet_in(active.as_ref())?;
        let token = token.ok_or_else(|| {
            Status::invalid_argument(
                "this host is in no cluster, so it needs --token: see 'shoal join-token' on a manager",
            )
        })?;
        let addresses = resolve(remote).await?;
        let listener = self.listen()?;
        let ask = |manager| self.ask(token, remote, manager, advertise_addr, wanted);
        let Admission { manager, origin, description, key, join_key, reply } = try_each(&addresses, ask).await?;
        let control_addr = description.control_addr;

        let managers = shoal_proto::convert::managers(&reply.managers)
            .map_err(|e| Status::internal(format!("cannot parse the answer of {remote}: {e}")))?;
        let identity = Identity::new(key, reply.certificate_der, reply.ca_der).map_err(failed)?;
        let identity = identity.trusting(&shoal_proto::convert::trust(reply.trust));
        // After a CA rotation, the token may name an earlier CA. TLS has checked that the current CA is its successor.
        let earlier = identity.trust.lineage.iter().map(|certificate| &certificate.0[..]);
        if !earlier.chain([&identity.ca[..]]).any(|ca| CaDigest::of(ca) == token.ca) {
            return Err(Status::unavailable(format!("{remote} answers with the certificate of another CA")));
        }
        let joined = Joined {
            control_addr,
            managers,
            incarnation: None,
            stage: Stage::Entering,
            origin: Some(origin),
            join_key,
        };
        self.host.delete_stored_assignment().map_err(failed)?;
        remove_dir(&self.config.raft_dir()).map_err(failed)?;
        joined.store(&self.config.joined()).map_err(failed)?;
        identity.store(&self.config.identity()).map_err(failed)?;
        let joined = self.entered(joined).map_err(failed)?;
        let (node, role) = (identity.node, identity.role);
        let present = self.activate(Credentials::new(identity), joined, description, listener, None);
        if let Err(why) = self.works(&present, role).await {
            let (credentials, agent) = (present.credentials.clone(), present.agent.clone());
            let own = self.handle.manager();
            present.end().await;
            // The servers have stopped now. If the leader reached this host just before, the host may already be a voter that the
            // quorum needs, so it stays.
            if !own.is_ok_and(|own| own.consensus.leadership().borrow().has_members()) {
                withdraw(&credentials, &agent, Some(manager)).await;
                self.clear().await.map_err(failed)?;
                return Err(Status::unavailable(why));
            }
            *active = Some(self.again(credentials).await.map_err(failed)?);
        } else {
            *active = Some(present);
        }
        drop(active);
        let mut warnings = Vec::new();
        if role == Role::Manager && !self.awaits_group(move |group| group.voters.contains(&node)).await {
            warnings
                .push("this manager is still fetching the log, and does not vote yet: see 'shoal node ls'".to_owned());
        }
        Ok(pb::JoinClusterReply { node: node.0, role: pb::Role::from(role).into(), warnings, was_member: false })
    }

    /// Asks the manager at one address to admit this host.
    async fn ask(
        &self,
        token: &JoinToken,
        remote: &str,
        manager: SocketAddr,
        advertise_addr: &str,
        wanted: Availability,
    ) -> Result<Admission, Miss> {
        let mut chosen = self.control_addr(advertise_addr, Some(manager)).await.map_err(Miss::OfAddress)?;
        let greeted = in_time(remote, manager, greet(remote, manager, token)).await;
        let (mut authority, addresses) = greeted.map_err(|why| match why.code() {
            Code::Unauthenticated => Miss::Final(why),
            _ => Miss::OfAddress(why),
        })?;
        if let Ok(advertised) = addresses.manager_addr.parse::<SocketAddr>()
            && self.is_elsewhere(advertised.ip()).await
        {
            chosen = self.control_addr(advertise_addr, Some(advertised)).await.map_err(Miss::OfAddress)?;
        }
        let (control_addr, origin) = chosen;
        let description = self.describe(control_addr, origin).await.map_err(|e| Miss::OfAddress(failed(e)))?;
        let (key, signing_request_der) = joining::key(&self.config.joining(), token, addresses.role(), control_addr)
            .map_err(|e| Miss::Final(failed(e)))?;
        let join_key = join_key(&ca::public_key_sha256(&signing_request_der).map_err(|e| Miss::Final(failed(e)))?);
        let request = pb::JoinRequest {
            secret: token.secret.clone(),
            signing_request_der,
            description: Some(description.clone().into()),
            availability: pb::Availability::from(wanted).into(),
            is_direct: addresses.manager_addr.parse() == Ok(manager),
        };
        let asked = async { authority.join(request).await.map_err(|status| refusal(remote, &status)) };
        match in_time(remote, manager, asked).await {
            Ok(reply) => Ok(Admission { manager, origin, description, key, join_key, reply: reply.into_inner() }),
            // The address that this host has chosen may be of the other family.
            Err(why) if why.code() == Code::InvalidArgument => Err(Miss::OfAddress(why)),
            // The manager may have added the node, and another attempt could add a second one.
            Err(why) => Err(Miss::Final(why)),
        }
    }

    /// Waits until this new host has a session, and until the leader has reached it if it is a manager. A manager that the others
    /// cannot reach would count for the quorum and never vote.
    async fn works(&self, present: &Active, role: Role) -> Result<(), String> {
        if tokio::time::timeout(SESSION_TIMEOUT, present.agent.connected()).await.is_err() {
            let addresses = Vec::from_iter(present.agent.managers().values().map(ToString::to_string)).join(", ");
            return Err(format!(
                "this host has had no session with a manager within {} s, so it has left the cluster again. The managers advertise \
                 {addresses} ({}). If other hosts cannot reach them there, set advertise-addr in their configuration, and restart \
                 their daemons",
                SESSION_TIMEOUT.as_secs(),
                present.agent.status().unconnected
            ));
        }
        // Only the leader can write the first entry of its log.
        if role == Role::Manager && !self.awaits_group(Leadership::has_members).await {
            return Err(format!(
                "no manager has reached this host at {} within {} s, so it has left the cluster again: open \
                 that port to all managers, or name another address with --advertise-addr",
                present.control_addr,
                REACHED_TIMEOUT.as_secs()
            ));
        }
        Ok(())
    }

    /// Waits until this manager's log shows such a Raft group. Returns whether it does.
    async fn awaits_group(&self, holds: impl Fn(&Leadership) -> bool) -> bool {
        let heard = async {
            let mut slot = self.slot.subscribe();
            let opened = slot.wait_for(Option::is_some).await.ok().and_then(|slot| slot.clone());
            let Some(manager) = opened else { return };
            let mut leadership = manager.consensus.leadership();
            // An error means that the Raft member has ended: the leader cannot reach it any more.
            if leadership.wait_for(holds).await.is_err() {
                std::future::pending().await
            }
        };
        tokio::time::timeout(REACHED_TIMEOUT, heard).await.is_ok()
    }
}

/// Limits the time that a manager has for a step of a join.
async fn in_time<T>(
    remote: &str,
    manager: SocketAddr,
    step: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = || format!("{} did not answer within {JOIN_TIMEOUT:?}", understood(remote, manager));
    tokio::time::timeout(JOIN_TIMEOUT, step).await.unwrap_or_else(|_| Err(Status::deadline_exceeded(late())))
}

/// Connects to the manager, and asks which address it advertises. That joins nothing.
async fn greet(
    remote: &str,
    manager: SocketAddr,
    token: &JoinToken,
) -> Result<(CertificateAuthorityClient<Channel>, pb::Certificate), Status> {
    let channel = shoal_rt::connect::connect_joiner(manager, token.ca).await.map_err(|e| {
        Status::unavailable(match WrongPeer::in_error(&e) {
            Some(wrong) => format!("{remote} is not a manager of the token's cluster: {wrong}"),
            None => format!("cannot reach a manager at {}: {}", understood(remote, manager), root_cause(&e)),
        })
    })?;
    let mut authority = CertificateAuthorityClient::new(channel);
    let answer = authority.join(pb::JoinRequest { secret: token.secret.clone(), ..Default::default() }).await;
    Ok((authority, answer.map_err(|status| refusal(remote, &status))?.into_inner()))
}

/// Names the remote host, because its message may say "this host" and mean itself.
fn refusal(remote: &str, status: &Status) -> Status {
    Status::new(status.code(), format!("{remote} refuses: {}", status.message()))
}
