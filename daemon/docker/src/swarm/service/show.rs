//! Shows a service as `inspect` does, with the fields that only Docker's clients need.

use serde_json::Value;
use shoal_common::{port::PublishMode, service::UpdateState};
use shoal_proto::pb;
use std::net::IpAddr;

use super::{plain::name_ports, spelled::spelled};
use crate::{
    Version, id,
    service::{JobStatus, Service, VirtualIp, with_spec},
    swarm::network::Networks,
};

/// `host` is the address of the host that answers. With `with_defaults`, a spec also has the defaults that its author has
/// left out.
pub fn shown(service: &pb::Service, networks: &Networks, host: Option<IpAddr>, with_defaults: bool) -> Service<Value> {
    let none = pb::ServiceSpec::default();
    let spec = service.spec.as_ref().unwrap_or(&none);
    let mut shown = with_spec(service, spelled(spec, with_defaults));
    shown.id = id::long(&shown.id);
    for (shown, vip) in shown.endpoint.virtual_ips.iter_mut().zip(&service.vips) {
        shown.addr = networks.with_prefix(vip.network, if vip.v4.is_empty() { &vip.v6 } else { &vip.v4 });
        shown.network_id = id::long(&shown.network_id);
    }
    if let Some(address) = ingress_address(service, host) {
        shown.endpoint.virtual_ips =
            vec![VirtualIp { addr: ipnet::IpNet::from(address).to_string(), ..<_>::default() }];
    }
    name_ports(&mut shown.endpoint.ports, spec);
    // Docker forgets a finished update at the next change. Otherwise `docker service scale` would not wait for new tasks.
    let is_finished =
        |state: &str| matches!(state.parse(), Ok(UpdateState::Completed | UpdateState::RollbackCompleted));
    if service.update.as_ref().is_some_and(|update| is_finished(&update.state) && update.since_ms < service.updated_ms)
    {
        shown.update_status = None;
    }
    let previous = service.earlier.first().and_then(|earlier| earlier.spec.as_ref());
    shown.previous_spec = previous.map(|previous| spelled(previous, with_defaults));
    shown.job_status =
        spec.job.as_ref().map(|_| JobStatus { job_iteration: Version { index: job_iteration(service) } });
    shown
}

/// The address to show as the service's VIP on Docker's network `ingress`, because Prometheus finds services only by their VIPs.
/// Shoal has no such network, but each host answers at the published port.
fn ingress_address(service: &pb::Service, host: Option<IpAddr>) -> Option<IpAddr> {
    let port = service.ports.iter().find(|port| port.mode == PublishMode::Ingress.to_string());
    port.filter(|_| service.vips.is_empty())
        .and_then(|port| port.host_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified()).or(host))
}

/// `docker service create` waits for the tasks with this iteration number. For a scheduled job, all runs have the same
/// one.
pub fn job_iteration(service: &pb::Service) -> u64 {
    let job = service.spec.as_ref().and_then(|spec| spec.job.as_ref());
    if job.is_some_and(|job| !job.schedule.is_empty()) { service.version } else { service.spec_version }
}

/// The `Spec` of a task.
pub fn template(spec: &pb::ServiceSpec) -> Value {
    spelled(spec, false)["TaskTemplate"].take()
}
