//! The layer before the router. It sees the path and the headers of a call and the certificate of its connection, and reads
//! nothing of the request's body.

use shoal_common::{WorkloadId, machine::Introduction};
use shoal_proto::{Call, FOR_TASK, Who};
use shoal_rt::{
    Peer, introduction,
    middleware::{Layer, Middleware, Next, Request, Response},
};
use tonic::{Status, body::Body};
use tracing::Instrument as _;

use super::{
    Members,
    body::{Bounded, MESSAGE_HEAD, WithPermit, with_deadline},
    in_flight::{InFlight, Permit},
    machines::Machines,
    pace,
};
use crate::raise;

/// Adds the access check to a server.
#[derive(Debug, Clone)]
pub struct Guard {
    members: Members,
    in_flight: InFlight,
    pace: pace::Pace,
    machines: Machines,
}

impl Guard {
    pub fn layer(members: Members) -> Layer<Self> {
        Layer(Self {
            members,
            in_flight: InFlight::default(),
            pace: pace::Pace::default(),
            machines: Machines::default(),
        })
    }

    async fn admit(
        &self,
        path: &str,
        peer: Option<&Peer>,
        caller: Option<&Introduction>,
    ) -> Result<(Call, Permit), Status> {
        // Tonic would refuse an unknown path too, but only after the caller is admitted.
        let call = Call::of_path(path).ok_or_else(|| Status::unimplemented(format!("there is no call {path:?}")))?;
        let peer = peer.ok_or_else(|| Status::internal("the manager cannot identify the caller of this connection"))?;
        let permit = self.in_flight.begin(peer)?;
        if let Some(node) = pace::is_paced(peer) {
            // The permit is taken first, so no more calls can wait here than may be under way.
            let wait = self.pace.take(node);
            tokio::time::sleep(wait).await;
        }
        let identity = match call.who() {
            Who::Holder => peer.identity.or(peer.expired),
            Who::Local | Who::Stranger | Who::Former | Who::Node | Who::Forwarder | Who::Manager | Who::Member => {
                peer.identity
            }
        };
        if let Some(other) =
            identity.filter(|it| call == Call::DispatcherGetEpoch && it.role == shoal_common::node::Role::Manager)
        {
            self.members.handle.note_comparison(other.node);
        }
        let is_as_node = matches!(call.who(), Who::Holder | Who::Node | Who::Forwarder);
        if let Some((host, caller)) = identity.zip(caller).filter(|_| is_as_node) {
            super::machines::refuse_lost_host(&self.members.handle, host.node, caller).await?;
        }
        self.members.admit(call.who(), identity).await.inspect_err(|status| {
            tracing::debug!(addr = %peer.addr, identity = ?peer.identity, path, reason = status.message(), "a call is refused");
        })?;
        if waits_for_raise(call)
            && let Ok(manager) = self.members.handle.manager()
            && let Some(why) = raise::refusal(&manager.consensus.state().borrow())
        {
            return Err(Status::unavailable(why));
        }
        Ok((call, permit))
    }
}

/// Managers must be able to unlock each other and compare their epochs. Certificates and leases need no entry in the log, and must
/// not run out. A join is refused when it is proposed, so that a stranger learns no names.
fn waits_for_raise(call: Call) -> bool {
    call.needs_state()
        && !matches!(
            call,
            Call::DispatcherOfferedUnlockKey
                | Call::DispatcherGetEpoch
                | Call::DispatcherRenewLeases
                | Call::CertificateAuthorityRenew
                | Call::CertificateAuthorityJoin
        )
}

impl Middleware for Guard {
    async fn handle(self, mut request: Request, next: Next) -> Result<Response, Status> {
        let peer = request.extensions().get::<Peer>();
        let caller = introduction::of_call(request.headers());
        let (call, permit) = self.admit(request.uri().path(), peer, caller.as_ref()).await?;
        let node = peer.and_then(|peer| peer.identity).map(|host| tracing::field::display(host.node));
        let (identity, expired) = peer.map(|peer| (peer.identity, peer.expired)).unwrap_or_default();
        if let Some((host, caller)) = identity.or(expired).zip(caller)
            && let Ok(manager) = self.members.handle.manager()
            && let Some(lost) = self.machines.admit(&manager, call, host.node, &caller).await?
        {
            request.extensions_mut().insert(lost);
        }
        if let Some(host) = identity.filter(|_| call.who() == Who::Forwarder) {
            let task = request.headers().get(FOR_TASK).and_then(|id| id.to_str().ok()?.parse().ok());
            request.extensions_mut().insert(self.members.forwarded(host.node, task.map(WorkloadId))?);
        }
        if let Some(limit) = call.request_bytes() {
            request = request.map(|body| Body::new(Bounded::new(body, limit + MESSAGE_HEAD)));
        }
        let span = tracing::debug_span!("rpc", call = call.method(), node);
        Ok(next
            .run(with_deadline(call, request))
            .instrument(span)
            .await
            .map(|body| Body::new(WithPermit::new(body, permit))))
    }
}
