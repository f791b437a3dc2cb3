//! The images that the managers keep. The state has their digests, and the managers' disks have their bytes.
//!
//! Each row also lists the managers that have the whole image. So `doctor`, and the refusal to demote its last holder,
//! need only the state.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use shoal_common::{
    Name, NodeId, Reference, TaskId, Timestamp,
    service::ContainerSpec,
    upload::{Blob, Digest, Variant},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{Node, Service, State, Task};
use crate::table::{Table, sides};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Upload {
    /// Sorted by platform.
    pub variants: Vec<Variant>,
    pub created: Timestamp,
    /// The nodes that had all blobs when they last said so as managers. See [`State::upload_holders`].
    pub(crate) holders: BTreeSet<NodeId>,
    /// Set while no name, workload or earlier version has the image.
    pub unused_since: Option<Timestamp>,
}

/// What a name with a tag stands for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UploadName {
    pub digest: Digest,
    /// The stack with which the name is removed.
    pub stack: Option<Name>,
}

impl Upload {
    /// How long an unused image stays. A deploy that is under way may have its digest.
    pub const GRACE: Duration = Duration::from_secs(3600);

    /// With one platform, this is the digest of the configuration, and so the ID of the image on hosts. Unlike the digest
    /// of a manifest, it stays the same when a cached build is repeated.
    pub fn digest_of(variants: &[Variant]) -> Digest {
        let mut configs: Vec<[u8; 32]> = variants.iter().map(|variant| variant.config.digest.0).collect();
        configs.sort_unstable();
        match configs[..] {
            [only] => Digest(only),
            _ => Digest(Sha256::digest(configs.concat()).into()),
        }
    }

    /// The IDs that the image has on hosts: one for each platform.
    pub(crate) fn ids(&self) -> impl Iterator<Item = Digest> {
        self.variants.iter().map(|variant| variant.config.digest)
    }

    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.variants.iter().flat_map(Variant::blobs)
    }
}

impl State {
    /// The upload that a name or a digest stands for, with its key in [`State::uploads`].
    pub fn find_upload(&self, image: &Reference) -> Option<(&Reference, &Arc<Upload>)> {
        self.uploads.get_key_value(&self.key_of_upload(image)?)
    }

    /// The key that a name or a digest stands for, whether or not the managers still have that upload.
    pub(crate) fn key_of_upload(&self, image: &Reference) -> Option<Reference> {
        let digest = match image.digest() {
            Some(digest) => digest.parse().ok()?,
            None => self.upload_names.get(image)?.digest,
        };
        Some(image.with_digest(digest))
    }

    pub fn names_of_upload<'s>(&'s self, key: &'s Reference) -> impl Iterator<Item = &'s Reference> {
        self.upload_names.iter().filter(move |(name, it)| name.with_digest(it.digest) == *key).map(|(name, _)| name)
    }

    /// The managers that have the whole image.
    pub fn upload_holders<'s>(&'s self, upload: &'s Upload) -> impl Iterator<Item = &'s Node> {
        self.managers().filter(|manager| upload.holders.contains(&manager.id))
    }

    /// The uploads that no name has, that nothing runs, and that no rollback would bring back.
    pub(crate) fn unused_uploads(&self) -> BTreeSet<&Reference> {
        self.unused_uploads_with(self.tasks.values().flat_map(|task| images(task)))
    }

    fn unused_uploads_with<'s>(&'s self, of_tasks: impl Iterator<Item = &'s String>) -> BTreeSet<&'s Reference> {
        let mut unused: BTreeSet<&Reference> = self.uploads.keys().collect();
        for (name, it) in &self.upload_names {
            unused.remove(&name.with_digest(it.digest));
        }
        if unused.is_empty() {
            return unused;
        }
        let services =
            self.services.values().chain(self.removed.values().map(AsRef::as_ref)).flat_map(Service::all_specs);
        let deploys = self.deploys.values().flat_map(super::Deploys::all);
        let specs = services.chain(deploys.flat_map(|deploy| &deploy.spec.services).map(|service| &service.spec));
        let containers = self.containers.values().map(|container| &container.spec.container);
        let all = specs.flat_map(|spec| spec.containers()).chain(containers);
        let of_copies = self.copies.values().flat_map(|it| [&it.released.upload, it.upload()]);
        for image in all.flat_map(ContainerSpec::images).chain(of_tasks).chain(of_copies).collect::<BTreeSet<_>>() {
            if let Some((key, _)) = image.parse().ok().and_then(|image| self.find_upload(&image)) {
                unused.remove(key);
            }
        }
        unused
    }
}

fn images(task: &Task) -> impl Iterator<Item = &String> {
    task.spec.containers().flat_map(ContainerSpec::images)
}

/// Tells when uploads have to be swept. After its first call, it examines only the tasks that have changed.
#[derive(Debug, Default)]
pub struct Sweeps {
    seen: Table<TaskId, Arc<Task>>,
    /// How often those tasks name each image.
    uses: BTreeMap<String, usize>,
}

impl Sweeps {
    /// Whether [`crate::UploadChange::Sweep`] would change something.
    pub fn is_due(&mut self, state: &State, now: Timestamp) -> bool {
        for row in self.seen.diff(&state.tasks) {
            let [old, new] = sides(&row).map(|task| task.into_iter().flat_map(|task| images(task)));
            new.for_each(|image| *self.uses.entry(image.clone()).or_default() += 1);
            old.for_each(|image| self.uses.get_mut(image).into_iter().for_each(|count| *count -= 1));
        }
        self.uses.retain(|_, count| *count > 0);
        self.seen = state.tasks.clone();
        let unused = state.unused_uploads_with(self.uses.keys());
        state.uploads.iter().any(|(key, upload)| match upload.unused_since {
            Some(since) => !unused.contains(key) || now.since(since) >= Upload::GRACE,
            None => unused.contains(key),
        })
    }
}
