//! Removes what nobody uses.

use shoal_client::containers::{descriptions, life};
use shoal_docker::{
    container::{long_id, row},
    filters::Filters,
    host::{
        prune::{Choice, flag, is_stopped},
        reply::{Deleted, ImageRemoval, Pruned},
    },
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::http::docker::{Answer, Engine, query::Query, route::Version};

/// From this version on, a prune keeps volumes that have a name, unless its filter says `all`.
const KEEPS_NAMED_VOLUMES: Version = Version(1, 42);
/// How long managers may take to say which volumes tasks wait for.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(3);

impl Engine {
    pub(super) async fn prune_containers(&self, query: &Query) -> Answer<Pruned> {
        let (_, choice) = choice(query, &["label", "label!", "until"])?;
        let mut found =
            self.client.hosts().list_containers(pb::ListContainersRequest::default()).await?.into_inner().containers;
        found.retain(is_stopped);
        // The labels of its image count, too.
        let described = descriptions(&self.client, &mut found).await;
        found.retain(|c| {
            described.contains_key(&c.id) && choice.fits(c.created_ms, &row(c, described.get(&c.id), 0).labels)
        });
        let (usage, mut deleted, mut space_reclaimed) = (self.disk_usage().await?.containers, Vec::new(), 0);
        for container in found {
            if is_removed(life::remove(&self.client, &container, false, false).await)? {
                let usage = usage.iter().find(|usage| usage.id == container.id);
                space_reclaimed += usage.map_or(0, |usage| usage.written_bytes + usage.log_bytes);
                deleted.push(long_id(container.id));
            }
        }
        Ok(Pruned { deleted: Deleted::Containers(deleted), space_reclaimed })
    }

    pub(super) async fn prune_volumes(&self, query: &Query, version: Version) -> Answer<Pruned> {
        let (filters, choice) = choice(query, &["all", "label", "label!"])?;
        let all = flag(&filters, "all")?.unwrap_or(version < KEEPS_NAMED_VOLUMES);
        let (mut found, awaited) = (self.list_volumes(Vec::new()).await?, self.awaited_volumes().await);
        found.retain(|volume| {
            (all || volume.anonymous)
                && volume.users.is_empty()
                && !awaited.contains(&volume.name)
                && choice.fits(volume.created_ms, &volume.labels)
        });
        let (usage, mut deleted, mut space_reclaimed) = (self.disk_usage().await?.volumes, Vec::new(), 0);
        for pb::HostVolume { name, .. } in found {
            if is_removed(self.delete_volume(&name).await)? {
                space_reclaimed += usage.iter().find(|usage| usage.name == name).map_or(0, |usage| usage.bytes);
                deleted.push(name);
            }
        }
        Ok(Pruned { deleted: Deleted::Volumes(deleted), space_reclaimed })
    }

    pub(super) async fn prune_images(&self, query: &Query) -> Answer<Pruned> {
        let (filters, choice) = choice(query, &["dangling", "label", "label!", "until"])?;
        let request = choice.of_images(flag(&filters, "dangling")? == Some(false));
        let reply = self.client.disk(None).prune_images(request).await?.into_inner();
        let removals = |image: pb::Image| {
            image.references.into_iter().map(ImageRemoval::Untagged).chain([ImageRemoval::Deleted(image.id)])
        };
        let deleted = Deleted::Images(reply.images.into_iter().flat_map(removals).collect());
        Ok(Pruned { deleted, space_reclaimed: reply.freed_bytes })
    }

    async fn disk_usage(&self) -> Answer<pb::GetDiskUsageReply> {
        Ok(self.client.disk(None).get_disk_usage(pb::GetDiskUsageRequest {}).await?.into_inner())
    }

    /// The volumes whose data a task misses: one of this name may be all that is left of it. Only a manager knows them.
    async fn awaited_volumes(&self) -> Vec<String> {
        let reply = timeout(CLAIMS_TIMEOUT, self.client.control().list_claims(pb::ListClaimsRequest::default())).await;
        let claims = reply.into_iter().flatten().flat_map(|reply| reply.into_inner().claims);
        claims.filter(|claim| claim.used && claim.state == "missing").map(|claim| claim.volume).collect()
    }
}

fn choice(query: &Query, known: &[&str]) -> Answer<(Filters, Choice)> {
    let filters = Filters::parse(query.text("filters"))?;
    let choice = Choice::of(filters.allow(known)?, now().0)?;
    Ok((filters, choice))
}

/// It is no failure if somebody uses the object by now, or has removed it.
fn is_removed(result: Result<(), Status>) -> Result<bool, Status> {
    match result {
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => Ok(false),
        other => other.map(|()| true),
    }
}
