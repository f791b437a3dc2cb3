//! The `NodePeers` service, by which other hosts tell this one what its assignment cannot.

use shoal_proto::pb::{self, node_peers_server};
use shoal_rt::{Boxed, peer};
use tonic::{Request, Response, Status};

use crate::Host;

pub fn peers_service(host: Host) -> Boxed<node_peers_server::NodePeersServer<Peers>> {
    Boxed::new(node_peers_server::NodePeersServer::new(Peers { host }))
}

#[derive(Debug)]
pub struct Peers {
    host: Host,
}

#[tonic::async_trait]
impl node_peers_server::NodePeers for Peers {
    async fn announce_manager(
        &self,
        request: Request<pb::AnnounceManagerRequest>,
    ) -> Result<Response<pb::AnnounceManagerReply>, Status> {
        let manager = peer::node(&request)?.node;
        let address =
            request.get_ref().address.parse().map_err(|_| Status::invalid_argument("address: expected IP:PORT"))?;
        self.host.announced().send_modify(|announced| _ = announced.insert(manager, address));
        Ok(Response::new(pb::AnnounceManagerReply {}))
    }
}
