//! Nodes, and the cluster itself.

use shoal_client::request_id;
use shoal_docker::{
    filters::Filters,
    id,
    swarm::{
        cluster::{self, JoinTokens, Node, Swarm},
        objects::UnlockKey,
    },
};
use shoal_proto::pb;
use tonic::Code;

use super::{Answer, Engine, query::Query, refusal::Refusal};

/// The placeholder for a join token that the client may not see. Docker's command prints it inside a command line.
const HIDDEN_TOKEN: &str = "hidden-on-this-socket:run-shoal-join-token";

impl Engine {
    pub(super) async fn nodes(&self, query: &Query) -> Answer<Vec<Node>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        filters.nodes(&mut found)?;
        Ok(found.iter().map(cluster::node).collect())
    }

    pub(super) async fn node(&self, name: &str) -> Answer<Node> {
        Ok(cluster::node(&self.one_node(name).await?))
    }

    pub(super) async fn update_node(&self, name: &str, query: &Query, body: &[u8]) -> Answer<()> {
        let present = self.one_node(name).await?;
        let mut request = cluster::parse_node_update(body, query.text("version"), &present)?;
        // Clients send the whole spec. If that of a drained node is unchanged, the user has repeated the drain.
        let is_unchanged = request == pb::UpdateNodeRequest { node: request.node.clone(), ..Default::default() };
        if is_unchanged && present.availability() == pb::Availability::Drain {
            request.availability = present.availability;
        }
        let request = pb::UpdateNodeRequest { request_id: request_id(), ..request };
        Ok(self.client.control().update_node(request).await.map(drop)?)
    }

    pub(super) async fn remove_node(&self, name: &str, query: &Query) -> Answer<()> {
        let request =
            pb::RemoveNodeRequest { node: id::own(name), force: query.is_set("force"), request_id: request_id() };
        let removed = self.client.control().remove_node(request).await;
        removed.map(drop).map_err(|status| Refusal::from(status).about("node", name))
    }

    async fn one_node(&self, name: &str) -> Answer<pb::Node> {
        let request = pb::ListNodesRequest { nodes: vec![id::own(name)], ..Default::default() };
        let found = self.client.control().list_nodes(request).await;
        let found = found.map_err(|status| Refusal::from(status).about("node", name))?.into_inner().nodes;
        found.into_iter().next().ok_or_else(|| Refusal::missing("node", name))
    }

    pub(super) async fn swarm(&self) -> Answer<Swarm> {
        let (found, worker, manager) =
            tokio::try_join!(self.cluster(), self.token(pb::Role::Worker), self.token(pb::Role::Manager))?;
        Ok(cluster::swarm(found, JoinTokens { worker, manager }))
    }

    pub(super) async fn update_swarm(&self, query: &Query, body: &[u8]) -> Answer<()> {
        let request = cluster::parse_swarm_update(body, query.text("version"), &self.cluster().await?)?;
        if request != pb::UpdateClusterRequest::default() {
            self.client.control().update_cluster(request).await?;
        }
        for (key, role) in [("rotateWorkerToken", pb::Role::Worker), ("rotateManagerToken", pb::Role::Manager)] {
            if query.is_set(key) {
                self.client
                    .control()
                    .get_join_token(pb::GetJoinTokenRequest { role: role.into(), rotate: true, ttl_ms: None })
                    .await?;
            }
        }
        if query.is_set("rotateManagerUnlockKey") {
            self.client.control().get_unlock_key(pb::GetUnlockKeyRequest { rotate: true }).await?;
        }
        Ok(())
    }

    pub(super) async fn unlock_key(&self) -> Answer<UnlockKey> {
        let reply = self.client.control().get_unlock_key(pb::GetUnlockKeyRequest { rotate: false }).await?;
        Ok(UnlockKey { unlock_key: reply.into_inner().key })
    }

    async fn cluster(&self) -> Answer<pb::GetClusterReply> {
        Ok(self.client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner())
    }

    async fn token(&self, role: pb::Role) -> Answer<String> {
        if !self.writes {
            return Ok(HIDDEN_TOKEN.to_owned());
        }
        match self
            .client
            .control()
            .get_join_token(pb::GetJoinTokenRequest { role: role.into(), rotate: false, ttl_ms: None })
            .await
        {
            Ok(reply) => Ok(reply.into_inner().token),
            Err(status) if status.code() == Code::PermissionDenied => Ok(HIDDEN_TOKEN.to_owned()),
            Err(status) => Err(status.into()),
        }
    }
}
