//! Reads Docker's spec of a service into Shoal's.
//!
//! Each part begins as a copy of the present one, and gets all fields that Docker has. So an update keeps what Docker cannot
//! express: sidecars, a schedule, devices, and fields that Shoal gets later. The managers check the result.

use shoal_common::{
    Invalid, Reference,
    port::{NamedPort, Publish},
    service::{
        Amount, Constraint, ConstraintKey, HOST_NETWORK, Job, Mode, NO_NETWORK, NetworkAttachment, Placement,
        Resources, RestartCondition, RestartPolicy, ServiceSpec, UpdatePolicy, generic::Need,
    },
};
use shoal_json::Object;
use std::time::Duration;

use super::{
    container,
    number::{duration, unsigned},
};
use crate::{Labels, id, swarm::spelling};

/// Its networks are names or ids.
pub(super) type Spec = ServiceSpec<String>;

/// The image as the stack file names it. Only `docker stack deploy` and `shoal stack deploy` set this label.
pub(super) const STACK_IMAGE_LABEL: &str = shoal_common::label::STACK_IMAGE;

/// Reads `sent` on top of `present`, which has the defaults for a new service. `minor` is the client's minor API version.
pub(super) fn spec(sent: &Object, present: &Spec, minor: u16) -> Result<Spec, Invalid> {
    let (task, endpoint) = (&sent.object("TaskTemplate")?, &sent.object("EndpointSpec")?);
    task.one_of("Runtime", &["container"])?;
    let name = sent.text_or("Name", present.name.as_str())?.parse()?;
    let mut labels: Labels = sent.get_unrecorded("Labels")?;
    labels.remove(spelling::LABEL);
    let (mode, job) = mode(&sent.object("Mode")?, present)?;
    let defaults = Spec::new(name, String::new(), mode, job.is_some());
    let mut container = container::spec(task, &present.container, minor)?;
    container.image = image(container.image, &present.container.image, &labels);
    let publish;
    (publish, container.ports) = ports(endpoint, present)?;
    let is_same_image = container.image == present.container.image;
    let mut spec = Spec {
        name: defaults.name,
        labels,
        mode,
        endpoint_mode: endpoint.parsed("Mode")?.unwrap_or_default(),
        networks: Vec::new(),
        container,
        resources: resources(&task.object("Resources")?)?,
        generic: generic(&task.object("Resources")?.object("Reservations")?)?,
        restart: restart(&task.object("RestartPolicy")?, defaults.restart)?,
        placement: placement(&task.object("Placement")?, &present.placement, is_same_image)?,
        update: policy(&sent.object("UpdateConfig")?, present.update)?,
        rollback: policy(&sent.object("RollbackConfig")?, present.rollback)?,
        publish,
        forced: task.get("ForceUpdate")?,
        job,
        ..present.clone()
    };
    spec.leave(HOST_NETWORK);
    spec.leave(NO_NETWORK);
    networks(task, sent, present)?.into_iter().for_each(|attachment| spec.join(attachment));
    Ok(spec)
}

fn mode(sent: &Object, present: &Spec) -> Result<(Mode, Option<Job>), Invalid> {
    let mut given = Vec::new();
    for kind in ["Replicated", "Global", "ReplicatedJob", "GlobalJob"] {
        given.extend(Some((kind, sent.object(kind)?)).filter(|(_, settings)| settings.exists()));
    }
    let job = present.job.clone().unwrap_or_default();
    Ok(match &given[..] {
        [] => (Mode::Replicated { replicas: 1 }, None),
        [("Global", _)] => (Mode::Global, None),
        [("GlobalJob", _)] => (Mode::Global, Some(job)),
        [("ReplicatedJob", settings)] => {
            let at_once = settings.optional("MaxConcurrent")?.unwrap_or(1);
            let replicas = settings.optional("TotalCompletions")?.unwrap_or(at_once);
            let max_concurrent = if at_once == replicas && at_once != job.max_concurrent { 0 } else { at_once };
            (Mode::Replicated { replicas }, Some(Job { max_concurrent, ..job }))
        }
        [(_, settings)] => (Mode::Replicated { replicas: settings.optional("Replicas")?.unwrap_or(1) }, None),
        [_, (second, _), ..] => return Err(sent.invalid(second, "only one mode")),
    })
}

/// Keeps the known spelling of an image. Docker's clients turn `nginx` into `nginx:latest`, which would replace all tasks.
fn image(sent: String, present: &str, labels: &Labels) -> String {
    let parts = |image: &str| {
        let (name, digest) = image.split_at(image.find('@').unwrap_or(image.len()));
        Some((name.parse::<Reference>().ok()?.canonical(), digest.to_owned()))
    };
    let Some(meant) = parts(&sent) else { return sent };
    let in_file = labels.get(STACK_IMAGE_LABEL).map(|name| format!("{name}{}", meant.1));
    let mut known = [present.to_owned()].into_iter().chain(in_file);
    known.find(|known| parts(known).as_ref() == Some(&meant)).unwrap_or(sent)
}

/// Before API version 1.44, a client may also put the networks beside the task template.
fn networks(task: &Object, service: &Object, present: &Spec) -> Result<Vec<NetworkAttachment<String>>, Invalid> {
    let attachment = |sent: &Object| {
        let (network, aliases) = (id::own(&sent.get_unrecorded::<String>("Target")?), sent.parsed_list("Aliases")?);
        if network == HOST_NETWORK && !aliases.is_empty() {
            return Err(sent.invalid("Aliases", "no aliases on the host's network"));
        }
        // Docker has no fixed addresses for services, so its clients can only keep them.
        let fixed = present.networks.iter().find(|it| it.network == network).map(|it| it.fixed).unwrap_or_default();
        Ok(NetworkAttachment { network, aliases, fixed })
    };
    let (own, beside) = (task.each("Networks", attachment)?, service.each("Networks", attachment)?);
    let mut all = if own.is_empty() { beside } else { own };
    // A task without a network is on the default bridge of its host.
    if matches!(&all[..], [only] if only.network == "bridge" && only.aliases.is_empty()) {
        all.clear();
    }
    Ok(all)
}

/// Returns the published ports and the named ports.
fn ports(endpoint: &Object, present: &Spec) -> Result<(Vec<Publish>, Vec<NamedPort>), Invalid> {
    let (mut before, mut names) = (present.publish.clone(), Vec::new());
    let publish = endpoint.each("Ports", |sent| {
        let (published, target) = (sent.optional("PublishedPort")?.filter(|port| *port > 0), sent.get("TargetPort")?);
        let protocol = sent.parsed("Protocol")?.unwrap_or_default();
        names.extend(sent.parsed("Name")?.map(|name| NamedPort { name, port: target, protocol }));
        // Docker has no host address here. Each present port is matched once: two may differ only in that address.
        let is_same = |it: &Publish| it.published == published && it.protocol == protocol;
        let same = before.iter().position(|it| is_same(it) && it.target == target);
        let same = same.or_else(|| before.iter().position(|it| is_same(it) && published.is_some()));
        let host_ip = same.and_then(|n| before.remove(n).host_ip);
        Ok(Publish { published, target, protocol, mode: sent.parsed("PublishMode")?.unwrap_or_default(), host_ip })
    })?;
    // Docker's clients see only the first name of each published port. Keep the names that they cannot see.
    let known = &present.container.ports;
    let shown_name = |port: &Publish| known.iter().find(|it| (it.port, it.protocol) == (port.target, port.protocol));
    let was_shown = |name: &NamedPort| present.publish.iter().any(|port| shown_name(port) == Some(name));
    let mut all: Vec<_> = known.iter().filter(|name| names.contains(name) || !was_shown(name)).cloned().collect();
    for name in names {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    Ok((publish, all))
}

fn resources(sent: &Object) -> Result<Resources, Invalid> {
    let amount = |sent: &Object| {
        let (nano_cpus, memory_bytes) = (unsigned(sent, "NanoCPUs")?, unsigned(sent, "MemoryBytes")?);
        Ok::<_, Invalid>(Amount { nano_cpus: nano_cpus.unwrap_or(0), memory_bytes: memory_bytes.unwrap_or(0) })
    };
    // In these two fields, 0 is a real setting and does not mean "unset".
    for key in ["SwapBytes", "MemorySwappiness"] {
        if let Some(value) = sent.optional::<i64>(key)? {
            let reason = "Shoal does not support this field: limit swap with 'shoal service update --memory-swap'";
            return Err(Invalid::because(sent.path_of(key), value, reason));
        }
    }
    let limits = sent.object("Limits")?;
    Ok(Resources {
        limits: amount(&limits)?,
        reservations: amount(&sent.object("Reservations")?)?,
        pids_limit: limits.get::<i64>("Pids")?.try_into().unwrap_or(Resources::PIDS_UNLIMITED),
    })
}

fn generic(reservations: &Object) -> Result<Need, Invalid> {
    let needs = reservations.each("GenericResources", |sent| {
        let counted = sent.object("DiscreteResourceSpec")?;
        if !counted.exists() {
            return Err(sent.invalid("NamedResourceSpec", "a DiscreteResourceSpec: the scheduler picks the resources"));
        }
        let (kind, count): (String, u32) = (counted.get("Kind")?, counted.get("Value")?);
        sent.parse_as::<Need>("DiscreteResourceSpec", &format!("{kind}={count}"))
    })?;
    Ok(Need(needs.into_iter().flat_map(|need| need.0).collect()))
}

fn restart(sent: &Object, default: RestartPolicy) -> Result<RestartPolicy, Invalid> {
    let limits = RestartPolicy {
        delay: duration(sent, "Delay")?.unwrap_or(default.delay),
        max_attempts: sent.get("MaxAttempts")?,
        window: duration(sent, "Window")?.unwrap_or(default.window),
        ..default
    };
    // Docker's clients send "any" and the usual delay when their user has not chosen, even for a job.
    let condition = match sent.parsed("Condition")?.filter(|it| *it != RestartCondition::Any) {
        Some(chosen) => chosen,
        None if default.condition == RestartCondition::None && limits != default => RestartCondition::OnFailure,
        None => default.condition,
    };
    Ok(RestartPolicy { condition, ..limits })
}

fn placement(sent: &Object, present: &Placement, is_same_image: bool) -> Result<Placement, Invalid> {
    let preference = |sent: &Object| {
        let key: String = sent.object("Spread")?.get("SpreadDescriptor")?;
        sent.parse_as("Spread", &format!("spread={key}"))
    };
    // Docker's clients leave out the architecture of 32-bit ARM.
    let platform =
        |sent: &Object| Ok(format!("{}/{}", sent.text_or("OS", "linux")?, sent.text_or("Architecture", "arm")?));
    let platforms = sent.each("Platforms", platform)?.into_iter().map(|text| sent.parse_as("Platforms", &text));
    let mut constraints: Vec<Constraint> = sent.parsed_list("Constraints")?;
    for constraint in constraints.iter_mut().filter(|it| it.key == ConstraintKey::NodeId) {
        constraint.value = id::own(&constraint.value);
    }
    Ok(Placement {
        constraints,
        max_replicas_per_node: sent.get("MaxReplicas")?,
        preferences: sent.each("Preferences", preference)?,
        // The platforms belong to the image, and the managers keep them while it stays the same.
        platforms: if is_same_image { present.platforms.clone() } else { platforms.collect::<Result<_, _>>()? },
        ..*present
    })
}

fn policy(sent: &Object, present: UpdatePolicy) -> Result<UpdatePolicy, Invalid> {
    let default = UpdatePolicy::default();
    // For Docker, 0 means the default, and its clients leave it out. So they cannot repeat a monitor time of 0.
    let unless_sent = if present.monitor.is_zero() { Duration::ZERO } else { default.monitor };
    Ok(UpdatePolicy {
        parallelism: if sent.exists() { sent.get("Parallelism")? } else { default.parallelism },
        delay: duration(sent, "Delay")?.unwrap_or(default.delay),
        order: sent.parsed("Order")?.unwrap_or_default(),
        monitor: duration(sent, "Monitor")?.filter(|time| !time.is_zero()).unwrap_or(unless_sent),
        failure_action: sent.parsed("FailureAction")?.unwrap_or_default(),
        max_failure_ratio: sent.parse_as("MaxFailureRatio", &sent.get::<f64>("MaxFailureRatio")?.to_string())?,
        ..present
    })
}
