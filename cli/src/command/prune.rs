//! `container prune`, `image prune` and `system prune`.

use shoal_client::{Client, request_id};
use shoal_common::Timestamp;
use shoal_docker::filters::network::has_label;
use shoal_flags::{
    args::{
        image,
        system::{self, Nodes},
    },
    units::{self, KeyValue},
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::collections::BTreeMap;
use tonic::Code;

use super::{
    confirmed,
    container::until,
    nodes::{Target, on_each, targets},
};
use crate::{failure::Failure, out};

/// The values of `--filter`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Filter {
    created_before_ms: Option<u64>,
    labels: Vec<String>,
    without_labels: Vec<String>,
}

impl Filter {
    fn parse(given: &[KeyValue], now: Timestamp) -> Result<Self, Failure> {
        let mut filter = Self::default();
        for KeyValue { key, value } in given {
            let refused = |why: &str| Failure::usage(format!("filter: \"{key}={value}\" is not accepted: {why}"));
            match key.as_str() {
                "until" if filter.created_before_ms.is_some() => return Err(refused("until is given twice")),
                "until" => {
                    filter.created_before_ms = Some(units::since(value).map_err(|why| refused(&why))?.epoch_ms(now));
                }
                "label" | "label!" if value.is_empty() => return Err(refused("expected KEY or KEY=VALUE")),
                "label" => filter.labels.push(value.clone()),
                "label!" => filter.without_labels.push(value.clone()),
                _ => return Err(refused("expected until, label or label!")),
            }
        }
        Ok(filter)
    }

    /// `created_ms`: 0 if it is not known.
    fn fits(&self, created_ms: u64, labels: &BTreeMap<String, String>) -> bool {
        self.created_before_ms.is_none_or(|before| created_ms != 0 && created_ms < before)
            && self.labels.iter().all(|label| has_label(labels, label))
            && !self.without_labels.iter().any(|label| has_label(labels, label))
    }

    fn for_images(&self, all: bool, dry_run: bool) -> pb::PruneImagesRequest {
        let Self { created_before_ms, labels, without_labels } = self.clone();
        pb::PruneImagesRequest { all, dry_run, created_before_ms, labels, without_labels }
    }
}

/// What was removed from one host.
#[derive(Debug, Default)]
struct Pruned {
    containers: Vec<String>,
    networks: Vec<String>,
    volumes: Vec<String>,
    /// Of containers and volumes.
    bytes: u64,
    images: pb::PruneImagesReply,
    failures: Vec<Failure>,
}

pub(super) async fn containers(client: &Client, a: &system::Choice) -> Result<(), Failure> {
    let filter = Filter::parse(&a.filter, now())?;
    let targets = targets(client, &a.nodes).await?;
    if !confirmed(a.force, &format!("all stopped containers{}", place(&a.nodes)))? {
        return Ok(());
    }
    let prune = async |target: &Target| {
        let mut host = Host::measure(client, target, &filter).await?;
        let failure = host.containers().await.err();
        host.pruned.failures.extend(failure);
        Ok(host.pruned)
    };
    on_each(&targets, prune, |target, pruned| show(target, pruned, false)).await
}

pub(super) async fn images(client: &Client, a: &image::Prune) -> Result<(), Failure> {
    let request = Filter::parse(&a.of.choice.filter, now())?.for_images(a.of.all, a.dry_run);
    let targets = targets(client, &a.of.choice.nodes).await?;
    if !confirmed(a.of.choice.force || a.dry_run, &format!("{}{}", which_images(a.of.all), place(&a.of.choice.nodes)))?
    {
        return Ok(());
    }
    let prune = async |target: &Target| {
        let images = client.disk(target.id).prune_images(request.clone()).await?.into_inner();
        Ok(Pruned { images, ..Pruned::default() })
    };
    on_each(&targets, prune, |target, pruned| show(target, pruned, a.dry_run)).await
}

pub(super) async fn system(client: &Client, a: &system::Prune) -> Result<(), Failure> {
    let filter = Filter::parse(&a.of.choice.filter, now())?;
    let targets = targets(client, &a.of.choice.nodes).await?;
    let volumes = if a.volumes { "all unused anonymous volumes and their data, " } else { "" };
    let (images, place) = (which_images(a.of.all), place(&a.of.choice.nodes));
    if !confirmed(
        a.of.choice.force,
        &format!("all stopped containers, all unused networks, {volumes}and {images}{place}"),
    )? {
        return Ok(());
    }
    let prune = async |target: &Target| {
        let mut host = Host::measure(client, target, &filter).await?;
        // Each step makes more of the later ones unused.
        let steps = [
            host.containers().await,
            host.networks(a.of.choice.nodes.node.is_empty()).await,
            if a.volumes { host.volumes().await } else { Ok(()) },
            host.images(a.of.all).await,
        ];
        host.pruned.failures.extend(steps.into_iter().filter_map(Result::err));
        Ok(host.pruned)
    };
    on_each(&targets, prune, |target, pruned| show(target, pruned, false)).await
}

fn which_images(all: bool) -> &'static str {
    if all { "all unused pulled images" } else { "all unused pulled images without a tag" }
}

fn place(nodes: &Nodes) -> String {
    match nodes.node.as_slice() {
        [] if nodes.all_nodes => " on all nodes".to_owned(),
        [] => String::new(),
        names => format!(" on {}", names.join(", ")),
    }
}

/// A prune of one host.
struct Host<'a> {
    client: &'a Client,
    target: &'a Target,
    filter: &'a Filter,
    /// From before anything was removed.
    usage: pb::GetDiskUsageReply,
    pruned: Pruned,
}

impl<'a> Host<'a> {
    async fn measure(client: &'a Client, target: &'a Target, filter: &'a Filter) -> Result<Self, Failure> {
        let usage = client.disk(target.id).get_disk_usage(pb::GetDiskUsageRequest {}).await?.into_inner();
        Ok(Self { client, target, filter, usage, pruned: Pruned::default() })
    }

    async fn containers(&mut self) -> Result<(), Failure> {
        let request = pb::ListContainersRequest { node: self.target.reference(), ..Default::default() };
        for container in super::container::listed(self.client, request).await? {
            let spec = container.spec.clone().unwrap_or_default();
            let labels = spec.container.unwrap_or_default().labels;
            if !is_stopped(&container) || !self.filter.fits(container.created_ms, &labels) {
                continue;
            }
            let named = pb::ContainerRef { container: format!("task-{}", container.id), node: self.target.reference() };
            let request =
                pb::RemoveContainerRequest { container: Some(named), request_id: request_id(), ..Default::default() };
            let Some(reply) = self.removed(self.client.hosts().remove_container(request).await) else { continue };
            until(self.client, &reply, "gone").await?;
            let usage = self.usage.containers.iter().find(|usage| usage.id == container.id);
            self.pruned.bytes += usage.map_or(0, |usage| usage.written_bytes + usage.log_bytes);
            self.pruned.containers.push(spec.name);
        }
        Ok(())
    }

    /// `of_cluster`: also networks that belong to no host.
    async fn networks(&mut self, of_cluster: bool) -> Result<(), Failure> {
        let request = pb::ListNetworksRequest { networks: Vec::new(), node: self.target.reference() };
        for found in self.client.hosts().list_host_networks(request).await?.into_inner().networks {
            let spec = found.spec.clone().unwrap_or_default();
            let is_ours = of_cluster || found.scope == "local";
            if !is_ours
                || !shoal_docker::filters::network::fits(&found, "dangling", "true")
                || !self.filter.fits(found.created_ms, &spec.labels)
            {
                continue;
            }
            let request =
                pb::RemoveNetworkRequest { network: format!("net-{}", found.id), node: self.target.reference() };
            if self.removed(self.client.hosts().remove_host_network(request).await).is_some() {
                self.pruned.networks.push(spec.name);
            }
        }
        Ok(())
    }

    async fn volumes(&mut self) -> Result<(), Failure> {
        let mut host = self.client.containers(self.target.id);
        for volume in host.list_volumes(pb::ListVolumesRequest::default()).await?.into_inner().volumes {
            if !volume.anonymous || !volume.users.is_empty() || !self.filter.fits(volume.created_ms, &volume.labels) {
                continue;
            }
            if self
                .removed(
                    host.remove_volume(pb::RemoveVolumeRequest { name: volume.name.clone(), is_moved: false }).await,
                )
                .is_some()
            {
                let usage = self.usage.volumes.iter().find(|usage| usage.name == volume.name);
                self.pruned.bytes += usage.map_or(0, |usage| usage.bytes);
                self.pruned.volumes.push(volume.name);
            }
        }
        Ok(())
    }

    async fn images(&mut self, all: bool) -> Result<(), Failure> {
        let request = self.filter.for_images(all, false);
        self.pruned.images = self.client.disk(self.target.id).prune_images(request).await?.into_inner();
        Ok(())
    }

    /// `None` if it was not removed. That is no failure if somebody uses it by now or has removed it, or if it belongs to
    /// the cluster and this host is no manager.
    fn removed<T>(&mut self, answer: Result<tonic::Response<T>, tonic::Status>) -> Option<T> {
        match answer {
            Ok(reply) => return Some(reply.into_inner()),
            Err(s) if matches!(s.code(), Code::FailedPrecondition | Code::NotFound | Code::PermissionDenied) => {}
            Err(s) => self.pruned.failures.push(s.into()),
        }
        None
    }
}

/// Whether it is a standalone container that does not run, and is not about to. The host removes those of tasks.
fn is_stopped(container: &pb::Container) -> bool {
    let status = container.status.clone().unwrap_or_default();
    let has_ended = status.phase == "exited" && status.start == container.start;
    let is_pod = container.spec.as_ref().is_some_and(|spec| spec.kind == "pod");
    container.service == 0 && !is_pod && (has_ended || container.wanted == "created")
}

fn show(target: &Target, pruned: Pruned, is_dry: bool) -> Result<(), Failure> {
    let pb::PruneImagesReply { images, freed_bytes, kept_loaded, kept_needed } = pruned.images;
    let image = |image: pb::Image| {
        let names = image.references.into_iter().map(|name| format!("untagged: {name}"));
        names.chain([format!("deleted: {}", image.id)])
    };
    let images = images.into_iter().flat_map(image).collect();
    let sections = [
        ("Containers", pruned.containers),
        ("Networks", pruned.networks),
        ("Volumes", pruned.volumes),
        ("Images", images),
    ];
    let (deleted, reclaimed) = if is_dry { ("Would delete", "reclaimable") } else { ("Deleted", "reclaimed") };
    for (kind, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        out::line(target.says(format_args!("{deleted} {kind}:")))?;
        lines.iter().try_for_each(|line| out::line(target.says(line)))?;
    }
    out::line(
        target.says(format_args!("Total {reclaimed} space: {}", shoal_docker::text::size(pruned.bytes + freed_bytes))),
    )?;
    for (kept, why) in [(kept_loaded, "loaded or imported"), (kept_needed, "needed by services or their rollbacks")] {
        if kept > 0 {
            out::note(target.says(format_args!("images kept, {why}: {kept} ('shoal image rm' removes them)")));
        }
    }
    target.told(pruned.failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(filters: &[&str]) -> Result<Filter, Failure> {
        let given: Vec<KeyValue> = filters.iter().map(|filter| units::key_value(filter).unwrap()).collect();
        Filter::parse(&given, Timestamp(100_000))
    }

    #[test]
    fn filters_choose_by_age_and_label_and_others_are_refused() {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        for (filters, fits) in [
            (&[][..], true),
            (&["until=10s"], true),
            (&["until=1m"], false),
            (&["label=tier=db", "label!=keep"], true),
            (&["label!=tier"], false),
            (&["label=tier", "label=zone"], false),
        ] {
            assert_eq!(parsed(filters).unwrap().fits(50_000, &labels), fits, "{filters:?}");
        }
        for bad in [&["name=x"][..], &["until=soon"], &["until=1s", "until=2s"], &["label!="], &["label"]] {
            assert!(parsed(bad).unwrap_err().message.starts_with("filter: "), "{bad:?}");
        }
    }

    #[test]
    fn a_container_that_starts_or_belongs_to_a_service_is_not_stopped() {
        for (wanted, start, phase, service, is) in [
            ("created", 0, "created", 0, true),
            ("stopped", 1, "exited", 0, true),
            ("running", 1, "exited", 0, true),
            ("running", 2, "exited", 0, false),
            ("running", 1, "created", 0, false),
            ("running", 1, "restarting", 0, false),
            ("stopped", 1, "exited", 7, false),
        ] {
            let status = Some(pb::RunStatus { phase: phase.into(), start: start.min(1), ..Default::default() });
            let container = pb::Container { wanted: wanted.into(), start, status, service, ..Default::default() };
            assert_eq!(is_stopped(&container), is, "{wanted} {start} {phase} {service}");
        }
    }
}
