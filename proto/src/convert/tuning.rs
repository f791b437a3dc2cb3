//! Converts the less common options of a container.

use crate::pb;
use shoal_common::{
    Invalid,
    service::{HostNamespaces, LogPolicy, Tuning},
};

use super::field::{each, not_empty, parsed, without_nul};

impl TryFrom<&pb::ContainerSpec> for Tuning {
    type Error = Invalid;

    fn try_from(c: &pb::ContainerSpec) -> Result<Self, Invalid> {
        for (name, value) in &c.sysctls {
            without_nul(format!("sysctl.{name}"), value)?;
        }
        Ok(Self {
            // A service says so in its list of networks.
            has_no_network: false,
            init: c.init,
            ulimits: each("ulimit", c.ulimits.clone(), |field, text| parsed(field, &text))?,
            sysctls: c.sysctls.clone(),
            devices: each("device", c.devices.clone(), |field, text| parsed(field, &text))?,
            shm_bytes: c.shm_bytes,
            groups: each("group", c.groups.clone(), |field, text| not_empty(&field, text, "a group's name or number"))?,
            no_new_privileges: c.no_new_privileges,
            unconfined: c.unconfined,
            oom_score_adj: c.oom_score_adj,
            log: LogPolicy::of_options(&c.log_driver, &c.log_options)?,
            apparmor: Some(c.apparmor.clone()).filter(|profile| !profile.is_empty()),
            cpuset: Some(c.cpuset.clone()).filter(|cores| !cores.is_empty()),
            cpu_shares: Some(c.cpu_shares).filter(|shares| *shares > 0),
            memory_swap_bytes: Some(c.memory_swap_bytes).filter(|bytes| *bytes > 0),
            host: HostNamespaces { pid: c.host_pid, ipc: c.host_ipc, network: c.host_network },
        })
    }
}

/// Puts the options into a message that has none yet.
pub(super) fn put(t: Tuning, c: pb::ContainerSpec) -> pb::ContainerSpec {
    let (log_driver, log_options) = t.log.options();
    pb::ContainerSpec {
        init: t.init,
        ulimits: t.ulimits.iter().map(ToString::to_string).collect(),
        sysctls: t.sysctls,
        devices: t.devices.iter().map(ToString::to_string).collect(),
        shm_bytes: t.shm_bytes,
        groups: t.groups,
        no_new_privileges: t.no_new_privileges,
        unconfined: t.unconfined,
        oom_score_adj: t.oom_score_adj,
        log_driver: log_driver.to_owned(),
        log_options,
        apparmor: t.apparmor.unwrap_or_default(),
        cpuset: t.cpuset.unwrap_or_default(),
        cpu_shares: t.cpu_shares.unwrap_or_default(),
        memory_swap_bytes: t.memory_swap_bytes.unwrap_or_default(),
        host_pid: t.host.pid,
        host_ipc: t.host.ipc,
        host_network: t.host.network,
        ..c
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_read_back_as_they_were_written() {
        let c = pb::ContainerSpec {
            init: true,
            ulimits: vec!["nofile=10:20".into()],
            sysctls: [("net.core.somaxconn".to_owned(), "9".to_owned())].into(),
            devices: vec!["/dev/fuse:/dev/fuse:rw".into()],
            shm_bytes: 1 << 20,
            groups: vec!["audio".into()],
            no_new_privileges: true,
            unconfined: true,
            oom_score_adj: -5,
            apparmor: "unconfined".into(),
            log_options: [("max-file".to_owned(), "2".to_owned())].into(),
            ..Default::default()
        };
        assert_eq!(put(Tuning::try_from(&c).unwrap(), Default::default()), c);
        assert_eq!(put(Tuning::default(), Default::default()), Default::default());
        let wrong = pb::ContainerSpec { ulimits: vec!["files=1".into()], ..Default::default() };
        assert_eq!(Tuning::try_from(&wrong).unwrap_err().field, "ulimit[0]");
    }
}
