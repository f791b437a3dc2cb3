//! Standalone containers. Their hosts restart them without the managers. The state holds what is wanted of each
//! container, its addresses (from its creation to its removal) and its ports (while it should run).

use shoal_common::{
    Invalid, Level, Name, NetworkId, NodeId, WorkloadId,
    container::{Attachment, ContainerLink, Kind, Networking, Phase, RunSpec, RunStatus, Wanted},
    label,
    network::Driver,
    node::Liveness,
    service::HostAddress,
    task::Endpoint,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{Entry, not_found};
use crate::{
    command::ContainerReport,
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Container, State},
};

impl State {
    pub(super) fn create_container(&mut self, entry: Entry, node: NodeId, spec: &RunSpec) -> Outcome {
        if !self.nodes.contains_key(&node) {
            return Err(not_found("node", node));
        }
        self.refuse_down(node)?;
        self.refuse_container_name(node, &spec.name)?;
        let mut spec = spec.clone();
        if let Networking::Own(attachments) = &mut spec.networking
            && attachments.is_empty()
        {
            let default = self.default_bridge(node).ok_or_else(|| {
                Invalid::new("network", "", "the name of a network, because this host has no default bridge")
            })?;
            attachments.push(Attachment::to(default));
        }
        if let Networking::Of(other) = spec.networking {
            spec.networking = self.shared_stack(node, other)?;
        }
        if let Some(other) = spec.ipc_of {
            let task = self.tasks.get(&other).filter(|task| task.is_live()).and_then(|task| task.node);
            if task.or_else(|| self.living_container(other).ok().map(|it| it.node)) != Some(node) {
                return Err(Invalid::new("ipc", format!("container:{other}"), "a container on the same host").into());
            }
        }
        if spec.kind == Kind::Sidecar {
            return Err(Invalid::because("kind", spec.kind, "only a service can have sidecars").into());
        }
        if spec.kind == Kind::Pod && !spec.networking.is_own() {
            let reason = "a pod needs networks of its own, or the network none, for its containers to share";
            return Err(Invalid::because("network", &spec.name, reason).into());
        }
        let has_stack = matches!(spec.networking, Networking::Own(_));
        if let Some(port) = spec.ports.first().filter(|_| !has_stack) {
            let expected = "no published ports on the networks host and none";
            return Err(Invalid::new("publish", port.container_port, expected).into());
        }
        for link in &spec.links {
            self.linked(node, link)?;
        }
        let is_gateway = |(_, at): &&(String, HostAddress)| *at == HostAddress::Gateway;
        if let Some((name, at)) = spec.container.extra_hosts.iter().find(is_gateway)
            && self.default_bridge(node).is_none()
        {
            let reason = format!("it means the default bridge, and this host has none; give {name} an IP address");
            return Err(Invalid::because("add-host", at, reason).into());
        }
        let status = RunStatus {
            phase: Phase::Created,
            start: 0,
            since: entry.at,
            message: String::new(),
            exit_code: None,
            restarts: 0,
            health: None,
            unstarted: false,
        };
        let mut container = Container {
            connected_late: Vec::new(),
            blocks_link_local: false,
            id: WorkloadId(self.next_id()),
            node,
            spec,
            wanted: Wanted::Created,
            start: 0,
            stop_grace: None,
            status,
            endpoints: Vec::new(),
            ports: Vec::new(),
            created: entry.at,
            owner: None,
        };
        for attachment in container.spec.attachments().to_vec() {
            self.join(&mut container, &attachment)?;
        }
        // A sysctl of the network holds for all containers that share it.
        if let Some(mut owner) = container.spec.networking.shared().and_then(|id| self.living_container(id).ok()) {
            let had = owner.endpoints.clone();
            owner.endpoints.iter_mut().for_each(|it| self.release_unusable(it, [&container.spec.container]));
            if owner.endpoints != had {
                self.containers.insert(owner.id, Arc::new(owner));
            }
        }
        let id = container.id;
        self.containers_by_node.insert((node, id));
        self.containers.insert(id, Arc::new(container));
        Ok(Reply::Container(id, 0))
    }

    /// Starts a container. With `again`, it also restarts one that is already running.
    pub(super) fn start_one(&mut self, id: WorkloadId, again: bool) -> Outcome {
        let mut container = self.living_container(id)?;
        let runs = container.wanted == Wanted::Running;
        if runs && !again {
            return Ok(Reply::Container(id, container.start));
        }
        if !runs {
            container.ports = self.container_ports(&container)?;
        }
        container.wanted = Wanted::Running;
        container.stop_grace = None;
        container.start += 1;
        container.connected_late.clear();
        let start = container.start;
        self.containers.insert(id, Arc::new(container));
        Ok(Reply::Container(id, start))
    }

    /// Does nothing to a container that is not meant to run.
    pub(super) fn stop_one(&mut self, id: WorkloadId, grace: Option<Duration>) -> Outcome {
        let mut container = self.living_container(id)?;
        let start = container.start;
        if container.wanted == Wanted::Running {
            self.refuse_down(container.node)?;
            container.wanted = Wanted::Stopped;
            container.stop_grace = grace;
            self.containers.insert(id, Arc::new(container));
        }
        Ok(Reply::Container(id, start))
    }

    /// Asks the host to remove the container. If the host is not ready, the container is forgotten at once.
    pub(super) fn remove_one(&mut self, id: WorkloadId, force: bool, volumes: bool) -> Outcome {
        let mut container = self.living_container(id)?;
        if !volumes && !container.spec.auto_remove {
            container.spec.container.mounts.iter_mut().for_each(|m| m.source.name_it());
        }
        // Only the host knows the volumes that the image declares, if the spec does not list them.
        if volumes && self.level >= Level::V0_5 {
            container.spec.container.labels.insert(label::DISPOSABLE.to_owned(), label::ALL_PATHS.to_owned());
        }
        // A pod runs no program itself, so it needs no `force`.
        if container.is_up() && !force && container.spec.kind != Kind::Pod {
            return Err(Rejection::ContainerRuns { container: container.spec.name });
        }
        let start = container.start;
        if self.nodes.get(&container.node).is_some_and(|n| n.liveness == Liveness::Ready) {
            container.wanted = Wanted::Removed;
            if force {
                container.stop_grace = Some(Duration::ZERO);
            }
            self.containers.insert(id, Arc::new(container));
        } else {
            if container.is_up() {
                self.hold_on_lans(container.node, (id, &holder(&container.spec.name)), &container.endpoints);
            }
            self.forget_container(id);
        }
        Ok(Reply::Container(id, start))
    }

    pub(super) fn rename_container(&mut self, id: WorkloadId, name: &Name) -> Outcome {
        let mut container = self.living_container(id)?;
        if container.spec.name != *name {
            self.refuse_container_name(container.node, name)?;
            for endpoint in &container.endpoints {
                self.refuse_name_on(endpoint.network, name)?;
            }
            // `State::holders` counts addresses by the container's name, so rename its rows too.
            let holds = holder(&container.spec.name);
            for endpoint in &container.endpoints {
                self.rename_holder(endpoint.network, &holds, &holder(name));
            }
            let old = std::mem::replace(&mut container.spec.name, name.clone());
            self.rename_links(&container, &old);
        }
        let start = container.start;
        self.containers.insert(id, Arc::new(container));
        Ok(Reply::Container(id, start))
    }

    /// Updates the links of other containers to the new name.
    fn rename_links(&mut self, renamed: &Container, old: &Name) {
        let networks: BTreeSet<NetworkId> = renamed.endpoints.iter().map(|e| e.network).collect();
        let there = networks.iter().flat_map(|network| self.containers_of_network(*network));
        let others: BTreeSet<WorkloadId> = self.containers_of_node(renamed.node).chain(there).map(|c| c.id).collect();
        for other in others.into_iter().filter(|other| *other != renamed.id) {
            let Some(mut other) = self.containers.get(&other).map(|c| Container::clone(c)) else { continue };
            let mut links: Vec<&mut ContainerLink> = Vec::new();
            if other.node == renamed.node {
                links.extend(&mut other.spec.links);
            }
            if let Networking::Own(attachments) = &mut other.spec.networking {
                let shared = attachments.iter_mut().filter(|a| networks.contains(&a.network));
                links.extend(shared.flat_map(|a| &mut a.links));
            }
            let stale: Vec<_> = links.into_iter().filter(|link| link.container == *old).collect();
            if !stale.is_empty() {
                stale.into_iter().for_each(|link| link.container = renamed.spec.name.clone());
                self.containers.insert(other.id, Arc::new(other));
            }
        }
    }

    /// Refuses a change on a host that is down, because it would neither carry the change out nor report it.
    pub fn refuse_down(&self, node: NodeId) -> Result<(), Rejection> {
        match self.nodes.get(&node) {
            Some(node) if node.liveness == Liveness::Down => {
                Err(Rejection::NodeDown { node: node.description.hostname.clone() })
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn connect_container(&mut self, id: WorkloadId, attachment: &Attachment) -> Outcome {
        let mut container = self.living_container(id)?;
        let stack = match &mut container.spec.networking {
            Networking::Own(attachments) => {
                attachments.push(attachment.clone());
                None
            }
            Networking::None => Some("only a loopback interface (--network none)"),
            Networking::Host => Some("the network stack of its host (--network host)"),
            Networking::Of(_) => Some("the network of another container or pod (connect that one instead)"),
        };
        if let Some(stack) = stack {
            return Err(Rejection::NeverConnected { container: container.spec.name, stack: stack.to_owned() });
        }
        self.join(&mut container, attachment)?;
        if self.level >= migration::KNOWS_LANS && !container.connected_late.contains(&attachment.network) {
            container.connected_late.push(attachment.network);
        }
        let start = container.start;
        self.containers.insert(id, Arc::new(container));
        Ok(Reply::Container(id, start))
    }

    pub(super) fn disconnect_container(&mut self, id: WorkloadId, network: NetworkId) -> Outcome {
        let mut container = self.living_container(id)?;
        let Some(at) = container.endpoints.iter().position(|e| e.network == network) else {
            let network = self.network(network)?.name().clone();
            return Err(Rejection::NotConnected { container: container.spec.name, network });
        };
        let endpoint = container.endpoints.remove(at);
        if let Networking::Own(attachments) = &mut container.spec.networking {
            attachments.retain(|a| a.network != network);
        }
        if container.is_up() {
            self.hold_on_lans(container.node, (id, &holder(&container.spec.name)), std::slice::from_ref(&endpoint));
        }
        self.release_endpoint(id, &holder(&container.spec.name), &endpoint);
        let start = container.start;
        self.containers.insert(id, Arc::new(container));
        Ok(Reply::Container(id, start))
    }

    pub(super) fn report_containers(&mut self, entry: Entry, reports: &[ContainerReport]) -> Outcome {
        let made = reports
            .iter()
            .filter(|report| self.note_container(entry, report) || self.note_sidecar(entry, report))
            .count();
        Ok(Reply::Made(made))
    }

    fn note_container(&mut self, entry: Entry, report: &ContainerReport) -> bool {
        let Some(row) = self.containers.get(&report.container).filter(|c| c.node == report.node) else { return false };
        let mut container = Container::clone(row);
        if report.phase == Phase::Removed {
            if container.wanted == Wanted::Removed {
                self.forget_container(container.id);
                return true;
            }
            return false;
        }
        if report.start < container.status.start {
            return false;
        }
        let heard = &container.status;
        // A slow manager may repeat an old proposal after a newer one. An exited container runs again only with a new
        // start or restart, so such a report is out of date.
        let has_ended =
            heard.phase == Phase::Exited && (heard.start, heard.restarts) == (report.start, report.restarts);
        let is_late = has_ended && !heard.unstarted && matches!(report.phase, Phase::Created | Phase::Running);
        if is_late && !self.has_first_rules() {
            return false;
        }
        let goes_on = (report.phase, report.start, report.restarts) == (heard.phase, heard.start, heard.restarts);
        let status = RunStatus {
            phase: report.phase,
            start: report.start,
            since: if goes_on { heard.since } else { entry.at },
            message: report.message.clone(),
            exit_code: report.exit_code,
            restarts: report.restarts,
            health: report.health,
            unstarted: report.unstarted,
        };
        if report.phase == Phase::Exited {
            // The container has exited, and its host does not restart it.
            if container.wanted == Wanted::Running && report.start == container.start {
                container.wanted = Wanted::Stopped;
            }
            if container.wanted == Wanted::Stopped {
                container.ports.clear();
                if container.spec.auto_remove && !self.sharing(&container).any(Container::is_up) {
                    container.wanted = Wanted::Removed;
                }
            }
        }
        if container == **row && container.status == status {
            return false;
        }
        container.status = status;
        let stack = container.spec.networking.shared();
        self.containers.insert(container.id, Arc::new(container));
        self.remove_unused(stack);
        true
    }

    pub(super) fn forget_container(&mut self, id: WorkloadId) {
        let Some(container) = self.containers.remove(&id) else { return };
        self.containers_by_node.remove(&(container.node, id));
        for endpoint in &container.endpoints {
            self.release_endpoint(id, &holder(&container.spec.name), endpoint);
        }
        self.remove_unused(container.spec.networking.shared());
    }

    /// Finds a container that is not being removed.
    pub(super) fn living_container(&self, id: WorkloadId) -> Result<Container, Rejection> {
        let found = self.containers.get(&id).filter(|c| c.wanted != Wanted::Removed);
        found.map(|c| Container::clone(c)).ok_or_else(|| not_found("container", id))
    }

    pub fn default_bridge(&self, node: NodeId) -> Option<NetworkId> {
        let is = |driver: &Driver| matches!(driver, Driver::Bridge(b) if b.is_default);
        self.networks.local_to(node).find(|n| is(&n.spec.driver)).map(|n| n.id)
    }

    fn refuse_container_name(&self, node: NodeId, name: &Name) -> Result<(), Rejection> {
        match self.containers_of_node(node).find(|c| c.spec.name == *name) {
            Some(_) => Err(Rejection::NameTaken {
                kind: "container".to_owned(),
                name: name.clone(),
                holder: format!("a container on {}", self.node_name(node)),
            }),
            None => Ok(()),
        }
    }

    /// Refuses a name that is already used on the network, because containers find each other by name.
    fn refuse_name_on(&self, network: NetworkId, name: &Name) -> Result<(), Rejection> {
        match self.containers_of_network(network).find(|c| c.spec.name == *name) {
            Some(other) => Err(Rejection::NameTaken {
                kind: "container".to_owned(),
                name: name.clone(),
                holder: format!(
                    "a container of {} on network {}",
                    self.node_name(other.node),
                    self.network(network)?.name()
                ),
            }),
            None => Ok(()),
        }
    }

    /// Whether a container of this host may be on the network.
    pub(super) fn may_join(&self, node: NodeId, wish: &Attachment) -> Result<(), Rejection> {
        let network = self.network(wish.network)?;
        if network.spec.driver.node().is_some_and(|on| on != node) {
            return Err(Rejection::NetworkElsewhere { network: network.name().clone(), node });
        }
        if matches!(network.spec.driver, Driver::Overlay) && !network.spec.attachable {
            return Err(Rejection::NotAttachable { network: network.name().clone() });
        }
        self.refuse_without_parent(wish.network, node)?;
        wish.mac.map_or(Ok(()), |mac| self.refuse_mac_on(wish.network, mac))
    }

    /// Gives the container its endpoint on a network, or refuses.
    fn join(&mut self, container: &mut Container, wish: &Attachment) -> Result<(), Rejection> {
        let name = self.network(wish.network)?.name().clone();
        if container.endpoints.iter().any(|e| e.network == wish.network) {
            return Err(Rejection::ConnectedAlready { container: container.spec.name.clone(), network: name });
        }
        self.may_join(container.node, wish)?;
        for endpoint in &container.endpoints {
            self.refuse_overlapping(endpoint.network, wish.network)?;
        }
        self.refuse_name_on(wish.network, &container.spec.name)?;
        let taken: BTreeSet<u8> = container.endpoints.iter().map(|e| e.link).collect();
        let expected = "at most 255 networks for one container";
        let link =
            (0..=u8::MAX).find(|n| !taken.contains(n)).ok_or_else(|| Invalid::new("network", &name, expected))?;
        let mut endpoint = self.take_endpoint(container.id, &holder(&container.spec.name), link, wish)?;
        let sharing = Vec::from_iter(
            self.sharing(container).filter(|_| endpoint.v6.is_some()).map(|it| it.spec.container.clone()),
        );
        self.release_unusable(&mut endpoint, sharing.iter().chain([&container.spec.container]));
        container.endpoints.push(endpoint);
        Ok(())
    }

    /// The host address for ports that name none. It comes from the first of the container's bridges that sets one.
    pub(super) fn default_binding(&self, endpoints: &[Endpoint]) -> Option<std::net::IpAddr> {
        endpoints.iter().find_map(|e| match &self.networks.get(&e.network)?.spec.driver {
            Driver::Bridge(bridge) => bridge.host_binding,
            Driver::Overlay | Driver::Macvlan(_) => None,
        })
    }

    pub(crate) fn linked(&self, node: NodeId, link: &ContainerLink) -> Result<&Container, Rejection> {
        let found = self.containers_of_node(node).find(|c| c.spec.name == link.container);
        found.ok_or_else(|| not_found("container", &link.container))
    }

    pub fn containers_of_network(&self, id: NetworkId) -> impl Iterator<Item = &Container> {
        self.tasks_by_network
            .range((id, WorkloadId(0))..=(id, WorkloadId(u64::MAX)))
            .filter_map(|(_, c)| self.containers.get(c).map(Arc::as_ref))
    }
}

/// The name under which `State::holders` counts a container's addresses.
fn holder(name: &Name) -> String {
    format!("container {name}")
}
