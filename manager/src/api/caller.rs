//! Who makes a request, about which hosts it may ask, and what it may know of the state.

use shoal_common::{
    NetworkId, NodeId, ServiceId,
    node::Role,
    user::{Actor, Origin, Principal, Right},
};
use shoal_rt::Peer;
use shoal_state::{HiddenNames, Network, Object, Rejection, Rights, Service, State};
use std::{
    ops::Deref,
    str::FromStr,
    sync::{Arc, OnceLock},
};
use tonic::Request;

use super::find;
use crate::{Manager, access::Calling, contents::Sight, refusal::Refusal};

/// Who makes a request: a user of this manager, or another host for its users.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    /// Users of a manager may ask about every host.
    pub(crate) role: Role,
    pub(crate) actor: Actor,
}

impl Caller {
    /// The caller of a request from a user of this manager. Only the daemon's own requests name no user.
    pub(crate) fn user<T>(manager: &Manager, request: &Request<T>) -> Self {
        let unnamed = if request.extensions().get::<Peer>().is_some() { Principal::Stranger } else { Principal::Root };
        let calling = request.extensions().get().copied();
        let calling = calling.unwrap_or(Calling { principal: unnamed, origin: Origin::Host });
        Self { node: manager.node, role: Role::Manager, actor: calling.at(manager) }
    }

    pub(crate) fn host(node: NodeId, role: Role) -> Self {
        Self { node, role, actor: Actor::root(node) }
    }

    /// The caller of a request that a host has forwarded. The host is root there, so it can only name a lesser caller.
    pub(crate) fn of_host(node: NodeId, role: Role, state: &State, named: Option<Calling>) -> Self {
        let is_local = |calling: &Calling| match calling.principal {
            _ if matches!(calling.origin, Origin::Address(_)) => false,
            Principal::Root | Principal::DockerApi(_) => true,
            Principal::Container(id, _) => {
                let of_task = || state.task_with(id)?.node;
                state.containers.get(&id).map(|container| container.node).or_else(of_task) == Some(node)
            }
            Principal::User(_) | Principal::Stranger => false,
        };
        let actor = named.filter(is_local).map(|Calling { principal, origin }| Actor { principal, node, origin });
        Self { actor: actor.unwrap_or(Actor::root(node)), ..Self::host(node, role) }
    }

    /// The newest state, as this caller may know it.
    pub(crate) async fn read(self, manager: &Manager) -> Result<CallerState, Refusal> {
        Ok(self.knowing(manager.consensus.read().await?))
    }

    /// The state on this member, which may be behind.
    pub(crate) fn read_here(self, manager: &Manager) -> CallerState {
        self.knowing(manager.consensus.state().borrow().clone())
    }

    pub(crate) fn knowing(self, whole: Arc<State>) -> CallerState {
        CallerState { whole, principal: self.actor.principal, own: OnceLock::new(), hidden: OnceLock::new() }
    }

    /// The host that the request names, or the caller's own.
    pub(crate) fn node(self, state: &State, named: &str) -> Result<NodeId, Refusal> {
        if named.is_empty() {
            return Ok(self.node);
        }
        let node = find::node(state, named)?.id;
        self.may(node).map(|()| node)
    }

    pub(crate) fn may(self, node: NodeId) -> Result<(), Refusal> {
        if self.role == Role::Manager || self.node == node { Ok(()) } else { Err(Refusal::NotYours) }
    }
}

/// A state as one caller may know it. It dereferences to a state that has only what the caller may see.
#[derive(Debug)]
pub(crate) struct CallerState {
    whole: Arc<State>,
    principal: Principal,
    own: OnceLock<Option<State>>,
    hidden: OnceLock<HiddenNames>,
}

impl Deref for CallerState {
    type Target = State;

    fn deref(&self) -> &State {
        self.own.get_or_init(|| self.rights().restricted()).as_ref().unwrap_or(&self.whole)
    }
}

impl CallerState {
    pub(crate) fn rights(&self) -> Rights<'_> {
        self.whole.rights(self.principal)
    }

    pub(crate) fn sight(&self, object: Object<'_>) -> Sight {
        Sight::of(self.principal, || self.rights().has(Right::Deploy, object))
    }

    /// The whole state, for what depends on all stacks, such as the scheduler's decisions. A sentence that comes from it
    /// must pass [`Self::redact`].
    pub(crate) fn whole(&self) -> &State {
        &self.whole
    }

    pub(crate) fn redact<'t>(&self, texts: impl IntoIterator<Item = &'t mut String>) {
        texts.into_iter().filter(|text| !text.is_empty()).for_each(|text| self.hidden().redact(text));
    }

    /// Like [`Self::redact`], for a text that may quote the output of a command of the object with this name.
    pub(crate) fn redact_quote(&self, name: &str, text: &mut String) {
        self.narrow_quote(name, text);
        self.redact([text]);
    }

    /// Cuts such a quote off, unless the caller may deploy the service, slot or container with this name.
    pub(crate) fn narrow_quote(&self, name: &str, text: &mut String) {
        let may_deploy = || {
            let service = self.whole.object_of_service(name.split('.').next().unwrap_or(name));
            // A service and a container of different stacks may have one name.
            let is_container = self.containers.values().any(|it| it.spec.name.as_str() == name);
            let mut objects = [service].into_iter().chain(is_container.then_some(Object::Named(name)));
            objects.all(|object| self.rights().has(Right::Deploy, object))
        };
        if !text.is_empty() {
            Sight::of(self.principal, may_deploy).narrow_message(text);
        }
    }

    pub(crate) fn redact_rejection(&self, rejection: Rejection) -> Rejection {
        self.hidden().redact_rejection(rejection)
    }

    /// Finds a service that the caller wants to change.
    pub(crate) fn service_to_change(&self, name: &str) -> Result<&Service, Rejection> {
        find::service(self, name).map_err(|why| self.or_missing_grant::<ServiceId>(Right::Deploy, why))
    }

    /// Finds a network for which the caller needs this right.
    pub(crate) fn network_for(&self, right: Right, name: &str, on: NodeId) -> Result<&Network, Rejection> {
        find::network(self, name, on).map_err(|why| self.or_missing_grant::<NetworkId>(right, why))
    }

    /// Names the grant that an unknown name would need. The answer depends only on the name, and so does not tell whether
    /// another stack has such an object.
    fn or_missing_grant<Id: FromStr>(&self, right: Right, why: Rejection) -> Rejection {
        let Rejection::NotFound { kind, name } = &why else { return why };
        if name.is_empty() || name.parse::<Id>().is_ok() {
            return why;
        }
        self.rights().need(right, Object::Named(name), &format_args!("{kind} {name}")).err().unwrap_or(why)
    }

    fn hidden(&self) -> &HiddenNames {
        self.hidden.get_or_init(|| self.rights().hidden_names())
    }
}
