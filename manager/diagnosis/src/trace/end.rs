//! The source or the destination of a trace.

use shoal_common::{
    Invalid, Name, NetworkId, NodeId, WorkloadId, container::Networking, owner::Owner, service::ContainerSpec,
    task::Endpoint, user::Right,
};
use shoal_state::{Container, Object, Rejection, Rights, State, Task};
use std::{fmt, net::IpAddr};

/// `db` and `1` of `db.1`. `None` unless the name ends in a slot.
pub(super) fn split_slot(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once('.').filter(|(_, slot)| slot.strip_prefix("node-").unwrap_or(slot).parse::<u64>().is_ok())
}

/// A task, a container or a host.
#[derive(Debug, Clone)]
pub struct End {
    pub(crate) name: String,
    pub node: NodeId,
    pub(crate) host: String,
    pub(crate) vtep: String,
    pub(crate) is_behind_nat: bool,
    /// The id of the task or container. `None` for a host.
    pub(crate) id: Option<WorkloadId>,
    /// The service of the task whose network namespace this end uses.
    pub(crate) service: Option<Name>,
    /// The workload whose network namespace this end uses. It is `None` for the host's namespace.
    pub(crate) namespace: Option<WorkloadId>,
    pub(crate) endpoints: Vec<Endpoint>,
    /// Whether this end may have a firewall of its own.
    pub(crate) may_filter: bool,
    /// Whether its host refuses its connections to link-local addresses.
    pub(crate) blocks_link_local: bool,
    /// The servers that `--dns` has named.
    pub(crate) name_servers: Vec<IpAddr>,
}

impl End {
    pub(crate) fn owner<'s>(&self, state: &'s State) -> Option<&'s Owner> {
        match state.containers.get(&self.id?) {
            Some(container) => container.owner.as_ref(),
            None => state.owner_of_task(state.task_with(self.id?)?),
        }
    }

    /// The networks on which this end has an address. In the host's namespace, these are the ones with host access.
    pub(crate) fn networks(&self, state: &State) -> Vec<NetworkId> {
        let of_host = state.endpoints_of_host(self.node).filter(|_| self.namespace.is_none());
        self.endpoints.iter().chain(of_host).map(|it| it.network).collect()
    }

    pub fn of_node(state: &State, node: NodeId) -> Self {
        let (host, vtep) = (state.hostname(node), state.nodes.get(&node).map(|it| it.description.vtep.to_string()));
        Self {
            name: host.clone(),
            node,
            host,
            vtep: vtep.unwrap_or_default(),
            is_behind_nat: state.nodes.get(&node).is_some_and(|it| it.description.is_behind_nat()),
            id: None,
            service: None,
            namespace: None,
            endpoints: Vec::new(),
            may_filter: false,
            blocks_link_local: false,
            name_servers: Vec::new(),
        }
    }

    fn with(self, spec: &ContainerSpec) -> Self {
        Self { may_filter: self.may_filter || spec.may_filter(), name_servers: spec.dns.servers.clone(), ..self }
    }

    pub(crate) fn of_task(state: &State, task: &Task) -> Option<Self> {
        let namespace = (!task.spec.container.tuning.host.network).then_some(task.id);
        let endpoints = task.endpoints.clone();
        let may_filter = task.spec.sidecars.iter().any(|sidecar| sidecar.container.may_filter());
        let host = Self::of_node(state, task.node?);
        let (service, blocks_link_local) = (Some(task.service_name.clone()), task.blocks_link_local);
        Some(
            Self {
                name: task.name(),
                id: Some(task.id),
                service,
                namespace,
                endpoints,
                may_filter,
                blocks_link_local,
                ..host
            }
            .with(&task.spec.container),
        )
    }

    pub(crate) fn of_container(state: &State, container: &Container) -> Self {
        let host = Self::of_node(state, container.node);
        let stack = match container.spec.networking {
            Networking::Host => host,
            Networking::Of(other) => match (state.containers.get(&other), state.tasks.get(&other)) {
                (Some(owner), _) => Self::of_container(state, owner),
                (None, task) => task.and_then(|task| Self::of_task(state, task)).unwrap_or(host),
            },
            Networking::None | Networking::Own(_) => {
                let (endpoints, blocks_link_local) = (container.endpoints.clone(), container.blocks_link_local);
                Self { namespace: Some(container.id), endpoints, blocks_link_local, ..host }
            }
        };
        Self { name: container.spec.name.to_string(), id: Some(container.id), ..stack }.with(&container.spec.container)
    }

    /// Finds the service, task or container that a user has named as the source. If several containers have that name,
    /// the one on the host `here` is preferred.
    pub fn find(state: &State, rights: Rights<'_>, name: &str, here: NodeId) -> Result<Self, Rejection> {
        let id = name.parse::<WorkloadId>().ok();
        let service = state.find_service(name.split('.').next().unwrap_or(name)).filter(|it| rights.sees(*it));
        let named = service
            .into_iter()
            .flat_map(|it| state.tasks_of_service(it.id))
            .filter(|it| !name.contains('.') || it.name() == name);
        let tasks: Vec<&Task> = named
            .chain(id.and_then(|id| state.tasks.get(&id)).map(AsRef::as_ref).filter(|it| rights.sees(*it)))
            .collect();
        let containers = state.containers.values().filter(|it| it.spec.name.as_str() == name || Some(it.id) == id);
        let mut containers: Vec<_> =
            containers.filter(|it| rights.sees(Object::Named(it.spec.name.as_str()))).collect();
        containers.sort_by_key(|it| it.node != here);
        // A task that is not healthy yet is allowed: its network problem may be the reason.
        let has_network =
            |task: &&&Task| task.is_live() && task.status.state >= shoal_common::task::TaskState::Starting;
        let task = tasks.iter().filter(has_network).min_by_key(|task| (!task.is_serving(), task.slot));
        let container = || containers.iter().find(|it| it.is_serving()).map(|it| Self::of_container(state, it));
        match task.and_then(|task| Self::of_task(state, task)).or_else(container) {
            Some(end) => Ok(end),
            None if tasks.is_empty() && containers.is_empty() && service.is_none() => {
                Err(Rejection::NotFound { kind: "service, task or container".into(), name: name.to_owned() })
            }
            None => Err(Invalid::new(
                "from",
                name,
                "a running container or task, because packets leave from its network namespace",
            )
            .into()),
        }
    }

    /// Checks that the caller may send packets from here to any address. A viewer may only trace between objects that it sees,
    /// because calling other machines needs the same right as running a program at the source.
    pub fn may_send_anywhere(&self, rights: Rights<'_>) -> Result<(), Rejection> {
        match self.id {
            Some(id) => rights.may_enter(id),
            None => rights.need(Right::Host, Object::All, &"a trace from a host to anything but a published port"),
        }
    }

    /// On the wire, 0 stands for the host's own namespace.
    pub fn workload(&self) -> u64 {
        self.namespace.map_or(0, |id| id.0)
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.id.is_some() { write!(f, "{} on {}", self.name, self.host) } else { write!(f, "host {}", self.host) }
    }
}
