//! Adapts what `shoal inspect` prints for a container to Docker's API.

use shoal_common::WorkloadId;
use shoal_proto::pb;

use super::{Container, HealthConfig, PortBinding, client_config::ClientConfig, inspected};
use crate::{Labels, id, unset};

/// The labels of a task's container whose values are ids.
const ID_LABELS: [&str; 3] = ["com.docker.swarm.node.id", "com.docker.swarm.service.id", "com.docker.swarm.task.id"];

/// The id of a container for Docker's clients.
pub fn long_id(container: u64) -> String {
    id::long(&WorkloadId(container).to_string())
}

/// Replaces the ids in a task's labels with the long ids of the API.
pub fn lengthen_ids(labels: &mut Labels) {
    labels.iter_mut().filter(|(key, _)| ID_LABELS.contains(&key.as_str())).for_each(|(_, id)| *id = id::long(id));
}

/// The name that a client has given to a container, if its name in Shoal is a shortened one.
pub fn long_name(c: &pb::Container) -> Option<String> {
    let spec = c.spec.as_ref()?;
    Some(ClientConfig::of(spec.container.as_ref()?).long_name)
        .filter(|long| !long.is_empty() && id::stored_name(long) == spec.name)
}

/// Shows a container as the API does. It takes the same arguments as [`inspected`].
pub fn for_api(
    c: &pb::Container,
    described: Option<&pb::Description>,
    running: Option<&pb::ContainerStats>,
) -> Container {
    let mut shown = inspected(c, described, running);
    let networks = shown.network_settings.networks.values_mut().map(|endpoint| &mut endpoint.network_id);
    let sidecars = shown.sidecars.iter_mut().map(|sidecar| &mut sidecar.id);
    networks.chain(sidecars).chain([&mut shown.id, &mut shown.node.id]).for_each(|id| *id = id::long(id));
    lengthen_ids(&mut shown.config.labels);
    for mode in [&mut shown.host_config.network_mode, &mut shown.host_config.tuning.ipc_mode] {
        if let Some(other) = mode.strip_prefix("container:") {
            *mode = format!("container:{}", id::long(other));
        }
    }
    // Docker shows the image's id here, and its reference in `Config`.
    if let Some(image) = described.and_then(|described| described.image.as_ref()?.image.as_ref()) {
        shown.image.clone_from(&image.id);
    }
    // Traefik drops a container that has any health but "healthy".
    shown.state.health.take_if(|health| health.status == "none");
    (shown.unset, shown.state.unset) = (Some(unset::Container::new()), Some(unset::State::default()));
    (shown.config.unset, shown.host_config.unset) = (Some(Default::default()), Some(Default::default()));
    shown.network_settings.unset = Some(Default::default());
    // Compose takes the presence of this field for a health check.
    shown.config.healthcheck.take_if(|check| *check == HealthConfig::default());
    // Docker has an error only for a container that could not start.
    if c.status.as_ref().is_some_and(|status| !status.unstarted) {
        shown.state.error.clear();
    }
    if let Some(long) = long_name(c) {
        shown.name = format!("/{long}");
    }
    for bindings in shown.network_settings.ports.values_mut() {
        *bindings = bindings.iter().flat_map(addressed).collect();
    }
    shown
}

/// Clients parse the address of a published port, so "all addresses" has to be written out.
fn addressed(binding: &PortBinding) -> Vec<PortBinding> {
    let at = |ip: &str| PortBinding { host_ip: ip.to_owned(), host_port: binding.host_port.clone() };
    if binding.host_ip.is_empty() { vec![at("0.0.0.0"), at("::")] } else { vec![binding.clone()] }
}
