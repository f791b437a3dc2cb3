//! The flag `--encrypted` of `cluster update` and `cluster upgrade`.

use shoal_client::Client;
use shoal_common::{Level, NodeId, tunnel::ENCRYPTED_LABEL};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use crate::{
    failure::{Exit, Failure},
    out,
};

/// How long a command waits for the switch. The hosts' trials take a few seconds.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);

async fn cluster(client: &Client) -> Result<pb::GetClusterReply, Failure> {
    Ok(client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner())
}

pub(super) async fn level(client: &Client) -> Result<Level, Failure> {
    Ok(Level(cluster(client).await?.level()))
}

/// A manager of release 0.4 would ignore the request, and report success.
pub(super) async fn require_level(client: &Client, what: &str) -> Result<(), Failure> {
    if level(client).await? >= Level::V0_5 {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{what} once all hosts run this release. The cluster then encrypts by itself, unless you run 'shoal cluster upgrade \
         --encrypted=false' before"
    )))
}

/// Waits until the cluster is encrypted or plain, and says which. Below level 9, it says nothing.
pub(super) async fn await_switch(client: &Client) -> Result<(), Failure> {
    let end = Instant::now() + SWITCH_TIMEOUT;
    loop {
        let cluster = cluster(client).await?;
        if Level(cluster.level()) < Level::V0_5 {
            return Ok(());
        } else if cluster.encryption_awaits.is_empty() {
            return out::line(match cluster.encrypted {
                true => "Overlays and published ports are encrypted between the hosts.",
                false => "Overlays and published ports cross the hosts' network in clear.",
            });
        } else if Instant::now() >= end {
            let why = format!("the cluster keeps serving, and switches by itself later: {}", cluster.encryption_awaits);
            return Err(Failure::new(Exit::NotConverged, why));
        }
        sleep(POLL).await;
    }
}

/// Records the choice for the end of an upgrade. A cluster of level 8 can store it only as a label of its managers.
pub(super) async fn choose_for_upgrade(client: &Client, is_encrypted: bool) -> Result<(), Failure> {
    if level(client).await? >= Level::V0_5 {
        let request = pb::UpdateClusterRequest { encrypted: Some(is_encrypted), ..Default::default() };
        return Ok(client.control().update_cluster(request).await.map(drop)?);
    }
    for node in shoal_client::nodes::list(client, &[]).await?.iter().filter(|it| it.role() == pb::Role::Manager) {
        let mut request = pb::UpdateNodeRequest { node: NodeId(node.id).to_string(), ..Default::default() };
        if is_encrypted {
            request.labels_remove.extend(node.labels.keys().filter(|key| *key == ENCRYPTED_LABEL).cloned());
        } else {
            request.labels_add.insert(ENCRYPTED_LABEL.to_owned(), "false".to_owned());
        }
        client.control().update_node(request).await?;
    }
    out::line(match is_encrypted {
        true => "After the upgrade, the cluster encrypts everything between its hosts.",
        false => "After the upgrade, the cluster becomes plain, once no network asks for encryption.",
    })
}
