//! Services.

use serde::Serialize;
use serde_json::{Map, Value, json};
use shoal_common::{
    Platform,
    port::PublishMode,
    service::{UpdatePolicy, UpdateState},
};
use shoal_proto::pb::{self, service_spec::Mode};
use std::time::Duration;

use super::{container::healthcheck, mount, nanos, some_id, time, tuning};

/// A row of `service ls`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    /// replicated, global, replicated-job or global-job.
    pub(crate) mode: String,
    /// Running and wanted tasks: `3/3`. Of a job: `2/2 (3/5 completed)`.
    pub(crate) replicas: String,
    pub(crate) image: String,
    /// What all tasks run, wherever the tag leads by now.
    digest: String,
    /// The ports that every host publishes: `*:8080->80/tcp`.
    pub(crate) ports: String,
}

pub(crate) fn row(s: &pb::Service) -> Row {
    let spec = s.spec.clone().unwrap_or_default();
    let ingress = s.ports.iter().filter(|p| p.mode == PublishMode::Ingress.to_string());
    let ports: Vec<String> =
        ingress.map(|p| super::published(&p.host_ip, p.published, p.target, &p.protocol)).collect();
    let image = spec.container.unwrap_or_default().image;
    Row {
        id: some_id("svc", s.id),
        name: spec.name,
        mode: match (&spec.mode, &spec.job) {
            (Some(Mode::Global(_)), None) => "global",
            (Some(Mode::Global(_)), Some(_)) => "global-job",
            (Some(Mode::Replicas(_)) | None, None) => "replicated",
            (Some(Mode::Replicas(_)) | None, Some(_)) => "replicated-job",
        }
        .to_owned(),
        replicas: match &spec.job {
            None => format!("{}/{}", s.running, s.wanted),
            Some(job) => {
                let at_once = if job.max_concurrent == 0 { s.wanted } else { job.max_concurrent.min(s.wanted) };
                format!("{}/{at_once} ({}/{} completed)", s.running, s.completed, s.wanted)
            }
        },
        image: super::image(&image),
        digest: image.split_once('@').map(|(_, digest)| digest.to_owned()).unwrap_or_default(),
        ports: ports.join(", "),
    }
}

pub(crate) fn inspected(s: &pb::Service) -> Value {
    let spec = s.spec.clone().unwrap_or_default();
    let schedule = spec.job.as_ref().map(|job| job.schedule.clone()).unwrap_or_default();
    let endpoint = json!({ "Mode": spec.endpoint_mode, "Ports": ports(&spec.publish) });
    let mode = match (&spec.mode, &spec.job) {
        (Some(Mode::Global(_)), None) => json!({ "Global": {} }),
        (Some(Mode::Global(_)), Some(_)) => json!({ "GlobalJob": {} }),
        (Some(Mode::Replicas(n)), None) => json!({ "Replicated": { "Replicas": n } }),
        (Some(Mode::Replicas(n)), Some(job)) => {
            json!({ "ReplicatedJob": { "MaxConcurrent": job.max_concurrent, "TotalCompletions": n } })
        }
        (None, _) => json!({ "Replicated": {} }),
    };
    let vips = s.vips.iter().map(
        |v| json!({ "NetworkID": some_id("net", v.network), "Network": v.network_name, "Addr": v.v4, "IPv6": v.v6 }),
    );
    let mut out = json!({
        "ID": some_id("svc", s.id),
        "Version": { "Index": s.version },
        "CreatedAt": time(s.created_ms),
        "UpdatedAt": time(s.updated_ms),
        "Spec": {
            "Name": spec.name,
            "Labels": spec.labels,
            "TaskTemplate": {
                "ContainerSpec": container(&spec.container.unwrap_or_default()),
                "Resources": resources(&spec.resources.unwrap_or_default()),
                "RestartPolicy": restart(&spec.restart.unwrap_or_default()),
                "Placement": placement(&spec.placement.unwrap_or_default()),
                "Networks": spec.networks.iter()
                    .map(|n| json!({ "Target": n.network, "Aliases": n.aliases })).collect::<Vec<_>>(),
            },
            "Mode": mode,
            "UpdateConfig": policy(spec.update),
            "RollbackConfig": policy(spec.rollback),
            "EndpointSpec": endpoint,
        },
        "Endpoint": { "Spec": endpoint, "Ports": ports(&s.ports), "VirtualIPs": vips.collect::<Vec<_>>() },
        // Shoal's own fields. `SpecVersion` changes only with what tasks are created from; a change of ports needs no
        // new tasks.
        "SpecVersion": { "Index": s.spec_version },
        "Sidecars": spec.sidecars.iter().map(sidecar).collect::<Vec<_>>(),
        "Earlier": s.earlier.iter().map(earlier).collect::<Vec<_>>(),
        "Running": s.running,
        "Wanted": s.wanted,
    });
    out["UpdateStatus"] = s.update.as_ref().map_or(Value::Null, update_status);
    out["Schedule"] = json!(schedule);
    out["NextRun"] = json!(if s.next_run_ms == 0 { String::new() } else { time(s.next_run_ms) });
    out
}

/// The policy for updates or rollbacks. `Timeout` is Shoal's own.
fn policy(wire: Option<pb::UpdatePolicy>) -> Value {
    // The managers have checked it.
    let policy = wire.and_then(|policy| UpdatePolicy::try_from(policy).ok()).unwrap_or_default();
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    json!({
        "Parallelism": policy.parallelism,
        "Delay": nanos(policy.delay),
        "FailureAction": policy.failure_action.to_string(),
        "Monitor": nanos(policy.monitor),
        "MaxFailureRatio": f64::from(policy.max_failure_ratio),
        "Order": policy.order.to_string(),
        "Timeout": nanos(policy.timeout),
    })
}

/// `Since` is Shoal's own.
fn update_status(update: &pb::UpdateStatus) -> Value {
    let since = time(update.since_ms);
    let is_complete = matches!(update.state.parse(), Ok(UpdateState::Completed | UpdateState::RollbackCompleted));
    json!({
        "State": update.state, "StartedAt": time(update.started_ms), "Message": update.message, "Since": since,
        "CompletedAt": if is_complete { since.as_str() } else { super::NEVER },
    })
}

/// Why an update does not go on, or was undone, and when a job runs next, for people.
pub(crate) fn update_note(s: &pb::Service) -> Option<String> {
    let name = s.spec.as_ref().map_or("", |spec| &spec.name);
    if !s.waits_for.is_empty() {
        return Some(format!("the new version of {name} {}", s.waits_for));
    }
    if s.next_run_ms > 0 {
        return Some(format!("{name} runs next at {}", time(s.next_run_ms)));
    }
    let update = s.update.as_ref()?;
    let what = match update.state.parse().ok()? {
        UpdateState::Paused => "is paused",
        UpdateState::RollbackPaused => "was rolled back, and the rollback is paused",
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted if !update.message.is_empty() => {
            "was rolled back"
        }
        UpdateState::Updating
        | UpdateState::Completed
        | UpdateState::RollbackStarted
        | UpdateState::RollbackCompleted => return None,
    };
    Some(format!("the update of {name} {what} since {}: {}", time(update.since_ms), update.message))
}

/// `PublishedPort` 0 means any free port of each host.
fn ports(ports: &[pb::Publish]) -> Vec<Value> {
    let port = |p: &pb::Publish| {
        let mut port = json!({
            "Protocol": p.protocol, "TargetPort": p.target, "PublishedPort": p.published, "PublishMode": p.mode,
        });
        // Shoal's own fields.
        if !p.host_ip.is_empty() {
            (port["HostIp"], port["RelayPort"]) = (json!(p.host_ip), json!(p.relay_port));
        }
        port
    };
    ports.iter().map(port).collect()
}

fn container(c: &pb::ContainerSpec) -> Value {
    let mut out = Map::new();
    let mut put = |key: &str, value: Value| out.insert(key.to_owned(), value);
    put("Image", json!(c.image));
    put("Args", json!(c.args));
    put("Env", json!(c.env.iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>()));
    put("Labels", json!(c.labels));
    put("StopGracePeriod", json!(nanos(c.stop_grace_ms)));
    // A missing field means the image's own value.
    if c.has_entrypoint {
        put("Command", json!(c.entrypoint));
    }
    for (key, value) in [("Hostname", &c.hostname), ("Dir", &c.workdir), ("User", &c.user)] {
        if let Some(value) = value {
            put(key, json!(value));
        }
    }
    for (key, is_set) in [("TTY", c.tty), ("ReadOnly", c.read_only)] {
        if is_set {
            put(key, json!(true));
        }
    }
    let hosts: Vec<String> = c.extra_hosts.iter().map(|host| format!("{} {}", host.address, host.name)).collect();
    for (key, list) in [("CapabilityAdd", &c.cap_add), ("CapabilityDrop", &c.cap_drop), ("Hosts", &hosts)] {
        if !list.is_empty() {
            put(key, json!(list));
        }
    }
    if !c.stop_signal.is_empty() {
        put("StopSignal", json!(c.stop_signal));
    }
    if !(c.dns_servers.is_empty() && c.dns_search.is_empty() && c.dns_options.is_empty()) {
        let dns = json!({ "Nameservers": c.dns_servers, "Search": c.dns_search, "Options": c.dns_options });
        put("DNSConfig", dns);
    }
    tuning::put(&mut out, c);
    let mut put = |key: &str, value: Value| out.insert(key.to_owned(), value);
    if !c.mounts.is_empty() {
        put("Mounts", c.mounts.iter().map(mount::specified).collect());
    }
    for (key, kind, name) in [("Secrets", "secret", "SecretName"), ("Configs", "config", "ConfigName")] {
        let file = |f: &pb::FileMount| {
            let target =
                json!({ "Name": f.target, "UID": f.uid.to_string(), "GID": f.gid.to_string(), "Mode": f.mode });
            // `Version` and `OnChange` are Shoal's own.
            json!({ name: f.name, "File": target, "Version": f.version, "OnChange": f.on_change })
        };
        put(key, c.files.iter().filter(|f| f.kind == kind).map(file).collect());
    }
    if c.health.is_some() {
        put("Healthcheck", healthcheck(c.health.as_ref()));
    }
    let named = |p: &pb::NamedPort| json!({ "Name": p.name, "Port": p.port, "Protocol": p.protocol });
    put("ServicePorts", c.ports.iter().map(named).collect());
    Value::Object(out)
}

/// A version for `service rollback --to`.
fn earlier(e: &pb::EarlierSpec) -> Value {
    let spec = e.spec.clone().and_then(|spec| spec.container).unwrap_or_default();
    json!({ "Version": e.version, "Until": time(e.until_ms), "Failed": e.failed, "ContainerSpec": container(&spec) })
}

fn sidecar(s: &pb::Sidecar) -> Value {
    let (container, resources) =
        (container(&s.container.clone().unwrap_or_default()), resources(&s.resources.unwrap_or_default()));
    json!({ "Name": s.name, "ContainerSpec": container, "Resources": resources })
}

/// 0 means no limit and no reservation. For processes, 0 is the default limit and -1 is no limit.
fn resources(r: &pb::Resources) -> Value {
    let (limits, reservations) = (r.limits.unwrap_or_default(), r.reservations.unwrap_or_default());
    let pids = if r.pids_limit == shoal_common::service::Resources::PIDS_UNLIMITED {
        -1
    } else {
        i64::try_from(r.pids_limit).unwrap_or(-1)
    };
    json!({
        "Limits": { "NanoCPUs": limits.nano_cpus, "MemoryBytes": limits.memory_bytes, "Pids": pids },
        "Reservations": { "NanoCPUs": reservations.nano_cpus, "MemoryBytes": reservations.memory_bytes },
    })
}

fn restart(r: &pb::RestartPolicy) -> Value {
    json!({
        "Condition": r.condition,
        "Delay": nanos(r.delay_ms),
        "MaxAttempts": r.max_attempts,
        "Window": nanos(r.window_ms),
    })
}

fn placement(p: &pb::Placement) -> Value {
    let spread = |text: &String| json!({ "Spread": { "SpreadDescriptor": text.trim_start_matches("spread=") } });
    let preferences: Vec<Value> = p.preferences.iter().map(spread).collect();
    let mut placement =
        json!({ "Constraints": p.constraints, "Preferences": preferences, "MaxReplicas": p.max_replicas_per_node });
    // As in Docker, there is no such field if they are unknown.
    if !p.platforms.is_empty() {
        let known = p.platforms.iter().filter_map(|text| text.parse::<Platform>().ok());
        placement["Platforms"] = known.map(|p| json!({ "OS": p.os(), "Architecture": p.architecture() })).collect();
    }
    if p.rebalances {
        placement["Rebalance"] = "auto".into();
    }
    placement
}

#[cfg(test)]
mod tests;
