//! From Docker's spec of a service to Shoal's.
//!
//! Each message begins as a copy of the present one, and gets all fields that Docker has. So what Docker cannot express
//! stays: sidecars, a schedule, devices, and fields that Shoal gets later.

use shoal_common::{
    Invalid, Reference,
    service::{HOST_NETWORK, RestartPolicy, ServiceSpec},
};
use shoal_proto::pb::{self, service_spec::Mode};

use super::{STACK_IMAGE_LABEL, container};
use crate::{
    Labels, id,
    swarm::{sent::Sent, spelling},
};

/// The spec as managers would store it. `present` is empty but for its name if the service is new.
pub(super) fn spec(sent: Sent, present: &pb::ServiceSpec, minor: u16) -> Result<pb::ServiceSpec, Invalid> {
    let (task, endpoint) = (sent.at("TaskTemplate")?, sent.at("EndpointSpec")?);
    task.word("Runtime", &["container"])?;
    let mut labels: Labels = sent.consume("Labels")?;
    labels.remove(spelling::LABEL);
    let (mode, job) = mode(sent.at("Mode")?, present)?;
    let before = present.container.clone().unwrap_or_default();
    let mut container = container::spec(task, &before, minor)?;
    container.image = image(container.image, &before.image, &labels);
    let (publish, names) = ports(endpoint, present)?;
    container.ports = names;
    let placement = placement(task.at("Placement")?, present, container.image == before.image)?;
    let spec = pb::ServiceSpec {
        name: sent.text_or("Name", &present.name)?,
        labels,
        mode: Some(mode),
        endpoint_mode: endpoint.word("Mode", &["vip", "dnsrr"])?,
        networks: networks(task, sent)?,
        container: Some(container),
        resources: Some(resources(task.at("Resources")?)?),
        generic: generic(task.at("Resources")?.at("Reservations")?)?,
        restart: Some(restart(task.at("RestartPolicy")?, job.is_some())?),
        placement: Some(placement),
        update: Some(policy(sent.at("UpdateConfig")?, present.update.as_ref())?),
        rollback: Some(policy(sent.at("RollbackConfig")?, present.rollback.as_ref())?),
        publish,
        forced: task.get("ForceUpdate")?,
        job,
        ..present.clone()
    };
    Ok(ServiceSpec::<String>::try_from(spec)?.into())
}

fn mode(sent: Sent, present: &pb::ServiceSpec) -> Result<(Mode, Option<pb::Job>), Invalid> {
    let kinds = ["Replicated", "Global", "ReplicatedJob", "GlobalJob"];
    let mut given = Vec::new();
    for kind in kinds {
        given.extend(Some((kind, sent.at(kind)?)).filter(|(_, settings)| settings.is_there()));
    }
    let job = present.job.clone().unwrap_or_default();
    Ok(match given[..] {
        [] => (Mode::Replicas(1), None),
        [("Global", _)] => (Mode::Global(true), None),
        [("GlobalJob", _)] => (Mode::Global(true), Some(job)),
        [("ReplicatedJob", settings)] => {
            let at_once = settings.given("MaxConcurrent")?.unwrap_or(1);
            let total = settings.given("TotalCompletions")?.unwrap_or(at_once);
            let max_concurrent = if at_once == total && at_once != job.max_concurrent { 0 } else { at_once };
            (Mode::Replicas(total), Some(pb::Job { max_concurrent, ..job }))
        }
        [(_, settings)] => (Mode::Replicas(settings.given("Replicas")?.unwrap_or(1)), None),
        [_, (second, _), ..] => return Err(sent.refuse(second, "one mode only")),
    })
}

/// Docker's clients turn `nginx` into `nginx:latest`. A new spelling would replace all tasks.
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

/// Before version 1.44, the networks may also be beside the template.
fn networks(task: Sent, service: Sent) -> Result<Vec<pb::NetworkAttachment>, Invalid> {
    let attachment = |sent: Sent| {
        let (network, aliases) = (id::own(&sent.consume::<String>("Target")?), sent.get::<Vec<String>>("Aliases")?);
        if network == HOST_NETWORK && !aliases.is_empty() {
            return Err(sent.refuse("Aliases", "none on the network of the host"));
        }
        Ok(pb::NetworkAttachment { network, aliases: aliases.iter().map(|alias| alias.to_lowercase()).collect() })
    };
    let (own, beside) = (task.each("Networks", attachment)?, service.each("Networks", attachment)?);
    let mut all = if own.is_empty() { beside } else { own };
    // A task without a network is on the default bridge of its host.
    if matches!(&all[..], [only] if only.network == "bridge" && only.aliases.is_empty()) {
        all.clear();
    }
    Ok(all)
}

/// The published ports, and the named ones.
fn ports(endpoint: Sent, present: &pb::ServiceSpec) -> Result<(Vec<pb::Publish>, Vec<pb::NamedPort>), Invalid> {
    let (mut before, mut names) = (present.publish.clone(), Vec::new());
    let publish = endpoint.each("Ports", |sent| {
        let (published, target) = (sent.get("PublishedPort")?, sent.get("TargetPort")?);
        let protocol = sent.text_or("Protocol", "tcp")?.to_lowercase();
        names.extend(sent.text("Name")?.map(|name| pb::NamedPort { name, port: target, protocol: protocol.clone() }));
        // Each is used once: two ports may differ in nothing but their addresses.
        let is_same = |it: &pb::Publish| it.published == published && it.protocol == protocol;
        let same = before.iter().position(|it| is_same(it) && it.target == target);
        let same = same.or_else(|| before.iter().position(|it| is_same(it) && published != 0));
        let same = same.map(|n| before.remove(n)).unwrap_or_default();
        Ok(pb::Publish { published, target, protocol, mode: sent.get("PublishMode")?, ..same })
    })?;
    // Docker's clients see one name of each published port.
    let was_shown = |name| present.publish.iter().any(|port| name_of(present, port).is_some_and(|it| it == name));
    let known = present.container.iter().flat_map(|container| &container.ports);
    let mut all: Vec<_> = known.filter(|name| names.contains(name) || !was_shown(*name)).cloned().collect();
    for name in names {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    Ok((publish, all))
}

pub(super) fn name_of<'a>(spec: &'a pb::ServiceSpec, port: &pb::Publish) -> Option<&'a pb::NamedPort> {
    spec.container.as_ref()?.ports.iter().find(|name| name.port == port.target && name.protocol == port.protocol)
}

fn resources(sent: Sent) -> Result<pb::Resources, Invalid> {
    let amount = |sent: Sent| {
        let (nano_cpus, memory_bytes) = (sent.number("NanoCPUs")?, sent.number("MemoryBytes")?);
        Ok::<_, Invalid>(pb::Amount { nano_cpus: nano_cpus.unwrap_or(0), memory_bytes: memory_bytes.unwrap_or(0) })
    };
    // 0 is a setting here.
    for key in ["SwapBytes", "MemorySwappiness"] {
        if sent.given::<i64>(key)?.is_some() {
            return Err(sent.refuse(key, "nothing: 'shoal service update --memory-swap' limits swap"));
        }
    }
    let limits = sent.at("Limits")?;
    Ok(pb::Resources {
        limits: Some(amount(limits)?),
        reservations: Some(amount(sent.at("Reservations")?)?),
        pids_limit: u64::try_from(limits.get::<i64>("Pids")?).unwrap_or(u64::MAX),
    })
}

fn generic(reservations: Sent) -> Result<String, Invalid> {
    let wanted = reservations.each("GenericResources", |sent| {
        let counted = sent.at("DiscreteResourceSpec")?;
        if !counted.is_there() {
            return Err(sent.refuse("NamedResourceSpec", "a DiscreteResourceSpec: the scheduler chooses the things"));
        }
        Ok(format!("{}={}", counted.get::<String>("Kind")?, counted.get::<u32>("Value")?))
    })?;
    Ok(wanted.join(","))
}

fn restart(sent: Sent, is_job: bool) -> Result<pb::RestartPolicy, Invalid> {
    let usual = pb::RestartPolicy::from(RestartPolicy::default());
    let condition = sent.text_or("Condition", &usual.condition)?;
    Ok(pb::RestartPolicy {
        // As in Docker, a job never starts a complete task again.
        condition: if is_job && condition == "any" { "on-failure".to_owned() } else { condition },
        delay_ms: sent.millis("Delay")?.unwrap_or(usual.delay_ms),
        max_attempts: sent.get("MaxAttempts")?,
        window_ms: sent.millis("Window")?.unwrap_or(usual.window_ms),
    })
}

fn placement(sent: Sent, present: &pb::ServiceSpec, is_same_image: bool) -> Result<pb::Placement, Invalid> {
    let present = present.placement.clone().unwrap_or_default();
    let spread = |sent: Sent| Ok(format!("spread={}", sent.at("Spread")?.get::<String>("SpreadDescriptor")?));
    // Docker's clients leave out the architecture of 32-bit ARM.
    let platform =
        |sent: Sent| Ok(format!("{}/{}", sent.text_or("OS", "linux")?, sent.text_or("Architecture", "arm")?));
    let platforms = sent.each("Platforms", platform)?;
    let constraints: Vec<String> = sent.get("Constraints")?;
    Ok(pb::Placement {
        constraints: constraints.iter().map(|constraint| with_node_id(constraint, id::own)).collect(),
        max_replicas_per_node: sent.get("MaxReplicas")?,
        preferences: sent.each("Preferences", spread)?,
        // The managers keep those of an image.
        platforms: if is_same_image { present.platforms.clone() } else { platforms },
        ..present
    })
}

/// Converts the id in `node.id==ID` or `node.id!=ID`.
pub(super) fn with_node_id(constraint: &str, convert: fn(&str) -> String) -> String {
    match constraint.rsplit_once('=') {
        Some((test, id)) if test.trim_end_matches(['=', '!']).trim() == "node.id" => {
            format!("{test}={}", convert(id.trim()))
        }
        Some(_) | None => constraint.to_owned(),
    }
}

fn policy(sent: Sent, present: Option<&pb::UpdatePolicy>) -> Result<pb::UpdatePolicy, Invalid> {
    let present = present.cloned().unwrap_or_default();
    Ok(pb::UpdatePolicy {
        parallelism: if sent.is_there() { sent.get("Parallelism")? } else { 1 },
        delay_ms: sent.millis("Delay")?.unwrap_or(0),
        order: sent.get("Order")?,
        // For Docker, 0 is the usual time, and its clients leave it out.
        monitor_ms: sent.millis("Monitor")?.filter(|ms| *ms > 0).or(present.monitor_ms.filter(|ms| *ms == 0)),
        failure_action: sent.get("FailureAction")?,
        max_failure_ratio: sent.get::<f64>("MaxFailureRatio")?.to_string(),
        ..present
    })
}
