//! Makes one spec of those of a group's members, and the reverse. A setting that one service cannot keep is refused.

use shoal_common::{
    Invalid,
    container::RestartMode,
    service::{Member, RestartCondition, ServiceSpec, Sidecar, UpdateOrder, UpdatePolicy, as_label, service_name},
    setting,
};
use std::mem::take;

use super::Group;
use crate::{
    Diagnostic,
    diagnostic::{error, refusal},
};

type Spec = ServiceSpec<String>;

impl Group {
    /// `specs` are those of the members, in their order.
    pub fn fold(&self, mut specs: Vec<Spec>) -> Result<Spec, Diagnostic> {
        let differs = |key: &str| {
            let problem = format!("the services on the network of {} differ in `{key}`", self.owner().key);
            error(&self.at, problem, "they run as one service, so give them the same")
        };
        let placement =
            |spec: &Spec| shoal_common::service::Placement { platforms: Vec::new(), ..spec.placement.clone() };
        for (key, is_same) in [
            ("replicas", specs.iter().all(|it| it.mode == specs[0].mode)),
            ("placement", specs.iter().all(|it| placement(it) == placement(&specs[0]))),
        ] {
            is_same.then_some(()).ok_or_else(|| differs(key))?;
        }
        let update = policy(specs.iter().map(|it| it.update)).ok_or_else(|| differs("update_config"))?;
        let rollback = policy(specs.iter().map(|it| it.rollback)).ok_or_else(|| differs("rollback_config"))?;
        let snapshots =
            only(specs.iter().map(|it| it.snapshots.clone())).ok_or_else(|| differs("x-shoal-snapshots"))?;
        let of_members = setting::of_members(specs.iter().map(|it| (it.name.as_str(), &it.labels)));
        let Some(main) = specs.pop() else { return Err(differs("network_mode")) };
        if snapshots.before != main.snapshots.before || specs.iter().any(|it| !it.generic.is_empty()) {
            let problem =
                format!("only {} can have `generic_resources`, or a command before a snapshot", self.main().key);
            return Err(error(
                &self.at,
                problem,
                format!("the other services on the network of {} are its sidecars", self.owner().key),
            ));
        }
        let serves_on =
            specs.first().is_some_and(|it| it.restart.condition == RestartCondition::Any && !it.publish.is_empty());
        let ends_others = match main.restart.condition {
            RestartCondition::Any => false,
            RestartCondition::OnFailure => specs.len() > 1,
            RestartCondition::None => specs.len() > 1 || serves_on,
        };
        if ends_others {
            let problem =
                format!("the services on the network of {} would end when {} ends", self.owner().key, self.main().key);
            let advice = format!(
                "give {} `restart: unless-stopped`; if it shall end, let a service with that setting depend on it",
                self.main().key
            );
            return Err(error(&self.at, problem, advice));
        }
        let mut whole = Spec { update, rollback, snapshots, ..main };
        take_network(&mut whole, &mut specs[0]);
        for (member, spec) in self.members.iter().zip(specs) {
            let after = member.after.iter().map(|key| as_label(key));
            add(&mut whole, spec, &member.sidecar(), after).map_err(|invalid| refusal(&self.at, invalid))?;
        }
        whole.labels.extend(of_members);
        whole.check().map_err(|invalid| refusal(&self.at, invalid))?;
        Ok(whole)
    }
}

/// The only value that is not the default, or else the default. `None` if there are several.
fn only<T: Default + PartialEq>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut given = values.filter(|it| *it != T::default());
    let first = given.next().unwrap_or_default();
    given.all(|it| it == first).then_some(first)
}

/// Two clients of a VPN with one key would disturb each other, so the group starts first only if each member does.
fn policy(all: impl Iterator<Item = UpdatePolicy> + Clone) -> Option<UpdatePolicy> {
    let UpdatePolicy { order, doubles, waits_for_health, stays_on_data, .. } = UpdatePolicy::default();
    let written = only(all.clone().map(|it| UpdatePolicy { order, doubles, waits_for_health, stays_on_data, ..it }))?;
    let last = all.clone().last()?;
    let starts_first = all.clone().all(|it| it.order == UpdateOrder::StartFirst);
    Some(UpdatePolicy {
        order: if starts_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst },
        doubles: starts_first && last.doubles,
        waits_for_health: last.waits_for_health,
        stays_on_data: last.stays_on_data,
        ..written
    })
}

fn take_network(whole: &mut Spec, owner: &mut Spec) {
    (whole.networks, whole.publish, whole.endpoint_mode) =
        (take(&mut owner.networks), take(&mut owner.publish), owner.endpoint_mode);
    let (to, from) = (&mut whole.container, &mut owner.container);
    (to.hostname, to.dns, to.extra_hosts) =
        (take(&mut from.hostname), take(&mut from.dns), take(&mut from.extra_hosts));
    (to.tuning.host.network, to.tuning.has_no_network) =
        (take(&mut from.tuning.host.network), take(&mut from.tuning.has_no_network));
}

fn add(whole: &mut Spec, spec: Spec, name: &str, after: impl Iterator<Item = String>) -> Result<(), Invalid> {
    let ServiceSpec {
        labels,
        container,
        mut resources,
        restart,
        placement,
        allowed,
        resolve_early,
        routes,
        // These are those of the whole group already, or no file sets them.
        name: _,
        mode: _,
        endpoint_mode: _,
        networks: _,
        publish: _,
        update: _,
        rollback: _,
        snapshots: _,
        generic: _,
        job: _,
        sidecars: _,
        forced: _,
    } = spec;
    setting::add_of_sidecar(&mut whole.labels, name, labels)?;
    let (reserved, own) = (&mut whole.resources.reservations, take(&mut resources.reservations));
    reserved.nano_cpus = reserved.nano_cpus.saturating_add(own.nano_cpus);
    reserved.memory_bytes = reserved.memory_bytes.saturating_add(own.memory_bytes);
    if !placement.platforms.is_empty() && whole.placement.platforms.iter().any(|it| placement.platforms.contains(it)) {
        whole.placement.platforms.retain(|it| placement.platforms.contains(it));
    }
    whole.allowed.from.extend(allowed.from);
    whole.allowed.to.extend(allowed.to);
    whole.resolve_early |= resolve_early;
    whole.routes.extend(routes);
    let restart = match restart.condition {
        RestartCondition::Any => RestartMode::Always,
        RestartCondition::OnFailure => RestartMode::OnFailure { most: restart.max_attempts },
        RestartCondition::None => RestartMode::No,
    };
    let member = Member { restart, after: after.map(|name| name.parse()).collect::<Result<_, _>>()? };
    whole.sidecars.push(Sidecar { name: name.parse()?, container, resources, member: Some(member) });
    Ok(())
}

/// The members of a deployed service of this stack, each as a service with its own container. Their other settings are the group's.
pub fn unfold(stack: &str, mut whole: Spec) -> Vec<Spec> {
    let members = Vec::from_iter(whole.sidecars.extract_if(.., |it| it.member.is_some()));
    let of_member = |Sidecar { name, container, .. }| {
        Some(Spec {
            name: service_name(stack, name.as_str()).parse().ok()?,
            container,
            sidecars: Vec::new(),
            ..whole.clone()
        })
    };
    members.into_iter().filter_map(of_member).chain([whole.clone()]).collect()
}
