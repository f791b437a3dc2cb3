//! Gives the password files and pages of routes to the hosts that run a proxy.

use shoal_common::NodeId;
use shoal_proto::pb;
use shoal_state::State;
use tonic::Status;

pub(super) fn content(
    state: &State,
    host: NodeId,
    asked: &pb::GetRouteFileRequest,
) -> Result<pb::GetRouteFileReply, Status> {
    if !state.nodes.get(&host).is_some_and(|node| state.is_proxy_host(node)) {
        return Err(Status::failed_precondition(format!("{host} runs no proxy")));
    }
    let found = state.route_files().find(|(file, _)| Some(file.clone().into()) == asked.file);
    let (_, content) = found.ok_or_else(|| Status::not_found("no route has this file with this content"))?;
    Ok(pb::GetRouteFileReply { content: content.to_vec() })
}
