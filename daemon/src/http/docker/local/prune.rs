//! The prunes of containers, networks, volumes and images.

use shoal_client::prune::{Choice, Prune, Report};
use shoal_docker::{
    container::long_id,
    filters::Filters,
    host::{
        prune::flag,
        reply::{Deleted, ImageRemoval, Pruned},
    },
    swarm::objects::NetworksPruned,
};
use shoal_proto::pb;
use shoal_rt::clock::now;

use crate::http::docker::{Answer, Engine, query::Query, version::Version};

/// From this version on, a prune keeps volumes that have a name, unless its filter says `all`.
const KEEPS_NAMED_VOLUMES: Version = Version(1, 42);

impl Engine {
    pub(super) async fn prune_containers(&self, query: &Query) -> Answer<Pruned> {
        let (_, choice) = choice(query, &["label", "label!", "until"])?;
        let report = unless_failed(self.prune(&choice).containers().await?)?;
        let deleted = Deleted::Containers(report.containers.iter().map(|(id, _)| long_id(id.0)).collect());
        Ok(Pruned { deleted, space_reclaimed: report.freed_bytes })
    }

    pub(in crate::http::docker) async fn prune_networks(&self, query: &Query) -> Answer<NetworksPruned> {
        let (_, choice) = choice(query, &["label", "label!", "until"])?;
        Ok(NetworksPruned { networks_deleted: unless_failed(self.prune(&choice).networks(true).await?)?.networks })
    }

    pub(super) async fn prune_volumes(&self, query: &Query, version: Version) -> Answer<Pruned> {
        let (filters, choice) = choice(query, &["all", "label", "label!"])?;
        let named = flag(&filters, "all")?.unwrap_or(version < KEEPS_NAMED_VOLUMES);
        let report = unless_failed(self.prune(&choice).volumes(named).await?)?;
        Ok(Pruned { deleted: Deleted::Volumes(report.volumes), space_reclaimed: report.freed_bytes })
    }

    pub(super) async fn prune_images(&self, query: &Query) -> Answer<Pruned> {
        let (filters, choice) = choice(query, &["dangling", "label", "label!", "until"])?;
        let tagged = flag(&filters, "dangling")? == Some(false);
        let report = self.prune(&choice).images(tagged, false).await?;
        let removals = |image: pb::Image| {
            image.references.into_iter().map(ImageRemoval::Untagged).chain([ImageRemoval::Deleted(image.id)])
        };
        let deleted = Deleted::Images(report.images.images.into_iter().flat_map(removals).collect());
        Ok(Pruned { deleted, space_reclaimed: report.freed_bytes })
    }

    fn prune<'a>(&'a self, choice: &'a Choice) -> Prune<'a> {
        Prune { client: &self.client, node: None, choice }
    }
}

fn choice(query: &Query, known: &[&str]) -> Answer<(Filters, Choice)> {
    let filters = Filters::parse(query.text("filters"))?;
    let choice = Choice::of(filters.allow(known)?, now().0)?;
    Ok((filters, choice))
}

/// Docker's answer has no field for errors, so the first failure replaces the report.
fn unless_failed(report: Report) -> Answer<Report> {
    match report.failures.first() {
        Some(first) => Err(first.clone().into()),
        None => Ok(report),
    }
}
