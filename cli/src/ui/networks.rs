//! What the page of networks shows besides the overview: the addresses of a network, and the entries of its hosts.

use serde_json::{Value, json};
use shoal_client::{
    Client,
    networks::{checked, ipam::Addresses, one},
};
use shoal_docker::network::host_checks;
use tonic::Status;

/// How many hosts one request checks. Each check dumps a part of that host's kernel.
const CHECKED_HOSTS: usize = 64;

pub(super) async fn addresses(client: &Client, network: &str) -> Result<Addresses, Status> {
    Ok(Addresses::of(&one(client, network).await?))
}

/// Checks the network's first hosts by name, or only `node`.
pub(super) async fn hosts(client: &Client, network: &str, node: Option<String>) -> Result<Value, Status> {
    let mut network = one(client, network).await?;
    network.hosts.retain(|host| node.as_ref().is_none_or(|node| *node == host.name));
    network.hosts.sort_by(|a, b| a.name.cmp(&b.name));
    let unchecked = network.hosts.len().saturating_sub(CHECKED_HOSTS);
    network.hosts.truncate(CHECKED_HOSTS);
    Ok(json!({ "Hosts": host_checks(&checked(client, &network).await), "Unchecked": unchecked }))
}
