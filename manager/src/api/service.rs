//! Creates, lists, updates, rebalances and removes services.

use shoal_common::{
    Invalid, LogIndex, NodeId,
    docker_socket::DockerSocket,
    label,
    service::{ContainerSpec, ServiceSpec},
    setting,
    user::Right,
};
use shoal_control::{Intent, Rollback, check_spare_capacity, sharers, sharing, uneven::steps};
use shoal_proto::{Call, convert::service_spec, pb};
use shoal_state::{Command, Rejection, Reply, Service, State};

use super::{
    caller::{Caller, CallerState},
    consequences, find, limits, placement, view, volume,
    write::{request, reused, write, write_on},
};
use crate::{Manager, refusal::Refusal, schedule};

/// How often an update without a version is tried while others change the service.
const ANY_VERSION_TRIES: u32 = 5;

pub(super) async fn create(
    manager: &Manager,
    caller: Caller,
    asked: pb::CreateServiceRequest,
) -> Result<pb::CreateServiceReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlCreateService, &asked)?;
    let make = |state: &CallerState| {
        let mut filled = asked.spec.clone();
        filled.iter_mut().for_each(|it| it.fill_defaults(|| None));
        let mut spec = Box::new(spec(state, filled, manager.node, None)?);
        let of_sharers = sharers::label_service(&mut spec, state);
        let mut warnings = [of_sharers, warnings(state, &spec, None)].concat();
        let has_consequences = spec.mounts().next().is_some()
            || state.whole().may_have_data(&spec)
            || (spec.labels.contains_key(label::STACK)
                && state.whole().claims.values().any(|it| it.database.is_some()))
            || spec.snapshots.interval().is_some()
            || !spec.publish.is_empty()
            || !spec.routes.is_empty()
            || spec.networks.len() > 1
            || spec.networks.iter().any(|it| !it.fixed.is_unset());
        let command = Command::CreateService { spec };
        if has_consequences {
            warnings.extend(consequences::check(state, caller, &command)?);
        }
        Ok((command, warnings))
    };
    // Docker's clients deploy a stack file service by service.
    if asked.spec.as_ref().is_some_and(|it| it.labels.contains_key(label::STACK_IMAGE)) {
        let state = caller.read(manager).await?;
        if let (command @ Command::CreateService { spec }, _) = &make(&state)? {
            consequences::need_volumes(manager, caller, command, &consequences::new_external_volumes(&state, spec))
                .await?;
        }
    }
    let (Reply::Service(id, version), warnings) =
        write_on(manager, caller, request, Some(caller.read_here(manager)), 1, make).await?
    else {
        return Err(reused(request));
    };
    Ok(pb::CreateServiceReply { id: id.0, version: version.0, warnings })
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateServiceRequest,
) -> Result<pb::UpdateServiceReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlUpdateService, &asked)?;
    let make = |state: &CallerState| {
        let service = state.service_to_change(&asked.service)?;
        let version = if asked.version == 0 { service.version } else { LogIndex(asked.version) };
        let present = || pb::ServiceSpec::from(service.spec.clone());
        let mut completed = asked.completed_spec(present);
        if let Some(it) = &mut completed {
            it.fill_defaults(|| Some(present()));
            let id_of = |name: &str| state.find_network(name, Some(manager.node)).map(|network| network.id);
            it.check_fixed_addresses(asked.revision, || Some(present()), id_of)?;
        }
        completed.iter_mut().filter(|_| asked.rollback).for_each(drop_later_paths);
        let mut spec = Box::new(spec(state, completed, manager.node, Some(&service.spec))?);
        let rollback = asked.rollback;
        if rollback && asked.revision == 0 {
            check_rollback(service, &spec)?;
        }
        let of_sharers = if rollback { Vec::new() } else { sharers::label_service(&mut spec, state) };
        let mut warnings = [of_sharers, warnings(state, &spec, Some(&service.spec))].concat();
        let command = Command::UpdateService { service: service.id, version, spec, rollback };
        warnings.extend(consequences::check_with(state, caller, &command, &intent(&asked))?);
        Ok((command, warnings))
    };
    let tries = if asked.version == 0 { ANY_VERSION_TRIES } else { 1 };
    let (Reply::Service(id, version), warnings) =
        write_on(manager, caller, request, Some(caller.read_here(manager)), tries, make).await?
    else {
        return Err(reused(request));
    };
    Ok(pb::UpdateServiceReply { id: id.0, version: version.0, warnings })
}

/// A rollback sends the mounts of an earlier version with the present labels. Those mounts decide which paths are disposable.
fn drop_later_paths(spec: &mut pb::ServiceSpec) {
    let Ok(typed) = ServiceSpec::<String>::try_from(spec.clone()) else { return };
    for (label, is_disposable) in [(setting::KEEP, false), (setting::DISPOSABLE, true)] {
        spec.labels.remove(label.key());
        for at in label.paths(&typed.labels) {
            let was_disposable =
                |it: &ContainerSpec| it.mounts.iter().any(|m| at.is_at(&m.target) && m.volume.anywhere);
            if typed.container_of(&at).is_some_and(|it| was_disposable(it) == is_disposable) {
                label.add(&mut spec.labels, &at.to_string());
            }
        }
    }
}

fn intent(asked: &pb::UpdateServiceRequest) -> Intent {
    let rollback = asked.rollback.then_some(if asked.is_automatic { Rollback::Automatic } else { Rollback::Manual });
    Intent { unmounted: asked.unmounted.iter().cloned().collect(), rollback, ..Intent::default() }
}

/// Refuses a rollback to a failed version. Clients of earlier releases go back to the last version without knowing that
/// it has failed.
fn check_rollback(service: &Service, to: &ServiceSpec) -> Result<(), Rejection> {
    let Some(last) = service.earlier.first().filter(|last| last.has_failed && !last.spec.is_other_version(to)) else {
        return Ok(());
    };
    let reason = "this version has failed; a newer Shoal client skips it, or selects it with --to";
    Err(Invalid::because("rollback", last.version, reason).into())
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListServicesRequest,
) -> Result<pb::ListServicesReply, Refusal> {
    let state = caller.read(manager).await?;
    let mut services = named(&state, &asked.services)?;
    let prefixes = &asked.name_prefixes;
    services
        .retain(|it| prefixes.is_empty() || prefixes.iter().any(|prefix| it.spec.name.as_str().starts_with(prefix)));
    let shown = |service| {
        let earlier = if asked.services.is_empty() { Vec::new() } else { view::earlier(service) };
        view::for_caller(&state, service, pb::Service { earlier, ..view::service(&state, service) })
    };
    Ok(pb::ListServicesReply { services: services.into_iter().map(shown).collect() })
}

/// The services that are named, or all.
fn named<'a>(state: &'a State, names: &[String]) -> Result<Vec<&'a Service>, Rejection> {
    find::each_or_all(names, state.services.values(), |name| find::service(state, name))
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveServiceRequest,
) -> Result<pb::RemoveServiceReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveService, &asked)?;
    let make = |state: &CallerState| {
        let service = state.service_to_change(&asked.service)?.id;
        Ok((Command::RemoveService { service }, service))
    };
    let (_, service) = write_on(manager, caller, request, Some(caller.read_here(manager)), 1, make).await?;
    Ok(pb::RemoveServiceReply { id: service.0 })
}

/// Rebalances services. The reply lists the tasks that will move if nothing else changes meanwhile.
pub(super) async fn rebalance(
    manager: &Manager,
    caller: Caller,
    asked: pb::RebalanceServicesRequest,
) -> Result<pb::RebalanceServicesReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRebalanceServices, &asked)?;
    let state = caller.read(manager).await?;
    let services = named(&state, &asked.services)?;
    let hostname = |node| state.nodes.get(&node).map_or_else(String::new, |node| node.description.hostname.clone());
    let (mut moves, mut uneven) = (Vec::new(), Vec::new());
    for service in services {
        let steps = steps(service, state.whole());
        uneven.extend((!steps.is_empty()).then_some(service.id));
        moves.extend(steps.into_iter().map(|step| pb::TaskMove {
            service: service.spec.name.to_string(),
            task: state.tasks.get(&step.task).map(|task| task.name()).unwrap_or_default(),
            from: hostname(step.from),
            to: hostname(step.to),
        }));
    }
    if !asked.dry_run && !uneven.is_empty() {
        write(manager, caller, request, Command::RebalanceServices { services: uneven }).await?;
    }
    Ok(pb::RebalanceServicesReply { moves })
}

/// The warnings for a spec, except those that already apply to the service's current spec.
fn warnings(state: &CallerState, spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Vec<String> {
    let of = |spec| {
        let others = state.services.values().map(|service| &service.spec);
        let of_policy = shoal_diagnosis::policy::warnings::of_service(state.whole(), state.rights(), spec);
        let of_names = shoal_diagnosis::names::of_service(state.whole(), state.rights(), spec);
        sharing(state, spec, others)
            .into_iter()
            .chain(DockerSocket::note(spec))
            .chain(shoal_diagnosis::snapshots::warnings::of_service(state.whole(), spec))
            .chain(of_policy)
            .chain(of_names)
            .collect::<Vec<_>>()
    };
    let known = before.map(of).unwrap_or_default();
    of(spec).into_iter().filter(|warning| !known.contains(warning)).collect()
}

/// Converts the spec, and resolves the names of its networks. `before` is the spec of the service that is updated.
fn spec(
    state: &CallerState,
    asked: Option<pb::ServiceSpec>,
    on: NodeId,
    before: Option<&ServiceSpec>,
) -> Result<ServiceSpec, Rejection> {
    let spec = asked.ok_or_else(|| Invalid::new("spec", "", "the spec of a service"))?;
    let mut spec = service_spec(spec, |name| state.network_for(Right::Use, name, on).map(|n| n.id))?;
    before.inspect(|before| spec.take_back_disposable(&before.labels));
    limits::check_count(state, std::iter::once(&spec))?;
    Ok(accepted(state, spec, before)?)
}

/// Adapts the spec to the log's level, and refuses what no host could run. `before` is the current spec of the same
/// service.
pub(super) fn accepted(
    state: &State,
    mut spec: ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Result<ServiceSpec, Invalid> {
    if let Some(before) = before.filter(|before| before.container.image == spec.container.image) {
        // The same image has the same platforms, whether or not the client knows them.
        spec.placement.platforms.clone_from(&before.placement.platforms);
    }
    spec.follow_path_labels()?;
    let had: Vec<_> = before.into_iter().flat_map(ServiceSpec::containers).map(|container| &container.labels).collect();
    spec.containers().try_for_each(|container| label::refuse_reserved(&container.labels, &had))?;
    limits::check_size(state, &spec, before)?;
    schedule::check(&spec)?;
    volume::check(state, &spec, before)?;
    placement::check(state, &spec, before)?;
    check_spare_capacity(state, &spec)?;
    Ok(spec)
}
