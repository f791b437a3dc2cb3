//! Less common options of a container, as Docker's API shows them: in a service's spec, and in `HostConfig`.

use serde_json::{Map, Value, json};
use shoal_common::service::{Device, Ulimit};
use shoal_proto::pb;

fn ulimits(c: &pb::ContainerSpec) -> Vec<Value> {
    let number = |n: u64| i64::try_from(n).unwrap_or(-1);
    let limits = c.ulimits.iter().filter_map(|text| text.parse::<Ulimit>().ok());
    limits.map(|l| json!({ "Name": l.name, "Soft": number(l.soft), "Hard": number(l.hard) })).collect()
}

fn devices(c: &pb::ContainerSpec) -> Vec<Value> {
    let devices = c.devices.iter().filter_map(|text| text.parse::<Device>().ok());
    let device =
        |d: Device| json!({ "PathOnHost": d.source, "PathInContainer": d.target, "CgroupPermissions": d.access });
    devices.map(device).collect()
}

fn security(c: &pb::ContainerSpec) -> Vec<String> {
    let apparmor = format!("apparmor={}", c.apparmor);
    let set = [
        ("no-new-privileges", c.no_new_privileges),
        ("seccomp=unconfined", c.unconfined),
        (apparmor.as_str(), !c.apparmor.is_empty()),
    ];
    set.into_iter().filter(|(_, is_set)| *is_set).map(|(option, _)| option.to_owned()).collect()
}

fn log(c: &pb::ContainerSpec) -> Value {
    let driver = if c.log_driver.is_empty() { "json-file" } else { &c.log_driver };
    json!({ "Type": driver, "Config": c.log_options })
}

/// Adds the options that are set to a service's container.
pub(super) fn put(out: &mut Map<String, Value>, c: &pb::ContainerSpec) {
    let default = pb::ContainerSpec::default();
    for (key, value, is_set) in [
        ("Init", json!(c.init), c.init),
        ("Ulimits", json!(ulimits(c)), !c.ulimits.is_empty()),
        ("Sysctls", json!(c.sysctls), !c.sysctls.is_empty()),
        ("Groups", json!(c.groups), !c.groups.is_empty()),
        ("OomScoreAdj", json!(c.oom_score_adj), c.oom_score_adj != 0),
        // Docker has these only for single containers.
        ("Devices", json!(devices(c)), !c.devices.is_empty()),
        ("ShmSize", json!(c.shm_bytes), c.shm_bytes != 0),
        ("SecurityOpt", json!(security(c)), !security(c).is_empty()),
        ("LogConfig", log(c), (&c.log_driver, &c.log_options) != (&default.log_driver, &default.log_options)),
    ] {
        if is_set {
            out.insert(key.to_owned(), value);
        }
    }
}

/// Adds all options to the `HostConfig` of a container.
pub(super) fn put_all(host: &mut Value, c: &pb::ContainerSpec) {
    host["Init"] = json!(c.init);
    host["Ulimits"] = json!(ulimits(c));
    host["Sysctls"] = json!(c.sysctls);
    host["Devices"] = json!(devices(c));
    host["ShmSize"] = json!(if c.shm_bytes == 0 { 64 << 20 } else { c.shm_bytes });
    host["GroupAdd"] = json!(c.groups);
    host["SecurityOpt"] = json!(security(c));
    host["OomScoreAdj"] = json!(c.oom_score_adj);
    host["LogConfig"] = log(c);
}
