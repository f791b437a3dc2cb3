//! The disk usage of a host, with Docker's field names for `--format`.

use serde::Serialize;
use shoal_docker::{
    image,
    text::{size, some_id},
};
use shoal_proto::pb;

/// A row of `system df`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Summary {
    r#type: &'static str,
    total_count: String,
    active: String,
    size: String,
    reclaimable: String,
    node: String,
}

pub(crate) fn summary(usage: &pb::GetDiskUsageReply, node: &str) -> [Summary; 4] {
    let row = |r#type, (total, active): (usize, usize), bytes: u64, reclaimable: u64| Summary {
        r#type,
        total_count: total.to_string(),
        active: active.to_string(),
        size: size(bytes),
        reclaimable: format!("{} ({}%)", size(reclaimable), percent(reclaimable, bytes)),
        node: node.to_owned(),
    };
    let pb::GetDiskUsageReply { images, containers, volumes, .. } = usage;
    let of_containers = |r#type, bytes: fn(&pb::ContainerUsage) -> u64, besides: u64| {
        let counts = (containers.len(), containers.iter().filter(|c| c.running).count());
        let stopped = containers.iter().filter(|c| !c.running && !c.task);
        row(r#type, counts, containers.iter().map(bytes).sum::<u64>() + besides, stopped.map(bytes).sum())
    };
    let unused = || volumes.iter().filter(|volume| volume.users == 0);
    let images = (images.len(), images.iter().filter(|image| image.containers > 0).count());
    [
        row("Images", images, usage.image_bytes, usage.reclaimable_image_bytes),
        of_containers("Containers", |container| container.written_bytes, 0),
        row(
            "Local Volumes",
            (volumes.len(), volumes.len() - unused().count()),
            volumes.iter().map(|volume| volume.bytes).sum(),
            unused().map(|volume| volume.bytes).sum(),
        ),
        of_containers("Logs", |container| container.log_bytes, usage.kept_log_bytes),
    ]
}

/// What `system df --verbose` shows of one host.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Details {
    pub(crate) images: Vec<Image>,
    pub(crate) containers: Vec<Container>,
    pub(crate) volumes: Vec<Volume>,
    disk_size: String,
    disk_free: String,
    disk_use: String,
    node: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Image {
    #[serde(flatten)]
    row: image::Row,
    shared_size: String,
    unique_size: String,
    containers: String,
    /// Why a prune keeps the image. This is empty if a prune can remove it.
    kept: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Container {
    #[serde(rename = "ID")]
    id: String,
    image: String,
    size: String,
    log_size: String,
    state: &'static str,
    names: String,
    node: String,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Volume {
    name: String,
    links: String,
    size: String,
    node: String,
}

pub(crate) fn details(usage: &pb::GetDiskUsageReply, node: &str, now_ms: u64) -> Details {
    let image = |usage: &pb::ImageUsage| {
        let of = usage.image.clone().unwrap_or_default();
        let row = |row| Image {
            row: image::Row { node: node.to_owned(), ..row },
            shared_size: size(usage.shared_bytes),
            unique_size: size(of.size_bytes.saturating_sub(usage.shared_bytes)),
            containers: usage.containers.to_string(),
            kept: usage.kept.clone(),
        };
        // An image gets one row, however many names it has, so that the sizes add up.
        image::rows(&of, false, now_ms).into_iter().min_by_key(|row| row.tag == image::NONE).map(row)
    };
    let container = |usage: &pb::ContainerUsage| Container {
        id: some_id("task", usage.id),
        image: usage.image.clone(),
        size: size(usage.written_bytes),
        log_size: size(usage.log_bytes),
        state: if usage.running { "running" } else { "exited" },
        names: usage.name.clone(),
        node: node.to_owned(),
    };
    let volume = |usage: &pb::VolumeUsage| Volume {
        name: usage.name.clone(),
        links: usage.users.to_string(),
        size: size(usage.bytes),
        node: node.to_owned(),
    };
    Details {
        images: usage.images.iter().filter_map(image).collect(),
        containers: usage.containers.iter().map(container).collect(),
        volumes: usage.volumes.iter().map(volume).collect(),
        disk_size: size(usage.total_bytes),
        disk_free: size(usage.free_bytes),
        disk_use: format!("{}%", percent(usage.total_bytes.saturating_sub(usage.free_bytes), usage.total_bytes)),
        node: node.to_owned(),
    }
}

fn percent(part: u64, whole: u64) -> u128 {
    (u128::from(part) * 100).checked_div(whole.into()).unwrap_or(0)
}
