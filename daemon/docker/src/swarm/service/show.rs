//! A service as `inspect` shows it, with what only Docker's clients need.

use serde_json::Value;
use shoal_common::{
    file::FileKind,
    port::PublishMode,
    service::{UpdateState, generic::Need},
};
use shoal_proto::pb;
use std::net::IpAddr;

use super::{
    container::UNCONFINED,
    read::{name_of, with_node_id},
    respell,
};
use crate::{
    Version, id,
    service::{ServiceSpec, inspected},
    swarm::{
        network::Networks,
        objects::{GenericResource, JobStatus, LogDriver, VirtualIp, value},
        spelling,
    },
};

/// `host`: the address of the host that answers. `with_defaults`: also those that the spec's author has left out.
pub fn shown(service: &pb::Service, networks: &Networks, host: Option<IpAddr>, with_defaults: bool) -> Value {
    let none = pb::ServiceSpec::default();
    let spec = service.spec.as_ref().unwrap_or(&none);
    let mut typed = inspected(service);
    typed.id = id::long(&typed.id);
    for (shown, vip) in typed.endpoint.virtual_ips.iter_mut().zip(&service.vips) {
        shown.addr = networks.with_prefix(vip.network, if vip.v4.is_empty() { &vip.v6 } else { &vip.v4 });
        shown.network_id = id::long(&shown.network_id);
    }
    // Docker forgets a finished update at the next change. Its command would not wait for the tasks of a new scale.
    let is_finished =
        |state: &str| matches!(state.parse(), Ok(UpdateState::Completed | UpdateState::RollbackCompleted));
    if service.update.as_ref().is_some_and(|update| is_finished(&update.state) && update.since_ms < service.updated_ms)
    {
        typed.update_status = None;
    }
    let mut shown = value(typed);
    complete(&mut shown["Spec"], spec);
    respell(&mut shown["Spec"], spec, with_defaults);
    name_ports(&mut shown["Endpoint"]["Ports"], &service.ports, spec);
    if let Some(address) = ingress_address(service, host) {
        shown["Endpoint"]["VirtualIPs"] =
            value([VirtualIp { network_id: "", addr: ipnet::IpNet::from(address).to_string() }]);
    }
    if let Some(previous) = service.earlier.first().and_then(|earlier| earlier.spec.as_ref()) {
        shown["PreviousSpec"] = spelled(previous, with_defaults);
    }
    if spec.job.is_some() {
        shown["JobStatus"] = value(JobStatus { job_iteration: Version { index: job_iteration(service) } });
    }
    shown
}

/// Docker gives a service with a port a VIP on its network `ingress`, and Prometheus finds services only by their VIPs.
/// Shoal has no such network, but each host answers at the port.
fn ingress_address(service: &pb::Service, host: Option<IpAddr>) -> Option<IpAddr> {
    let port = service.ports.iter().find(|port| port.mode == PublishMode::Ingress.to_string());
    port.filter(|_| service.vips.is_empty()).and_then(|port| port.host_ip.parse().ok().or(host))
}

/// Docker's command waits for the tasks that have this number. For a job with a schedule, any run will do.
pub fn job_iteration(service: &pb::Service) -> u64 {
    let job = service.spec.as_ref().and_then(|spec| spec.job.as_ref());
    if job.is_some_and(|job| !job.schedule.is_empty()) { service.version } else { service.spec_version }
}

/// The `Spec` of a task.
pub fn template(spec: &pb::ServiceSpec) -> Value {
    spelled(spec, false)["TaskTemplate"].take()
}

fn spelled(spec: &pb::ServiceSpec, with_defaults: bool) -> Value {
    let mut shown = plain(spec);
    respell(&mut shown, spec, with_defaults);
    shown
}

/// In Shoal's own spelling.
pub(super) fn plain(spec: &pb::ServiceSpec) -> Value {
    let mut shown = value(ServiceSpec::from(spec.clone()));
    complete(&mut shown, spec);
    shown
}

fn complete(shown: &mut Value, spec: &pb::ServiceSpec) {
    if let Some(labels) = shown["Labels"].as_object_mut() {
        labels.remove(spelling::LABEL);
    }
    if let Some(job) = shown["Mode"].get_mut("ReplicatedJob").filter(|job| job["MaxConcurrent"] == 0) {
        job["MaxConcurrent"] = job["TotalCompletions"].clone();
    }
    name_ports(&mut shown["EndpointSpec"]["Ports"], &spec.publish, spec);
    let task = &mut shown["TaskTemplate"];
    task["ForceUpdate"] = spec.forced.into();
    task["Runtime"] = "container".into();
    for (shown, attachment) in items(task, "Networks").zip(&spec.networks) {
        shown["Target"] = id::long(&attachment.network).into();
    }
    for constraint in items(&mut task["Placement"], "Constraints") {
        *constraint = with_node_id(constraint.as_str().unwrap_or_default(), id::long).into();
    }
    if let Some(need) = spec.generic.parse::<Need>().ok().filter(|need| !need.is_empty()) {
        let counted =
            need.0.iter().map(|(kind, count)| GenericResource::DiscreteResourceSpec { kind, value: (*count).into() });
        task["Resources"]["Reservations"]["GenericResources"] = counted.map(value).collect();
    }
    if let Some(container) = &spec.container {
        complete_container(task, container);
    }
}

fn complete_container(task: &mut Value, container: &pb::ContainerSpec) {
    if let Some(log) = task["ContainerSpec"].get("LogConfig") {
        task["LogDriver"] = value(LogDriver { name: &log["Type"], options: &log["Config"] });
    }
    let shown = &mut task["ContainerSpec"];
    shown["Isolation"] = "default".into();
    if container.stdin {
        shown["OpenStdin"] = true.into();
    }
    if container.no_new_privileges {
        shown["Privileges"]["NoNewPrivileges"] = true.into();
    }
    if container.unconfined {
        shown["Privileges"]["Seccomp"]["Mode"] = UNCONFINED.into();
    }
    if container.apparmor == UNCONFINED {
        shown["Privileges"]["AppArmor"]["Mode"] = "disabled".into();
    }
    for (shown, _) in items(shown, "Mounts").zip(&container.mounts).filter(|(_, mount)| mount.tmpfs_exec) {
        shown["TmpfsOptions"]["Options"] = value([["exec"]]);
    }
    for (kind, list, key) in [(FileKind::Secret, "Secrets", "SecretID"), (FileKind::Config, "Configs", "ConfigID")] {
        for (shown, file) in items(shown, list).zip(container.files.iter().filter(|it| it.kind == kind.to_string())) {
            shown[key] = id::of_file(kind, &file.name).into();
        }
    }
}

fn name_ports(shown: &mut Value, ports: &[pb::Publish], spec: &pb::ServiceSpec) {
    for (shown, port) in shown.as_array_mut().into_iter().flatten().zip(ports) {
        if let Some(named) = name_of(spec, port) {
            shown["Name"] = named.name.as_str().into();
        }
    }
}

fn items<'a>(object: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> {
    object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}
