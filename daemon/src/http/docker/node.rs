//! What only managers know beside services: nodes, secrets, configs and the cluster itself.

use shoal_common::file::FileKind;
use shoal_docker::{filters::Filters, node, secret};
use shoal_proto::pb;

use super::{Answer, Engine, query::Query, refusal::Refusal};

impl Engine {
    pub(super) async fn nodes(&self, query: &Query) -> Answer<Vec<node::Node>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        filters.nodes(&mut found)?;
        Ok(found.iter().map(node::inspected).collect())
    }

    pub(super) async fn node(&self, name: &str) -> Answer<node::Node> {
        let request = pb::ListNodesRequest { nodes: vec![name.to_owned()], ..Default::default() };
        let found = self.client.control().list_nodes(request).await;
        let found = found.map_err(|status| Refusal::from(status).about("node", name))?.into_inner().nodes;
        found.first().map(node::inspected).ok_or_else(|| Refusal::missing("node", name))
    }

    /// Without join tokens.
    pub(super) async fn swarm(&self) -> Answer<shoal_docker::cluster::ClusterInfo> {
        let found = self.client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        Ok(shoal_docker::cluster::Cluster::from(found).shown())
    }

    pub(super) async fn files(&self, kind: FileKind, query: &Query) -> Answer<Vec<secret::SecretOrConfig>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.all_files(kind).await?;
        filters.files(&mut found)?;
        Ok(found.iter().map(secret::inspected).collect())
    }

    pub(super) async fn file(&self, kind: FileKind, name: &str) -> Answer<secret::SecretOrConfig> {
        let found = self.all_files(kind).await?.into_iter().find(|found| found.name == name);
        found.as_ref().map(secret::inspected).ok_or_else(|| Refusal::missing(&kind.to_string(), name))
    }

    /// A list has no content, unlike the answer to a request that names a config.
    async fn all_files(&self, kind: FileKind) -> Answer<Vec<pb::File>> {
        let request = pb::ListFilesRequest { kind: kind.to_string(), names: Vec::new() };
        Ok(self.client.control().list_files(request).await?.into_inner().files)
    }
}
