//! What only managers know beside services: nodes, secrets, configs and the cluster itself.

use serde_json::Value;
use shoal_proto::pb;

use super::{
    Answer, Engine,
    refusal::Refusal,
    route::{Kind, Query},
};
use crate::{
    filters::Filters,
    view::{self, file, node},
};

impl Engine {
    pub(super) async fn nodes(&self, query: &Query) -> Answer {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        filters.nodes(&mut found)?;
        Ok(found.iter().map(node::inspected).collect())
    }

    pub(super) async fn node(&self, name: &str) -> Answer {
        let request = pb::ListNodesRequest { nodes: vec![name.to_owned()], ..Default::default() };
        let found = self.client.control().list_nodes(request).await;
        let found = found.map_err(|status| Refusal::from(status).about("node", name))?.into_inner().nodes;
        found.first().map(node::inspected).ok_or_else(|| Refusal::missing("node", name))
    }

    /// Without join tokens.
    pub(super) async fn swarm(&self) -> Answer {
        let found = self.client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
        Ok(view::Cluster::from(found).shown())
    }

    pub(super) async fn files(&self, kind: Kind, query: &Query) -> Answer {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = self.all_files(kind).await?;
        filters.files(&mut found)?;
        Ok(found.iter().map(file::inspected).collect::<Value>())
    }

    pub(super) async fn file(&self, kind: Kind, name: &str) -> Answer {
        let found = self.all_files(kind).await?.into_iter().find(|found| found.name == name);
        found.as_ref().map(file::inspected).ok_or_else(|| Refusal::missing(word(kind), name))
    }

    /// A list has no content, unlike the answer to a request that names a config.
    async fn all_files(&self, kind: Kind) -> Answer<Vec<pb::File>> {
        let request = pb::ListFilesRequest { kind: word(kind).to_owned(), names: Vec::new() };
        Ok(self.client.control().list_files(request).await?.into_inner().files)
    }
}

fn word(kind: Kind) -> &'static str {
    if kind == Kind::Secret { "secret" } else { "config" }
}
