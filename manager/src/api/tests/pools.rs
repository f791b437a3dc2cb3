//! `cluster update` with address pools.

use shoal_proto::pb::{self, control_server::Control as _};
use tonic::{Code, Request};

use super::stage::{Stage, refused};

#[tokio::test]
async fn a_change_of_the_pools_is_checked_and_answered_with_the_new_ones() {
    let stage = Stage::set().await;
    let add = |pools: &[&str]| {
        let add = pools.iter().map(ToString::to_string).collect();
        let pools = Some(pb::PoolsChange { add, ..Default::default() });
        stage.control.update_cluster(Request::new(pb::UpdateClusterRequest { pools, ..Default::default() }))
    };
    refused(add(&["fd00::/48"]).await, Code::InvalidArgument, "an IPv4 subnet");
    refused(add(&["10.7.0.0/16"; 257]).await, Code::InvalidArgument, "at most 256");
    assert_eq!(add(&["10.7.0.0/16"]).await.unwrap().into_inner().address_pools, ["10.0.0.0/16", "10.7.0.0/16"]);
}
