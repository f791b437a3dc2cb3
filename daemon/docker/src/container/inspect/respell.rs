//! Shows a container as its client described it, wherever that means the same as the spec.

use shoal_common::service::{HostNamespaces, LogPolicy};
use shoal_proto::pb;

use super::Container;
use crate::{
    container::client_config::{ClientConfig, LABEL},
    id,
    mount::parse,
    set_of,
    tuning::{capability, parse_security_options},
};

impl ClientConfig {
    /// Writes these settings into `shown`, the output of `inspect` for `spec`.
    pub(super) fn show(self, spec: &pb::ContainerSpec, shown: &mut Container) {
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

        let bare = |all: &[String]| Vec::from_iter(all.iter().map(|cap| capability(cap)));
        prefer(&mut host.cap_add, bare(&self.cap_add) == bare(&spec.cap_add), self.cap_add);
        prefer(&mut host.cap_drop, bare(&self.cap_drop) == bare(&spec.cap_drop), self.cap_drop);
        let tuning = &mut host.tuning;
        let is_as_secure = parse_security_options(&self.security_opt) == parse_security_options(&tuning.security_opt);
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
        if spec.labels.contains_key(LABEL) && self.binds.iter().all(|text| parse::bind(text).is_ok_and(is_there)) {
            let targets = Vec::from_iter(self.binds.iter().flat_map(|text| parse::bind(text)).map(|sent| sent.target));
            let is_named = |text: &String| {
                parse::bind(text).is_ok_and(|own| targets.contains(&own.target) || self.mounts.contains(&own.target))
            };
            // With `VolumesFrom`, the remaining binds come from other containers, and Docker does not list those.
            host.binds.retain(|text| !is_named(text) && self.volumes_from.is_empty());
            host.binds.splice(..0, self.binds.iter().cloned());
        }
        host.mounts =
            spec.mounts.iter().filter(|own| self.mounts.contains(&own.target)).cloned().map(Into::into).collect();
        host.tmpfs.clone_from(&self.tmpfs);
        host.tmpfs.retain(|target, options| parse::tmpfs(target, options).is_ok_and(is_there));
        host.volumes_from.clone_from(&self.volumes_from);
    }
}

fn prefer<T>(shown: &mut T, means_the_same: bool, sent: T) {
    if means_the_same {
        *shown = sent;
    }
}
