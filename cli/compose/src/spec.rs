//! Converts a service of a stack to a `ServiceSpec`, the same type that flags build.

mod container;

use shoal_common::{
    Invalid,
    policy::Allowed,
    port::{Publish, PublishMode},
    service::{
        self, Amount, EndpointMode, FixedAddresses, HOST_NETWORK, NO_NETWORK, NetworkAttachment, Placement, Resources,
        ServiceSpec, UpdateOrder, UpdatePolicy, generic::Need,
    },
    setting::{GIVES_UP, KEEP},
};
use std::str::FromStr;

use crate::{
    Billionths, Bytes, Diagnostic, Mode, Position, Service, Snapshots, Spanned, Stack, UpdateConfig,
    diagnostic::{Report, error, refusal},
};

impl Stack {
    /// Returns the spec of one service, and notes on what works differently than the file says. The caller still has to
    /// check that its settings are compatible.
    pub fn spec(
        &self,
        name: &str,
        service: &Spanned<Service>,
    ) -> Result<(ServiceSpec<String>, Vec<Diagnostic>), Diagnostic> {
        let (deploy, mut report) = (&service.deploy, Report::default());
        let mode = match deploy.mode.value {
            Mode::Global | Mode::GlobalJob => service::Mode::Global,
            Mode::Replicated | Mode::ReplicatedJob => {
                service::Mode::Replicated { replicas: deploy.replicas.as_ref().map_or(1, |replicas| replicas.value) }
            }
        };
        let is_job = matches!(deploy.mode.value, Mode::ReplicatedJob | Mode::GlobalJob);
        let mut spec = ServiceSpec {
            labels: deploy.labels.clone(),
            endpoint_mode: deploy.endpoint_mode.unwrap_or_default(),
            container: container::spec(service, &self.project, &mut report)?,
            resources: resources(service),
            placement: placement(service)?,
            publish: service.ports.iter().map(|port| publish(port)).collect(),
            generic: generic(service)?,
            allowed: Allowed {
                from: service.allow_from.iter().map(|rule| parsed(rule, &rule.at)).collect::<Result<_, _>>()?,
                to: service.allow_to.iter().map(|rule| parsed(rule, &rule.at)).collect::<Result<_, _>>()?,
            },
            routes: service.routes.iter().map(|route| parsed(route, &route.at)).collect::<Result<_, _>>()?,
            resolve_early: service.resolve_early,
            ..ServiceSpec::new(parsed(name, &service.at)?, service.image.value.clone(), mode, is_job)
        };
        for path in &service.keep {
            if !path.starts_with('/') || path.contains(',') {
                let advice = "write a path in the container without a comma, such as /var/jenkins_home";
                return Err(error(&path.at, format!("`{}` is no path to keep", path.value), advice));
            }
            KEEP.add(&mut spec.labels, path);
        }
        service.gives_up.iter().for_each(|name| GIVES_UP.add(&mut spec.labels, name));
        let Snapshots { every, keep, before, recover_after } = service.snapshots.clone();
        spec.snapshots.set(service::SnapshotPolicy { every, keep, before, recover_after });
        if let Some(schedule) = &deploy.schedule {
            let no_job = || error(&schedule.at, "only a job has a schedule", "write `mode: replicated-job`");
            spec.job.as_mut().ok_or_else(no_job)?.schedule = Some(schedule.value.clone());
        }
        if let Some(given) = &deploy.restart_policy {
            if given.delay.is_some() || given.max_attempts.is_some() || given.window.is_some() {
                spec.allow_restarts();
            }
            let restart = &mut spec.restart;
            restart.condition = given.condition.unwrap_or(restart.condition);
            restart.delay = given.delay.unwrap_or(restart.delay);
            restart.max_attempts = given.max_attempts.unwrap_or(restart.max_attempts);
            restart.window = given.window.unwrap_or(restart.window);
        }
        join(&mut spec, service, &mut report)?;
        let host_port = service.ports.iter().find(|port| port.mode == PublishMode::Host && port.published.is_some());
        let host_port = host_port.map(|port| &port.at).filter(|_| !spec.publish.is_empty());
        for (policy, config) in
            [(&mut spec.update, &deploy.update_config), (&mut spec.rollback, &deploy.rollback_config)]
        {
            if let Some(config) = config {
                *policy = rolling(config, *policy, host_port, &mut report);
            }
        }
        // Under Compose, the container itself has its address. A macvlan has no VIP anyway.
        let is_overlay = |name: &str| {
            self.project.networks.get(name).is_none_or(|it| it.driver.as_ref().is_none_or(|it| it.value != "macvlan"))
        };
        let is_fixed = spec.networks.iter().any(|it| it.fixed.is_required && is_overlay(&it.network));
        if is_fixed && deploy.endpoint_mode.is_none() && spec.has_one_task() {
            spec.endpoint_mode = EndpointMode::DnsRr;
        }
        (spec.update.doubles, spec.update.waits_for_health) = (service.up.doubles, service.up.waits_for_health);
        spec.update.stays_on_data = service.up.stays_on_data;
        Ok((spec, report.finish()))
    }
}

fn parsed<T: FromStr<Err = Invalid>>(text: &str, at: &Position) -> Result<T, Diagnostic> {
    text.parse().map_err(|invalid| refusal(at, invalid))
}

/// An empty text is no address, because it is usually a variable that is not set.
fn address<T: FromStr>(key: &str, text: Option<&Spanned<String>>) -> Result<Option<T>, Diagnostic> {
    let read = |text: &Spanned<String>| {
        text.parse().map_err(|_| {
            error(&text.at, format!("`{key}` is no address of that family"), "correct it, or remove the key")
        })
    };
    text.filter(|it| !it.is_empty()).map(read).transpose()
}

fn join(spec: &mut ServiceSpec<String>, service: &Service, report: &mut Report) -> Result<(), Diagnostic> {
    let mut attachments = Vec::from_iter(&service.networks);
    attachments.sort_by_key(|(_, attachment)| attachment.place);
    for (network, attachment) in attachments {
        // A task without a network is on the default bridge of its host.
        if network == "bridge" && service.networks.len() == 1 {
            continue;
        }
        if network == "bridge" {
            let advice = "use an overlay network";
            return Err(error(&attachment.at, format!("a service cannot use network {network} here"), advice));
        }
        let aliases = attachment.aliases.iter().map(|alias| parsed(alias, &alias.at)).collect::<Result<_, _>>()?;
        let v4 = address("ipv4_address", attachment.ipv4_address.as_ref())?;
        let v6 = address("ipv6_address", attachment.ipv6_address.as_ref())?;
        let mac = attachment.mac_address.as_ref().or(service.mac_address.as_ref().filter(|_| spec.networks.is_empty()));
        let mac = mac.filter(|it| !it.is_empty()).map(|text| parsed(text, &text.at)).transpose()?;
        let fixed = FixedAddresses::new(v4, v6, mac);
        spec.join(NetworkAttachment { network: network.clone(), aliases, fixed });
    }
    if let Some(port) = service.ports.first().filter(|_| service.networks.contains_key(HOST_NETWORK)) {
        report.note(&port.at, "`ports` has no effect", "the program listens on the ports of its host itself");
        spec.publish.clear();
    }
    if let Some(port) = service.ports.first().filter(|_| service.networks.contains_key(NO_NETWORK)) {
        report.note(&port.at, "`ports` has no effect", "the service has no network");
        spec.publish.clear();
    }
    Ok(())
}

/// Builds the policy of an update or a rollback. A `host_port` forces `stop-first`, because the old task must free the port
/// before the new one can start. Docker would wait forever.
fn rolling(
    config: &UpdateConfig,
    usual: UpdatePolicy,
    host_port: Option<&Position>,
    report: &mut Report,
) -> UpdatePolicy {
    if let Some(port) = host_port.filter(|_| config.order == UpdateOrder::StartFirst) {
        let why = "this port of the host is free only when the old task has ended, so updates stop it first";
        report.note(port, why, "write `order: stop-first`");
    }
    UpdatePolicy {
        parallelism: config.parallelism.unwrap_or(usual.parallelism),
        delay: config.delay.unwrap_or(usual.delay),
        order: if host_port.is_some() { UpdateOrder::StopFirst } else { config.order },
        monitor: config.monitor.unwrap_or(usual.monitor),
        timeout: config.timeout.unwrap_or(usual.timeout),
        failure_action: config.failure_action,
        max_failure_ratio: config.max_failure_ratio,
        ..usual
    }
}

fn placement(service: &Service) -> Result<Placement, Diagnostic> {
    let given = &service.deploy.placement;
    let spread = |key: &Spanned<String>| parsed(&format!("spread={}", key.value), &key.at);
    Ok(Placement {
        constraints: given.constraints.iter().map(|text| parsed(text, &text.at)).collect::<Result<_, _>>()?,
        max_replicas_per_node: given.max_replicas_per_node.unwrap_or_default(),
        preferences: given.preferences.iter().map(|preference| spread(&preference.spread)).collect::<Result<_, _>>()?,
        rebalances: given.rebalances,
        platforms: Vec::new(),
        replace_after: service.deploy.replace_after,
    })
}

fn publish(port: &crate::Port) -> Publish {
    let crate::Port { target, published, protocol, mode, .. } = *port;
    Publish { published, target, protocol, mode, host_ip: port.host_ip.as_ref().map(|ip| ip.value) }
}

fn generic(service: &Service) -> Result<Need, Diagnostic> {
    let mut all = Need::default();
    for wanted in &service.deploy.resources.reservations.generic_resources {
        let one = &wanted.discrete_resource_spec;
        all.0.extend(parsed::<Need>(&format!("{}={}", one.kind.value, one.value), &wanted.at)?.0);
    }
    Ok(all)
}

fn resources(service: &Service) -> Resources {
    let (limits, reservations) = (&service.deploy.resources.limits, &service.deploy.resources.reservations);
    let amount = |cpus: &Option<Spanned<Billionths>>, memory: &Option<Spanned<Bytes>>| Amount {
        nano_cpus: cpus.as_ref().map_or(0, |cpus| cpus.value.0),
        memory_bytes: memory.as_ref().map_or(0, |memory| memory.value.0),
    };
    Resources {
        limits: amount(&limits.cpus, &limits.memory),
        reservations: amount(&reservations.cpus, &reservations.memory),
        pids_limit: limits.pids.as_ref().map_or(0, |pids| pids.value.0),
    }
}
