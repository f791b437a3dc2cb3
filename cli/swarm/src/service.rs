//! One service of Swarm as one of a Compose file.

use serde_json::{Value, json};
use shoal_common::Name;

use crate::{
    fields::{
        Field,
        Unit::{Count, Labels, NanoCpus, Nanoseconds, Same},
        carried, carry, items, left, push, put, take, text,
    },
    objects::Objects,
    sorted,
};

const CONTAINER: &[Field] = &[
    ("/Image", "image", Same),
    ("/Labels", "labels", Labels),
    ("/Command", "entrypoint", Same),
    ("/Args", "command", Same),
    ("/Hostname", "hostname", Same),
    ("/Dir", "working_dir", Same),
    ("/User", "user", Same),
    ("/Groups", "group_add", Same),
    ("/Init", "init", Same),
    ("/TTY", "tty", Same),
    ("/OpenStdin", "stdin_open", Same),
    ("/ReadOnly", "read_only", Same),
    ("/StopSignal", "stop_signal", Same),
    ("/StopGracePeriod", "stop_grace_period", Nanoseconds),
    ("/Healthcheck/Test", "healthcheck.test", Same),
    ("/Healthcheck/Interval", "healthcheck.interval", Nanoseconds),
    ("/Healthcheck/Timeout", "healthcheck.timeout", Nanoseconds),
    ("/Healthcheck/StartPeriod", "healthcheck.start_period", Nanoseconds),
    ("/Healthcheck/StartInterval", "healthcheck.start_interval", Nanoseconds),
    ("/Healthcheck/Retries", "healthcheck.retries", Same),
    ("/DNSConfig/Nameservers", "dns", Same),
    ("/DNSConfig/Search", "dns_search", Same),
    ("/DNSConfig/Options", "dns_opt", Same),
    ("/Sysctls", "sysctls", Same),
    ("/CapabilityAdd", "cap_add", Same),
    ("/CapabilityDrop", "cap_drop", Same),
    ("/OomScoreAdj", "oom_score_adj", Same),
];

const TASK: &[Field] = &[
    ("/Resources/Limits/NanoCPUs", "deploy.resources.limits.cpus", NanoCpus),
    ("/Resources/Limits/MemoryBytes", "deploy.resources.limits.memory", Same),
    ("/Resources/Limits/Pids", "deploy.resources.limits.pids", Same),
    ("/Resources/Reservations/NanoCPUs", "deploy.resources.reservations.cpus", NanoCpus),
    ("/Resources/Reservations/MemoryBytes", "deploy.resources.reservations.memory", Same),
    ("/RestartPolicy/Condition", "deploy.restart_policy.condition", Same),
    ("/RestartPolicy/Delay", "deploy.restart_policy.delay", Nanoseconds),
    ("/RestartPolicy/MaxAttempts", "deploy.restart_policy.max_attempts", Same),
    ("/RestartPolicy/Window", "deploy.restart_policy.window", Nanoseconds),
    ("/Placement/Constraints", "deploy.placement.constraints", Same),
    ("/Placement/MaxReplicas", "deploy.placement.max_replicas_per_node", Same),
    ("/LogDriver/Name", "logging.driver", Same),
    ("/LogDriver/Options", "logging.options", Same),
];

const UPDATE: &[Field] = &[
    ("/Parallelism", "parallelism", Count),
    ("/Delay", "delay", Nanoseconds),
    ("/FailureAction", "failure_action", Same),
    ("/Monitor", "monitor", Nanoseconds),
    ("/MaxFailureRatio", "max_failure_ratio", Same),
    ("/Order", "order", Same),
];

const PORT: &[Field] = &[
    ("/Name", "name", Same),
    ("/TargetPort", "target", Same),
    ("/PublishedPort", "published", Same),
    ("/Protocol", "protocol", Same),
    ("/PublishMode", "mode", Same),
];

/// The service, and the fields that it lacks. An error says why it cannot run at all.
pub(crate) fn translate(
    service: &Value,
    key: &Name,
    objects: &mut Objects<'_>,
) -> Result<(Value, Vec<String>), String> {
    let mut spec = service["Spec"].clone();
    check(&spec["TaskTemplate"])?;
    let mut to = carried(&mut spec, &[("/Labels", "deploy.labels", Labels)]);
    mode(&mut spec, &mut to);
    for (from, key) in [("UpdateConfig", "update_config"), ("RollbackConfig", "rollback_config")] {
        if spec[from].is_object() {
            put(&mut to, &["deploy", key], carried(&mut spec[from], UPDATE));
        }
    }
    carry(&mut spec, &mut to, &[("/EndpointSpec/Mode", "deploy.endpoint_mode", Same)]);
    items(&mut spec, "/EndpointSpec/Ports").for_each(|port| push(&mut to, &["ports"], carried(port, PORT)));
    // Clients before API 1.25 put the networks into the spec itself.
    for pointer in ["/Networks", "/TaskTemplate/Networks"] {
        items(&mut spec, pointer).try_for_each(|attachment| objects.attach(attachment, key, &mut to))?;
    }
    task(&mut spec["TaskTemplate"], &mut to);
    container(&mut spec["TaskTemplate"]["ContainerSpec"], &mut to, objects)?;
    take(&mut spec, "/Name");
    Ok((to, sorted(left(&spec, ""))))
}

fn check(task: &Value) -> Result<(), String> {
    if !matches!(text(task, "/Runtime"), "" | "container") {
        return Err(format!("its runtime is {:?}, and Shoal runs only containers", text(task, "/Runtime")));
    }
    let all = |key: &str| task["Placement"][key].as_array().map(Vec::as_slice).unwrap_or_default();
    let is_windows =
        |constraint: &Value| text(constraint, "").replace(' ', "").eq_ignore_ascii_case("node.platform.os==windows");
    let only_windows =
        !all("Platforms").is_empty() && all("Platforms").iter().all(|platform| platform["OS"] == "windows");
    if only_windows || all("Constraints").iter().any(is_windows) {
        return Err("it needs Windows".to_owned());
    }
    Ok(())
}

fn mode(spec: &mut Value, to: &mut Value) {
    let modes = [
        ("Replicated", "replicated", "/Replicas"),
        ("Global", "global", ""),
        ("ReplicatedJob", "replicated-job", "/TotalCompletions"),
        ("GlobalJob", "global-job", ""),
    ];
    for (from, mode, replicas) in modes {
        let Some(from) = spec["Mode"].get_mut(from).filter(|from| from.is_object()) else { continue };
        put(to, &["deploy", "mode"], mode.into());
        if !replicas.is_empty() {
            // A stack file has one number for both.
            if from.get("MaxConcurrent") == from.get("TotalCompletions") {
                take(from, "/MaxConcurrent");
            }
            carry(from, to, &[(replicas, "deploy.replicas", Count)]);
        }
    }
}

fn task(task: &mut Value, to: &mut Value) {
    carry(task, to, TASK);
    for preference in items(task, "/Placement/Preferences") {
        let spread = carried(preference, &[("/Spread/SpreadDescriptor", "spread", Same)]);
        push(to, &["deploy", "placement", "preferences"], spread);
    }
    for resource in items(task, "/Resources/Reservations/GenericResources") {
        let fields = [
            ("/DiscreteResourceSpec/Kind", "discrete_resource_spec.kind", Same),
            ("/DiscreteResourceSpec/Value", "discrete_resource_spec.value", Same),
        ];
        push(to, &["deploy", "resources", "reservations", "generic_resources"], carried(resource, &fields));
    }
    // A deploy finds the platforms of the image again.
    for of_swarm in ["/ForceUpdate", "/Runtime", "/Placement/Platforms"] {
        take(task, of_swarm);
    }
}

fn container(spec: &mut Value, to: &mut Value, objects: &mut Objects<'_>) -> Result<(), String> {
    carry(spec, to, CONTAINER);
    // A name alone would take its value from whoever deploys the file.
    for variable in items(spec, "/Env").filter(|variable| text(variable, "").contains('=')) {
        push(to, &["environment"], variable.take());
    }
    for line in items(spec, "/Hosts").map(Value::take) {
        let mut words = text(&line, "").split_whitespace();
        let address = words.next().unwrap_or_default();
        words.for_each(|name| push(to, &["extra_hosts"], format!("{name}:{address}").into()));
    }
    for limit in items(spec, "/Ulimits").map(Value::take) {
        put(to, &["ulimits", text(&limit, "/Name")], json!({"soft": limit["Soft"], "hard": limit["Hard"]}));
    }
    for (pointer, value, option) in [
        ("/Isolation", json!("default"), None),
        ("/Privileges/Seccomp/Mode", json!("default"), None),
        ("/Privileges/AppArmor/Mode", json!("default"), None),
        ("/Privileges/Seccomp/Mode", json!("unconfined"), Some("seccomp=unconfined")),
        ("/Privileges/AppArmor/Mode", json!("disabled"), Some("apparmor=unconfined")),
        ("/Privileges/NoNewPrivileges", json!(true), Some("no-new-privileges:true")),
    ] {
        if spec.pointer(pointer) == Some(&value) {
            take(spec, pointer);
            option.into_iter().for_each(|option| push(to, &["security_opt"], option.into()));
        }
    }
    for mount in items(spec, "/Mounts") {
        push(to, &["volumes"], objects.mount(mount)?);
    }
    items(spec, "/Secrets").for_each(|reference| push(to, &["secrets"], objects.secret(reference)));
    // One without a file is a credential of Windows.
    let configs = items(spec, "/Configs").filter(|reference| reference["File"].is_object());
    configs.for_each(|reference| push(to, &["configs"], objects.config(reference)));
    Ok(())
}
