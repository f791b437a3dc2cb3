//! Networks, and what their hosts say about them.

pub mod ipam;

use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};
use tonic::Status;

use crate::Client;

/// How long to wait for one host's report on its kernel.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks each host of a network whether its kernel is configured as it should be.
pub async fn checked(
    client: &Client,
    network: &pb::Network,
) -> BTreeMap<String, Result<pb::CheckNetworkReply, String>> {
    let asked = network.hosts.iter().map(|host| async move {
        let request = pb::CheckNetworkRequest { network: network.id };
        let mut line = client.containers(Some(host.node));
        let said = match tokio::time::timeout(CHECK_TIMEOUT, line.check_network(request)).await {
            Ok(Ok(said)) => Ok(said.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("no answer within {} s", CHECK_TIMEOUT.as_secs())),
        };
        (host.name.clone(), said)
    });
    futures::future::join_all(asked).await.into_iter().collect()
}

/// Lists the networks of the cluster and of one host: all of them if there are no `names`. An empty `node` is the
/// daemon's own.
pub async fn list(client: &Client, names: &[String], node: &str) -> Result<Vec<pb::Network>, Status> {
    let request = pb::ListNetworksRequest { networks: names.to_vec(), node: node.to_owned() };
    Ok(client.hosts().list_host_networks(request).await?.into_inner().networks)
}

/// Finds a network of the cluster or of the daemon's own host.
pub async fn one(client: &Client, name: &str) -> Result<pb::Network, Status> {
    let found = list(client, &[name.to_owned()], "").await?.pop();
    found.ok_or_else(|| Status::not_found(format!("there is no network {name}")))
}

/// Removes a network of the cluster or of one host. An empty `node` is the daemon's own.
pub async fn remove(client: &Client, network: &str, node: &str) -> Result<(), Status> {
    let request = pb::RemoveNetworkRequest { network: network.to_owned(), node: node.to_owned() };
    client.hosts().remove_host_network(request).await.map(drop)
}
