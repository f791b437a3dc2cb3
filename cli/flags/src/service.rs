//! Turns `service create` into a spec, and applies `service update` to one.

use shoal_common::{
    Invalid, Name,
    file::FileKind,
    port::{NamedPort, Publish},
    route::{Route, split_address},
    service::{ContainerSpec, Dns, Mode, NetworkAttachment, Placement, ServiceSpec, generic::Need},
};
use shoal_docker::host::name;
use shoal_proto::convert::checked_service;
use std::collections::BTreeSet;

use crate::{
    Usage,
    args::service::{Create, Rebalancing, Settings, Update},
    env, map, mounts,
    networking::extra_host,
    ports, remove, secret, set,
    sidecar::sidecar,
    units::{Attachment, Port, Words},
};

/// A service's spec in which networks are still the names or ids that the user typed.
pub type Spec = ServiceSpec<String>;

pub fn create(c: &Create, random: u64) -> Result<Spec, Usage> {
    let mode = if c.mode.starts_with("global") { Mode::Global } else { Mode::Replicated { replicas: 1 } };
    if mode == Mode::Global && c.settings.replicas.is_some() {
        return Err(Usage::new(
            "replicas: a global service has one task on every host: leave out --replicas, or --mode",
        ));
    }
    let name: Name = c.name.clone().map_or_else(|| name::name(random).parse(), Ok)?;
    let usual = Spec::new(name, c.program.image().to_owned(), mode, c.mode.ends_with("-job"));
    let mut spec = Spec {
        labels: map(&c.label),
        container: ContainerSpec {
            args: c.program.command().to_vec(),
            env: env::collect(&c.env_file, &c.env)?,
            labels: map(&c.container_label),
            ports: c.service_port.iter().map(port).collect::<Result<_, _>>()?,
            dns: Dns { servers: c.dns.clone(), search: c.dns_search.clone(), options: c.dns_option.clone() },
            extra_hosts: c.add_host.iter().map(|text| extra_host(text)).collect::<Result<_, _>>()?,
            mounts: mounts::all(&[], &c.mount, &[])?,
            tuning: c.tuning.single.refuse_shared_ipc().and_then(|()| c.tuning.spec(&c.group))?,
            ..usual.container
        },
        placement: Placement {
            constraints: c.constraint.clone(),
            preferences: c.placement_pref.clone(),
            ..usual.placement
        },
        publish: published(&c.publish)?,
        routes: c.route.clone(),
        sidecars: c.sidecar.iter().map(sidecar).collect::<Result<_, _>>()?,
        ..usual
    };
    join(&mut spec, &c.network)?;
    spec.allowed.from.extend(c.rules.allow_from.iter().cloned());
    spec.allowed.to.extend(&c.rules.allow_to);
    add_needs(&mut spec.generic, &c.generic_resource);
    secret::update(&mut spec.container.files, FileKind::Secret, &[], &c.secret)?;
    secret::update(&mut spec.container.files, FileKind::Config, &[], &c.config)?;
    settle(&mut spec, &c.settings)?;
    Ok(checked(spec)?)
}

/// Applies an update's flags to the current spec. `networks_gone` are named as in the spec.
pub fn update(mut spec: Spec, u: &Update, networks_gone: &[String]) -> Result<Spec, Usage> {
    settle(&mut spec, &u.settings)?;
    networks_gone.iter().for_each(|gone| spec.leave(gone));
    join(&mut spec, &u.network_add)?;
    for key in &u.label_rm {
        spec.labels.remove(key).ok_or_else(|| Usage::missing("label-rm", key))?;
    }
    spec.labels.extend(map(&u.label_add));
    for kind in &u.generic_resource_rm {
        spec.generic.0.remove(kind).ok_or_else(|| Usage::missing("generic-resource-rm", kind))?;
    }
    add_needs(&mut spec.generic, &u.generic_resource_add);
    change(&mut spec.placement.constraints, "constraint-rm", &u.constraint_rm, &u.constraint_add)?;
    change(&mut spec.placement.preferences, "placement-pref-rm", &u.placement_pref_rm, &u.placement_pref_add)?;
    change_rules(&mut spec.allowed.from, "allow-from-rm", &u.rules.allow_from_rm, &u.rules.allow_from_add)?;
    change_rules(&mut spec.allowed.to, "allow-to-rm", &u.rules.allow_to_rm, &u.rules.allow_to_add)?;
    update_container(&mut spec.container, u)?;
    spec.forced += u64::from(u.force);
    unpublish(&mut spec.publish, &u.publish_rm)?;
    let ports = published(&u.publish_add)?;
    // A port that gets an address no longer has all of them.
    spec.publish
        .retain(|old| !ports.iter().any(|new| new.host_ip.is_some() && Publish { host_ip: None, ..*new } == *old));
    add(&mut spec.publish, &ports);
    for text in &u.route_rm {
        let (host, path) = text.parse().map(|it: Route| (it.host, it.path)).or_else(|_| split_address(text))?;
        remove(&mut spec.routes, |it| it.host == host && it.path == path, "route-rm", format!("route {host}{path}"))?;
    }
    spec.routes.retain(|old| !u.route_add.iter().any(|new| new.has_address_of(old)));
    spec.routes.extend(u.route_add.iter().cloned());
    for name in &u.sidecar_rm {
        remove(&mut spec.sidecars, |sidecar| sidecar.name.as_str() == name, "sidecar-rm", format!("sidecar {name}"))?;
    }
    for new in &u.sidecar_add {
        let new = sidecar(new)?;
        match spec.sidecars.iter_mut().find(|old| old.name == new.name) {
            Some(old) => *old = new,
            None => spec.sidecars.push(new),
        }
    }
    Ok(checked(spec)?)
}

fn update_container(container: &mut ContainerSpec, u: &Update) -> Result<(), Usage> {
    set(&mut container.image, u.image.clone());
    set(&mut container.args, u.args.clone().map(|args| args.0));
    // As in Docker, removing a variable that is not set is no error.
    container.env.retain(|name, _| !u.env_rm.contains(name));
    container.env.extend(env::collect(&[], &u.env_add)?);
    for key in &u.container_label_rm {
        container.labels.remove(key).ok_or_else(|| Usage::missing("container-label-rm", key))?;
    }
    container.labels.extend(map(&u.container_label_add));
    for name in &u.service_port_rm {
        remove(&mut container.ports, |port| port.name.as_str() == name, "service-port-rm", name)?;
    }
    container.ports.extend(u.service_port_add.iter().map(port).collect::<Result<Vec<_>, _>>()?);
    // An entry that is added again moves to the end.
    container.dns.servers.retain(|old| !u.dns_add.contains(old) || u.dns_rm.contains(old));
    container.dns.search.retain(|old| !u.dns_search_add.contains(old) || u.dns_search_rm.contains(old));
    change(&mut container.dns.servers, "dns-rm", &u.dns_rm, &u.dns_add)?;
    change(&mut container.dns.search, "dns-search-rm", &u.dns_search_rm, &u.dns_search_add)?;
    change(&mut container.dns.options, "dns-option-rm", &u.dns_option_rm, &u.dns_option_add)?;
    for text in &u.host_rm {
        let (name, at) = text.split_once(':').unwrap_or((text, ""));
        let hosts = &mut container.extra_hosts;
        remove(
            hosts,
            |host| host.0 == name && (at.is_empty() || host.1.to_string() == at),
            "host-rm",
            format!("host {text}"),
        )?;
    }
    for text in &u.host_add {
        container.extra_hosts.push(extra_host(text)?);
    }
    secret::update(&mut container.files, FileKind::Secret, &u.secret_rm, &u.secret_add)?;
    secret::update(&mut container.files, FileKind::Config, &u.config_rm, &u.config_add)?;
    u.tuning.apply(&mut container.tuning)?;
    for target in &u.mount_rm {
        remove(&mut container.mounts, |mount| mount.target == *target, "mount-rm", format!("mount at {target}"))?;
    }
    // As in Docker, a new mount replaces the one at the same path.
    let new = mounts::all(&[], &u.mount_add, &[])?;
    container.mounts.retain(|old| new.iter().all(|new| new.target != old.target));
    container.mounts.extend(new);
    Ok(())
}

fn change<T: Clone + PartialEq + ToString>(list: &mut Vec<T>, flag: &str, gone: &[T], new: &[T]) -> Result<(), Usage> {
    gone.iter().try_for_each(|gone| remove(list, |item| item == gone, flag, gone.to_string()))?;
    add(list, new);
    Ok(())
}

fn change_rules<T: Clone + Ord + ToString>(
    rules: &mut BTreeSet<T>,
    flag: &str,
    gone: &[T],
    new: &[T],
) -> Result<(), Usage> {
    if let Some(unknown) = gone.iter().find(|rule| !rules.contains(rule)) {
        return Err(Usage::missing(flag, &format!("rule {}", unknown.to_string())));
    }
    rules.retain(|rule| !gone.contains(rule));
    rules.extend(new.iter().cloned());
    Ok(())
}

/// Appends what the list does not have yet.
fn add<T: Clone + PartialEq>(list: &mut Vec<T>, new: &[T]) {
    for item in new {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

fn add_needs(need: &mut Need, more: &[Need]) {
    need.0.extend(more.iter().flat_map(|need| need.0.clone()));
}

fn published(texts: &[String]) -> Result<Vec<Publish>, Usage> {
    let all: Result<Vec<_>, _> = texts.iter().map(|text| ports::of_service(text)).collect();
    Ok(all?.into_iter().flatten().collect())
}

/// As in Docker, the target port selects what to remove. If the text also names a published port, that must match too.
fn unpublish(ports: &mut Vec<Publish>, texts: &[String]) -> Result<(), Usage> {
    for text in texts {
        for gone in ports::of_service(text)? {
            let is = |p: &Publish| {
                [None, p.published].contains(&gone.published)
                    && [None, p.host_ip].contains(&gone.host_ip)
                    && (p.target, p.protocol) == (gone.target, gone.protocol)
            };
            if !ports.iter().any(is) {
                return Err(Usage::new(format!("publish-rm: the service does not publish {text}")));
            }
            ports.retain(|p| !is(p));
        }
    }
    Ok(())
}

pub fn scale(mut spec: Spec, replicas: u32) -> Result<Spec, Usage> {
    set_replicas(&mut spec, replicas)?;
    Ok(checked(spec)?)
}

fn set_replicas(spec: &mut Spec, replicas: u32) -> Result<(), Usage> {
    if spec.mode == Mode::Global {
        return Err(Usage::new(format!(
            "service {} is global: it has one task on every host, and no replicas",
            spec.name
        )));
    }
    spec.mode = Mode::Replicated { replicas };
    Ok(())
}

fn settle(spec: &mut Spec, s: &Settings) -> Result<(), Usage> {
    if let Some(replicas) = s.replicas {
        set_replicas(spec, replicas)?;
    }
    set(&mut spec.endpoint_mode, s.endpoint_mode);
    set(&mut spec.resolve_early, s.resolve_early);
    spec.snapshots.set((&s.snapshots).into());
    settle_container(&mut spec.container, s)?;
    set(&mut spec.resources.limits.nano_cpus, s.limit_cpu);
    set(&mut spec.resources.limits.memory_bytes, s.limit_memory);
    set(&mut spec.resources.reservations.nano_cpus, s.reserve_cpu);
    set(&mut spec.resources.reservations.memory_bytes, s.reserve_memory);
    set(&mut spec.resources.pids_limit, s.limit_pids);
    if s.restart_delay.is_some() || s.restart_max_attempts.is_some() || s.restart_window.is_some() {
        spec.allow_restarts();
    }
    set(&mut spec.restart.condition, s.restart_condition);
    set(&mut spec.restart.delay, s.restart_delay);
    set(&mut spec.restart.max_attempts, s.restart_max_attempts);
    set(&mut spec.restart.window, s.restart_window);
    set(&mut spec.placement.max_replicas_per_node, s.replicas_max_per_node);
    set(&mut spec.placement.rebalances, s.rebalance.map(|how| how == Rebalancing::Auto));
    set(&mut spec.placement.replace_after, s.replace_after.map(|after| after.0));
    let refused =
        |option: &str| Usage::new(format!("{option}: only a job has this setting: use --mode replicated-job"));
    if let Some(max_concurrent) = s.max_concurrent {
        spec.job.as_mut().ok_or_else(|| refused("max-concurrent"))?.max_concurrent = max_concurrent;
    }
    if s.schedule.is_some() {
        text(&mut spec.job.as_mut().ok_or_else(|| refused("schedule"))?.schedule, s.schedule.as_ref());
    }
    s.rolling.apply(&mut spec.update, &mut spec.rollback);
    Ok(())
}

fn settle_container(container: &mut ContainerSpec, s: &Settings) -> Result<(), Usage> {
    if let Some(Words(entrypoint)) = &s.entrypoint {
        // As in Docker, an empty entrypoint restores the image's own.
        container.entrypoint = (!entrypoint.is_empty()).then(|| entrypoint.clone());
    }
    text(&mut container.hostname, s.hostname.as_ref());
    text(&mut container.workdir, s.workdir.as_ref());
    text(&mut container.user, s.user.as_ref());
    text(&mut container.stop_signal, s.stop_signal.as_ref());
    set(&mut container.stop_grace, s.stop_grace_period);
    set(&mut container.terminal.tty, s.tty);
    let privileges = &mut container.privileges;
    set(&mut privileges.read_only, s.read_only);
    // A capability that these flags name loses its earlier setting.
    for caps in [&mut privileges.cap_add, &mut privileges.cap_drop] {
        caps.retain(|cap| !s.cap_add.contains(cap) && !s.cap_drop.contains(cap));
    }
    privileges.cap_add.extend(s.cap_add.iter().cloned());
    privileges.cap_drop.extend(s.cap_drop.iter().cloned());
    s.health.apply(&mut container.health)
}

/// Sets a text field if its flag was given. An empty value restores the default.
fn text(field: &mut Option<String>, value: Option<&String>) {
    set(field, value.map(|value| (!value.is_empty()).then(|| value.clone())));
}

/// A spec has only the order of its networks, so those that it has already count with priority 0.
fn join(spec: &mut Spec, networks: &[Attachment]) -> Result<(), Invalid> {
    for Attachment { network, aliases, fixed, gw_priority: _ } in networks {
        let aliases = aliases.iter().map(|alias| alias.parse()).collect::<Result<_, _>>()?;
        spec.join(NetworkAttachment { network: network.clone(), aliases, fixed: *fixed });
    }
    let priority = |name: &str| networks.iter().find(|it| it.network == name).map_or(0, |it| it.gw_priority);
    spec.networks.sort_by_key(|it| std::cmp::Reverse(priority(&it.network)));
    Ok(())
}

fn port(p: &Port) -> Result<NamedPort, Invalid> {
    let name = p.name.parse().map_err(|wrong: Invalid| wrong.at("service-port"))?;
    Ok(NamedPort { name, port: p.port, protocol: p.protocol })
}

/// Checks everything that does not depend on the cluster, for flags and stack files alike.
pub fn checked(spec: Spec) -> Result<Spec, Invalid> {
    let spec = checked_service(spec)?;
    shoal_template::check_templates(&spec.container)?;
    Ok(spec)
}

#[cfg(test)]
mod parity;
#[cfg(test)]
mod tests;
