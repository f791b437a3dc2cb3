//! Removes the containers, networks, volumes and images that nobody uses. If one cannot be removed, the others still are.

use shoal_common::{NodeId, WorkloadId};
use shoal_common::{data::VolumeInstanceId, path_volume, snapshot::is_replaced};
use shoal_docker::{container::row, filters::network::is_predefined};
use shoal_proto::pb;
use tonic::{Code, Status};

use crate::{
    Client,
    containers::{descriptions, life},
    networks,
    state::{ContainerExt as _, NetworkExt as _},
    volumes,
};

pub use shoal_docker::host::prune::Choice;

/// A prune of one host.
#[derive(Debug, Clone, Copy)]
pub struct Prune<'a> {
    pub client: &'a Client,
    /// `None` is the daemon's own host.
    pub node: Option<NodeId>,
    pub choice: &'a Choice,
}

/// What [`Prune::system`] removes besides stopped containers, the host's unused networks and images without a tag.
#[derive(Debug, Clone, Copy)]
pub struct Extras {
    pub cluster_networks: bool,
    pub anonymous_volumes: bool,
    pub tagged_images: bool,
}

/// What a prune has removed, and what it could not remove.
#[derive(Debug, Default)]
pub struct Report {
    /// Each container has its id and its name.
    pub containers: Vec<(WorkloadId, String)>,
    pub networks: Vec<String>,
    pub volumes: Vec<String>,
    pub images: pb::PruneImagesReply,
    pub freed_bytes: u64,
    /// Claims whose data is missing. An unused volume of the same name was kept, because it may be the only copy left.
    pub kept_for: Vec<pb::Claim>,
    pub failures: Vec<Status>,
}

impl Prune<'_> {
    /// Removes stopped containers. The labels of a container include those of its image.
    pub async fn containers(self) -> Result<Report, Status> {
        let request = pb::ListContainersRequest { node: self.node_reference(), ..Default::default() };
        let mut stopped = self.client.hosts().list_containers(request).await?.into_inner().containers;
        stopped.retain(|container| container.is_stopped());
        let (usage, mut report) = (self.disk_usage().await?.containers, Report::default());
        let described = descriptions(self.client, &mut stopped).await;
        for container in &stopped {
            match is_chosen(self.choice, container, described.get(&container.id)) {
                Ok(true) => {}
                Ok(false) => continue,
                Err(unknown) => {
                    report.failures.push(unknown);
                    continue;
                }
            }
            if report.is_removed(life::remove(self.client, container, false, false).await) {
                let usage = usage.iter().find(|usage| usage.id == container.id);
                report.freed_bytes += usage.map_or(0, |usage| usage.written_bytes + usage.log_bytes);
                report.containers.push((container.id(), container.name().to_owned()));
            }
        }
        Ok(report)
    }

    /// Removes the host's unused networks. With `of_cluster`, it also removes those of the cluster.
    pub async fn networks(self, of_cluster: bool) -> Result<Report, Status> {
        let (node, mut report) = (self.node_reference(), Report::default());
        for network in networks::list(self.client, &[], &node).await? {
            let Some(spec) = &network.spec else { continue };
            let is_unused = !is_predefined(&network) && network.users.is_empty();
            if is_unused
                && (of_cluster || network.is_local())
                && self.choice.fits(network.created_ms, &spec.labels)
                && report.is_removed(networks::remove(self.client, &network.id().to_string(), &node).await)
            {
                report.networks.push(spec.name.clone());
            }
        }
        Ok(report)
    }

    /// Removes unused anonymous volumes. With `named`, it also removes those that have a name.
    pub async fn volumes(self, named: bool) -> Result<Report, Status> {
        let (mut unused, mut report) = (volumes::list(self.client, self.node, &[]).await?, Report::default());
        unused.retain(|volume| {
            (named || volume.anonymous)
                && volume.users.is_empty()
                // Only `volume rm` deletes what a restore has replaced.
                && !volume.copy.is_some_and(|copy| is_replaced(&volume.name, VolumeInstanceId(copy)))
                // Under Compose, it is a directory of the project, which no prune deletes.
                && !path_volume::is_of_path(&volume.name)
                && self.choice.fits(volume.created_ms, &volume.labels)
        });
        if unused.is_empty() {
            return Ok(report);
        }
        let (usage, missing) = (self.disk_usage().await?.volumes, volumes::missing_claims(self.client).await);
        for pb::HostVolume { name, .. } in unused {
            if let Some(claim) = missing.iter().find(|claim| claim.volume == name) {
                report.kept_for.push(claim.clone());
                continue;
            }
            match volumes::remove(self.client, self.node, &name).await {
                // The permission covers all volumes or none, so stop at the first denial.
                Err(denied) if denied.code() == Code::PermissionDenied => return Err(denied),
                answer => {
                    if report.is_removed(answer) {
                        report.freed_bytes += usage.iter().find(|of| of.name == name).map_or(0, |usage| usage.bytes);
                        report.volumes.push(name);
                    }
                }
            }
        }
        Ok(report)
    }

    /// Removes unused images without a tag. With `tagged`, it also removes those that have one.
    pub async fn images(self, tagged: bool, dry_run: bool) -> Result<Report, Status> {
        let Choice { created_before_ms, labels, without_labels } = self.choice.clone();
        let request = pb::PruneImagesRequest { all: tagged, dry_run, created_before_ms, labels, without_labels };
        let images = self.client.disk(self.node.map(|node| node.0)).prune_images(request).await?.into_inner();
        Ok(Report { freed_bytes: images.freed_bytes, images, ..Report::default() })
    }

    /// Runs all prunes. Containers come first, because their removal leaves networks, volumes and images unused.
    pub async fn system(self, extras: Extras) -> Result<Report, Status> {
        let mut all = self.containers().await?;
        all.add(self.networks(extras.cluster_networks).await);
        if extras.anonymous_volumes {
            all.add(self.volumes(false).await);
        }
        all.add(self.images(extras.tagged_images, false).await);
        Ok(all)
    }

    fn node_reference(self) -> String {
        self.node.map(|node| node.to_string()).unwrap_or_default()
    }

    async fn disk_usage(self) -> Result<pb::GetDiskUsageReply, Status> {
        let mut host = self.client.disk(self.node.map(|node| node.0));
        Ok(host.get_disk_usage(pb::GetDiskUsageRequest {}).await?.into_inner())
    }
}

/// Fails if the choice depends on labels, and the container's host has not said which labels the image has.
fn is_chosen(choice: &Choice, container: &pb::Container, described: Option<&pb::Description>) -> Result<bool, Status> {
    if described.is_none() && !(choice.labels.is_empty() && choice.without_labels.is_empty()) {
        let (name, host) = (container.name(), &container.node_name);
        return Err(Status::unavailable(format!("container {name} is kept: host {host} did not report its labels")));
    }
    Ok(choice.fits(container.created_ms, &row(container, described, 0).labels))
}

impl Report {
    /// Returns whether the object was removed, and records a failure. These are no failures: the object is in use by now, it is
    /// gone already, or the caller may not remove it (a worker and a network of the cluster).
    fn is_removed(&mut self, answer: Result<(), Status>) -> bool {
        let Err(status) = answer else { return true };
        if !matches!(status.code(), Code::FailedPrecondition | Code::NotFound | Code::PermissionDenied) {
            self.failures.push(status);
        }
        false
    }

    fn add(&mut self, step: Result<Self, Status>) {
        let Self { containers, networks, volumes, images, freed_bytes, kept_for, failures } =
            step.unwrap_or_else(|failure| Self { failures: vec![failure], ..Self::default() });
        self.containers.extend(containers);
        self.networks.extend(networks);
        self.volumes.extend(volumes);
        // Images are pruned last.
        self.images = images;
        self.freed_bytes += freed_bytes;
        self.kept_for.extend(kept_for);
        self.failures.extend(failures);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_of_the_image_keeps_a_container_and_so_does_a_silent_host() {
        let described = |label: &str| {
            let image = pb::InspectImageReply { labels: [(label.into(), String::new())].into(), ..Default::default() };
            pb::Description { image: Some(image), ..Default::default() }
        };
        let (container, unless_kept) =
            (pb::Container::default(), Choice { without_labels: vec!["keep".into()], ..Choice::default() });
        assert_eq!(is_chosen(&unless_kept, &container, Some(&described("keep"))).ok(), Some(false));
        assert_eq!(is_chosen(&unless_kept, &container, Some(&described("other"))).ok(), Some(true));
        assert_eq!(is_chosen(&unless_kept, &container, None).ok(), None);
        assert_eq!(is_chosen(&Choice::default(), &container, None).ok(), Some(true));
    }
}
