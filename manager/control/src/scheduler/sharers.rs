//! The services of a stack file that share a volume run on one host, because each host has its own volume of a name. The
//! replicas of a service that shares nothing still spread, and so do those that may be the members of a database cluster.
//!
//! Only services that begin to share get the label [`ONE_HOST`], so nothing moves that runs. `up` sets its labels itself.

use shoal_common::{
    Name, label,
    service::{ContainerSpec, EndpointMode, Mode, Mount, ServiceSpec},
    setting::{ONE_HOST, is_of_up},
};
use shoal_state::{Node, Service, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::filter::unmet;

/// Labels the services of a whole file. Returns warnings.
///
/// The label is inferred, because a later scale may make a cluster of a service. It binds only where the data or the tasks are on
/// a host that does not suit all sharers, so that the deploy is refused with the move that it needs.
pub fn label_file(specs: &mut [&mut ServiceSpec], state: &State) -> Vec<String> {
    let given = Vec::from_iter(specs.iter().map(|it| &**it));
    let (tied, warnings) = decide(groups(&given), state, &|group| hosts_for(group, state).next().is_some());
    for spec in specs.iter_mut() {
        let Some(gathers) = tied.get(&spec.name) else { continue };
        let deployed = state.services.named(spec.name.as_str()).map(|it| &it.spec);
        let unchanged = deployed
            .filter(|had| ONE_HOST.is_on(&had.labels) && had.placement.constraints == spec.placement.constraints);
        match unchanged.map_or(*gathers, |had| ONE_HOST.is_inferred(&had.labels)) {
            true => ONE_HOST.infer(&mut spec.labels),
            false => ONE_HOST.turn_on(&mut spec.labels),
        }
    }
    warnings
}

/// The same for Docker's clients, which send a file service by service, in any order. The rest of the file may still show
/// that the services belong apart, so this label is only inferred: see [`may_be_tied`].
pub fn label_service(spec: &mut ServiceSpec, state: &State) -> Vec<String> {
    let is_open = spec.labels.contains_key(label::STACK_IMAGE)
        && spec.one_off_of().is_none()
        && !is_of_up(&spec.labels)
        && !ONE_HOST.is_on(&spec.labels);
    let Some(stack) = spec.labels.get(label::STACK).and_then(|it| it.parse::<Name>().ok()).filter(|_| is_open) else {
        return Vec::new();
    };
    let others = state.services_of_stack(&stack).map(|it| &it.spec);
    let specs = Vec::from_iter(others.filter(|it| it.name != spec.name && it.one_off_of().is_none()).chain([&*spec]));
    let mut own = groups(&specs);
    own.retain(|group| group.iter().any(|it| it.name == spec.name));
    let (tied, warnings) = decide(own, state, &|group| may_gather(group, state));
    if tied.contains_key(&spec.name) {
        ONE_HOST.infer(&mut spec.labels);
    }
    warnings
}

/// Whether an inferred label holds for these services.
pub(super) fn may_be_tied(members: &[&Service], state: &State) -> bool {
    let group = Vec::from_iter(members.iter().map(|it| &it.spec));
    may_gather(&group, state) && !group.iter().any(|it| must_spread(it, &group))
}

/// The services that get the label, each with [`may_gather`] of its group, and warnings. An unchanged service keeps the label or its lack.
fn decide(
    groups: Vec<Vec<&ServiceSpec>>,
    state: &State,
    has_host: &dyn Fn(&[&ServiceSpec]) -> bool,
) -> (BTreeMap<Name, bool>, Vec<String>) {
    let (mut tied, mut warnings) = (BTreeMap::new(), Vec::new());
    let deployed = |spec: &ServiceSpec| state.services.named(spec.name.as_str()).map(|it| &it.spec);
    let is_labelled = |spec: &ServiceSpec| ONE_HOST.is_on(&spec.labels);
    let is_decided = |spec: &ServiceSpec| is_labelled(spec) && !ONE_HOST.is_inferred(&spec.labels);
    for group in groups.into_iter().filter(|group| !group.iter().any(|it| is_decided(it))) {
        let shared = shared_volumes(&group);
        let is_new = |spec: &ServiceSpec| {
            volumes(spec)
                .any(|it| shared.contains(it) && deployed(spec).is_none_or(|had| volumes(had).all(|had| had != it)))
        };
        let was_tied = group.iter().filter_map(|it| deployed(it)).any(is_labelled);
        let is_spread = |spec: &&ServiceSpec| {
            must_spread(spec, &group)
                || deployed(spec).is_some_and(|had| !was_tied && replicas(had) > 1 && volumes(had).next().is_some())
        };
        // A host may still join or get its label, so constraints that no host meets say nothing.
        let have_no_common_host =
            group.iter().all(|spec| hosts_for(&[*spec], state).next().is_some()) && !has_host(&group);
        if !have_no_common_host && !group.iter().any(is_spread) {
            let needs_it = group.iter().filter(|it| is_new(it) || deployed(it).is_some_and(is_labelled));
            let gathers = may_gather(&group, state);
            tied.extend(needs_it.map(|it| (it.name.clone(), gathers)));
        } else if was_tied || group.iter().any(|it| is_new(it)) {
            let names = Vec::from_iter(group.iter().map(|it| it.name.as_str())).join(", ");
            warnings.push(format!(
                "the tasks of {names} may run on several hosts, so they share {} only if that is on a network file system; the \
                 label shoal.one-host keeps them together",
                Vec::from_iter(shared).join(" and ")
            ));
        }
    }
    (tied, warnings)
}

/// The hosts that meet the constraints of all these services.
fn hosts_for<'a>(group: &'a [&'a ServiceSpec], state: &'a State) -> impl Iterator<Item = &'a Node> {
    state.nodes.values().filter(move |node| !node.left && group.iter().all(|it| unmet(node, &it.placement).is_none()))
}

/// Whether one of those hosts has all tasks of the services that are placed.
fn may_gather(group: &[&ServiceSpec], state: &State) -> bool {
    let deployed = group.iter().filter_map(|it| state.services.named(it.name.as_str()));
    let tasks = deployed.flat_map(|it| state.tasks_of_service(it.id)).filter(|task| task.is_live());
    let used = BTreeSet::from_iter(tasks.filter_map(|task| task.node));
    hosts_for(group, state).any(|node| used.iter().all(|it| *it == node.id))
}

fn must_spread(spec: &ServiceSpec, group: &[&ServiceSpec]) -> bool {
    (1..replicas(spec)).contains(&spec.placement.max_replicas_per_node) || may_be_cluster(spec, group)
}

/// The sets of services that the managers would keep on one host, if they share a volume. Shared directories count for that too.
fn groups<'s>(specs: &[&'s ServiceSpec]) -> Vec<Vec<&'s ServiceSpec>> {
    let mut groups: Vec<Vec<&ServiceSpec>> = Vec::new();
    for spec in specs.iter().copied().filter(|it| it.mode != Mode::Global) {
        let joined = groups.extract_if(.., |group| group.iter().any(|it| share(it, spec) || share(spec, it)));
        let group = joined.flatten().chain([spec]).collect();
        groups.push(group);
    }
    groups.retain(|group| !shared_volumes(group).is_empty());
    groups
}

fn share(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    let is_read = |path: &Path| {
        b.mounts().filter_map(Mount::host_source).map(Path::new).any(|it| it.starts_with(path) || path.starts_with(it))
    };
    volumes(a).any(|own| volumes(b).any(|it| it == own))
        || a.mounts().filter_map(Mount::directory).map(Path::new).any(is_read)
}

/// Those that several of the services mount, and one of them writes to.
fn shared_volumes<'s>(group: &[&'s ServiceSpec]) -> BTreeSet<&'s str> {
    let is_shared = |volume: &&str| group.iter().filter(|spec| volumes(spec).any(|it| it == *volume)).count() > 1;
    group.iter().flat_map(|spec| written(spec)).filter(is_shared).collect()
}

/// Whether the replicas may each need files of their own. A reader shows that they share them only if it serves them, unlike a backup.
fn may_be_cluster(spec: &ServiceSpec, group: &[&ServiceSpec]) -> bool {
    let has_members = spec.endpoint_mode == EndpointMode::DnsRr
        || spec.resolve_early
        || spec.containers().flat_map(ContainerSpec::texts).any(|it| it.contains(".Task.Slot"));
    let shares = |other: &ServiceSpec, volume: &str| {
        written(other).any(|it| it == volume) || (other.is_server() && volumes(other).any(|it| it == volume))
    };
    let is_shared = |volume: &str| group.iter().any(|other| other.name != spec.name && shares(other, volume));
    replicas(spec) > 1 && (has_members || !written(spec).all(is_shared))
}

fn volumes(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    spec.mounts().filter_map(Mount::kept_source).filter(|it| !ContainerSpec::is_template(it))
}

fn written(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    volumes(spec).filter(|volume| spec.mounts().any(|it| !it.read_only && it.kept_source() == Some(volume)))
}

fn replicas(spec: &ServiceSpec) -> u32 {
    match spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::Global => 0,
    }
}
