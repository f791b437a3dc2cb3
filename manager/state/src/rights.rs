//! What a user may do to an object. Rights are granted for stacks, and [`stacks`] places each object in one.
//!
//! A user's command is judged twice. [`commands`] judges what it asks for, before it can fail in a way that tells of
//! another stack. [`effect`] judges every row that it has changed. What a user reads comes from [`restrict`].

mod commands;
mod effect;
mod images;
mod names;
mod pools;
mod redact;
mod restrict;
mod specs;
mod stacks;

use shoal_common::{
    Name, Reference, ServiceId, Timestamp,
    file::{FileKind, FileName},
    user::{Access, Grant, Principal, Right, Stacks},
};
use std::{net::IpAddr, sync::LazyLock};

use crate::{
    command::SnapshotOwner,
    migration,
    reply::Rejection,
    state::{Container, Network, Service, State, Task, User},
};

pub(crate) use images::of_stack;
pub use redact::HiddenNames;

static EMPTY: LazyLock<State> = LazyLock::new(State::default);

/// What a right is needed for.
#[derive(Debug, Clone, Copy)]
pub enum Object<'a> {
    /// The cluster as a whole.
    All,
    Stack(&'a str),
    /// A service with its name, which is needed because its tasks outlive it.
    Service(ServiceId, &'a str),
    Network(&'a Network),
    File(&'a (FileKind, FileName)),
    Volume(&'a str),
    /// An upload whose name is `STACK_…`, which may not exist.
    Upload(&'a Reference),
    /// A floating address.
    Address(IpAddr),
    /// A standalone container, or something that does not exist.
    Named(&'a str),
}

impl<'a> Object<'a> {
    pub(crate) fn name(self) -> Option<&'a str> {
        match self {
            Self::All | Self::Address(_) => None,
            Self::Stack(name) | Self::Service(_, name) | Self::Volume(name) | Self::Named(name) => Some(name),
            Self::Network(network) => Some(network.name().as_str()),
            Self::File((_, name)) => Some(name.as_str()),
            Self::Upload(image) => image.short_name(),
        }
    }
}

impl<'a> From<&'a Container> for Object<'a> {
    fn from(container: &'a Container) -> Self {
        Self::Named(container.spec.name.as_str())
    }
}

impl<'a> From<&'a Service> for Object<'a> {
    fn from(service: &'a Service) -> Self {
        Self::Service(service.id, service.spec.name.as_str())
    }
}

impl<'a> From<&'a Task> for Object<'a> {
    fn from(task: &'a Task) -> Self {
        Self::Service(task.service, task.service_name.as_str())
    }
}

/// The rights of one caller in one state.
#[derive(Debug, Clone, Copy)]
pub struct Rights<'a> {
    state: &'a State,
    holder: Holder<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Holder<'a> {
    /// The caller uses a socket, and has this right for all stacks.
    Socket(Right),
    User(&'a User),
    Nobody,
}

impl Holder<'_> {
    fn of_socket(principal: Principal) -> Self {
        match principal {
            Principal::Root | Principal::DockerApi(Access::Write) | Principal::Container(_, Access::Write) => {
                Self::Socket(Right::Admin)
            }
            Principal::DockerApi(Access::Read) | Principal::Container(_, Access::Read) => Self::Socket(Right::View),
            Principal::User(_) | Principal::Stranger => Self::Nobody,
        }
    }
}

impl State {
    /// The service with this name, which may not exist. A removed service keeps the name while it has claims.
    pub fn object_of_service<'a>(&'a self, name: &'a str) -> Object<'a> {
        let former = || {
            let known: Name = name.parse().ok()?;
            self.claims_of_service(&known).next()?;
            self.former_services_of(&known).next().map(|(id, _)| Object::Service(id, name))
        };
        self.services.named(name).map(Object::from).or_else(former).unwrap_or(Object::Named(name))
    }

    /// The snapshots of a removed service are those of the first one of its name, if the managers remember any.
    pub fn object_of_snapshots<'a>(&'a self, owner: &'a SnapshotOwner) -> Object<'a> {
        match owner {
            SnapshotOwner::Stack(stack) => Object::Stack(stack.as_str()),
            SnapshotOwner::Service(name) => {
                let first = || Some(Object::Service(self.former_services_of(name).last()?.0, name.as_str()));
                self.services.named(name.as_str()).map(Object::from).or_else(first).unwrap_or(Object::All)
            }
            SnapshotOwner::Cluster => Object::All,
        }
    }

    pub fn rights(&self, principal: Principal) -> Rights<'_> {
        let holder = match principal {
            Principal::User(id) => self.users.get(&id).map_or(Holder::Nobody, |user| Holder::User(user)),
            other => Holder::of_socket(other),
        };
        Rights { state: self, holder }
    }
}

impl<'a> Rights<'a> {
    /// The rights of a socket, which do not depend on the state. A user has none here.
    pub fn of_socket(principal: Principal) -> Self {
        Self { state: &EMPTY, holder: Holder::of_socket(principal) }
    }

    /// The same caller's grants, for the objects of a later state.
    pub(crate) fn in_state(self, state: &'a State) -> Self {
        Self { state, ..self }
    }

    /// Whether the caller has the right for any stack at all.
    pub fn has_somewhere(self, right: Right) -> bool {
        self.has_grant(right, |_| true)
    }

    pub fn has(self, right: Right, object: Object<'_>) -> bool {
        // Check for a grant on all stacks first, because finding an object's stack reads all stacks.
        self.has_grant(right, |stacks| *stacks == Stacks::All)
            || self
                .state
                .stacks_of(object)
                .into_iter()
                .any(|stack| self.has_grant(right, |stacks| stacks.contain(stack)))
    }

    /// Whether the caller belongs to a team: there are stacks that it may not deploy.
    pub fn is_confined(self) -> bool {
        !self.has(Right::Deploy, Object::All)
    }

    pub fn sees<'o>(self, object: impl Into<Object<'o>>) -> bool {
        self.has(Right::View, object.into())
    }

    /// Whether the caller sees this network, secret or config in lists. A caller who may use an object must be able to find it.
    pub fn knows_of(self, object: Object<'_>) -> bool {
        self.has(Right::View, object) || self.has(Right::Use, object)
    }

    /// Since when the caller may see all services that have had this one's name. What was recorded under the name before
    /// that may be another team's.
    pub fn sees_name_since(self, service: &Service) -> Timestamp {
        let name = &service.spec.name;
        let former = self.state.former_services_of(name);
        let seen = former.take_while(|(id, _)| self.sees(Object::Service(*id, name.as_str())));
        seen.last().map_or(service.created, |(_, first)| first.created)
    }

    /// Checks a right. The rejection names the missing grant, and `what` it is needed for.
    pub fn need(self, right: Right, object: Object<'_>, what: &dyn std::fmt::Display) -> Result<(), Rejection> {
        if self.has(right, object) {
            return Ok(());
        }
        // The name of a stack that the caller does not know is shown only if it is a part of the object's name.
        let is_told = |stack: &&str| self.knows_of(object) || object.name().is_some_and(|it| it.starts_with(stack));
        let named = self.state.stacks_of(object).into_iter().next().filter(is_told).and_then(|it| it.parse().ok());
        let stacks = named.filter(|_| !right.is_global()).map_or(Stacks::All, Stacks::Named);
        Err(Rejection::Forbidden { caller: self.caller(), grant: Grant { right, stacks }, what: what.to_string() })
    }

    fn caller(self) -> String {
        match self.holder {
            Holder::User(user) => format!("user {}", user.name),
            Holder::Socket(_) => "this socket".to_owned(),
            Holder::Nobody => "an unknown user".to_owned(),
        }
    }

    /// Whether the rules of level 6 apply. Below it, every manager has to judge as the release before did.
    fn confines(self) -> bool {
        self.state.level >= migration::CONFINES_TEAMS
    }

    /// Whether the rules of level 7 apply.
    fn keeps_owners(self) -> bool {
        self.state.level >= migration::KEEPS_OWNERS
    }

    fn has_grant(self, right: Right, fits: impl Fn(&Stacks) -> bool) -> bool {
        match self.holder {
            Holder::Socket(granted) => granted.includes(right),
            Holder::User(user) => user.grants.iter().any(|grant| grant.right.includes(right) && fits(&grant.stacks)),
            Holder::Nobody => false,
        }
    }
}
