//! What a user may do to an object. Rights are granted for stacks, so each object has to be placed in one:
//!
//! - What a stack has created belongs to that stack.
//! - Anything else goes by its name, as Compose writes it: `shop_data` belongs to `shop`. If several stacks fit
//!   (`shop`, `shop_eu`), the longest one takes it from the shorter ones, while it exists or has left volumes.

mod commands;
mod names;
mod specs;

use shoal_common::{
    Name, ServiceId,
    file::{FileKind, FileName},
    user::{Access, Grant, Principal, Right, Stacks},
};
use std::sync::LazyLock;

use crate::{
    reply::Rejection,
    state::{Network, Service, Stack, State, Task, User},
};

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
    /// A volume, a standalone container, or something that does not exist.
    Named(&'a str),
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
    /// The service with this name, which may not exist.
    pub fn object_of_service<'a>(&'a self, name: &'a str) -> Object<'a> {
        self.services.named(name).map_or(Object::Named(name), Object::from)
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

    /// Whether the caller has the right for any stack at all.
    pub fn has_somewhere(self, right: Right) -> bool {
        self.has_grant(right, |_| true)
    }

    pub fn has(self, right: Right, object: Object<'_>) -> bool {
        // Check for a grant on all stacks first, because finding an object's stack reads all stacks.
        self.has_grant(right, |stacks| *stacks == Stacks::All)
            || self.stacks_of(object).into_iter().any(|stack| self.has_grant(right, |stacks| stacks.contain(stack)))
    }

    pub fn sees<'o>(self, object: impl Into<Object<'o>>) -> bool {
        self.has(Right::View, object.into())
    }

    /// Whether the caller sees this network, secret or config in lists. A caller who may use an object must be able to find it.
    pub fn knows_of(self, object: Object<'_>) -> bool {
        self.has(Right::View, object) || self.has(Right::Use, object)
    }

    /// Checks a right. The rejection names the missing grant, and `what` it is needed for.
    pub fn need(self, right: Right, object: Object<'_>, what: &dyn std::fmt::Display) -> Result<(), Rejection> {
        if self.has(right, object) {
            return Ok(());
        }
        let named = self.stacks_of(object).first().and_then(|stack| stack.parse().ok());
        let stacks = named.filter(|_| !right.is_global()).map_or(Stacks::All, Stacks::Named);
        let caller = match self.holder {
            Holder::User(user) => format!("user {}", user.name),
            Holder::Socket(_) => "this socket".to_owned(),
            Holder::Nobody => "an unknown user".to_owned(),
        };
        Err(Rejection::Forbidden { caller, grant: Grant { right, stacks }, what: what.to_string() })
    }

    fn has_grant(self, right: Right, fits: impl Fn(&Stacks) -> bool) -> bool {
        match self.holder {
            Holder::Socket(granted) => granted.includes(right),
            Holder::User(user) => user.grants.iter().any(|grant| grant.right.includes(right) && fits(&grant.stacks)),
            Holder::Nobody => false,
        }
    }

    /// The stacks that an object belongs to, the shortest name first. A grant for any of them is enough.
    fn stacks_of<'o>(self, object: Object<'o>) -> Vec<&'o str>
    where
        'a: 'o,
    {
        let owner = |owns: &dyn Fn(&Stack) -> bool, name: &'o str| {
            let owner = self.state.stacks.iter().find(|(_, stack)| owns(stack));
            owner.map_or_else(|| self.stacks_by_name(name), |(owner, _)| vec![owner.as_str()])
        };
        match object {
            Object::All | Object::File((FileKind::Login, _)) => Vec::new(),
            Object::Stack(name) => vec![name],
            Object::Service(id, name) => owner(&|stack| stack.services.contains(&id), name),
            Object::Network(network) => owner(&|stack| stack.networks.contains(&network.id), network.name().as_str()),
            Object::File(key) => owner(&|stack| stack.files.contains(key), key.1.as_str()),
            Object::Named(name) => self.stacks_by_name(name),
        }
    }

    fn stacks_by_name(self, name: &str) -> Vec<&str> {
        let mut fitting: Vec<&str> = name.match_indices('_').map(|(at, _)| &name[..at]).chain([name]).collect();
        let exists = |stack: &&str| stack.parse().is_ok_and(|name: Name| self.state.owns_names(&name));
        // Only proper prefixes count. Otherwise a stack `shop_db` would take the service `db` from the stack `shop`.
        let longest = fitting[..fitting.len() - 1].iter().rposition(exists);
        fitting.split_off(longest.unwrap_or(0))
    }
}
