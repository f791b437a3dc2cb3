//! Which calls users may make: the table of [`Call::needs`], enforced before the router of each listener for them.
//!
//! A key says only who calls. The rights are looked up at each call, in the newest state.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use shoal_common::{
    Invalid,
    user::{Actor, KeyKind, Origin, Principal, Right},
};
use shoal_proto::{Call, Needs};
use shoal_rt::{
    Buckets, Peer, Rate, UserPeer, clock,
    middleware::{Layer, Middleware, Next, Request, Response},
    tasks,
};
use shoal_state::{Object, Rejection, Rights, State};
use std::{error::Error as _, net::IpAddr, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status, transport::server::UdsConnectInfo};
use tracing::Instrument as _;

use super::{
    answers,
    body::{READ_TIMEOUT, too_slow, with_deadline},
    named::Named,
};
use crate::{Manager, ManagerHandle, audit, contents::Sight, raise, refusal::Denial, refused};

/// The rate at which the refusals of one caller are recorded. Without a limit, a script in a loop would push all history
/// out of the audit.
const REFUSALS: Rate = Rate { at_once: 100, period: Duration::from_secs(10) };
/// The rate at which refusals of unknown keys are recorded, for all addresses together.
const STRANGERS: Rate = Rate { at_once: 20, period: Duration::from_secs(10) };
/// The rate at which one address may try unknown keys. Each try makes this manager ask the leader, because the key may
/// be new.
const GUESSES: Rate = Rate { at_once: 20, period: Duration::from_secs(1) };

/// The caller of a request. Each admitted request carries it as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calling {
    pub principal: Principal,
    pub origin: Origin,
}

impl Calling {
    pub(crate) fn at(self, manager: &Manager) -> Actor {
        Actor { principal: self.principal, node: manager.node, origin: self.origin }
    }
}

/// An extension of the requests of a user who lacks the grant `images`, and so must not replace what a name stands for.
#[derive(Debug, Clone, Copy)]
pub struct KeepsImages;

/// What is known about a call, for the audit.
struct Attempt {
    call: Call,
    /// `None` until the caller is identified.
    calling: Option<Calling>,
    target: String,
}

/// The middleware that checks the rights of users.
#[derive(Debug, Clone)]
pub struct Gate {
    handle: ManagerHandle,
    /// The owner of the socket. If this is `None`, the key of each connection identifies the caller.
    socket: Option<Principal>,
    limits: Arc<Mutex<Limits>>,
}

#[derive(Debug)]
struct Limits {
    refusals: Buckets<Principal>,
    strangers: Buckets<()>,
    guesses: Buckets<IpAddr>,
}

impl Gate {
    /// The check for a listener that only this principal can reach.
    pub fn of_socket(handle: ManagerHandle, principal: Principal) -> Layer<Self> {
        Layer(Self { socket: Some(principal), ..Self::of_keys(handle).0 })
    }

    /// The check for the TLS connections of users.
    pub fn of_keys(handle: ManagerHandle) -> Layer<Self> {
        let limits = Limits {
            refusals: Buckets::new(REFUSALS),
            strangers: Buckets::new(STRANGERS),
            guesses: Buckets::new(GUESSES),
        };
        Layer(Self { handle, socket: None, limits: Arc::new(Mutex::new(limits)) })
    }

    /// Removes from an answer what the user may not see, because a host lists all that it has.
    async fn narrow(&self, call: Call, principal: Principal, mut response: Response) -> Result<Response, Status> {
        let is_refusal = Status::from_header_map(response.headers()).is_some();
        let sees_all = Sight::of(principal, || false) == Sight::Contents;
        if answers::concerns(call) && !sees_all && !is_refusal {
            // A container's socket may be on a worker, and its rights depend on no state.
            let state = match self.socket {
                Some(_) => Arc::default(),
                None => self.handle.manager()?.consensus.state().borrow().clone(),
            };
            answers::narrow(call, response.body_mut(), &state, principal).await?;
        }
        Ok(response)
    }

    /// Admits a call on the local socket. It needs no quorum or state, so that root can repair a cluster that has neither.
    async fn at_socket(
        &self,
        attempt: &mut Attempt,
        principal: Principal,
        request: &mut Request,
    ) -> Result<Calling, Status> {
        let uid = request.extensions().get::<UdsConnectInfo>().and_then(|peer| peer.peer_cred).map(|peer| peer.uid());
        let calling = Calling { principal, origin: uid.filter(|uid| *uid != 0).map_or(Origin::Host, Origin::Uid) };
        let call = attempt.call;
        attempt.calling = Some(calling);
        permit(Rights::of_socket(principal), call).map_err(refused)?;
        if call.needs_state()
            && let Ok(manager) = self.handle.manager_once_known().await
        {
            wait_for_raise(&manager, call).await?;
        }
        if let Some(manager) = self.handle.manager().ok().filter(|_| call.is_noted()) {
            let named = Named::read(call, request).await?;
            let target = named.target(&manager.consensus.state().borrow());
            tasks::detached("a record of the audit", async move {
                if let Err(status) = audit::note(&manager, calling.at(&manager), call.method(), target, None).await {
                    tracing::warn!(?call, why = status.message(), "this call is missing in the audit");
                }
            });
        }
        Ok(calling)
    }

    /// The key and the address of the caller, and the newest state.
    async fn look_up(&self, peer: Option<Peer>) -> Result<(UserPeer, IpAddr, Manager, Arc<State>), Status> {
        let peer = peer.and_then(|peer| Some((peer.addr.ip(), peer.user?)));
        let (address, user) = peer.ok_or_else(|| Status::unauthenticated("this call needs a user's key"))?;
        let (address, manager) = (address.to_canonical(), self.handle.manager_once_known().await?);
        let is_known = manager.consensus.state().borrow().keys.contains_key(&user.key);
        if !is_known && !self.limits.lock().guesses.allows(address) {
            return Err(unknown_key());
        }
        let state = manager.consensus.read().await.map_err(refused)?;
        Ok((user, address, manager, state))
    }

    async fn with_key(&self, attempt: &mut Attempt, request: &mut Request) -> Result<Calling, Status> {
        let (user, address, manager, state) = self.look_up(request.extensions().get().cloned()).await?;
        let principal = state.keys.get(&user.key).map_or(Principal::Stranger, |key| Principal::User(key.user));
        let (call, calling) = (attempt.call, Calling { principal, origin: Origin::Address(address) });
        attempt.calling = Some(calling);
        authenticate(&state, &user, call.needs() == Needs::Key)?;
        wait_for_raise(&manager, call).await?;
        let rights = state.rights(principal);
        let permitted = permit(rights, call).map_err(refused);
        // These requests are read even for a refusal, so that its record has a target. None of them is a stream.
        if !matches!(call.needs(), Needs::Somewhere(_)) {
            permitted.clone()?;
        }
        let named = timeout(READ_TIMEOUT, Named::read(call, request)).await.map_err(|_| too_slow())??;
        attempt.target = named.target(&state);
        permitted?;
        named.permit(&state, rights).map_err(refused)?;
        if !rights.has(Right::Images, Object::All) {
            request.extensions_mut().insert(KeepsImages);
        }
        // If the call cannot be recorded in the audit, it is refused.
        if call.is_noted() {
            audit::note(&manager, calling.at(&manager), call.method(), attempt.target.clone(), None).await?;
        }
        Ok(calling)
    }

    async fn answer(&self, attempt: &mut Attempt, mut request: Request, next: Next) -> Result<Response, Status> {
        let calling = match self.socket {
            Some(principal) => self.at_socket(attempt, principal, &mut request).await?,
            None => self.with_key(attempt, &mut request).await?,
        };
        request.extensions_mut().insert(calling);
        self.narrow(attempt.call, calling.principal, next.run(request).await).await
    }

    /// Records a refusal for lack of a grant or a key. Every refusal passes here, whether it comes from this gate, from
    /// a handler, from `apply` or from a host.
    async fn record(&self, attempt: Attempt, status: &Status) {
        let Attempt { call, calling: Some(calling), target } = attempt else { return };
        let Ok(manager) = self.handle.manager() else { return };
        if !matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) {
            return;
        }
        let denial = status.source().and_then(|source| source.downcast_ref::<Denial>());
        if !self.may_record(calling.principal) {
            return;
        }
        let user = manager.consensus.state().borrow().name_of(calling.principal);
        tracing::info!(origin = ?calling.origin, user, ?call, why = status.message(), "a user is refused");
        let deed = denial.and_then(|denial| denial.deed.clone());
        let (action, target) = deed.unwrap_or_else(|| (call.method().to_owned(), target));
        // The caller is refused even if the record cannot be written.
        let _ = audit::note(&manager, calling.at(&manager), &action, target, Some(status.message().to_owned())).await;
    }

    fn may_record(&self, principal: Principal) -> bool {
        let mut limits = self.limits.lock();
        match principal {
            Principal::Stranger => limits.strangers.allows(()),
            _ => limits.refusals.allows(principal),
        }
    }
}

impl Middleware for Gate {
    async fn handle(self, request: Request, next: Next) -> Result<Response, Status> {
        let path = request.uri().path();
        if shoal_proto::is_standard(path) {
            if self.socket.is_none() {
                let (user, .., state) = self.look_up(request.extensions().get().cloned()).await?;
                authenticate(&state, &user, false)?;
            }
            return Ok(next.run(request).await);
        }
        let call =
            Call::of_path(path).ok_or_else(|| Status::unimplemented(format!("this daemon does not know {path}")))?;
        let mut attempt = Attempt { call, calling: None, target: String::new() };
        let span = tracing::debug_span!("rpc", call = call.method());
        let answer = self.answer(&mut attempt, with_deadline(call, request), next).instrument(span).await;
        let refusal = match &answer {
            Ok(response) => {
                let own = response.extensions().get::<Status>().cloned();
                own.or_else(|| Status::from_header_map(response.headers()))
            }
            Err(status) => Some(status.clone()),
        };
        if let Some(status) = refusal {
            self.record(attempt, &status).await;
        }
        answer
    }
}

/// In a cluster that cannot be raised, users may still see its hosts, take a backup and unlock the managers.
async fn wait_for_raise(manager: &Manager, call: Call) -> Result<(), Status> {
    match call {
        Call::UsersGetCaller
        | Call::ControlGetCluster
        | Call::ControlListNodes
        | Call::ControlBackup
        | Call::ControlGetUnlockKey => raise::wait(manager).await.or(Ok(())),
        _ if call.needs_state() => raise::wait(manager).await,
        _ => Ok(()),
    }
}

fn authenticate(state: &State, user: &UserPeer, takes_invitation: bool) -> Result<(), Status> {
    let key = state.keys.get(&user.key).ok_or_else(unknown_key)?;
    if key.has_expired(clock::now()) {
        return Err(Status::unauthenticated(format!("this {} has expired: ask an admin for a new one", key.kind)));
    }
    if key.kind == KeyKind::Invitation && !takes_invitation {
        return Err(Status::unauthenticated("this is an invitation: use it with 'shoal context create --invitation'"));
    }
    user.admitted.get_or_init(|| state.applied);
    Ok(())
}

fn unknown_key() -> Status {
    Status::unauthenticated(
        "the managers do not know this key: it or its user was removed, or it is an invitation that was used already",
    )
}

/// Checks the rights that do not depend on the request.
fn permit(rights: Rights<'_>, call: Call) -> Result<(), Rejection> {
    match call.needs() {
        Needs::Host => Err(Invalid::because("call", call.path(), "only hosts make this call").into()),
        Needs::Key => Ok(()),
        Needs::Somewhere(right) | Needs::Named(right) if rights.has_somewhere(right) => Ok(()),
        Needs::Somewhere(right) | Needs::Named(right) => {
            rights.need(right, Object::All, &format_args!("{}, or the same for single stacks", call.method()))
        }
        Needs::Everywhere(right) => rights.need(right, Object::All, &call.method()),
    }
}
