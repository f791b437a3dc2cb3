//! Deploys, lists, rolls back and removes stacks.

use shoal_common::{
    Invalid, Name, NetworkId, NodeId,
    copy::CopyPath,
    docker_socket::DockerSocket,
    file::{Content, FileKind},
    text::cut,
    unnamed::UnnamedVolumes,
    user::Right,
};
use shoal_control::{Intent, Rollback, sharers};
use shoal_proto::{
    Call,
    convert::{network_spec, sent, service_spec},
    pb,
};
use shoal_rt::clock;
use shoal_state::{
    Command, FileSpec, Object, Proposal, Rejection, Reply, Stack, StackNetwork, StackService, StackSpec, State,
    state::Release,
};
use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use super::{
    caller::{Caller, CallerState},
    consequences, find, limits, placement,
    plan::{changes, plan},
    service, volume,
    write::{request, reused, write},
};
use crate::{Manager, refusal::Refusal};

/// The size of all URLs that the state keeps for a failed release.
const FOUND_MAX_BYTES: usize = 256 << 10;

/// Names of networks are resolved in the newest state, because the request may refer to networks that were just created.
pub(super) async fn deploy(
    manager: &Manager,
    caller: Caller,
    mut asked: pb::DeployStackRequest,
) -> Result<pb::StackReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlDeployStack, &asked)?;
    let state = caller.read(manager).await?;
    let (name, prune, dry_run, expected) = (asked.name.parse()?, asked.prune, asked.dry_run, asked.expected.clone());
    let unnamed = asked.unnamed_volumes();
    let commit = commit(&asked.commit)?;
    let (mut needed, intent) = (asked.needed_volumes.clone(), intent(&asked)?);
    for it in &mut asked.services {
        let present = state.find_service(&it.name);
        let present = || present.map(|service| service.spec.clone().into());
        it.fill_defaults(present);
        let id_of = |name: &str| state.find_network(name, Some(manager.node)).map(|network| network.id);
        it.check_fixed_addresses(asked.revision, present, id_of)?;
    }
    let mut spec = Box::new(spec(&state, asked, manager.node)?);
    let of_sharers = match unnamed {
        Some(UnnamedVolumes::Discard) => {
            sharers::label_file(&mut Vec::from_iter(spec.services.iter_mut().map(|it| &mut it.spec)), &state)
        }
        Some(UnnamedVolumes::Keep) | None => Vec::new(),
    };
    let own = || spec.services.iter().map(|service| &service.spec);
    limits::check_count(&state, own())?;
    needed.extend(own().flat_map(|spec| consequences::new_external_volumes(&state, spec)));
    let shared = own().flat_map(|service| shoal_control::sharing(&state, service, own()));
    let of_policies = shoal_diagnosis::policy::warnings::of_stack(state.whole(), state.rights(), &spec);
    let of_names = shoal_diagnosis::names::of_stack(state.whole(), state.rights(), &name, &spec);
    let of_snapshots = own().flat_map(|spec| shoal_diagnosis::snapshots::warnings::of_service(state.whole(), spec));
    let mut warnings: Vec<String> = shared
        .chain(own().filter_map(DockerSocket::note))
        .chain(of_sharers)
        .chain(of_snapshots)
        .chain(of_policies)
        .chain(of_names)
        .collect();
    let command = Command::DeployStack { name, spec, prune, unnamed, commit };
    consequences::need_volumes(manager, caller, &command, &needed).await?;
    warnings.extend(consequences::check_with(&state, caller, &command, &intent)?);
    if dry_run || !expected.is_empty() {
        let planned = plan(&state, caller, command.clone(), clock::now())?;
        if dry_run {
            manager.consensus.check(Proposal { by: None, at: clock::now(), request: Some(request), command }).await?;
            return Ok(pb::StackReply { changes: planned, warnings, ..Default::default() });
        }
        if planned != expected {
            return Err(Refusal::PlanOutdated);
        }
    }
    let reply = changes(write(manager, caller, request, command).await?).ok_or_else(|| reused(request))?;
    Ok(pb::StackReply { warnings, ..reply })
}

fn intent(asked: &pb::DeployStackRequest) -> Result<Intent, Invalid> {
    let part = match asked.is_partial && !asked.prune {
        true => Some((asked.name.parse()?, asked.services.iter().flat_map(|it| it.name.parse()).collect())),
        false => None,
    };
    let [omitted, unwritten_copies] =
        [&asked.omitted_services, &asked.unwritten_copies].map(|it| it.iter().cloned().collect());
    Ok(Intent { omitted, part, unwritten_copies, ..Intent::default() })
}

fn commit(text: &str) -> Result<Option<String>, Invalid> {
    match text.len() <= 64 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        true => Ok(Some(text.to_owned()).filter(|it| !it.is_empty())),
        false => Err(Invalid::new("commit", cut(text.to_owned(), 100), "up to 64 letters, digits and dashes")),
    }
}

pub(super) async fn roll_back(
    manager: &Manager,
    caller: Caller,
    asked: pb::RollBackStackRequest,
) -> Result<pb::StackReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRollBackStack, &asked)?;
    let (name, state) = (asked.name.parse::<Name>()?, caller.read(manager).await?);
    let to = Some(asked.to).filter(|to| *to != 0);
    let (whole, command) = (state.whole(), Command::RollBackStack { name: name.clone(), to });
    state
        .rights()
        .need(Right::Deploy, Object::Stack(name.as_str()), &format_args!("stack {name}"))
        .map_err(|why| Refusal::denied(whole, &command, why))?;
    let services = &state.deploy_before(&name, to)?.spec.services;
    limits::check_count(&state, services.iter().map(|service| &service.spec))?;
    let mut dependencies = Vec::new();
    for StackService { spec, after, .. } in services {
        let before = state.find_service(spec.name.as_str()).map(|now| &now.spec);
        volume::check(&state, spec, before)?;
        placement::check(&state, spec, before)?;
        dependencies.extend(after.iter().map(|(on, until)| pb::Dependency {
            service: spec.name.to_string(),
            on: on.to_string(),
            until: until.to_string(),
        }));
    }
    let intent = Intent { rollback: Some(Rollback::Manual), ..Intent::default() };
    let warnings = consequences::check_with(&state, caller, &command, &intent)?;
    let reply = write(manager, caller, request, command).await?;
    Ok(pb::StackReply { dependencies, warnings, ..changes(reply).ok_or_else(|| reused(request))? })
}

pub(super) async fn fail_release(
    manager: &Manager,
    caller: Caller,
    asked: pb::FailReleaseRequest,
) -> Result<pb::FailReleaseReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlFailRelease, &asked)?;
    let bytes: usize = asked.found_before.iter().map(String::len).sum();
    if bytes > FOUND_MAX_BYTES {
        let expected = format!("at most {FOUND_MAX_BYTES} bytes of URLs");
        return Err(Invalid::new("found_before", format!("{bytes} bytes"), expected).into());
    }
    let found_before = BTreeSet::from_iter(asked.found_before);
    let command = Command::FailRelease {
        name: asked.name.parse()?,
        release: asked.release,
        found_before,
        has_passed: asked.has_passed,
    };
    write(manager, caller, request, command).await?;
    Ok(pb::FailReleaseReply {})
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveStackRequest,
) -> Result<pb::StackReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveStack, &asked)?;
    let reply = write(manager, caller, request, Command::RemoveStack { name: asked.name.parse()? }).await?;
    changes(reply).ok_or_else(|| reused(request))
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListStacksRequest,
) -> Result<pb::ListStacksReply, Refusal> {
    let state = caller.read(manager).await?;
    let shown = |name: &Name, stack: &Stack| {
        let releases = if asked.with_releases { releases(&state, name, stack) } else { Vec::new() };
        let copies = if asked.stacks.is_empty() { Vec::new() } else { copies(&state, name) };
        pb::Stack { releases, copies, ..shown(&state, name, stack) }
    };
    let find = |name: &String| -> Result<pb::Stack, Refusal> {
        let name: Name = name.parse()?;
        let stack = state.stacks.get(&name).ok_or_else(|| find::unknown("stack", name.as_str()))?;
        Ok(shown(&name, stack))
    };
    let stacks = match asked.stacks.is_empty() {
        true => state.stacks.iter().map(|(name, stack)| shown(name, stack)).collect(),
        false => asked.stacks.iter().map(find).collect::<Result<_, _>>()?,
    };
    Ok(pb::ListStacksReply { stacks })
}

fn shown(state: &State, name: &Name, stack: &Stack) -> pb::Stack {
    let files = |kind: FileKind| {
        let files = stack.files.iter().filter(|key| key.0 == kind && state.files.contains_key(*key));
        files.map(|(_, name)| name.to_string()).collect()
    };
    let mut found_before = state.deploys.get(name).and_then(|it| it.found_before_failure.clone()).unwrap_or_default();
    for service in stack.services.iter().filter_map(|id| state.services.get(id)) {
        found_before.extend(service.found_routes().filter(|it| it.contains_check()).filter_map(|it| it.check_url()));
    }
    pb::Stack {
        name: name.to_string(),
        created_ms: stack.created.0,
        updated_ms: stack.updated.0,
        services: stack
            .services
            .iter()
            .filter_map(|id| state.services.get(id))
            .map(|s| s.spec.name.to_string())
            .collect(),
        networks: stack.networks.iter().filter_map(|id| state.networks.get(id)).map(|n| n.name().to_string()).collect(),
        secrets: files(FileKind::Secret),
        configs: files(FileKind::Config),
        releases: Vec::new(),
        project: state.standing_deploy(name).and_then(|it| it.project.clone()).map(Into::into),
        copies: Vec::new(),
        found_before: found_before.into_iter().collect(),
    }
}

fn copies(state: &State, stack: &Name) -> Vec<pb::StackCopy> {
    let mounts = state.services_of_stack(stack).flat_map(|service| service.spec.mounts());
    let row = |path: CopyPath| {
        let files = state.copies.get(&path)?;
        let (up, silent): (Vec<_>, Vec<_>) = state.nodes_of_copy(&path).into_iter().partition(|it| state.is_up(*it));
        Some(pb::StackCopy {
            path: path.to_string(),
            upload: files.upload().clone(),
            since: files.since.0,
            nodes: up.into_iter().map(|node| node.0).collect(),
            silent_hosts: silent.into_iter().map(|node| state.hostname(node)).collect(),
        })
    };
    BTreeSet::from_iter(mounts.filter_map(|mount| Some(mount.copy()?.0))).into_iter().filter_map(row).collect()
}

fn releases(state: &State, name: &Name, stack: &Stack) -> Vec<pb::Release> {
    let all = state.deploys.get(name).map_or(&[][..], |deploys| &deploys.releases);
    let release = |it: &Arc<Release>| {
        let outcome = match all.last().is_some_and(|last| last.number == it.number) {
            false if it.has_failed => "failed",
            false => "replaced",
            true if state.deploy_has_failed(name) => "failed",
            true if state.runs(stack) => "up",
            true => "not ready",
        };
        pb::Release {
            number: it.number,
            at_ms: it.at.0,
            user: it.user.clone(),
            commit: it.commit.clone().unwrap_or_default(),
            restores: it.restores.unwrap_or_default(),
            changes: changes(Reply::Stack(it.changes.clone())).unwrap_or_default().changes,
            more_changes: it.more_changes,
            outcome: outcome.to_owned(),
            is_restorable: it.deploy.is_some(),
        }
    };
    all.iter().map(release).collect()
}

fn spec(state: &CallerState, mut asked: pb::DeployStackRequest, on: NodeId) -> Result<StackSpec, Refusal> {
    asked.complete(|name| state.find_service(name).map(|service| service.spec.clone().into()));
    let mut networks = Vec::new();
    for network in asked.networks {
        networks.push(network_spec(network, |name| Ok::<_, Refusal>(find::node(state, name)?.id))?);
    }
    let file = |file: pb::StackFile| -> Result<FileSpec, Invalid> {
        let (kind, name) = (file.kind.parse()?, file.name.parse()?);
        Ok(FileSpec { kind, name, labels: file.labels, content: Content(file.content), template: file.template })
    };
    let files = asked.files.into_iter().map(file).collect::<Result<_, _>>()?;
    let mut services = Vec::new();
    for mut service in asked.services {
        let name = service.name.clone();
        // A deploy that prunes repeats the present specs of the services that it leaves alone.
        if !asked.omitted_services.contains(&name) {
            service.networks.iter_mut().for_each(|it| it.requires_ip = true);
        }
        // `resolve` gives each network a placeholder id. The real networks replace the placeholders below.
        let found = RefCell::new(Vec::new());
        let resolve = |name: &str| -> Result<NetworkId, Rejection> {
            let own = networks.iter().find(|own| own.name.as_str() == name).map(|own| own.name.clone());
            let network = match own {
                Some(own) => StackNetwork::Own(own),
                None => StackNetwork::Existing(state.network_for(Right::Use, name, on)?.id),
            };
            let mut found = found.borrow_mut();
            found.push(network);
            Ok(NetworkId(found.len() as u64))
        };
        let checked = service_spec(service, resolve).and_then(|spec| {
            let before = state.find_service(spec.name.as_str()).map(|old| &old.spec);
            Ok(service::accepted(state, spec, before)?)
        });
        let mut spec = checked.map_err(|why| match why {
            Rejection::Invalid(invalid) => Rejection::Invalid(invalid.clone().at(format!("{name}.{}", invalid.field))),
            other => other,
        })?;
        let fixed = spec.networks.iter().map(|it| it.fixed).enumerate().filter(|(_, it)| !it.is_unset()).collect();
        let attached = std::mem::take(&mut spec.networks).into_iter().map(|network| network.aliases);
        let networks = found.into_inner().into_iter().zip(attached).collect();
        let after = asked.dependencies.iter().filter(|dependency| dependency.service == name);
        let after = after.map(|dependency| Ok((dependency.on.parse()?, dependency.until.parse()?)));
        services.push(StackService { spec, networks, fixed, after: after.collect::<Result<_, Invalid>>()? });
    }
    let policy = |(name, mode): (String, String)| {
        let own = networks.iter().find(|own| own.name.as_str() == name);
        Ok((own.ok_or_else(|| Invalid::new("policies", name, "a network of the stack"))?.name.clone(), mode.parse()?))
    };
    let policies = asked.policies.into_iter().map(policy).collect::<Result<_, Invalid>>()?;
    let is_partial = asked.is_partial && !asked.prune;
    let is_deployed = |name: &&String| services.iter().any(|it| it.spec.name.as_str() == *name);
    let recreated = asked.recreated.iter().filter(is_deployed).map(|name| name.parse()).collect::<Result<_, _>>()?;
    let renewed = asked.renewed.iter().filter(is_deployed).map(|name| name.parse()).collect::<Result<_, _>>()?;
    // Without rules, the files would replace those that `x-shoal-keep` protects.
    if let Some(copy) = asked.copies.iter().find(|copy| copy.rules.is_none()) {
        let reason = "it has no rules for the merge; deploy with the client of Shoal 0.5 or later";
        return Err(Invalid::because("copies", &copy.upload, reason).into());
    }
    let copies = asked.copies.into_iter().map(sent).collect::<Result<_, _>>()?;
    let project = asked.project.map(TryInto::try_into).transpose()?;
    Ok(StackSpec {
        networks,
        files,
        services,
        policies,
        is_partial,
        is_for_one_off: is_partial && asked.is_for_one_off,
        retried: Default::default(),
        copies,
        project,
        recreated,
        renewed,
    })
}
