//! Which calls users may make: the table of [`Call::needs`], enforced before the router of each listener for them.
//!
//! A key says only who calls. The rights are looked up at each call, in the newest state.

use shoal_common::{
    Invalid,
    user::{Actor, KeyKind, Origin, Principal},
};
use shoal_proto::{Call, Needs};
use shoal_rt::{
    Buckets, Peer, Rate, UserPeer, clock,
    middleware::{Layer, Middleware, Next, Request, Response},
    mutex::lock,
    tasks,
};
use shoal_state::{Object, Rejection, Rights, State};
use std::{
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};
use tonic::{Status, transport::server::UdsConnectInfo};

use super::named::{Named, hide_volumes};
use crate::{Manager, ManagerHandle, audit, refused};

/// The rate at which refusals of one address are recorded. Each record is an entry of the log, and anybody who reaches
/// the port can cause one.
const REFUSALS: Rate = Rate { at_once: 100, period: Duration::from_secs(10) };
/// The rate at which refusals of unknown keys are recorded, for all addresses together.
const STRANGERS: Rate = Rate { at_once: 20, period: Duration::from_secs(10) };
/// The rate at which one address may try unknown keys. Each try makes this manager ask the leader, because the key may
/// be new.
const GUESSES: Rate = Rate { at_once: 20, period: Duration::from_secs(1) };

/// The caller of a request. Each admitted request carries it as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Calling {
    pub principal: Principal,
    pub origin: Origin,
}

impl Calling {
    pub(crate) fn at(self, manager: &Manager) -> Actor {
        Actor { principal: self.principal, node: manager.node, origin: self.origin }
    }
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
    refusals: Buckets<IpAddr>,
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
        if call == Call::NodeContainersListVolumes && self.socket.is_none() && !is_refusal {
            let state = self.handle.manager()?.consensus.state().borrow().clone();
            hide_volumes(response.body_mut(), state.rights(principal)).await?;
        }
        Ok(response)
    }

    /// Admits a call on the local socket. It needs no quorum or state, so that root can repair a cluster that has neither.
    async fn at_socket(&self, call: Call, principal: Principal, request: &mut Request) -> Result<Calling, Status> {
        let uid = request.extensions().get::<UdsConnectInfo>().and_then(|peer| peer.peer_cred).map(|peer| peer.uid());
        let calling = Calling { principal, origin: uid.filter(|uid| *uid != 0).map_or(Origin::Host, Origin::Uid) };
        permit(Rights::of_socket(principal), call).map_err(refused)?;
        if let Some(manager) = self.handle.manager().ok().filter(|_| call.is_noted()) {
            let named = Named::read(call, request).await?;
            let target = named.target(&manager.consensus.state().borrow());
            tasks::detached("a record of the audit", async move {
                if let Err(status) = audit::note(&manager, calling.at(&manager), call, target, None).await {
                    tracing::warn!(?call, why = status.message(), "this call is missing in the audit");
                }
            });
        }
        Ok(calling)
    }

    async fn with_key(&self, call: Call, request: &mut Request) -> Result<Calling, Status> {
        let peer = request.extensions().get::<Peer>().and_then(|peer| Some((peer.addr.ip(), peer.user.clone()?)));
        let (address, user) = peer.ok_or_else(|| Status::unauthenticated("this call needs a user's key"))?;
        let (address, manager) = (address.to_canonical(), self.handle.manager_once_known().await?);
        let is_known = manager.consensus.state().borrow().keys.contains_key(&user.key);
        if !is_known && !lock(&self.limits).guesses.allows(address) {
            return Err(unknown_key());
        }
        let state = manager.consensus.read().await.map_err(refused)?;
        let principal = state.keys.get(&user.key).map_or(Principal::Stranger, |key| Principal::User(key.user));
        let calling = Calling { principal, origin: Origin::Address(address) };
        let mut target = String::new();
        let checked = async {
            authenticate(&state, &user, call)?;
            let rights = state.rights(principal);
            permit(rights, call).map_err(refused)?;
            let named = Named::read(call, request).await?;
            target = named.target(&state);
            named.permit(&state, rights).map_err(refused)
        };
        let refusal = checked.await.err();
        match refusal {
            // If the call cannot be recorded in the audit, it is refused.
            None if call.is_noted() => audit::note(&manager, calling.at(&manager), call, target, None).await?,
            None => {}
            Some(refusal) => {
                if self.may_record(principal, address) {
                    let why = Some(refusal.message().to_owned());
                    // The caller is refused even if the audit record cannot be written.
                    let _ = audit::note(&manager, calling.at(&manager), call, target, why).await;
                }
                tracing::info!(%address, user = state.name_of(principal), ?call, why = refusal.message(), "a user is refused");
                return Err(refusal);
            }
        }
        Ok(calling)
    }

    fn may_record(&self, principal: Principal, address: IpAddr) -> bool {
        let mut limits = lock(&self.limits);
        match principal {
            Principal::Stranger => limits.strangers.allows(()),
            _ => limits.refusals.allows(address),
        }
    }
}

impl Middleware for Gate {
    async fn handle(self, mut request: Request, next: Next) -> Result<Response, Status> {
        let path = request.uri().path();
        let call =
            Call::of_path(path).ok_or_else(|| Status::unimplemented(format!("this daemon does not know {path}")))?;
        let calling = match self.socket {
            Some(principal) => self.at_socket(call, principal, &mut request).await?,
            None => self.with_key(call, &mut request).await?,
        };
        request.extensions_mut().insert(calling);
        self.narrow(call, calling.principal, next.run(request).await).await
    }
}

fn authenticate(state: &State, user: &UserPeer, call: Call) -> Result<(), Status> {
    let key = state.keys.get(&user.key).ok_or_else(unknown_key)?;
    if key.has_expired(clock::now()) {
        return Err(Status::unauthenticated(format!("this {} has expired: ask an admin for a new one", key.kind)));
    }
    if key.kind == KeyKind::Invitation && call.needs() != Needs::Key {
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
