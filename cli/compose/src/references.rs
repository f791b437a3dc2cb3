//! Checks that everything to which a project refers is declared in it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Position, Spanned,
    diagnostic::Report,
    model::{Condition, Mode, MountSource, Object, Payload, Project, Service},
};

/// Lets the services of a circle start together, because Swarm ignores `depends_on`. A dependency with a condition stays:
/// no file for Swarm has one.
pub(crate) fn open_circles(project: &mut Project, report: &mut Report) {
    let circles = in_circles(&project.services).into_iter().map(|(name, first)| (name.to_owned(), first.to_owned()));
    let circles = BTreeMap::from_iter(circles);
    for (name, service) in &mut project.services {
        let Some(own) = circles.get(name) else { continue };
        service.value.depends_on.retain(|on, dependency| {
            let is_kept = dependency.condition != Condition::Started || circles.get(on) != Some(own);
            if !is_kept {
                let problem = format!("{name} does not wait for {on}");
                report.note(&dependency.at, problem, "this dependency is part of a cycle");
            }
            is_kept
        });
    }
}

pub(crate) fn check(project: &Project, report: &mut Report) {
    for service in project.services.values() {
        for (name, attachment) in &service.networks {
            declared(&project.networks, name, &attachment.at, "network", "networks", report);
        }
        for mount in &service.volumes {
            if let MountSource::Volume { name: Some(name), .. } = &mount.source {
                declared(&project.volumes, name, &mount.at, "volume", "volumes", report);
            }
        }
        for grant in &service.secrets {
            declared(&project.secrets, &grant.source, &grant.at, "secret", "secrets", report);
        }
        for grant in &service.configs {
            declared(&project.configs, &grant.source, &grant.at, "config", "configs", report);
        }
        dependencies(service, &project.services, report);
        mode(service, report);
    }
    for name in in_circles(&project.services).into_keys() {
        let advice = "remove one `depends_on` of the cycle";
        report.error(&project.services[name].at, format!("the service {name} depends on itself"), advice);
    }
    payloads(&project.secrets, report);
    payloads(&project.configs, report);
    external(&project.volumes, report);
}

fn declared<T>(all: &BTreeMap<String, T>, name: &str, at: &Position, kind: &str, key: &str, report: &mut Report) {
    if !all.contains_key(name) {
        let advice = format!("declare it under `{key}` at the top level");
        report.error(at, format!("the {kind} {name} is not declared"), advice);
    }
}

fn dependencies(service: &Service, all: &BTreeMap<String, Spanned<Service>>, report: &mut Report) {
    for (name, dependency) in &service.depends_on {
        let mode = all.get(name).map(|other| other.deploy.mode.value);
        if dependency.condition == Condition::Completed && matches!(mode, Some(Mode::Replicated | Mode::Global)) {
            let advice = "change its deploy.mode to replicated-job";
            report.error(&dependency.at, format!("the service {name} never completes"), advice);
        }
    }
}

/// The services that wait for themselves, directly or not, each with one service that stands for its circle. This is
/// Kosaraju's algorithm for strongly connected components. It does not recurse, because a chain may be as long as the file.
fn in_circles(all: &BTreeMap<String, Spanned<Service>>) -> BTreeMap<&str, &str> {
    let awaited = |name: &str| all.get(name).into_iter().flat_map(|s| s.depends_on.keys()).map(String::as_str);
    let mut waiting: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let (mut seen, mut finished) = (BTreeSet::new(), Vec::new());
    for start in all.keys().map(String::as_str) {
        let mut path = Vec::from_iter(seen.insert(start).then(|| (start, awaited(start))));
        while let Some((name, rest)) = path.last_mut() {
            let Some(next) = rest.next() else {
                finished.extend(path.pop().map(|(name, _)| name));
                continue;
            };
            waiting.entry(next).or_default().push(*name);
            if seen.insert(next) {
                path.push((next, awaited(next)));
            }
        }
    }
    // Follow the edges backwards, last finished service first. In this order, each walk stays inside one component.
    let mut circles = BTreeMap::new();
    while let Some(start) = finished.pop() {
        let mut todo = Vec::from_iter(seen.remove(start).then_some(start));
        while let Some(name) = todo.pop() {
            for &other in waiting.get(name).into_iter().flatten() {
                let is_new = seen.remove(other);
                if is_new || other == start {
                    circles.insert(other, start);
                }
                todo.extend(is_new.then_some(other));
            }
        }
    }
    circles
}

fn mode(service: &Service, report: &mut Report) {
    let deploy = &service.deploy;
    if let (Mode::Global | Mode::GlobalJob, Some(replicas)) = (deploy.mode.value, &deploy.replicas) {
        report.error(&replicas.at, "a global service has no number of replicas", "remove `replicas`");
    }
    let is_job = matches!(deploy.mode.value, Mode::ReplicatedJob | Mode::GlobalJob);
    for config in [&deploy.update_config, &deploy.rollback_config].into_iter().flatten().filter(|_| is_job) {
        report.error(&config.at, "jobs are not updated task by task", "remove this key, or use another mode");
    }
    if let Some(health) = &service.healthcheck
        && health.disable
        && health.test.is_some()
    {
        report.error(&health.at, "the health check is disabled, but has a test", "remove `test` or `disable`");
    }
}

fn payloads(all: &BTreeMap<String, Spanned<Payload>>, report: &mut Report) {
    for (name, payload) in all {
        let sources = [&payload.file, &payload.environment, &payload.content].into_iter().flatten().count();
        match (payload.external, sources) {
            (true, 0) | (false, 1) => {}
            (true, _) => {
                report.error(&payload.at, format!("{name} is external, but has content"), "remove one of them")
            }
            (false, _) => {
                let problem = format!("{name} has {} content", if sources == 0 { "no" } else { "more than one" });
                report.error(
                    &payload.at,
                    problem,
                    "expected `file`, `environment`, `content` (of configs) or `external`",
                );
            }
        }
    }
}

fn external(volumes: &BTreeMap<String, Spanned<crate::model::Volume>>, report: &mut Report) {
    for (name, volume) in volumes.iter().filter(|(_, volume)| volume.is_external()) {
        if volume.driver.is_some() || !volume.driver_opts.is_empty() || !volume.labels.is_empty() {
            let advice = "an external volume exists already: remove its driver, driver_opts and labels";
            report.error(&volume.at, format!("the volume {name} is external, but has settings"), advice);
        }
    }
}
