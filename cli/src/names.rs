//! The names of objects, for completing one and for suggesting one that was misspelt.

use shoal_client::Client;
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

use crate::failure::{Exit, Failure};

/// How long the daemon may take to list names. A user does not wait long for a completion or a suggestion.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A login through ssh takes longer than a call.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Lists the names of all objects of one kind. The list is empty if the daemon does not answer in time.
pub(crate) async fn of(client: impl Future<Output = Option<Client>>, kind: &str) -> Vec<String> {
    let Ok(Some(client)) = timeout(CONNECT_TIMEOUT, client).await else { return Vec::new() };
    timeout(TIMEOUT, listed(&client, kind)).await.ok().and_then(Result::ok).unwrap_or_default()
}

async fn listed(client: &Client, kind: &str) -> Result<Vec<String>, Status> {
    Ok(match kind {
        "service" => {
            let all = client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services;
            all.into_iter().filter_map(|service| Some(service.spec?.name)).collect()
        }
        "node" => {
            let all = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
            all.into_iter().filter_map(|node| Some(node.description?.hostname)).collect()
        }
        "network" => {
            let all =
                client.hosts().list_host_networks(pb::ListNetworksRequest::default()).await?.into_inner().networks;
            all.into_iter().filter_map(|network| Some(network.spec?.name)).collect()
        }
        "container" => {
            let all =
                client.hosts().list_containers(pb::ListContainersRequest::default()).await?.into_inner().containers;
            all.into_iter().filter_map(|container| Some(container.spec?.name)).collect()
        }
        "stack" => {
            let all = client.control().list_stacks(pb::ListStacksRequest::default()).await?.into_inner().stacks;
            all.into_iter().map(|stack| stack.name).collect()
        }
        "image" => {
            let all = client.local().list_images(pb::ListImagesRequest {}).await?.into_inner().images;
            all.into_iter().flat_map(|image| image.references).collect()
        }
        _ => Vec::new(),
    })
}

/// Adds a similar name to "there is no KIND NAME".
pub(crate) async fn with_suggestion(client: Option<&Client>, failure: Failure) -> Failure {
    let missing = failure.message.strip_prefix("there is no ").filter(|_| failure.exit == Exit::NotFound);
    let Some((kind, typed)) = missing.and_then(|rest| rest.split_once(' ')) else { return failure };
    match similar(typed, &of(async { client.cloned() }, kind).await) {
        Some(name) => Failure { message: format!("{}: did you mean {name}?", failure.message), ..failure },
        None => failure,
    }
}

/// Finds a name that differs in at most about every fourth character, or that only adds the prefix of a stack.
fn similar<'a>(typed: &str, names: &'a [String]) -> Option<&'a String> {
    let distance = |name: &&String| strsim::osa_distance(typed, name);
    let near = names.iter().filter(|name| (1..=(typed.len() + 1) / 4).contains(&distance(name)));
    names.iter().find(|name| name.ends_with(&format!("_{typed}"))).or_else(|| near.min_by_key(distance))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_similar_name_is_suggested() {
        let names = ["web", "shop_db", "frontend", "w1"].map(str::to_owned);
        for (typed, meant) in [("wbe", "web"), ("db", "shop_db"), ("fronted", "frontend"), ("cache", ""), ("w9", "")] {
            assert_eq!(super::similar(typed, &names).map_or("", String::as_str), meant, "{typed}");
        }
    }
}
