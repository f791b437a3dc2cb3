//! Turns `service create` into a spec, and applies `service update` to one.

use shoal_common::{
    NetworkId,
    file::FileKind,
    service::{ContainerSpec, EndpointMode, RestartCondition, RestartPolicy, ServiceSpec, UpdatePolicy, generic::Need},
};
use shoal_proto::{
    convert::service_spec,
    pb::{self, service_spec::Mode},
};
use std::{cell::Cell, net::IpAddr};

use super::{
    env,
    field::{millis, set},
    file, health, map, mounts, name, ports, rolling,
    sidecar::sidecar,
    stack::extra_host,
    tuning,
};
use crate::{
    args::service::{Create, Rebalancing, Settings, Update},
    failure::Failure,
    units::{Attachment, Port},
};

pub(crate) fn create(c: &Create, random: u64) -> Result<pb::ServiceSpec, Failure> {
    let (global, job) = (c.mode.starts_with("global"), c.mode.ends_with("-job"));
    if global && c.settings.replicas.is_some() {
        return Err(Failure::usage(
            "replicas: a global service has one task on every host: leave out --replicas, or --mode",
        ));
    }
    let condition = if job { RestartCondition::OnFailure } else { RestartPolicy::default().condition };
    let mut spec = pb::ServiceSpec {
        name: c.name.as_ref().map_or_else(|| name::name(random), ToString::to_string),
        labels: map(&c.label),
        mode: Some(if global { Mode::Global(true) } else { Mode::Replicas(1) }),
        endpoint_mode: EndpointMode::default().to_string(),
        networks: c.network.iter().map(network).collect(),
        container: Some(pb::ContainerSpec {
            image: c.image.clone(),
            args: c.command.clone(),
            env: env::collect(&c.env_file, &c.env)?,
            labels: map(&c.container_label),
            stop_grace_ms: millis(ContainerSpec::DEFAULT_STOP_GRACE),
            ports: c.service_port.iter().map(port).collect(),
            dns_servers: c.dns.iter().map(ToString::to_string).collect(),
            dns_search: c.dns_search.clone(),
            dns_options: c.dns_option.clone(),
            extra_hosts: c.add_host.iter().map(|text| extra_host(text)).collect::<Result<_, _>>()?,
            mounts: mounts::all(&[], &c.mount, &[], 0)?,
            ..Default::default()
        }),
        resources: Some(pb::Resources::default()),
        restart: Some(RestartPolicy { condition, ..RestartPolicy::default() }.into()),
        placement: Some(pb::Placement {
            constraints: c.constraint.iter().map(ToString::to_string).collect(),
            max_replicas_per_node: 0,
            preferences: c.placement_pref.iter().map(ToString::to_string).collect(),
            rebalances: false,
            platforms: Vec::new(),
        }),
        update: Some(UpdatePolicy::default().into()),
        publish: published(&c.publish)?,
        sidecars: c.sidecar.iter().map(sidecar).collect::<Result<_, _>>()?,
        forced: 0,
        rollback: None,
        job: job.then(pb::Job::default),
        generic: needed(Need::default(), &c.generic_resource).to_string(),
    };
    let files = &mut spec.container.get_or_insert_default().files;
    file::update(files, FileKind::Secret, &[], &c.secret)?;
    file::update(files, FileKind::Config, &[], &c.config)?;
    tuning::set(spec.container.get_or_insert_default(), &c.tuning, &c.group)?;
    settle(&mut spec, &c.settings)?;
    check(&spec)?;
    Ok(spec)
}

fn needed(mut before: Need, more: &[Need]) -> Need {
    before.0.extend(more.iter().flat_map(|need| need.0.clone()));
    before
}

/// Applies an update's flags to the current spec. `networks_gone` are ids, as in the spec.
pub(crate) fn update(spec: &mut pb::ServiceSpec, u: &Update, networks_gone: &[String]) -> Result<(), Failure> {
    settle(spec, &u.settings)?;

    let missing = |flag: &str, what: &str| Failure::usage(format!("{flag}: the service has no {what}"));
    for gone in networks_gone {
        spec.networks.retain(|n| n.network != *gone);
    }
    spec.networks.extend(u.network_add.iter().map(network));
    for key in &u.label_rm {
        spec.labels.remove(key).ok_or_else(|| missing("label-rm", key))?;
    }
    spec.labels.extend(map(&u.label_add));

    let mut need: Need = spec.generic.parse()?;
    for kind in &u.generic_resource_rm {
        need.0.remove(kind).ok_or_else(|| missing("generic-resource-rm", kind))?;
    }
    spec.generic = needed(need, &u.generic_resource_add).to_string();

    let placement = spec.placement.get_or_insert_default();
    for constraint in u.constraint_rm.iter().map(ToString::to_string) {
        let before = placement.constraints.len();
        placement.constraints.retain(|c| *c != constraint);
        if placement.constraints.len() == before {
            return Err(missing("constraint-rm", &constraint));
        }
    }
    for constraint in u.constraint_add.iter().map(ToString::to_string) {
        if !placement.constraints.contains(&constraint) {
            placement.constraints.push(constraint);
        }
    }

    for gone in u.placement_pref_rm.iter().map(ToString::to_string) {
        let before = placement.preferences.len();
        placement.preferences.retain(|p| *p != gone);
        if placement.preferences.len() == before {
            return Err(missing("placement-pref-rm", &gone));
        }
    }
    for new in u.placement_pref_add.iter().map(ToString::to_string) {
        if !placement.preferences.contains(&new) {
            placement.preferences.push(new);
        }
    }

    let container = spec.container.get_or_insert_default();
    if let Some(image) = &u.image {
        container.image.clone_from(image);
    }
    if let Some(args) = &u.args {
        container.args.clone_from(&args.0);
    }
    // As in Docker, removing a variable that is not set is no error.
    container.env.retain(|k, _| !u.env_rm.contains(k));
    container.env.extend(env::collect(&[], &u.env_add)?);
    for key in &u.container_label_rm {
        container.labels.remove(key).ok_or_else(|| missing("container-label-rm", key))?;
    }
    container.labels.extend(map(&u.container_label_add));
    for name in &u.service_port_rm {
        let before = container.ports.len();
        container.ports.retain(|p| p.name != *name);
        if container.ports.len() == before {
            return Err(missing("service-port-rm", name));
        }
    }
    container.ports.extend(u.service_port_add.iter().map(port));
    let texts = |ips: &[IpAddr]| ips.iter().map(ToString::to_string).collect::<Vec<_>>();
    for (flag, list, gone, new) in [
        ("dns", &mut container.dns_servers, texts(&u.dns_rm), texts(&u.dns_add)),
        ("dns-search", &mut container.dns_search, u.dns_search_rm.clone(), u.dns_search_add.clone()),
        ("dns-option", &mut container.dns_options, u.dns_option_rm.clone(), u.dns_option_add.clone()),
    ] {
        if let Some(other) = gone.iter().find(|gone| !list.contains(gone)) {
            return Err(missing(&format!("{flag}-rm"), other));
        }
        list.retain(|old| !gone.contains(old) && !new.contains(old));
        list.extend(new);
    }
    for text in &u.host_rm {
        let (name, at) = text.split_once(':').unwrap_or((text, ""));
        let before = container.extra_hosts.len();
        container.extra_hosts.retain(|host| host.name != name || !(at.is_empty() || host.address == at));
        if container.extra_hosts.len() == before {
            return Err(missing("host-rm", &format!("host {text}")));
        }
    }
    for text in &u.host_add {
        container.extra_hosts.push(extra_host(text)?);
    }
    file::update(&mut container.files, FileKind::Secret, &u.secret_rm, &u.secret_add)?;
    file::update(&mut container.files, FileKind::Config, &u.config_rm, &u.config_add)?;
    tuning::change(container, &u.tuning)?;
    for target in &u.mount_rm {
        let before = container.mounts.len();
        container.mounts.retain(|m| m.target != *target);
        if container.mounts.len() == before {
            return Err(missing("mount-rm", &format!("mount at {target}")));
        }
    }
    // As in Docker, a new mount replaces the one at the same path.
    let new = mounts::all(&[], &u.mount_add, &[], 0)?;
    container.mounts.retain(|old| new.iter().all(|new| new.target != old.target));
    container.mounts.extend(new);
    spec.forced += u64::from(u.force);
    unpublish(spec, &u.publish_rm)?;
    for publish in published(&u.publish_add)? {
        if !spec.publish.contains(&publish) {
            spec.publish.push(publish);
        }
    }
    for name in &u.sidecar_rm {
        let before = spec.sidecars.len();
        spec.sidecars.retain(|s| s.name != *name);
        if spec.sidecars.len() == before {
            return Err(missing("sidecar-rm", &format!("sidecar {name}")));
        }
    }
    for new in &u.sidecar_add {
        let new = sidecar(new)?;
        match spec.sidecars.iter_mut().find(|old| old.name == new.name) {
            Some(old) => *old = new,
            None => spec.sidecars.push(new),
        }
    }
    check(spec).map(drop)
}

fn published(texts: &[String]) -> Result<Vec<pb::Publish>, Failure> {
    let all: Result<Vec<_>, _> = texts.iter().map(|text| ports::of_service(text)).collect();
    Ok(all?.into_iter().flatten().collect())
}

/// As in Docker, the target port selects what to remove. If the text also names a published port, that must match too.
fn unpublish(spec: &mut pb::ServiceSpec, texts: &[String]) -> Result<(), Failure> {
    for text in texts {
        for gone in ports::of_service(text)? {
            let is = |p: &pb::Publish| {
                let published = [0, p.published].contains(&gone.published);
                let is_there = gone.host_ip.is_empty() || gone.host_ip == p.host_ip;
                published && is_there && (p.target, &p.protocol) == (gone.target, &gone.protocol)
            };
            let before = spec.publish.len();
            spec.publish.retain(|p| !is(p));
            if spec.publish.len() == before {
                return Err(Failure::usage(format!("publish-rm: the service does not publish {text}")));
            }
        }
    }
    Ok(())
}

pub(crate) fn scale(spec: &mut pb::ServiceSpec, replicas: u32) -> Result<(), Failure> {
    match spec.mode {
        Some(Mode::Global(_)) => Err(Failure::usage(format!(
            "service {} is global: it has one task on every host, and no replicas",
            spec.name
        ))),
        Some(Mode::Replicas(_)) | None => {
            spec.mode = Some(Mode::Replicas(replicas));
            check(spec).map(drop)
        }
    }
}

fn settle(spec: &mut pb::ServiceSpec, s: &Settings) -> Result<(), Failure> {
    if let Some(n) = s.replicas {
        scale(spec, n)?;
    }
    if let Some(mode) = s.endpoint_mode {
        spec.endpoint_mode = mode.to_string();
    }

    let container = spec.container.get_or_insert_default();
    if let Some(Words(entrypoint)) = &s.entrypoint {
        // As in Docker, an empty entrypoint restores the image's own.
        container.has_entrypoint = !entrypoint.is_empty();
        container.entrypoint.clone_from(entrypoint);
    }
    text(&mut container.hostname, s.hostname.as_ref());
    text(&mut container.workdir, s.workdir.as_ref());
    text(&mut container.user, s.user.as_ref());
    set(&mut container.stop_grace_ms, s.stop_grace_period.map(millis));
    set(&mut container.stop_signal, s.stop_signal.clone());
    set(&mut container.tty, s.tty);
    set(&mut container.read_only, s.read_only);
    // The last word about a capability counts.
    for caps in [&mut container.cap_add, &mut container.cap_drop] {
        caps.retain(|cap| !s.cap_add.contains(cap) && !s.cap_drop.contains(cap));
    }
    container.cap_add.extend(s.cap_add.iter().cloned());
    container.cap_drop.extend(s.cap_drop.iter().cloned());
    health::settle(&mut container.health, &s.health)?;

    let resources = spec.resources.get_or_insert_default();
    set(&mut resources.limits.get_or_insert_default().nano_cpus, s.limit_cpu);
    set(&mut resources.limits.get_or_insert_default().memory_bytes, s.limit_memory);
    set(&mut resources.reservations.get_or_insert_default().nano_cpus, s.reserve_cpu);
    set(&mut resources.reservations.get_or_insert_default().memory_bytes, s.reserve_memory);
    set(&mut resources.pids_limit, s.limit_pids);

    let restart = spec.restart.get_or_insert_with(|| RestartPolicy::default().into());
    set(&mut restart.condition, s.restart_condition.map(|c| c.to_string()));
    set(&mut restart.delay_ms, s.restart_delay.map(millis));
    set(&mut restart.max_attempts, s.restart_max_attempts);
    set(&mut restart.window_ms, s.restart_window.map(millis));

    let placement = spec.placement.get_or_insert_default();
    set(&mut placement.max_replicas_per_node, s.replicas_max_per_node);
    set(&mut placement.rebalances, s.rebalance.map(|how| how == Rebalancing::Auto));

    let refused = |option: &str| Failure::usage(format!("{option}: only a job has it (--mode replicated-job)"));
    if let Some(max_concurrent) = s.max_concurrent {
        spec.job.as_mut().ok_or_else(|| refused("max-concurrent"))?.max_concurrent = max_concurrent;
    }
    if let Some(schedule) = &s.schedule {
        spec.job.as_mut().ok_or_else(|| refused("schedule"))?.schedule.clone_from(schedule);
    }
    rolling::settle(spec, &s.rolling);
    Ok(())
}

use crate::units::Words;

/// An empty text restores the image's own value.
fn text(field: &mut Option<String>, value: Option<&String>) {
    if let Some(v) = value {
        *field = (!v.is_empty()).then(|| v.clone());
    }
}

fn network(a: &Attachment) -> pb::NetworkAttachment {
    pb::NetworkAttachment { network: a.network.clone(), aliases: a.aliases.clone() }
}

fn port(p: &Port) -> pb::NamedPort {
    pb::NamedPort { name: p.name.clone(), port: p.port.into(), protocol: p.protocol.to_string() }
}

/// Checks everything that does not depend on the cluster. Network names cannot be resolved here, so each counts as a
/// different network.
pub(super) fn check(spec: &pb::ServiceSpec) -> Result<ServiceSpec, Failure> {
    let next = Cell::new(0);
    let spec = service_spec::<Failure>(spec.clone(), |_| {
        next.set(next.get() + 1);
        Ok(NetworkId(next.get()))
    })?;
    shoal_agent::check_templates(&spec.container).map_err(Failure::usage)?;
    Ok(spec)
}

/// A note for a service whose health check needs longer than the monitor time to show a failure.
pub(crate) fn longer_watch(spec: &pb::ServiceSpec) -> Option<String> {
    let spec = check(spec).ok()?;
    let (monitor, watched) = (spec.update.monitor, spec.watched_for(&spec.update));
    (watched > monitor).then(|| {
        format!(
            "updates watch new tasks for {watched:?} instead of {monitor:?}: a failing health check needs that long to show"
        )
    })
}

#[cfg(test)]
mod tests;
