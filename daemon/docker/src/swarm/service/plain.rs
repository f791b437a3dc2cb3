//! Shows the spec of a service in Shoal's own spelling: what `inspect` shows, and the fields that only the API has.

use serde_json::Value;
use shoal_common::{
    file::FileKind,
    service::{Constraint, ConstraintKey, generic::Need},
};
use shoal_proto::pb;

use super::container::UNCONFINED;
use crate::{
    id,
    service::{
        ContainerSpec, GenericResource, LogDriver, Mode, PortConfig, Privileges, SecurityMode, ServiceSpec, TaskSpec,
    },
    swarm::{objects::value, spelling},
};

pub(super) fn plain(spec: &pb::ServiceSpec) -> Value {
    let mut shown = ServiceSpec::from(spec.clone());
    shown.labels.remove(spelling::LABEL);
    if let Mode::ReplicatedJob { max_concurrent: all @ 0, total_completions } = &mut shown.mode {
        *all = *total_completions;
    }
    name_ports(&mut shown.endpoint_spec.ports, spec);
    complete_task(&mut shown.task_template, spec);
    if let Some(container) = &spec.container {
        complete_container(&mut shown.task_template.container_spec, container);
    }
    value(shown)
}

/// Gives each published port the first name that its target has.
pub(super) fn name_ports(ports: &mut [PortConfig], spec: &pb::ServiceSpec) {
    for port in ports {
        let mut names = spec.container.iter().flat_map(|container| &container.ports);
        port.name =
            names.find(|it| it.port == port.target_port && it.protocol == port.protocol).map(|it| it.name.clone());
    }
}

fn complete_task(task: &mut TaskSpec, spec: &pb::ServiceSpec) {
    (task.force_update, task.runtime) = (Some(spec.forced), Some("container"));
    let log = task.container_spec.tuning.log_config.clone();
    task.log_driver = log.map(|log| LogDriver { name: log.r#type, options: log.config });
    task.networks.iter_mut().for_each(|network| network.target = id::long(&network.target));
    for text in &mut task.placement.constraints {
        if let Ok(constraint @ Constraint { key: ConstraintKey::NodeId, .. }) = text.parse() {
            *text = Constraint { value: id::long(&constraint.value), ..constraint }.to_string();
        }
    }
    let needs = spec.generic.parse::<Need>().unwrap_or_default().0.into_iter();
    task.resources.reservations.generic_resources =
        needs.map(|(kind, value)| GenericResource::DiscreteResourceSpec { kind, value }).collect();
}

fn complete_container(shown: &mut ContainerSpec, container: &pb::ContainerSpec) {
    (shown.isolation, shown.open_stdin) = (Some("default"), container.stdin);
    shown.privileges = Privileges {
        no_new_privileges: container.no_new_privileges,
        seccomp: container.unconfined.then_some(SecurityMode { mode: UNCONFINED }),
        app_armor: (container.apparmor == UNCONFINED).then_some(SecurityMode { mode: "disabled" }),
    };
    for tmpfs in shown.mounts.iter_mut().map(|mount| &mut mount.tmpfs_options).filter(|tmpfs| tmpfs.exec) {
        tmpfs.options = vec![["exec"]];
    }
    shown.secrets.iter_mut().for_each(|file| file.secret_id = id::of_file(FileKind::Secret, &file.secret_name));
    shown.configs.iter_mut().for_each(|file| file.config_id = id::of_file(FileKind::Config, &file.config_name));
}
