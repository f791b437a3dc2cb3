//! Warns if a service on an encrypted network publishes ports while a host is outside the routing mesh ([`shoal_common::mesh`]).
//! Such a host forwards connections without using an overlay.

use shoal_client::Client;
use shoal_proto::pb;

use crate::{failure::Failure, out};

/// Prints the warnings for services that were just created or changed. Errors are ignored: the change has succeeded.
pub(super) async fn warn(client: &Client, services: Vec<String>) {
    for warning in warnings(client, services).await.unwrap_or_default() {
        out::note(format!("warning: {warning}"));
    }
}

async fn warnings(client: &Client, services: Vec<String>) -> Result<Vec<String>, Failure> {
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let services = client
        .control()
        .list_services(pb::ListServicesRequest { services, ..Default::default() })
        .await?
        .into_inner()
        .services;
    let mut warnings = Vec::new();
    for spec in services.into_iter().filter_map(|service| service.spec) {
        if spec.networks.is_empty() || spec.publish.iter().all(|port| port.mode == "host") {
            continue;
        }
        let names: Vec<String> = spec.networks.into_iter().map(|attachment| attachment.network).collect();
        let mut networks = shoal_client::networks::list(client, &names, "").await?.into_iter().filter_map(|n| n.spec);
        warnings.extend(networks.find(pb::NetworkSpec::encrypted).map(|network| {
            format!(
                "network {} is encrypted, but connections to the published ports of {} may travel between hosts in \
                 clear: upgrade all hosts, use TLS for them, or publish with mode=host",
                network.name, spec.name
            )
        }));
    }
    if warnings.is_empty() {
        return Ok(warnings);
    }
    let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
    let supports_mesh = |node: &pb::Node| node.description.as_ref().is_some_and(|it| it.relays);
    Ok(if nodes.iter().all(supports_mesh) { Vec::new() } else { warnings })
}
