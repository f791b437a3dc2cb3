//! The limits and privileges in `HostConfig`.

use shoal_common::{Invalid, service::HostNamespaces};
use shoal_proto::pb;

use super::fields::Fields;
use crate::{container::client_config::ClientConfig, tuning::parse_security_options};

pub(super) fn resources(host: &mut Fields) -> Result<pb::Resources, Invalid> {
    Ok(pb::Resources {
        limits: Some(pb::Amount { nano_cpus: host.take("NanoCpus")?, memory_bytes: host.take("Memory")? }),
        reservations: None,
        // -1 means no limit, too.
        pids_limit: host.take::<i64>("PidsLimit")?.try_into().unwrap_or(0),
    })
}

pub(super) fn read(host: &mut Fields, to: &mut pb::ContainerSpec, sent: &mut ClientConfig) -> Result<(), Invalid> {
    to.privileged = host.take("Privileged")?;
    to.read_only = host.take("ReadonlyRootfs")?;
    to.init = host.take("Init")?;
    to.sysctls = host.take("Sysctls")?;
    to.shm_bytes = host.take("ShmSize")?;
    to.groups = host.take("GroupAdd")?;
    to.oom_score_adj = host.take("OomScoreAdj")?;
    to.cpuset = host.take("CpusetCpus")?;
    to.cpu_shares = host.take("CpuShares")?;
    to.memory_swap_bytes = host.take::<i64>("MemorySwap")?.try_into().unwrap_or(u64::MAX);
    to.ulimits = host.list("Ulimits")?.into_iter().map(ulimit).collect::<Result<_, _>>()?;
    to.devices = host.list("Devices")?.into_iter().map(device).collect::<Result<_, _>>()?;

    sent.cap_add = host.words("CapAdd")?.unwrap_or_default();
    sent.cap_drop = host.words("CapDrop")?.unwrap_or_default();
    (to.cap_add, to.cap_drop) = (sent.cap_add.clone(), sent.cap_drop.clone());
    sent.security_opt = host.take("SecurityOpt")?;
    let security = parse_security_options(&sent.security_opt)?;
    (to.no_new_privileges, to.unconfined) = (security.no_new_privileges, security.unconfined);
    to.apparmor = security.apparmor.unwrap_or_default();

    let mut log = host.object("LogConfig")?;
    (sent.log_driver, sent.log_options) = (log.take("Type")?, log.take("Config")?);
    (to.log_driver, to.log_options) = (sent.log_driver.clone(), sent.log_options.clone());
    log.finish()?;

    sent.ipc_mode = host.take("IpcMode")?;
    to.host_ipc = HostNamespaces::is_hosts(&sent.ipc_mode).map_err(|e| e.at("HostConfig.IpcMode"))?;
    to.host_pid = HostNamespaces::is_hosts(&host.take::<String>("PidMode")?).map_err(|e| e.at("HostConfig.PidMode"))?;
    sent.cgroupns_mode = host.one_of("CgroupnsMode", &["private"])?;
    sent.isolation = host.one_of("Isolation", &["default"])?;
    // Docker's name for the runtime that a host has anyway.
    sent.runtime = host.one_of("Runtime", &["runc"])?;
    let size = host.take("ConsoleSize")?;
    sent.console_size = if to.tty { size } else { [0, 0] };
    refuse_zeros(host, to.privileged)
}

/// For these fields, 0 or an empty list asks for something.
fn refuse_zeros(host: &mut Fields, privileged: bool) -> Result<(), Invalid> {
    if let Some(swappiness) = host.take::<Option<i64>>("MemorySwappiness")?.filter(|swappiness| *swappiness != -1) {
        return Err(host.unsupported("MemorySwappiness", swappiness));
    }
    for name in ["MaskedPaths", "ReadonlyPaths"] {
        match host.take::<Option<Vec<String>>>(name)? {
            Some(paths) if !(privileged && paths.is_empty()) => return Err(host.unsupported(name, paths.join(","))),
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn ulimit(mut limit: Fields) -> Result<String, Invalid> {
    let (name, soft, hard): (String, i64, i64) = (limit.take("Name")?, limit.take("Soft")?, limit.take("Hard")?);
    limit.finish().map(|()| format!("{name}={soft}:{hard}"))
}

fn device(mut device: Fields) -> Result<String, Invalid> {
    let source: String = device.take("PathOnHost")?;
    let target = device.text("PathInContainer")?.unwrap_or_else(|| source.clone());
    let access = device.text("CgroupPermissions")?.unwrap_or_else(|| "rwm".to_owned());
    device.finish().map(|()| format!("{source}:{target}:{access}"))
}
