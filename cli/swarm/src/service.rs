//! Translates one service of Swarm into a service of a Compose file.

use serde_json::{Value, json};
use shoal_common::{Invalid, Name};
use shoal_json::Object;

use crate::{
    convert::{
        Field,
        Unit::{Count, Labels, Literal, NanoCpus, Nanoseconds, Same},
        converted, copy_fields, items, parent_of, push, put, text,
    },
    objects::{LeftOut, Objects},
    sorted,
};

const CONTAINER: &[Field] = &[
    ("Image", "image", Same),
    ("Labels", "labels", Literal),
    ("Command", "entrypoint", Literal),
    ("Args", "command", Literal),
    ("Hostname", "hostname", Same),
    ("Dir", "working_dir", Same),
    ("User", "user", Same),
    ("Groups", "group_add", Same),
    ("Init", "init", Same),
    ("TTY", "tty", Same),
    ("OpenStdin", "stdin_open", Same),
    ("ReadOnly", "read_only", Same),
    ("StopSignal", "stop_signal", Same),
    ("StopGracePeriod", "stop_grace_period", Nanoseconds),
    ("Healthcheck.Test", "healthcheck.test", Same),
    ("Healthcheck.Interval", "healthcheck.interval", Nanoseconds),
    ("Healthcheck.Timeout", "healthcheck.timeout", Nanoseconds),
    ("Healthcheck.StartPeriod", "healthcheck.start_period", Nanoseconds),
    ("Healthcheck.StartInterval", "healthcheck.start_interval", Nanoseconds),
    ("Healthcheck.Retries", "healthcheck.retries", Same),
    ("DNSConfig.Nameservers", "dns", Same),
    ("DNSConfig.Search", "dns_search", Same),
    ("DNSConfig.Options", "dns_opt", Same),
    ("Sysctls", "sysctls", Same),
    ("CapabilityAdd", "cap_add", Same),
    ("CapabilityDrop", "cap_drop", Same),
    ("OomScoreAdj", "oom_score_adj", Same),
];

const TASK: &[Field] = &[
    ("Resources.Limits.NanoCPUs", "deploy.resources.limits.cpus", NanoCpus),
    ("Resources.Limits.MemoryBytes", "deploy.resources.limits.memory", Same),
    ("Resources.Limits.Pids", "deploy.resources.limits.pids", Same),
    ("Resources.Reservations.NanoCPUs", "deploy.resources.reservations.cpus", NanoCpus),
    ("Resources.Reservations.MemoryBytes", "deploy.resources.reservations.memory", Same),
    ("RestartPolicy.Condition", "deploy.restart_policy.condition", Same),
    ("RestartPolicy.Delay", "deploy.restart_policy.delay", Nanoseconds),
    ("RestartPolicy.MaxAttempts", "deploy.restart_policy.max_attempts", Same),
    ("RestartPolicy.Window", "deploy.restart_policy.window", Nanoseconds),
    ("Placement.Constraints", "deploy.placement.constraints", Same),
    ("Placement.MaxReplicas", "deploy.placement.max_replicas_per_node", Same),
    ("LogDriver.Name", "logging.driver", Same),
    ("LogDriver.Options", "logging.options", Same),
];

const UPDATE: &[Field] = &[
    ("Parallelism", "parallelism", Count),
    ("Delay", "delay", Nanoseconds),
    ("FailureAction", "failure_action", Same),
    ("Monitor", "monitor", Nanoseconds),
    ("MaxFailureRatio", "max_failure_ratio", Same),
    ("Order", "order", Same),
];

const PORT: &[Field] = &[
    ("Name", "name", Same),
    ("TargetPort", "target", Same),
    ("PublishedPort", "published", Same),
    ("Protocol", "protocol", Same),
    ("PublishMode", "mode", Same),
];

/// Returns the service for a Compose file, and the paths of the fields that it lacks.
pub(crate) fn translate(
    service: &Value,
    key: &Name,
    objects: &mut Objects<'_>,
) -> Result<(Value, Vec<String>), LeftOut> {
    check(&service["Spec"]["TaskTemplate"]).map_err(LeftOut)?;
    let spec = &Object::new(&service["Spec"]);
    spec.ignore(&["Name"]);
    let fields = [("Labels", "deploy.labels", Labels), ("EndpointSpec.Mode", "deploy.endpoint_mode", Same)];
    let mut to = converted(spec, &fields)?;
    mode(&spec.object("Mode")?, &mut to)?;
    for (from, key) in [("UpdateConfig", "update_config"), ("RollbackConfig", "rollback_config")] {
        let policy = spec.object(from)?;
        if policy.exists() {
            put(&mut to, &["deploy", key], converted(&policy, UPDATE)?);
        }
    }
    for port in items(spec, "EndpointSpec.Ports")? {
        push(&mut to, &["ports"], converted(&port, PORT)?);
    }
    // Clients before API 1.25 put the networks into the spec itself.
    for attachment in [items(spec, "Networks")?, items(spec, "TaskTemplate.Networks")?].concat() {
        objects.attach(&attachment, key, &mut to)?;
    }
    let template = spec.object("TaskTemplate")?;
    task(&template, &mut to)?;
    let container_spec = template.object("ContainerSpec")?;
    container(&container_spec, &mut to, objects)?;
    let lost_env = environment(&container_spec, &mut to)?;
    Ok((to, sorted(spec.unread().into_iter().chain(lost_env))))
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

fn mode(from: &Object, to: &mut Value) -> Result<(), Invalid> {
    let modes = [
        ("Replicated", "replicated", "Replicas"),
        ("Global", "global", ""),
        ("ReplicatedJob", "replicated-job", "TotalCompletions"),
        ("GlobalJob", "global-job", ""),
    ];
    for (key, mode, replicas) in modes {
        let Some(from) = Some(from.object(key)?).filter(Object::exists) else { continue };
        put(to, &["deploy", "mode"], mode.into());
        if !replicas.is_empty() {
            // A stack file has one number for `MaxConcurrent` and `TotalCompletions`. Nothing is lost if they are equal.
            if from.peek("MaxConcurrent") == from.peek("TotalCompletions") {
                from.ignore(&["MaxConcurrent"]);
            }
            copy_fields(&from, to, &[(replicas, "deploy.replicas", Count)])?;
        }
    }
    Ok(())
}

fn task(task: &Object, to: &mut Value) -> Result<(), Invalid> {
    copy_fields(task, to, TASK)?;
    for preference in items(task, "Placement.Preferences")? {
        let spread = converted(&preference, &[("Spread.SpreadDescriptor", "spread", Same)])?;
        push(to, &["deploy", "placement", "preferences"], spread);
    }
    for resource in items(task, "Resources.Reservations.GenericResources")? {
        let fields = [
            ("DiscreteResourceSpec.Kind", "discrete_resource_spec.kind", Same),
            ("DiscreteResourceSpec.Value", "discrete_resource_spec.value", Same),
        ];
        push(to, &["deploy", "resources", "reservations", "generic_resources"], converted(&resource, &fields)?);
    }
    task.ignore(&["ForceUpdate", "Runtime"]);
    // A deploy finds the platforms of the image again.
    task.object("Placement")?.ignore(&["Platforms"]);
    Ok(())
}

/// Copies `Env`, except names without a value, which a stack file would fill from the shell. If any exist, returns its path.
fn environment(spec: &Object, to: &mut Value) -> Result<Option<String>, Invalid> {
    let (set, names): (Vec<_>, Vec<_>) = spec.get::<Vec<String>>("Env")?.into_iter().partition(|it| it.contains('='));
    set.into_iter().for_each(|variable| push(to, &["environment"], variable.into()));
    Ok(names.iter().any(|name| !name.is_empty()).then(|| spec.path_of("Env")))
}

fn container(spec: &Object, to: &mut Value, objects: &mut Objects<'_>) -> Result<(), LeftOut> {
    copy_fields(spec, to, CONTAINER)?;
    for line in spec.get::<Vec<String>>("Hosts")? {
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default();
        words.for_each(|name| push(to, &["extra_hosts"], format!("{name}:{address}").into()));
    }
    for limit in items(spec, "Ulimits")? {
        let values = converted(&limit, &[("Soft", "soft", Count), ("Hard", "hard", Count)])?;
        put(to, &["ulimits", &limit.get::<String>("Name")?], values);
    }
    for (path, value, option) in [
        ("Isolation", json!("default"), None),
        ("Privileges.Seccomp.Mode", json!("default"), None),
        ("Privileges.AppArmor.Mode", json!("default"), None),
        ("Privileges.Seccomp.Mode", json!("unconfined"), Some("seccomp=unconfined")),
        ("Privileges.AppArmor.Mode", json!("disabled"), Some("apparmor=unconfined")),
        ("Privileges.NoNewPrivileges", json!(true), Some("no-new-privileges:true")),
    ] {
        let (parent, key) = parent_of(spec, path)?;
        if *parent.peek(key) == value {
            parent.ignore(&[key]);
            option.into_iter().for_each(|option| push(to, &["security_opt"], option.into()));
        }
    }
    for mount in items(spec, "Mounts")? {
        push(to, &["volumes"], objects.mount(&mount)?);
    }
    for reference in items(spec, "Secrets")? {
        push(to, &["secrets"], objects.secret(&reference)?);
    }
    // A config without a file is a Windows credential spec.
    for reference in items(spec, "Configs")?.iter().filter(|reference| reference.peek("File").is_object()) {
        push(to, &["configs"], objects.config(reference)?);
    }
    Ok(())
}
