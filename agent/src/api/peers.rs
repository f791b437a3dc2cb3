//! The `NodePeers` service, by which other hosts tell this one what its assignment cannot.

use shoal_common::NodeId;
use shoal_proto::pb::{self, node_peers_server};
use shoal_rt::{Boxed, Peer};
use std::time::Duration;
use tonic::{Request, Response, Status};

use crate::Host;
use crate::corrections::serving;

pub fn peers_service(host: Host) -> Boxed<node_peers_server::NodePeersServer<Peers>> {
    Boxed::new(node_peers_server::NodePeersServer::new(Peers { host }))
}

#[derive(Debug)]
pub struct Peers {
    host: Host,
}

fn caller<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let identity = request.extensions().get::<Peer>().and_then(|peer| peer.identity);
    identity.map(|it| it.node).ok_or_else(|| Status::unauthenticated("this call needs a node's certificate"))
}

#[tonic::async_trait]
impl node_peers_server::NodePeers for Peers {
    async fn announce_manager(
        &self,
        request: Request<pb::AnnounceManagerRequest>,
    ) -> Result<Response<pb::AnnounceManagerReply>, Status> {
        let manager = caller(&request)?;
        let address =
            request.get_ref().address.parse().map_err(|_| Status::invalid_argument("address: expected IP:PORT"))?;
        if self.host.standing().unconnected_for(Duration::ZERO).is_some() {
            self.host.announced().send_modify(|announced| _ = announced.insert(manager, address));
        }
        Ok(Response::new(pb::AnnounceManagerReply {}))
    }

    async fn identify(&self, _: Request<pb::IdentifyRequest>) -> Result<Response<pb::IdentifyReply>, Status> {
        let standing = self.host.standing();
        let (boot, address) = standing.machine().map(|it| (it.boot, it.address.to_string())).unwrap_or_default();
        let (is_copy, no_session) =
            (standing.copied_in().is_some(), standing.unconnected_for(Duration::ZERO).unwrap_or_default());
        let (manager, manager_address) =
            standing.manager().map(|(node, at)| (node.0, at.to_string())).unwrap_or_default();
        let position = self.host.assignment().position();
        let (timeline, timeline_from) = position.timeline.map(|it| (it.id, it.from.0)).unwrap_or_default();
        Ok(Response::new(pb::IdentifyReply {
            boot,
            address,
            is_copy,
            no_session,
            manager,
            manager_address,
            generation: position.index.0,
            timeline,
            timeline_from,
        }))
    }

    async fn report_serving(
        &self,
        request: Request<pb::ReportServingRequest>,
    ) -> Result<Response<pb::ReportServingReply>, Status> {
        let (caller, report) = (caller(&request)?, request.into_inner());
        let is_taken =
            serving::learn(&self.host, caller, report).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(pb::ReportServingReply { own: serving::report(&self.host), has_manager: !is_taken }))
    }
}
