//! Images on this host.

use serde::Serialize;
use shoal_proto::pb;
use std::collections::BTreeMap;

use crate::{
    Empty, Labels,
    container::HealthConfig,
    set_of,
    text::{ago, size, time},
};

/// A row of `image ls`. An image has one row for each of its names.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Row {
    pub repository: String,
    pub tag: String,
    pub digest: String,
    #[serde(rename = "ID")]
    pub id: String,
    pub created_at: String,
    pub created_since: String,
    pub size: String,
    /// Empty unless the user has named hosts.
    pub node: String,
}

pub const NONE: &str = "<none>";
/// The number of digits of an id that Docker's clients show.
const SHORT: usize = 12;

/// Ids are cut to twelve digits unless `is_whole` is set.
pub fn rows(i: &pb::Image, is_whole: bool, now_ms: u64) -> Vec<Row> {
    let short = i.id.strip_prefix("sha256:").and_then(|id| id.get(..SHORT)).filter(|_| !is_whole);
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
        size: size(i.size_bytes),
        node: String::new(),
    };
    names.into_iter().map(row).collect()
}

/// Returns the hex digits of a full or shortened id, or `None` if the text is no id.
pub fn digits(text: &str) -> Option<&str> {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    (digits.len() >= SHORT && digits.bytes().all(|b| b.is_ascii_hexdigit())).then_some(digits)
}

/// Splits a reference into repository, tag and digest. A colon before the last slash belongs to the registry's port.
fn split(reference: &str) -> (&str, &str, &str) {
    if let Some((repository, digest)) = reference.split_once('@') {
        return (repository, NONE, digest);
    }
    match reference.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag, NONE),
        Some(_) | None => (reference, "latest", NONE),
    }
}

/// An image's name without its tag and its digest.
pub fn repository(reference: &str) -> &str {
    split(split(reference).0).0
}

/// An image with all of its names.
#[derive(Debug, Clone)]
pub struct Named {
    pub id: String,
    pub references: Vec<String>,
    size_bytes: u64,
    pub(crate) created_ms: u64,
}

impl Named {
    /// Groups the entries by image, because a host lists each name of an image separately.
    pub fn all(listed: Vec<pb::Image>) -> Vec<Self> {
        let mut all = BTreeMap::new();
        for pb::Image { id, references, size_bytes, created_ms } in listed {
            let new = Self { id: id.clone(), references: Vec::new(), size_bytes, created_ms };
            all.entry(id).or_insert(new).references.extend(references);
        }
        all.into_values().collect()
    }

    pub fn reference(&self) -> &str {
        self.references.first().unwrap_or(&self.id)
    }

    /// Whether the text is its id, whole or as Docker's clients shorten it.
    pub fn has_id(&self, text: &str) -> bool {
        digits(&self.id).zip(digits(text)).is_some_and(|(own, given)| own.starts_with(given))
    }

    /// Whether the image has names in several repositories. Docker then removes it by its id only with `--force`.
    pub fn is_in_several_repositories(&self) -> bool {
        self.references.iter().any(|name| split(name).0 != split(self.reference()).0)
    }

    /// Returns the names that have a tag, and the names that have a digest.
    fn names(&self, settings: &pb::InspectImageReply) -> [Vec<String>; 2] {
        let pulled = Some(&settings.repo_digest).filter(|name| !name.is_empty() && !self.references.contains(name));
        let names = self.references.iter().chain(pulled).map(|r| split(r));
        let (tagged, digested) = names.partition::<Vec<_>, _>(|(.., d)| *d == NONE);
        let tagged = tagged.into_iter().map(|(repository, tag, _)| format!("{repository}:{tag}"));
        [
            tagged.collect(),
            digested.into_iter().map(|(repository, _, digest)| format!("{repository}@{digest}")).collect(),
        ]
    }
}

/// An element of the list of images in Docker's API.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    pub id: String,
    pub parent_id: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    pub created: u64,
    pub size: u64,
    /// This field and the next are not computed. As in Docker, they are then -1.
    pub shared_size: i64,
    pub containers: i64,
    pub labels: Labels,
}

/// The output of `image inspect`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Image {
    pub id: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    pub created: String,
    pub size: u64,
    pub os: &'static str,
    pub architecture: String,
    pub config: Config,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<crate::unset::Image>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Config {
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    pub env: Vec<String>,
    pub user: String,
    pub working_dir: String,
    pub exposed_ports: BTreeMap<String, Empty>,
    pub volumes: BTreeMap<String, Empty>,
    pub labels: Labels,
    pub stop_signal: String,
    pub healthcheck: Option<HealthConfig>,
    /// Only in Docker's API.
    #[serde(flatten)]
    pub unset: Option<crate::unset::ImageConfig>,
}

/// A step in the history of an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct History {
    pub id: String,
    pub created: u64,
    pub created_by: String,
    pub tags: Vec<String>,
    pub size: u64,
    pub comment: String,
}

/// The whole image as one step. A host does not keep the commands that built it.
pub fn history(image: &Named, settings: &pb::InspectImageReply) -> History {
    let Summary { id, created, repo_tags: tags, size, .. } = summary(image, settings);
    History { id, created, tags, size, ..History::default() }
}

pub fn summary(image: &Named, settings: &pb::InspectImageReply) -> Summary {
    let [repo_tags, repo_digests] = image.names(settings);
    Summary {
        id: image.id.clone(),
        parent_id: String::new(),
        repo_tags,
        repo_digests,
        created: image.created_ms / 1000,
        size: image.size_bytes,
        shared_size: -1,
        containers: -1,
        labels: settings.labels.clone(),
    }
}

pub fn inspected(image: &Named, settings: pb::InspectImageReply) -> Image {
    let [repo_tags, repo_digests] = image.names(&settings);
    Image {
        id: image.id.clone(),
        repo_tags,
        repo_digests,
        created: time(image.created_ms),
        size: image.size_bytes,
        os: "linux",
        architecture: settings.platform.split('/').nth(1).unwrap_or(crate::system::architecture()).to_owned(),
        config: Config {
            exposed_ports: set_of(&settings.exposed_ports),
            volumes: set_of(&settings.volumes),
            healthcheck: settings.health.as_ref().map(Into::into),
            entrypoint: settings.entrypoint,
            cmd: settings.cmd,
            env: settings.env,
            user: settings.user,
            working_dir: settings.workdir,
            labels: settings.labels,
            stop_signal: settings.stop_signal,
            unset: None,
        },
        unset: None,
    }
}

/// Shows an image as the API does.
pub fn for_api(image: &Named, settings: pb::InspectImageReply) -> Image {
    let mut shown = inspected(image, settings);
    (shown.unset, shown.config.unset) = (Some(Default::default()), Some(Default::default()));
    shown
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
        let shown: Vec<_> = rows(&image, false, 61_000).iter().map(|row| json!(row)).collect();
        let want = |tag: &str| {
            json!({
                "Repository": "demo", "Tag": tag, "Digest": "<none>", "ID": "0123456789ab",
                "CreatedAt": "1970-01-01T00:00:01.000Z", "CreatedSince": ago(1_000, 61_000),
                "Size": size(5_000_000), "Node": "",
            })
        };
        assert_eq!(shown, [want("1"), want("2")]);
        assert_eq!(rows(&image, true, 0)[0].id, image.id);
        let nameless = pb::Image { references: vec![], ..image };
        assert_eq!(rows(&nameless, false, 0)[0].repository, "<none>");
    }
}
