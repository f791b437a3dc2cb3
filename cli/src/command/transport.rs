//! The flag `--encrypted` of `cluster update` and `cluster upgrade`.

use shoal_client::Client;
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

/// Waits until the cluster is encrypted or plain, and says which.
pub(super) async fn await_switch(client: &Client) -> Result<(), Failure> {
    let end = Instant::now() + SWITCH_TIMEOUT;
    loop {
        let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        if cluster.encryption_awaits.is_empty() {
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
