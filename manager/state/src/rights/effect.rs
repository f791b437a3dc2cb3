//! Judges what a command has done: every row that differs needs the caller's right to it, whether or not the command
//! names it.
//!
//! The state is destructured without `..`, so a new table does not compile until it is classified here.

use imbl::ordmap::DiffItem;
use shoal_common::{
    Level, NetworkId, Timestamp, UserId,
    container::Wanted,
    gateway,
    network::NetworkSpec,
    policy::PolicyMode,
    route::Route,
    service::{ContainerSpec, ServiceSpec},
    user::{Grant, Right, Stacks},
};
use std::collections::BTreeSet;

use super::{Holder, Object, Rights};
use crate::{
    reply::Rejection,
    state::{Claim, Cluster, Container, File, Lease, Network, Service, Stack, State, UploadName, labelled_stack},
    table::{key, key_of, sides},
};

type Checked = Result<(), Rejection>;

/// The rights of one caller in the states before and after a command. What existed is judged by the first, so that no
/// command gains a right to it on its way. What is new exists only in the second.
#[derive(Clone, Copy)]
struct Effect<'a> {
    was: Rights<'a>,
    is: Rights<'a>,
}

impl<'a> Rights<'a> {
    /// Checks the rights to all that differs between the state of these rights and `after`.
    pub(crate) fn permit_effect(self, after: &'a State, now: Timestamp) -> Checked {
        if self.has(Right::Admin, Object::All) {
            return Ok(());
        }
        let (before, effect) = (self.state, Effect { was: self, is: Rights { state: after, ..self } });
        let State {
            services,
            containers,
            tasks,
            networks,
            files,
            stacks,
            deploys,
            policies,
            leases,
            claims,
            keys,
            uploads,
            upload_names,
            snapshots,
            // Only admins change these.
            level,
            cluster,
            nodes,
            guests,
            volumes,
            instances,
            paths,
            registries,
            login_grants,
            quotas,
            floating,
            users,
            owners,
            confirmed,
            checkpoints,
            outage,
            proxy,
            notifications,
            // These change only with a service, a container, a task, a network, a file or a stack.
            former_stacks: _,
            copies: _,
            last_route_ports: _,
            preparations: _,
            preparations_by_node: _,
            proven: _,
            stopping: _,
            removed: _,
            removed_files: _,
            leaving: _,
            pruned: _,
            lease_ends: _,
            guests_by_node: _,
            tasks_by_node: _,
            tasks_by_service: _,
            containers_by_node: _,
            tasks_by_network: _,
            other_macs: _,
            lans: _,
            reservations: _,
            host_endpoints: _,
            services_by_network: _,
            publishing: _,
            slots: _,
            successors: _,
            failures: _,
            tried: _,
            holders: _,
            last_id: _,
            last_vni: _,
            last_subnet_v4: _,
            last_subnet_v6: _,
            // This too, or with a renewal, which names its row.
            domains: _,
            // `apply` writes these after it has judged the command.
            applied: _,
            former_services: _,
            upload_owners: _,
            log_hosts: _,
            audit: _,
            changes: _,
            visible: _,
            history: _,
            boundary: _,
            answers: _,
            answer_order: _,
        } = after;
        let of_admins = [
            *level != before.level,
            !is_same_cluster(before.cluster.as_deref(), cluster.as_deref()),
            before.nodes.diff(nodes).next().is_some(),
            before.guests.diff(guests).next().is_some(),
            before.volumes.diff(volumes).next().is_some(),
            before.instances.diff(instances).next().is_some(),
            before.paths.diff(paths).next().is_some(),
            before.registries.diff(registries).next().is_some(),
            before.login_grants.diff(login_grants).next().is_some(),
            before.quotas.diff(quotas).next().is_some(),
            before.floating.diff(floating).next().is_some(),
            before.users.diff(users).next().is_some(),
            before.owners.diff(owners).next().is_some(),
            before.confirmed.diff(confirmed).next().is_some(),
            before.checkpoints.diff(checkpoints).next().is_some(),
            *outage != before.outage,
            *proxy != before.proxy,
            notifications.urls != before.notifications.urls,
            snapshots.setup != before.snapshots.setup,
            before.snapshots.repositories.diff(&snapshots.repositories).next().is_some(),
            before.snapshots.orders.diff(&snapshots.orders).next().is_some(),
            before.keys.diff(keys).flat_map(|row| sides(&row)).flatten().any(|key| !self.is_user(key.user)),
        ];
        if of_admins.contains(&true) {
            self.need(Right::Admin, Object::All, &"a change of the cluster's hosts, users or settings")?;
        }
        before
            .stacks
            .diff(stacks)
            .try_for_each(|row| effect.stack(key_of(&row).as_str(), sides(&row).map(|it| it.map(AsRef::as_ref))))?;
        before
            .deploys
            .diff(deploys)
            // The update of one service may record that the stack's release had failed, or that a job had completed.
            .filter(|row| !matches!(sides(row), [Some(old), Some(new)] if old.is_same_apart_from_outcomes(new)))
            .try_for_each(|row| self.may_touch(Object::Stack(key_of(&row).as_str()), "stack"))?;
        before.services.diff(services).try_for_each(|row| effect.service(sides(&row)))?;
        before
            .containers
            .diff(containers)
            .try_for_each(|row| effect.container(sides(&row).map(|it| it.map(AsRef::as_ref))))?;
        before.networks.diff(networks).try_for_each(|row| effect.network(sides(&row)))?;
        for row in before.files.diff(files) {
            effect.file(Object::File(key_of(&row)), sides(&row).map(|it| it.map(AsRef::as_ref)))?;
        }
        let of_tasks = before.tasks.diff(tasks).flat_map(|row| sides(&row)).flatten();
        for (id, name) in of_tasks.map(|task| (task.service, &task.service_name)).collect::<BTreeSet<_>>() {
            self.may_touch(Object::Service(id, name.as_str()), "service")?;
        }
        // An unused claim follows its volume, for which the command has been judged.
        let follows = |[old, new]: &[Option<&Claim>; 2]| {
            let volume = |claim: &Claim| claim.data.as_ref()?.storage.volume().cloned();
            old.zip(*new).is_some_and(|(old, new)| {
                let is_own = volume(old).is_some_and(|it| self.has(Right::Deploy, Object::Volume(it.as_str())));
                is_own && (&old.of, volume(old)) == (&new.of, volume(new)) && !before.is_used(old)
            })
        };
        for claim in before.claims.diff(claims).map(|row| sides(&row)).filter(|it| !follows(it)).flatten().flatten() {
            self.may_touch(before.object_of_service(claim.of.service.as_str()), "service")?;
        }
        for row in before.snapshots.slots.diff(&snapshots.slots) {
            self.may_touch(before.object_of_service(key_of(&row).service.as_str()), "service")?;
        }
        before.uploads.diff(uploads).try_for_each(|row| self.may_upload(key_of(&row)))?;
        for row in before.upload_names.diff(upload_names) {
            match sides(&row) {
                [_, Some(_)] => self.may_name_upload(key_of(&row))?,
                [Some(UploadName { stack: Some(stack), .. }), None] if !stacks.contains_key(stack) => {
                    self.may_upload(key_of(&row))
                        .or_else(|_| self.may_touch(Object::Stack(stack.as_str()), "stack"))?;
                }
                [_, None] => self.may_upload(key_of(&row))?,
            }
        }
        // Every entry ends the leases whose time has come.
        let is_over =
            |row: &DiffItem<'_, '_, _, _>| matches!(row, DiffItem::Remove(_, Lease { until, .. }) if *until <= now);
        let of_leases = before.leases.diff(leases).filter(|row| !is_over(row)).map(|row| key_of(&row).0);
        before.policies.diff(policies).map(|row| key(&row)).chain(of_leases).try_for_each(|id| effect.within(id))
    }

    fn is_user(self, id: UserId) -> bool {
        matches!(self.holder, Holder::User(user) if user.id == id)
    }

    /// Checks the right to change an object that the command need not have named.
    pub(super) fn may_touch(self, object: Object<'_>, kind: &str) -> Checked {
        if self.knows_of(object) {
            return self.need(Right::Deploy, object, &format_args!("{kind} {}", object.name().unwrap_or_default()));
        }
        let grant = Grant { right: Right::Deploy, stacks: Stacks::All };
        Err(Rejection::Forbidden {
            caller: self.caller(),
            grant,
            what: format!("another team's {kind} that this would change"),
        })
    }
}

impl Effect<'_> {
    fn stack(self, name: &str, [old, new]: [Option<&Stack>; 2]) -> Checked {
        // A stack that existed only through labels is forgotten some time after its last object has gone.
        if new.is_none() && old.is_some_and(|old| self.was.state.is_empty_stack(old)) {
            return Ok(());
        }
        self.was.may_touch(Object::Stack(name), "stack")?;
        let (before, Some(new)) = (self.was.state, new) else { return Ok(()) };
        // What joins the stack changes its owner. A network that waits for its removal has none.
        let none = Stack::default();
        let old = old.unwrap_or(&none);
        for service in new.services.difference(&old.services).filter_map(|id| before.services.get(id)) {
            self.was.may_touch(service.into(), "service")?;
        }
        for network in new.networks.difference(&old.networks).filter_map(|id| before.networks.get(id)) {
            self.was.may_touch(Object::Network(network), "network")?;
        }
        let files = new.files.difference(&old.files).filter(|key| before.files.contains_key(*key));
        files.map(Object::File).try_for_each(|file| self.was.may_touch(file, "secret or config"))
    }

    fn service(self, [old, new]: [Option<&Service>; 2]) -> Checked {
        old.map_or(Ok(()), |old| self.was.may_touch(old.into(), "service"))?;
        let Some(new) = new.filter(|new| old.is_none_or(|old| old.spec != new.spec)) else { return Ok(()) };
        let spec = &new.spec;
        self.is.may_deploy_service(new.into(), spec).map_err(|why| of(why, "service", spec.name.as_str()))?;
        spec.containers().try_for_each(|container| self.label(container, old.map(|old| &old.spec.container)))?;
        let had: Vec<&ServiceSpec> = old.into_iter().flat_map(Service::all_specs).collect();
        let is_new = |name: &(NetworkId, &str)| had.iter().all(|had| !names_of_service(had).any(|had| had == *name));
        names_of_service(spec).filter(is_new).try_for_each(|(network, name)| self.is.may_name(network, name))?;
        self.outgoing_rules(spec, old.map(|it| &it.spec))?;
        let is_judged =
            |route: &&Route| self.was.keeps_owners() || old.is_none_or(|old| !old.spec.routes.contains(route));
        spec.routes.iter().filter(is_judged).try_for_each(|route| self.was.may_route(&route.host))?;
        spec.images().try_for_each(|image| self.was.may_pull(image))
    }

    /// The owner of an enforced network decides where its services may connect.
    fn outgoing_rules(self, spec: &ServiceSpec, had: Option<&ServiceSpec>) -> Checked {
        let state = self.is.state;
        let carriers = |spec: &ServiceSpec| {
            let networks = Vec::from_iter(spec.networks.iter().filter_map(|it| state.networks.get(&it.network)));
            let of_family = |is_v4: bool| {
                let ways = networks.iter().filter(|it| it.subnets().any(|it| it.net.addr().is_ipv4() == is_v4));
                Some(gateway::default_route(ways.map(|it| (it.id, it.spec.exit())))?.0)
            };
            BTreeSet::from_iter([true, false].into_iter().filter_map(of_family))
        };
        let is_enforced = |id: &NetworkId| state.level >= Level::V0_5 && state.policy_of(*id) == PolicyMode::Enforce;
        for network in carriers(spec).into_iter().filter(is_enforced).filter_map(|id| state.networks.get(&id)) {
            let is_granted =
                |rule| had.is_some_and(|it| it.allowed.to.contains(rule) && carriers(it).contains(&network.id));
            if let Some(rule) = spec.allowed.to.iter().find(|rule| !is_granted(rule)) {
                let what =
                    format!("allow-to {rule} of service {}, on the enforced network {}", spec.name, network.name());
                self.is.need(Right::Deploy, Object::Network(network), &what)?;
            }
        }
        Ok(())
    }

    fn container(self, [old, new]: [Option<&Container>; 2]) -> Checked {
        old.map_or(Ok(()), |old| self.was.may_touch(old.into(), "container"))?;
        // Whoever may deploy a container may end it, and take it off a network, whatever it has.
        let Some(new) = new.filter(|new| new.wanted != Wanted::Removed) else { return Ok(()) };
        let spec = &new.spec;
        if old.is_none_or(|old| old.start != new.start) {
            self.is.may_run(spec).map_err(|why| of(why, "container", spec.name.as_str()))?;
        }
        self.is.may_touch(new.into(), "container")?;
        self.label(&spec.container, old.map(|old| &old.spec.container))?;
        for joined in spec
            .attachments()
            .iter()
            .filter(|it| old.is_none_or(|old| old.endpoints.iter().all(|had| had.network != it.network)))
        {
            self.is.may_join(joined.network)?;
            let aliases = joined.aliases.iter().map(|alias| alias.as_str());
            aliases
                .chain(spec.container.hostname.as_deref())
                .try_for_each(|name| self.is.may_name(joined.network, name))?;
        }
        if old.is_none() { self.was.may_pull(&spec.container.image) } else { Ok(()) }
    }

    /// Other programs take this label of a container for its stack.
    fn label(self, new: &ContainerSpec, old: Option<&ContainerSpec>) -> Checked {
        let stack = labelled_stack(&new.labels)
            .filter(|it| old.and_then(|old| labelled_stack(&old.labels)).as_ref() != Some(it));
        let Some(stack) = stack else { return Ok(()) };
        self.was.need(Right::Deploy, Object::Stack(stack.as_str()), &format_args!("the label of stack {stack}"))
    }

    fn network(self, sides: [Option<&Network>; 2]) -> Checked {
        match sides {
            // Its addresses are taken and released by services and containers, which are judged themselves.
            [Some(old), Some(new)] if old.spec == new.spec && old.subnets().eq(new.subnets()) => Ok(()),
            [old, new] => {
                old.map_or(Ok(()), |old| self.was.may_touch(Object::Network(old), "network"))?;
                let Some(new) = new else { return Ok(()) };
                // Host access that an admin has given does not keep the network's team from changing the rest.
                let host_access = new.spec.host_access && !old.is_some_and(|old| old.spec.host_access);
                self.is.may_lay(Object::Network(new), &NetworkSpec { host_access, ..new.spec.clone() })?;
                self.is.may_take_subnets(new)
            }
        }
    }

    /// Checks the right to change the policy or the leases of a network.
    fn within(self, id: NetworkId) -> Checked {
        let rights = if self.was.state.networks.contains_key(&id) { self.was } else { self.is };
        rights.state.networks.get(&id).map_or(Ok(()), |network| rights.may_touch(Object::Network(network), "network"))
    }

    fn file(self, object: Object<'_>, sides: [Option<&File>; 2]) -> Checked {
        match sides {
            // Any entry may drop versions that nothing needs.
            [Some(old), Some(new)] if (&old.labels, old.newest()) == (&new.labels, new.newest()) => Ok(()),
            [Some(_), _] => self.was.may_touch(object, "secret or config"),
            [None, _] => self.is.may_touch(object, "secret or config"),
        }
    }
}

/// In a cluster without a transport, the first network that asks for encryption begins the first turn, whoever creates it.
fn is_same_cluster(old: Option<&Cluster>, new: Option<&Cluster>) -> bool {
    old == new || old.zip(new).is_some_and(|(old, new)| Cluster { keys: new.keys, ..old.clone() } == *new)
}

/// The aliases and the hostname of a service, on each of its networks.
fn names_of_service(spec: &ServiceSpec) -> impl Iterator<Item = (NetworkId, &str)> {
    spec.networks.iter().flat_map(|joined| {
        let aliases = joined.aliases.iter().map(|alias| alias.as_str());
        aliases.chain(spec.container.hostname.as_deref()).map(|name| (joined.network, name))
    })
}

/// Adds to a refusal which object has the option, because the command may have named another one.
fn of(why: Rejection, kind: &str, name: &str) -> Rejection {
    let Rejection::Forbidden { caller, grant, what } = why else { return why };
    Rejection::Forbidden { caller, grant, what: format!("{what}, which {kind} {name} has") }
}
