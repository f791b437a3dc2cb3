//! Routes. The names, and the ports by which proxies reach tasks, follow from what an entry has changed, so no command can
//! forget them.

mod certificate;

use shoal_common::{
    Invalid, NodeId, ServiceId, TaskId,
    route::{self, HostName, Route, TASK_PORTS},
    service::ServiceSpec,
    user::Right,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Entry, not_found};
use crate::{
    command::Command,
    migration,
    reply::Rejection,
    rights::{Object, Rights},
    state::{Domain, Service, State, Task},
    table::{key, sides},
};

impl State {
    /// Checks what the routes of a spec need by themselves.
    pub(super) fn check_route_targets(&self, spec: &ServiceSpec) -> Result<(), Rejection> {
        let Some(first) = spec.routes.first() else { return Ok(()) };
        let way = self.port_way(spec.networks.iter().map(|attachment| attachment.network));
        if !spec.networks.is_empty() && way.is_none_or(|way| way.is_detour && self.level < migration::KNOWS_WAYS) {
            let reason = match self.level < migration::KNOWS_WAYS {
                true => {
                    "a proxy reaches a task over its first IPv4 network that is not internal, which must be an overlay"
                }
                false => "a proxy reaches a task over an overlay that is not internal, and the service has none",
            };
            return Err(Invalid::because("route", first, reason).into());
        }
        let mut files = spec.routes.iter().flat_map(Route::files);
        let unknown = files.find(|(kind, name)| !self.files.contains_key(&(*kind, (*name).clone())));
        unknown.map_or(Ok(()), |(kind, name)| Err(not_found(&kind.to_string(), name)))
    }

    /// Refuses routes that other services are in the way of. `before` is the state before the command.
    pub(super) fn check_routes(&self, before: &State, id: ServiceId, spec: &ServiceSpec) -> Result<(), Rejection> {
        if spec.routes.is_empty() {
            return Ok(());
        }
        self.check_proxy_ports(id, spec, !before.has_routes())?;
        // A pruned service shares its routes with its successor, until the rest of its stack runs.
        let stacks = self.stacks.values().filter_map(|stack| stack.leaving.as_ref());
        let leaving: BTreeSet<ServiceId> = stacks.flat_map(|stack| stack.services.iter().copied()).collect();
        if leaving.contains(&id) {
            return Ok(());
        }
        let others = self.routes().filter(|(service, _)| service.id != id && !leaving.contains(&service.id));
        let others: Vec<(&Service, &Route)> = others.collect();
        for route in &spec.routes {
            let mut weights = u32::from(route.weight.unwrap_or(0));
            let own = spec.routes.iter().map(|other| (&spec.name, other)).filter(|(_, other)| *other != route);
            let all = others.iter().map(|(service, other)| (&service.spec.name, *other)).chain(own);
            for (name, other) in all.filter(|(_, other)| other.host == route.host) {
                let taken = |how: &str| {
                    Err(Rejection::RouteTaken { route: route.address(), holder: format!("service {name}{how}") })
                };
                if route.certificate.as_ref().zip(other.certificate.as_ref()).is_some_and(|(own, other)| own != other) {
                    return taken(", which gives the name another cert");
                }
                if other.has_address_of(route) {
                    weights += u32::from(other.weight.unwrap_or(0));
                    if route.weight.is_none() && other.weight.is_none() {
                        // A refused rollback stores this text, so it is part of the digest.
                        return taken(match self.level >= migration::KEEPS_OWNERS {
                            true => {
                                "; route another name or path, or give this route a weight if it should take a share of those visitors"
                            }
                            false => "; to take a share of its requests, give this one a weight",
                        });
                    } else if weights > 100 {
                        return taken(", and the weights would add up to more than 100");
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the routes after a whole command, so that one deploy can move a route between services. Then gives each new
    /// name its row.
    pub(super) fn settle_names(
        &mut self,
        before: &State,
        entry: Entry,
        command: &Command,
        caller: Option<Rights<'_>>,
    ) -> Result<(), Rejection> {
        let has_other_routes = |[old, new]: [Option<&Service>; 2]| routes_of(old) != routes_of(new);
        let changed = before.services.diff(&self.services).filter(|row| has_other_routes(sides(row)));
        let mut changed: BTreeSet<ServiceId> = changed.map(|row| key(&row)).collect();
        // The leader's rollback of a service has been checked by itself, because a refusal here would stop all its decisions.
        let is_refusable = !matches!(command, Command::Orchestrate { .. });
        if is_refusable && !self.domains.is_empty() {
            // A service that was about to be pruned may stay after all.
            let stacks = before.stacks.diff(&self.stacks).filter_map(|row| sides(&row)[0]?.leaving.clone());
            changed.extend(stacks.flat_map(|leaving| leaving.services.clone()));
            let rows = before.services.diff(&self.services).map(|row| sides(&row));
            let mut publishing = rows
                .filter_map(|[old, new]| new.filter(|new| old.is_none_or(|old| old.spec.publish != new.spec.publish)));
            publishing.try_for_each(|service| self.check_host_ports(&service.spec))?;
        }
        let mut new = BTreeMap::new();
        for service in changed.iter().filter_map(|id| self.services.get(id)) {
            if is_refusable {
                self.check_routes(before, service.id, &service.spec)?;
            }
            for route in service.spec.routes.iter().filter(|route| !self.domains.contains_key(&route.host)) {
                let stacks = self.names_of_stacks(service.into());
                new.entry(route.host.clone()).or_insert(Domain { stacks, ..Domain::default() });
            }
        }
        if let Some(host) =
            new.keys().next().filter(|_| is_refusable && self.domains.len() + new.len() > route::MAX_NAMES)
        {
            let reason = format!("a cluster has at most {} names, with those of the last 30 days", route::MAX_NAMES);
            return Err(Invalid::because("route", host, reason).into());
        }
        self.domains.extend(new.into_iter().map(|(host, domain)| (host, Arc::new(domain))));
        if is_refusable && self.level >= migration::KEEPS_OWNERS && caller.is_none_or(|caller| !caller.is_confined()) {
            self.pass_routed_names(before);
        }
        self.note_unused_names(before, entry);
        if is_refusable {
            self.check_options(before, &changed)?;
        }
        self.defer_routes(changed, before, matches!(command, Command::RollBackStack { .. }));
        Ok(())
    }

    /// Passes on the names whose routes an admin has changed in a service that stays. The removal of a service passes
    /// nothing on, because its stack may be deployed again.
    fn pass_routed_names(&mut self, before: &State) {
        let mut hosts = BTreeSet::new();
        for row in before.services.diff(&self.services) {
            let sides @ [_, Some(_)] = sides(&row) else { continue };
            let [old, new] = sides.map(routes_of);
            let changed = old.iter().filter(|it| !new.contains(it)).chain(new.iter().filter(|it| !old.contains(it)));
            hosts.extend(changed.map(|route| route.host.clone()));
        }
        for host in &hosts {
            if let Some(stacks) = self.heir_of_name(host).map(|heir| self.names_of_stacks(heir.into())) {
                self.change_domain(host, |domain| domain.stacks = stacks);
            }
        }
    }

    /// Passes on the names that admins have moved to other stacks, when the cluster reaches level 7. A stack whose users
    /// all have `use:` for the owner may be only a guest on the name, and gets nothing.
    pub(super) fn adopt_names(&mut self) {
        for (host, domain) in &self.domains.clone() {
            let is_guest = |heir: &&Service| {
                let mut owners = domain.stacks.iter().map(|stack| Object::Stack(stack.as_str()));
                let has_team = heir.owner.as_ref().is_some_and(|owner| owner.is_team);
                has_team && owners.any(|owner| !self.has_user_without((*heir).into(), Right::Use, owner))
            };
            let heir = self.heir_of_name(host).filter(|heir| !is_guest(heir));
            if let Some(stacks) = heir.map(|heir| self.names_of_stacks(heir.into())) {
                self.change_domain(host, |domain| domain.stacks = stacks);
            }
        }
    }

    /// A service of the only stack that routes this name, unless that stack is its owner.
    fn heir_of_name(&self, host: &HostName) -> Option<&Service> {
        let owners = &self.domains.get(host)?.stacks;
        let mut routing = self.routes().filter(|(_, route)| route.host == *host).map(|(service, _)| service);
        let first = routing.next()?;
        let stacks = self.stacks_of(first.into());
        let is_owner = owners.iter().any(|owner| stacks.contains(&owner.as_str()));
        (!is_owner && routing.all(|other| self.stacks_of(other.into()).first() == stacks.first())).then_some(first)
    }

    fn note_unused_names(&mut self, before: &State, entry: Entry) {
        let rows = before.services.diff(&self.services).map(|row| sides(&row).map(routes_of));
        let hosts = rows.filter(|[old, new]| old != new).flatten().flatten().map(|route| route.host.clone());
        let hosts: BTreeSet<HostName> = hosts.collect();
        if hosts.is_empty() {
            return;
        }
        let used: BTreeSet<HostName> =
            self.routes().map(|(_, route)| &route.host).filter(|it| hosts.contains(*it)).cloned().collect();
        for host in &hosts {
            self.change_domain(host, |domain| {
                domain.unused_since = (!used.contains(host)).then(|| domain.unused_since.unwrap_or(entry.at));
            });
        }
    }

    /// Runs last in an entry. Gives each task that has a host a port for each routed port of its container.
    pub(super) fn settle_route_ports(&mut self, before: &State, entry: Entry) {
        if self.domains.is_empty() {
            return;
        }
        // Pruned services are removed after the command itself.
        self.note_unused_names(before, entry);
        let is_routed = |id: &ServiceId| !routes_of(self.services.get(id)).is_empty();
        let mut tasks: BTreeSet<TaskId> = BTreeSet::new();
        for row in
            before.services.diff(&self.services).filter(|row| sides(row).iter().any(|it| !routes_of(*it).is_empty()))
        {
            tasks.extend(self.tasks_of_service(key(&row)).map(|task| task.id));
        }
        let changed = before.tasks.diff(&self.tasks).filter_map(|row| sides(&row)[1]);
        tasks.extend(
            changed.filter(|task| !task.route_ports.is_empty() || is_routed(&task.service)).map(|task| task.id),
        );
        tasks.into_iter().for_each(|task| self.settle_ports_of(task));
        for node in before.nodes.diff(&self.nodes.clone()).filter(|row| sides(row)[1].is_none()).map(|row| key(&row)) {
            self.last_route_ports.remove(&node);
        }
    }

    fn settle_ports_of(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).cloned() else { return };
        let Some(node) = task.node else { return };
        let targets: BTreeSet<u16> = match self.services.get(&task.service) {
            _ if task.status.state.is_terminal() => BTreeSet::new(),
            Some(service) => {
                service.spec.routes.iter().filter_map(|route| service.route_for(&task, route).port).collect()
            }
            // The task of a removed service finishes its requests.
            None => return,
        };
        if targets.iter().eq(task.route_ports.keys()) {
            return;
        }
        let mut route_ports = task.route_ports.clone();
        route_ports.retain(|target, _| targets.contains(target));
        for target in targets.into_iter().filter(|target| !task.route_ports.contains_key(target)) {
            let port = self.next_route_port(node, self.route_port_before(&task, node, target), &route_ports);
            route_ports.extend(port.map(|port| (target, port)));
        }
        let is_recorded = task.status.state.is_terminal() && self.level >= migration::MARKS_RESTARTS;
        let freed_route_ports = if is_recorded { task.route_ports.clone() } else { BTreeMap::new() };
        self.tasks.insert(id, Arc::new(Task { route_ports, freed_route_ports, ..Task::clone(&task) }));
    }

    /// The port that led to the task which this one restarts on the same node.
    fn route_port_before(&self, task: &Task, node: NodeId, target: u16) -> Option<u16> {
        let earlier = self.tasks_of_node(node).filter(|other| task.is_restart && other.role() == task.role());
        earlier.filter_map(|other| other.freed_route_ports.get(&target).copied()).last()
    }

    /// A proxy that hears no manager keeps an old table. So a restart gets the port that it had `before`, and another task gets
    /// a freed port only after all others of its host.
    fn next_route_port(&mut self, node: NodeId, before: Option<u16>, besides: &BTreeMap<u16, u16>) -> Option<u16> {
        let last = self.last_route_ports.get(&node).copied().unwrap_or(*TASK_PORTS.end());
        let mut taken = self.tcp_ports_on(node);
        taken
            .extend(self.tasks_of_node(node).map(|task| &task.route_ports).chain([besides]).flat_map(BTreeMap::values));
        if before.is_some_and(|port| !taken.contains(&port)) {
            return before;
        }
        let port = (last..=*TASK_PORTS.end()).skip(1).chain(TASK_PORTS).find(|port| !taken.contains(port))?;
        self.last_route_ports.insert(node, port);
        Some(port)
    }
}

fn routes_of(service: Option<&Service>) -> &[Route] {
    service.map_or(&[], |service| &service.spec.routes)
}
