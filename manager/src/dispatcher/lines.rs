//! The `NodeLines` service, which passes orders for lines to the hosts that have their session here.

use futures::{StreamExt as _, stream::BoxStream};
use shoal_common::NodeId;
use shoal_proto::pb::{
    self,
    node_lines_server::{NodeLines, NodeLinesServer},
};
use shoal_rt::{Boxed, line::Ticket};
use tonic::{Request, Response, Status};

use crate::{ManagerHandle, peer};

#[derive(Debug)]
pub struct LineOrders {
    handle: ManagerHandle,
}

pub fn service(handle: ManagerHandle) -> Boxed<NodeLinesServer<LineOrders>> {
    Boxed::new(NodeLinesServer::new(LineOrders { handle }))
}

#[tonic::async_trait]
impl NodeLines for LineOrders {
    type AwaitLineOrdersStream = BoxStream<'static, Result<pb::LineOrder, Status>>;

    async fn await_line_orders(
        &self,
        request: Request<pb::AwaitLineOrdersRequest>,
    ) -> Result<Response<Self::AwaitLineOrdersStream>, Status> {
        let (manager, handle) = (self.handle.manager()?, self.handle.clone());
        let orders = manager.lines.orders(peer::node(&request)?.node).map(Ok::<_, Status>);
        Ok(Response::new(orders.take_until(async move { handle.vacated().await }).boxed()))
    }

    async fn order_line(&self, request: Request<pb::OrderLineRequest>) -> Result<Response<pb::OrderLineReply>, Status> {
        let (manager, caller) = (self.handle.manager()?, peer::manager(&request)?.node);
        let pb::OrderLineRequest { node, ticket } = request.into_inner();
        let has_session = manager.lines.order(NodeId(node), caller, Ticket(ticket));
        Ok(Response::new(pb::OrderLineReply { has_session }))
    }
}
