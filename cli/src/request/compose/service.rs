//! Services of stacks.

use shoal_common::{
    port::PublishMode,
    service::{RestartCondition, RestartPolicy, UpdateOrder, UpdatePolicy},
};
use shoal_compose::{Diagnostic, Mode, Port, Project, Service, Severity, Spanned, UpdateConfig};
use shoal_proto::pb::{self, service_spec};

use super::{container, refused, texts};
use crate::request::{field::millis, service::check};

pub(super) fn spec(
    name: &str,
    service: &Spanned<Service>,
    project: &Project,
    notes: &mut Vec<Diagnostic>,
) -> Result<pb::ServiceSpec, Diagnostic> {
    let deploy = &service.deploy;
    let is_job = matches!(deploy.mode.value, Mode::ReplicatedJob | Mode::GlobalJob);
    let default = match is_job {
        true => RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() },
        false => RestartPolicy::default(),
    };
    let schedule = deploy.schedule.as_ref().map(|schedule| &schedule.value);
    if let (false, Some(given)) = (is_job, &deploy.schedule) {
        return Err(refused(&given.at, "only a job has a schedule", "write `mode: replicated-job`"));
    }
    let restart = match &deploy.restart_policy {
        None => default,
        Some(given) => RestartPolicy {
            condition: given.condition.unwrap_or(default.condition),
            delay: given.delay.unwrap_or(default.delay),
            max_attempts: given.max_attempts.unwrap_or(default.max_attempts),
            window: given.window.unwrap_or(default.window),
        },
    };
    let spec = pb::ServiceSpec {
        name: name.to_owned(),
        labels: deploy.labels.clone(),
        mode: Some(mode(service)?),
        endpoint_mode: deploy.endpoint_mode.to_string(),
        networks: networks(service)?,
        container: Some(container::spec(service, project, notes)?),
        resources: Some(resources(service)),
        restart: Some(restart.into()),
        placement: Some(pb::Placement {
            constraints: texts(&deploy.placement.constraints),
            max_replicas_per_node: deploy.placement.max_replicas_per_node.unwrap_or_default(),
            preferences: deploy.placement.preferences.iter().map(|p| format!("spread={}", p.spread.value)).collect(),
            rebalances: deploy.placement.rebalances,
            platforms: Vec::new(),
        }),
        update: Some(policy(deploy.update_config.as_ref(), service, notes)),
        rollback: deploy.rollback_config.as_ref().map(|config| policy(Some(config), service, notes)),
        job: is_job.then(|| pb::Job { max_concurrent: 0, schedule: schedule.cloned().unwrap_or_default() }),
        generic: generic(service),
        publish: service.ports.iter().map(publish).collect(),
        ..Default::default()
    };
    check(&spec).map_err(|why| refused(&service.at, why.message, "change this service"))?;
    Ok(spec)
}

/// A task that publishes a port of its host has to end before its successor can start. Docker would wait for ever.
fn policy(
    config: Option<&Spanned<UpdateConfig>>,
    service: &Spanned<Service>,
    notes: &mut Vec<Diagnostic>,
) -> pb::UpdatePolicy {
    let default: pb::UpdatePolicy = UpdatePolicy::default().into();
    let Some(config) = config else { return default };
    let host_port = service.ports.iter().find(|port| port.mode == PublishMode::Host && port.published.is_some());
    let starts_first = config.order == UpdateOrder::StartFirst;
    if let Some(port) = host_port.filter(|_| starts_first) {
        let why = "this port of the host is free only when the old task has ended, so updates stop it first";
        notes.push(Diagnostic { severity: Severity::Note, ..refused(&port.at, why, "write `order: stop-first`") });
    }
    pb::UpdatePolicy {
        parallelism: config.parallelism.unwrap_or(default.parallelism),
        delay_ms: config.delay.map_or(default.delay_ms, millis),
        order: if starts_first && host_port.is_none() { "start-first" } else { "stop-first" }.to_owned(),
        monitor_ms: config.monitor.map(millis).or(default.monitor_ms),
        failure_action: config.failure_action.to_string(),
        max_failure_ratio: config.max_failure_ratio.to_string(),
        ..default
    }
}

/// A job without `replicas` has one task.
fn mode(service: &Spanned<Service>) -> Result<service_spec::Mode, Diagnostic> {
    let deploy = &service.deploy;
    match (deploy.mode.value, &deploy.replicas) {
        (Mode::Replicated | Mode::ReplicatedJob, replicas) => {
            Ok(service_spec::Mode::Replicas(replicas.as_ref().map_or(1, |replicas| replicas.value)))
        }
        (Mode::Global | Mode::GlobalJob, None) => Ok(service_spec::Mode::Global(true)),
        (Mode::Global | Mode::GlobalJob, Some(replicas)) => {
            Err(refused(&replicas.at, "a global service has one task on every host", "leave out `replicas`, or `mode`"))
        }
    }
}

fn networks(service: &Spanned<Service>) -> Result<Vec<pb::NetworkAttachment>, Diagnostic> {
    let attached = service.networks.iter().map(|(network, attachment)| {
        if let Some(address) = attachment.ipv4_address.as_ref().or(attachment.ipv6_address.as_ref()) {
            let advice = "remove it, and use the service's name: its virtual IP stays the same";
            return Err(refused(&address.at, "a service has no fixed address", advice));
        }
        if matches!(network.as_str(), "host" | "none" | "bridge") {
            let advice = "use an overlay network, and publish ports with `mode: host`";
            return Err(refused(&attachment.at, format!("a service cannot use network {network}"), advice));
        }
        // DNS ignores case.
        let aliases = attachment.aliases.iter().map(|alias| alias.to_ascii_lowercase()).collect();
        Ok(pb::NetworkAttachment { network: network.clone(), aliases })
    });
    attached.collect()
}

fn publish(port: &Spanned<Port>) -> pb::Publish {
    pb::Publish {
        host_ip: port.host_ip.as_ref().map(|ip| ip.value.to_string()).unwrap_or_default(),
        relay_port: 0,
        published: port.published.unwrap_or_default().into(),
        target: port.target.into(),
        protocol: port.protocol.to_string(),
        mode: match port.mode {
            PublishMode::Ingress => String::new(),
            PublishMode::Host => port.mode.to_string(),
        },
    }
}

fn generic(service: &Service) -> String {
    let wanted = service.deploy.resources.reservations.generic_resources.iter();
    let wanted = wanted.map(|one| &one.discrete_resource_spec);
    wanted.map(|one| format!("{}={}", one.kind.value, one.value)).collect::<Vec<_>>().join(",")
}

fn resources(service: &Spanned<Service>) -> pb::Resources {
    let (limits, reservations) = (&service.deploy.resources.limits, &service.deploy.resources.reservations);
    let amount = |cpus: &Option<Spanned<shoal_compose::Billionths>>, memory: &Option<Spanned<shoal_compose::Bytes>>| {
        Some(pb::Amount {
            nano_cpus: cpus.as_ref().map_or(0, |cpus| cpus.value.0),
            memory_bytes: memory.as_ref().map_or(0, |memory| memory.value.0),
        })
    };
    pb::Resources {
        limits: amount(&limits.cpus, &limits.memory),
        reservations: amount(&reservations.cpus, &reservations.memory),
        pids_limit: limits.pids.as_ref().map_or(0, |pids| {
            u64::try_from(pids.value)
                .ok()
                .filter(|n| *n > 0)
                .unwrap_or(shoal_common::service::Resources::PIDS_UNLIMITED)
        }),
    }
}
