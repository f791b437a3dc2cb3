//! What a client has sent for a container and its spec does not hold, or holds in other words.
//!
//! Clients compare `inspect` with what they would send, and replace a container that differs. So this is kept in a label,
//! which listings and events leave out. It has no values of the environment and no options of volumes. Anybody can set a
//! label, so a spelling is shown only while it means what the spec says.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_common::service::{HostNamespaces, LogPolicy};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{mounts, tuning::secured};
use crate::{Labels, container::Container, id, set_of};

pub const LABEL: &str = "shoal.docker.sent";

/// It is stored, so fields may be added but never change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Sent {
    /// The end of an attached client's input is the end of the container's.
    pub stdin_once: bool,
    /// Rows and columns.
    pub console_size: [u32; 2],
    pub(super) attach_stdin: bool,
    pub(super) attach_stdout: bool,
    pub(super) attach_stderr: bool,
    pub(super) unset_env: Vec<String>,
    pub(super) volumes: Vec<String>,
    pub(super) binds: Vec<String>,
    /// The targets of `Mounts`.
    pub(super) mounts: Vec<String>,
    pub(super) tmpfs: BTreeMap<String, String>,
    pub(super) volumes_from: Vec<String>,
    pub(super) network_mode: String,
    pub(super) publish_all_ports: bool,
    pub(super) cap_add: Vec<String>,
    pub(super) cap_drop: Vec<String>,
    pub(super) security_opt: Vec<String>,
    pub(super) log_driver: String,
    pub(super) log_options: BTreeMap<String, String>,
    pub(super) ipc_mode: String,
    pub(super) cgroupns_mode: String,
    pub(super) isolation: String,
    pub(super) runtime: String,
}

impl Sent {
    /// Empty for a container that was not created through the API.
    pub fn of(container: &pb::ContainerSpec) -> Self {
        container.labels.get(LABEL).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(super) fn store(&self, labels: &mut Labels) {
        labels.remove(LABEL);
        if let [Ok(Value::Object(mut own)), Ok(usual)] = [self, &Self::default()].map(serde_json::to_value) {
            own.retain(|name, value| usual.get(name) != Some(&*value));
            labels.extend((!own.is_empty()).then(|| (LABEL.to_owned(), Value::Object(own).to_string())));
        }
    }

    /// Puts it into what `inspect` shows of this spec.
    pub(crate) fn show(self, spec: &pb::ContainerSpec, shown: &mut Container) {
        self.show_mounts(spec, shown);
        let (config, host) = (&mut shown.config, &mut shown.host_config);
        config.labels.remove(LABEL);
        (config.attach_stdin, config.stdin_once) = (self.attach_stdin, self.stdin_once);
        (config.attach_stdout, config.attach_stderr) = (self.attach_stdout, self.attach_stderr);
        config.env.extend(self.unset_env.into_iter().filter(|name| !name.contains('=')));
        config.volumes.extend(set_of(&self.volumes));
        (host.publish_all_ports, host.console_size) = (self.publish_all_ports, self.console_size);
        (host.cgroupns_mode, host.isolation, host.runtime) = (self.cgroupns_mode, self.isolation, self.runtime);

        let own = |mode: &str| id::own(mode.strip_prefix("container:").unwrap_or(mode));
        let first = shown.network_settings.networks.get(&host.network_mode).map(|first| &first.network_id);
        let is_default = self.network_mode == "default" && host.network_mode == "bridge";
        let is_id = own(&self.network_mode) == own(first.filter(|id| !id.is_empty()).unwrap_or(&host.network_mode));
        prefer(&mut host.network_mode, is_default || is_id, self.network_mode);

        let bare = |all: &[String]| Vec::from_iter(all.iter().map(|cap| cap.to_uppercase().replacen("CAP_", "", 1)));
        prefer(&mut host.cap_add, bare(&self.cap_add) == bare(&spec.cap_add), self.cap_add);
        prefer(&mut host.cap_drop, bare(&self.cap_drop) == bare(&spec.cap_drop), self.cap_drop);
        let tuning = &mut host.tuning;
        let is_as_secure = secured(&self.security_opt) == secured(&tuning.security_opt);
        prefer(&mut tuning.security_opt, is_as_secure, self.security_opt);
        prefer(&mut tuning.ipc_mode, HostNamespaces::is_hosts(&self.ipc_mode) == Ok(spec.host_ipc), self.ipc_mode);
        let logs_alike = LogPolicy::of_options(&self.log_driver, &self.log_options)
            == LogPolicy::of_options(&spec.log_driver, &spec.log_options);
        prefer(&mut tuning.log_config.r#type, logs_alike && !self.log_driver.is_empty(), self.log_driver);
        prefer(&mut tuning.log_config.config, logs_alike, self.log_options);
    }

    fn show_mounts(&self, spec: &pb::ContainerSpec, shown: &mut Container) {
        let host = &mut shown.host_config;
        let is_there = |sent: pb::Mount| {
            let is = |own: &pb::Mount| (&own.target, own.read_only) == (&sent.target, sent.read_only);
            spec.mounts.iter().any(|own| is(own) && (own.source == sent.source || own.anonymous))
        };
        if spec.labels.contains_key(LABEL) && self.binds.iter().all(|text| mounts::bind(text).is_ok_and(is_there)) {
            let targets = Vec::from_iter(self.binds.iter().flat_map(|text| mounts::bind(text)).map(|sent| sent.target));
            let is_named = |text: &String| {
                mounts::bind(text).is_ok_and(|own| targets.contains(&own.target) || self.mounts.contains(&own.target))
            };
            // The rest is that of other containers.
            host.binds.retain(|text| !is_named(text) && self.volumes_from.is_empty());
            host.binds.splice(..0, self.binds.iter().cloned());
        }
        host.mounts =
            spec.mounts.iter().filter(|own| self.mounts.contains(&own.target)).cloned().map(Into::into).collect();
        host.tmpfs.clone_from(&self.tmpfs);
        host.tmpfs.retain(|target, options| mounts::tmpfs(target, options).is_ok_and(is_there));
        host.volumes_from.clone_from(&self.volumes_from);
    }
}

fn prefer<T>(shown: &mut T, means_the_same: bool, sent: T) {
    if means_the_same {
        *shown = sent;
    }
}
