//! The limits and privileges in `HostConfig`.

use shoal_common::{Invalid, service::HostNamespaces};
use shoal_json::Object;
use shoal_proto::pb;

use crate::{container::client_config::ClientConfig, tuning::parse_security_options};

pub(super) fn resources(host: &Object) -> Result<pb::Resources, Invalid> {
    Ok(pb::Resources {
        limits: Some(pb::Amount { nano_cpus: host.get("NanoCpus")?, memory_bytes: host.get("Memory")? }),
        reservations: None,
        // Both 0 and -1 mean no limit.
        pids_limit: host.get::<i64>("PidsLimit")?.try_into().unwrap_or(0),
    })
}

pub(super) fn read(host: &Object, to: &mut pb::ContainerSpec, sent: &mut ClientConfig) -> Result<(), Invalid> {
    to.privileged = host.get("Privileged")?;
    to.read_only = host.get("ReadonlyRootfs")?;
    to.init = host.get("Init")?;
    to.sysctls = host.get("Sysctls")?;
    to.shm_bytes = host.get("ShmSize")?;
    to.groups = host.get("GroupAdd")?;
    to.oom_score_adj = host.get("OomScoreAdj")?;
    to.cpuset = host.get("CpusetCpus")?;
    to.cpu_shares = host.get("CpuShares")?;
    to.memory_swap_bytes = host.get::<i64>("MemorySwap")?.try_into().unwrap_or(u64::MAX);
    to.ulimits = host.each("Ulimits", ulimit)?;
    to.devices = host.each("Devices", device)?;

    sent.cap_add = host.words("CapAdd")?.unwrap_or_default();
    sent.cap_drop = host.words("CapDrop")?.unwrap_or_default();
    (to.cap_add, to.cap_drop) = (sent.cap_add.clone(), sent.cap_drop.clone());
    sent.security_opt = host.get("SecurityOpt")?;
    let security = parse_security_options(&sent.security_opt)?;
    (to.no_new_privileges, to.unconfined) = (security.no_new_privileges, security.unconfined);
    to.apparmor = security.apparmor.unwrap_or_default();

    let log = host.object("LogConfig")?;
    (sent.log_driver, sent.log_options) = (log.get("Type")?, log.get("Config")?);
    (to.log_driver, to.log_options) = (sent.log_driver.clone(), sent.log_options.clone());

    sent.ipc_mode = host.get("IpcMode")?;
    to.host_ipc = !sent.ipc_mode.starts_with("container:")
        && HostNamespaces::is_hosts(&sent.ipc_mode).map_err(|e| e.at("HostConfig.IpcMode"))?;
    to.host_pid = HostNamespaces::is_hosts(&host.get::<String>("PidMode")?).map_err(|e| e.at("HostConfig.PidMode"))?;
    sent.cgroupns_mode = host.one_of("CgroupnsMode", &["private"])?;
    sent.isolation = host.one_of("Isolation", &["default"])?;
    // Docker calls its default runtime `runc`, so that name selects Shoal's only runtime.
    sent.runtime = host.one_of("Runtime", &["runc"])?;
    let size = host.get("ConsoleSize")?;
    sent.console_size = if to.tty { size } else { [0, 0] };
    refuse_zeros(host, to.privileged)
}

/// Refuses the unsupported fields for which 0 or an empty list is a real setting, and does not mean "unset".
fn refuse_zeros(host: &Object, privileged: bool) -> Result<(), Invalid> {
    if host.optional::<i64>("MemorySwappiness")?.is_some_and(|swappiness| swappiness != -1) {
        return Err(host.unsupported("MemorySwappiness"));
    }
    for name in ["MaskedPaths", "ReadonlyPaths"] {
        match host.optional::<Vec<String>>(name)? {
            Some(paths) if !(privileged && paths.is_empty()) => return Err(host.unsupported(name)),
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn ulimit(limit: &Object) -> Result<String, Invalid> {
    let (name, soft, hard): (String, i64, i64) = (limit.get("Name")?, limit.get("Soft")?, limit.get("Hard")?);
    Ok(format!("{name}={soft}:{hard}"))
}

fn device(device: &Object) -> Result<String, Invalid> {
    let source: String = device.get("PathOnHost")?;
    let target = device.text_or("PathInContainer", &source)?;
    let access = device.text_or("CgroupPermissions", "rwm")?;
    Ok(format!("{source}:{target}:{access}"))
}
