//! Deploys each [`Group`] of a file as one service. Until the request is sent, its members count as services of their own.

use shoal_common::{Invalid, label, service::service_name};
use shoal_compose::{Group, Stack, unfold};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::files::failed;
use crate::failure::{Exit, Failure};

/// The cluster's services, with one for each member of a group of this stack.
pub(super) fn unfolded(stack: &str, present: &[pb::Service]) -> Vec<pb::Service> {
    let members = |service: &pb::Service| {
        let is_group = |it: &&pb::ServiceSpec| {
            it.labels.get(label::STACK).is_some_and(|own| own == stack)
                && it.sidecars.iter().any(|it| it.member.is_some())
        };
        match service.spec.as_ref().filter(is_group).and_then(|it| Spec::try_from(it.clone()).ok()) {
            Some(whole) => unfold(stack, whole)
                .into_iter()
                .map(|it| pb::Service { spec: Some(it.into()), ..service.clone() })
                .collect(),
            None => vec![service.clone()],
        }
    };
    present.iter().flat_map(members).collect()
}

/// The request as the managers get it.
pub(super) fn folded(groups: &[Group], mut request: pb::DeployStackRequest) -> Result<pb::DeployStackRequest, Failure> {
    for group in groups {
        let places = group.members.iter().map(|member| request.services.iter().position(|it| it.name == member.name));
        let Some(places) = places.collect::<Option<Vec<_>>>() else { continue };
        let specs = places.iter().map(|at| request.services[*at].clone().try_into()).collect::<Result<_, Invalid>>()?;
        let whole = group.fold(specs).map_err(|why| failed(vec![why]))?;
        request.services.retain(|spec| group.members.iter().all(|it| it.name != spec.name));
        request.services.push(whole.into());
    }
    if groups.is_empty() {
        return Ok(request);
    }
    let service = |name: &String| Group::service_of(groups, name).to_owned();
    for names in [&mut request.recreated, &mut request.renewed, &mut request.omitted_services] {
        *names = Vec::from_iter(BTreeSet::from_iter(names.iter().map(service)));
    }
    for dependency in &mut request.dependencies {
        (dependency.service, dependency.on) = (service(&dependency.service), service(&dependency.on));
    }
    // Of two conditions for one service, `healthy` is the stricter.
    request.dependencies.sort_by(|a, b| (&a.service, &a.on, &a.until).cmp(&(&b.service, &b.on, &b.until)));
    request.dependencies.dedup_by(|a, b| (&a.service, &a.on) == (&b.service, &b.on));
    request.dependencies.retain(|it| it.service != it.on);
    Ok(request)
}

/// A program of this deployed service that the request runs in another one.
fn moved_member(stack: &Stack, request: &pb::DeployStackRequest, spec: &pb::ServiceSpec) -> Option<String> {
    let sidecars = spec.sidecars.iter().filter(|it| it.member.is_some()).map(|it| service_name(&stack.name, &it.name));
    sidecars.chain([spec.name.clone()]).find(|member| {
        request.services.iter().any(|it| it.name == *member) && Group::service_of(&stack.groups, member) != spec.name
    })
}

/// Refuses a request after which a program would run twice, or run beside its VPN.
pub(super) fn check(stack: &Stack, request: &pb::DeployStackRequest, present: &[pb::Service]) -> Result<(), Failure> {
    let is_sent = |name: &str| request.services.iter().any(|it| it.name == name);
    let specs = || present.iter().flat_map(|it| &it.spec);
    let own = specs().filter(|it| it.labels.get(label::STACK) == Some(&stack.name));
    let mut dropped = own.filter(|spec| !request.prune && !is_sent(&spec.name));
    if let Some((spec, member)) = dropped.find_map(|spec| Some((spec, moved_member(stack, request, spec)?))) {
        let why = format!(
            "{member} runs as a part of {}, which the file lacks: deploy with --prune, which ends that",
            spec.name
        );
        return Err(Failure::new(Exit::Conflict, why));
    }
    for spec in specs().filter(|it| !request.prune && is_sent(&it.name)) {
        let why = match (
            spec.sidecars.iter().find(|it| it.member.is_none()),
            Group::service_of(&stack.groups, &spec.name),
        ) {
            (Some(sidecar), _) => format!(
                "the deploy would remove the sidecar {} of {}, which a command has added: make it a service of the file with \
                 `network_mode: service:`, and deploy with --prune",
                sidecar.name, spec.name
            ),
            (None, group) if group != spec.name => format!(
                "{} becomes a part of the service {group}, because they share a network: deploy with --prune, which ends it",
                spec.name
            ),
            (None, _) => continue,
        };
        return Err(Failure::new(Exit::Conflict, why));
    }
    Ok(())
}
