//! Issues the first certificate of a host, and renews certificates.

use parking_lot::Mutex;
use shoal_common::{
    LogIndex, NodeId,
    node::{Availability, Liveness, NodeDescription, Role},
    user::{Actor, Origin, Principal},
};
use shoal_proto::{
    convert::{enumerated_unless_unspecified, trust_message},
    pb::{
        self,
        certificate_authority_server::{CertificateAuthority, CertificateAuthorityServer},
    },
};
use shoal_raft::Leadership;
use shoal_rt::{Boxed, Buckets, Peer, Rate, clock, token};
use shoal_state::{CaStep, Cluster, Command, Reply, State};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::net::TcpStream;
use tonic::{Request, Response, Status};

use super::{Ca, addresses as claims};
use crate::{Manager, ManagerHandle, audit, ca, peer, propose::propose_once, refused, removed};

/// How many wrong secrets an address may send before it has to wait. A secret has 128 bits, so this only protects the
/// log and the managers' time. A caller with the right secret never waits.
const WRONG: Rate = Rate { at_once: 10, period: Duration::from_secs(6) };
/// How often an unknown join secret makes this manager ask the leader. The secret may be new, but guesses must not each
/// cost a read.
const ASKED: Rate = Rate { at_once: 2, period: Duration::from_secs(1) };
/// How long connecting back to a joining host may take.
const REACH_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct Authority {
    handle: ManagerHandle,
    wrong: Mutex<Buckets<IpAddr>>,
    asked: Mutex<Buckets<()>>,
}

pub fn service(handle: ManagerHandle) -> Boxed<CertificateAuthorityServer<Authority>> {
    let (wrong, asked) = (Mutex::new(Buckets::new(WRONG)), Mutex::new(Buckets::new(ASKED)));
    Boxed::new(CertificateAuthorityServer::new(Authority { handle, wrong, asked }))
}

impl Authority {
    /// The role that belongs to the secret. This is checked first, so that a caller without a secret costs no signature
    /// check and no read of the log.
    async fn role(&self, manager: &Manager, from: IpAddr, secret: &str) -> Result<Role, Status> {
        let here = manager.consensus.state().borrow().clone();
        if let Some(role) = role_of(secret, cluster(&here)?) {
            return Ok(role);
        }
        let wait = self.wrong.lock().take(from);
        if !wait.is_zero() {
            tracing::warn!(%from, "too many joins with a wrong token: refused without a check");
            let message =
                format!("too many joins with a wrong token from {from}: try again in {} s", wait.as_secs() + 1);
            return Err(Status::resource_exhausted(message));
        }
        if self.asked.lock().wait(&()).is_zero() {
            let _ = self.asked.lock().take(());
            let newest = manager.consensus.read().await.map_err(refused)?;
            if let Some(role) = role_of(secret, cluster(&newest)?) {
                return Ok(role);
            }
        }
        tracing::warn!(%from, "a join is refused: its token is not valid (any more)");
        Err(wrong_token())
    }
}

fn wrong_token() -> Status {
    Status::unauthenticated("the join token is not valid (any more): see 'shoal join-token' on a manager")
}

#[tonic::async_trait]
impl CertificateAuthority for Authority {
    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::Certificate>, Status> {
        let manager = self.handle.manager_soon().await.ok_or_else(|| {
            Status::failed_precondition("it is not a manager; 'shoal node ls' on a manager shows which hosts are")
        })?;
        let from = peer::address(&request)?;
        let r = request.into_inner();
        let role = self.role(&manager, from.ip(), &r.secret).await?;
        if token::end_of(&r.secret).is_some_and(|end| end <= clock::now()) {
            tracing::warn!(%from, "a join is refused: its token has expired");
            return Err(Status::unauthenticated(
                "the join token has expired: get a new one from 'shoal join-token' on a manager, where --ttl makes it last longer",
            ));
        }
        let Some(description) = r.description else {
            let state = manager.consensus.state().borrow().clone();
            let own = state.nodes.get(&manager.node).map(|own| own.description.control_addr.to_string());
            let manager_addr = own.unwrap_or_default();
            let role = pb::Role::from(role).into();
            return Ok(Response::new(pb::Certificate { manager_addr, role, ..Default::default() }));
        };
        let description: NodeDescription = description.try_into().map_err(refused)?;
        let availability =
            enumerated_unless_unspecified::<pb::Availability, Availability>("availability", r.availability)
                .map_err(refused)?;
        let public_key_sha256 = ca::public_key_sha256(&r.signing_request_der).map_err(unusable)?;
        // This manager may be behind, and still know a secret that was rotated.
        let state = manager.consensus.read().await.map_err(refused)?;
        let role = role_of(&r.secret, cluster(&state)?).ok_or_else(wrong_token)?;

        // A host that repeats its join gets the same node again.
        let same = state.nodes.values().find(|n| n.public_key_sha256 == public_key_sha256).map(|n| n.id);
        claims::check(&state, same, from.ip(), &description).map_err(refused)?;
        state.admits(&description).map_err(refused)?;
        super::tunnels::check_joining(&state, r.is_direct.then_some(from.ip()), &description).map_err(refused)?;

        let hostname = description.hostname.clone();
        if role == Role::Manager || claims::is_unproven(from.ip(), &description) {
            reach(description.control_addr).await?;
        }
        let command = Command::RegisterNode { role, description, public_key_sha256 };
        let Reply::Node(node) = propose_once(&manager, command).await? else {
            return Err(Status::internal("the registration of the host did not return a node"));
        };
        // No host gets a certificate without this record.
        let origin = Origin::Address(from.ip().to_canonical());
        let by = Actor { principal: Principal::Stranger, node: manager.node, origin };
        audit::note(&manager, by, "Join", format!("{hostname} {role}"), None).await?;
        if let Some(wanted) = availability.filter(|a| *a != Availability::Active) {
            let command = Command::set_availability(node, wanted);
            propose_once(&manager, command).await?;
        }
        let state = manager.consensus.read().await.map_err(refused)?;
        // A host that repeats its join gets the node's present role, whatever the token says.
        let mut granted = granted(&manager, &state, node, &r.signing_request_der)?;
        granted.get_mut().seen_from = from.ip().to_canonical().to_string();
        tracing::info!(%from, %node, hostname, token = %role, "a host has joined");
        Ok(granted)
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::Certificate>, Status> {
        let manager = self.handle.manager()?;
        let expired = request.extensions().get::<Peer>().and_then(|peer| peer.expired);
        let node = expired.map_or_else(|| peer::node(&request), Ok)?.node;
        let state = manager.consensus.read().await.map_err(refused)?;
        // A host that is up has a valid certificate, so this expired one may have been stolen.
        if expired.is_some() && state.nodes.get(&node).is_some_and(|n| n.liveness == Liveness::Ready) {
            let node = state.node_name(node);
            return Err(Status::permission_denied(format!(
                "this certificate of {node} has expired, and {node} is up with another one"
            )));
        }
        granted(&manager, &state, node, &request.get_ref().signing_request_der)
    }

    async fn confirm_trust(
        &self,
        request: Request<pb::ConfirmTrustRequest>,
    ) -> Result<Response<pb::ConfirmTrustReply>, Status> {
        let (manager, node, step) =
            (self.handle.manager()?, peer::node(&request)?.node, LogIndex(request.get_ref().step));
        if manager.consensus.read().await.map_err(refused)?.awaits_confirmation(node, step) {
            propose_once(&manager, Command::RotateCa { step: CaStep::Confirm { node, step } }).await?;
        }
        Ok(Response::new(pb::ConfirmTrustReply {}))
    }
}

/// The certificate to which a node is entitled now, whether it joins or renews.
fn granted(
    manager: &Manager,
    state: &State,
    node: NodeId,
    signing_request_der: &[u8],
) -> Result<Response<pb::Certificate>, Status> {
    let known = state.nodes.get(&node).ok_or_else(|| removed(node))?;
    still_votes(node, known.role, &manager.consensus.leadership().borrow())?;
    certificate(state, node, known.role, signing_request_der)
}

/// Refuses a worker's certificate to a node that is still in the Raft group. It could not vote with one, and the others
/// might lose their quorum.
fn still_votes(node: NodeId, role: Role, leadership: &Leadership) -> Result<(), Status> {
    let member = leadership.voters.contains(&node) || leadership.learners.contains(&node);
    if role == Role::Worker && member {
        return Err(Status::failed_precondition("this host is still leaving the managers: try again"));
    }
    Ok(())
}

/// Checks that the managers can reach a joining host, which already listens. An unreachable manager would never vote,
/// and a host cannot check its own translated address.
async fn reach(addr: SocketAddr) -> Result<(), Status> {
    let unreached = |why: String| {
        Status::failed_precondition(format!(
            "cannot connect back to the host at {addr} ({why}): open that port to the managers, or name another \
             address with --advertise-addr; nothing was joined"
        ))
    };
    match tokio::time::timeout(REACH_LIMIT, TcpStream::connect(addr)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(unreached(error.to_string())),
        Err(_) => Err(unreached(format!("no answer within {} s", REACH_LIMIT.as_secs()))),
    }
}

fn cluster(state: &State) -> Result<&Cluster, Status> {
    state.cluster.as_deref().ok_or_else(|| Status::unavailable("this manager does not know its cluster yet"))
}

fn role_of(secret: &str, cluster: &Cluster) -> Option<Role> {
    let is = |known: &str| token::is_issued_for(secret, known);
    if is(&cluster.settings.worker_join_secret) {
        Some(Role::Worker)
    } else if is(&cluster.settings.manager_join_secret) {
        Some(Role::Manager)
    } else {
        None
    }
}

fn certificate(
    state: &State,
    node: NodeId,
    role: Role,
    signing_request_der: &[u8],
) -> Result<Response<pb::Certificate>, Status> {
    let ca = Ca::from_settings(&cluster(state)?.settings).map_err(unusable)?;
    let certificate_der = ca.sign(signing_request_der, node, role, clock::now()).map_err(unusable)?;
    Ok(Response::new(pb::Certificate {
        node: node.0,
        role: pb::Role::from(role).into(),
        seen_from: String::new(),
        manager_addr: String::new(),
        certificate_der,
        ca_der: ca.certificate_der().to_vec(),
        trust: trust_message(cluster(state)?.trust.clone()),
        managers: state.managers().map(|m| (m.id.0, m.description.control_addr.to_string())).collect(),
    }))
}

fn unusable(error: ca::Error) -> Status {
    match error {
        ca::Error::Request(_) => Status::invalid_argument(error.to_string()),
        ca::Error::Authority(_) | ca::Error::Make(_) => Status::internal(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demoted_manager_is_a_worker_once_it_has_left_raft_however_it_asks() {
        let node = NodeId(2);
        let votes = Leadership { voters: [NodeId(1), node].into(), ..Leadership::default() };
        let learns = Leadership { voters: [NodeId(1)].into(), learners: [node].into(), ..Leadership::default() };
        let left = Leadership { voters: [NodeId(1)].into(), ..Leadership::default() };
        for (role, leadership, granted) in [
            (Role::Manager, &votes, true),
            (Role::Worker, &votes, false),
            (Role::Worker, &learns, false),
            (Role::Worker, &left, true),
        ] {
            assert_eq!(still_votes(node, role, leadership).is_ok(), granted, "{role} {leadership:?}");
        }
    }
}
