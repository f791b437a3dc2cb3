//! Images on this host.

use serde::Serialize;
use serde_json::{Map, Value, json};
use shoal_proto::pb;

use super::{ago, container::healthcheck, time};
use crate::units;

/// A row of `image ls`. An image has one row for each of its names.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Row {
    pub(crate) repository: String,
    pub(crate) tag: String,
    pub(crate) digest: String,
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) created_at: String,
    pub(crate) created_since: String,
    pub(crate) size: String,
    /// Empty unless the user has named hosts.
    pub(crate) node: String,
}

pub(super) const NONE: &str = "<none>";

/// Ids are cut to twelve digits unless `is_whole` is set.
pub(crate) fn rows(i: &pb::Image, is_whole: bool, now_ms: u64) -> Vec<Row> {
    let short = i.id.strip_prefix("sha256:").and_then(|id| id.get(..12)).filter(|_| !is_whole);
    let (created_at, created_since) = match i.created_ms {
        0 => ("N/A".to_owned(), "N/A".to_owned()),
        ms => (time(ms), ago(ms, now_ms)),
    };
    let names: Vec<(&str, &str, &str)> = match i.references.as_slice() {
        [] => vec![(NONE, NONE, NONE)],
        references => references.iter().map(|r| split(r)).collect(),
    };
    let row = |(repository, tag, digest): (&str, &str, &str)| Row {
        repository: repository.to_owned(),
        tag: tag.to_owned(),
        digest: digest.to_owned(),
        id: short.unwrap_or(&i.id).to_owned(),
        created_at: created_at.clone(),
        created_since: created_since.clone(),
        size: units::size(i.size_bytes),
        node: String::new(),
    };
    names.into_iter().map(row).collect()
}

/// Repository, tag and digest. A colon before the last slash belongs to the registry's port.
fn split(reference: &str) -> (&str, &str, &str) {
    if let Some((repository, digest)) = reference.split_once('@') {
        return (repository, NONE, digest);
    }
    match reference.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag, NONE),
        Some(_) | None => (reference, "latest", NONE),
    }
}

/// An image with all of its names.
#[derive(Debug, Clone)]
pub(crate) struct Named {
    pub(crate) id: String,
    pub(crate) references: Vec<String>,
    size_bytes: u64,
    created_ms: u64,
}

impl Named {
    /// Without its names.
    pub(crate) fn of(image: &pb::Image) -> Self {
        let pb::Image { id, size_bytes, created_ms, .. } = image.clone();
        Self { id, references: Vec::new(), size_bytes, created_ms }
    }

    pub(crate) fn reference(&self) -> &str {
        self.references.first().unwrap_or(&self.id)
    }

    /// Names with a tag, and those with a digest.
    fn names(&self) -> [Vec<String>; 2] {
        let (tagged, digested) = self.references.iter().map(|r| split(r)).partition::<Vec<_>, _>(|(.., d)| *d == NONE);
        let tagged = tagged.into_iter().map(|(repository, tag, _)| format!("{repository}:{tag}"));
        [
            tagged.collect(),
            digested.into_iter().map(|(repository, _, digest)| format!("{repository}@{digest}")).collect(),
        ]
    }
}

/// An element of the list of images in Docker's API.
pub(crate) fn summary(image: &Named, settings: &pb::InspectImageReply) -> Value {
    let [tags, digests] = image.names();
    json!({
        "Id": image.id,
        "ParentId": "",
        "RepoTags": tags,
        "RepoDigests": digests,
        "Created": image.created_ms / 1000,
        "Size": image.size_bytes,
        // As in Docker: not computed.
        "SharedSize": -1,
        "Containers": -1,
        "Labels": settings.labels,
    })
}

/// The answer to `image inspect` in Docker's API.
pub(crate) fn inspected(image: &Named, settings: &pb::InspectImageReply) -> Value {
    let [tags, digests] = image.names();
    let set = |names: &[String]| names.iter().map(|name| (name.clone(), json!({}))).collect::<Map<_, _>>();
    json!({
        "Id": image.id,
        "RepoTags": tags,
        "RepoDigests": digests,
        "Created": time(image.created_ms),
        "Size": image.size_bytes,
        "Os": "linux",
        "Config": {
            "Entrypoint": settings.entrypoint,
            "Cmd": settings.cmd,
            "Env": settings.env,
            "User": settings.user,
            "WorkingDir": settings.workdir,
            "ExposedPorts": set(&settings.exposed_ports),
            "Volumes": set(&settings.volumes),
            "Labels": settings.labels,
            "StopSignal": settings.stop_signal,
            "Healthcheck": settings.health.as_ref().map(|health| healthcheck(Some(health))),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_reference_is_split_at_its_tag_and_not_at_its_port() {
        assert_eq!(split("nginx:1.27"), ("nginx", "1.27", NONE));
        assert_eq!(split("registry:5000/team/app:v2"), ("registry:5000/team/app", "v2", NONE));
        assert_eq!(split("registry:5000/team/app"), ("registry:5000/team/app", "latest", NONE));
        assert_eq!(split("web@sha256:abc"), ("web", NONE, "sha256:abc"));
    }

    #[test]
    fn each_name_has_a_row_with_dockers_names() {
        let image = pb::Image {
            id: "sha256:0123456789abcdef".into(),
            references: vec!["demo:1".into(), "demo:2".into()],
            size_bytes: 5_000_000,
            created_ms: 1_000,
        };
        let shown: Vec<_> = rows(&image, false, 61_000).iter().map(super::super::value).collect();
        let want = |tag: &str| {
            json!({
                "Repository": "demo", "Tag": tag, "Digest": "<none>", "ID": "0123456789ab",
                "CreatedAt": "1970-01-01T00:00:01.000Z", "CreatedSince": ago(1_000, 61_000),
                "Size": units::size(5_000_000), "Node": "",
            })
        };
        assert_eq!(shown, [want("1"), want("2")]);
        assert_eq!(rows(&image, true, 0)[0].id, image.id);
        let nameless = pb::Image { references: vec![], ..image };
        assert_eq!(rows(&nameless, false, 0)[0].repository, "<none>");
    }
}
