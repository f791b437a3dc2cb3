//! Sends images to the managers. Only the layers that they lack travel, and a transfer that was cut continues.

mod archive;
mod files;
mod image;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use shoal_common::upload::Digest;
use shoal_proto::pb;
use shoal_rt::{chunks, not_a_manager};
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Read as _, Write as _},
    path::PathBuf,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};
use tonic::{Code, Status};

pub use archive::{Archived, read_archive};
pub use files::{Choice, Choose, MountPoint, MountPoints, pack_files};
pub use image::LocalImage;

use crate::{Client, request_id};

/// How often an upload is tried, and the pause between two attempts.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// How many layers travel at a time, so that the link is used while the manager verifies and syncs one.
const LAYERS_AT_ONCE: usize = 3;

/// The name that an image gets.
#[derive(Debug, Clone, Default)]
pub struct Target {
    pub name: String,
    /// Only its digest names the image, in the repository of `name`.
    pub is_unnamed: bool,
    /// The stack with which the name is removed. Empty: none.
    pub stack: String,
}

/// What has travelled so far. Bytes are counted compressed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    pub layers: usize,
    pub bytes: u64,
}

#[derive(Debug, Clone)]
pub struct Uploaded {
    pub upload: pb::Upload,
    pub sent: Sent,
}

impl Uploaded {
    pub fn digest(&self) -> &str {
        self.upload.reference.split_once('@').unwrap_or_default().1
    }
}

/// Returns once a majority of the managers has the image on disk.
pub async fn upload(
    client: &Client,
    target: &Target,
    image: &LocalImage,
    mut progress: impl FnMut(Sent),
) -> Result<Uploaded, Status> {
    let (mut sent, mut tried) = (Sent::default(), 0);
    loop {
        tried += 1;
        match attempt(client, target, image, &mut sent, &mut progress).await {
            Ok(upload) => return Ok(Uploaded { upload, sent }),
            Err(failed)
                if tried < ATTEMPTS && may_pass(&failed) && (sent.bytes > 0 || !not_a_manager::is_in(&failed)) =>
            {
                sleep(PAUSE).await
            }
            Err(failed) => return Err(failed),
        }
    }
}

fn may_pass(failed: &Status) -> bool {
    matches!(
        failed.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Aborted | Code::DeadlineExceeded
    )
}

async fn attempt(
    client: &Client,
    target: &Target,
    image: &LocalImage,
    sent: &mut Sent,
    progress: &mut impl FnMut(Sent),
) -> Result<pb::Upload, Status> {
    let digests = image.layers.keys().map(ToString::to_string).collect();
    let asked = pb::FindMissingBlobsRequest { image: target.name.clone(), digests };
    let missing = client.uploads().find_missing_blobs(asked).await?.into_inner().missing;
    let counts = &Mutex::new((sent, progress));
    let layers = image.layers.iter().filter_map(|(digest, path)| {
        let (offset, path) = (*missing.get(&digest.to_string())?, path.clone());
        let count = move |bytes: usize| {
            let (sent, progress) = &mut *counts.lock();
            sent.bytes += bytes as u64;
            progress(**sent);
        };
        Some(async move {
            send(client, *digest, path, offset, count).await.map_err(|failed| match failed.code() {
                // The first part may have come from a client that compresses differently. The manager has deleted it.
                Code::DataLoss if offset > 0 => Status::aborted(failed.message()),
                _ => failed,
            })?;
            counts.lock().0.layers += 1;
            Ok::<_, Status>(())
        })
    });
    stream::iter(Vec::from_iter(layers)).buffer_unordered(LAYERS_AT_ONCE).try_collect::<()>().await?;
    let Target { name, is_unnamed, stack } = target.clone();
    let asked = pb::AddUploadRequest {
        image: name,
        configs: image.configs.clone(),
        is_unnamed,
        stack,
        request_id: request_id(),
    };
    Ok(client.uploads().add_upload(asked).await?.into_inner())
}

async fn send(
    client: &Client,
    digest: Digest,
    path: PathBuf,
    offset: u64,
    mut count: impl FnMut(usize),
) -> Result<(), Status> {
    let packed = chunks::from_writer(|mut to| async move {
        let pack = move || {
            let mut packed = shoal_archive::compress(File::open(path)?)?;
            io::copy(&mut packed.by_ref().take(offset), &mut io::sink())?;
            io::copy(&mut packed, &mut to).and_then(|_| to.flush())
        };
        let done = spawn_blocking(pack).await.map_err(io::Error::other).flatten();
        done.map_err(|error| Status::internal(format!("cannot read layer {digest}: {error}")))
    });
    let first = pb::BlobChunk { digest: digest.to_string(), offset, ..Default::default() };
    let last = pb::BlobChunk { is_last: true, ..Default::default() };
    let mut uploads = client.uploads();
    let call = |data: chunks::Upload| {
        let data = data.map(|data| pb::BlobChunk { data, ..Default::default() });
        uploads.put_blob(stream::iter([first]).chain(data).chain(stream::iter([last])))
    };
    chunks::upload(packed.inspect_ok(|chunk| count(chunk.len())), call).await.map(drop)
}

/// The upload of this name, or without a name all that the caller may see. A worker has none.
pub async fn list(client: &Client, image: &str) -> Result<Vec<pb::Upload>, Status> {
    match client.uploads().list_uploads(pb::ListUploadsRequest { image: image.to_owned() }).await {
        Ok(reply) => Ok(reply.into_inner().uploads),
        Err(failed) if not_a_manager::is_in(&failed) => Ok(Vec::new()),
        Err(failed) => Err(failed),
    }
}

/// What the managers have under a name.
#[derive(Debug, Clone, Default)]
pub struct Held {
    /// The upload's digest, if it stands for exactly the images that were asked for.
    pub digest: Option<String>,
    /// The layers of the upload that need not be sent again.
    pub layers: BTreeSet<Digest>,
}

/// `ids` are those of an image for each platform. An image's ID is the digest of its configuration.
pub async fn held(client: &Client, name: &str, ids: &BTreeSet<String>) -> Result<Held, Status> {
    let Some(upload) = list(client, name).await?.pop() else { return Ok(Held::default()) };
    let configs = upload.variants.iter().filter_map(|variant| Some(variant.config.as_ref()?.digest.clone()));
    let is_it = !upload.holders.is_empty() && BTreeSet::from_iter(configs) == *ids;
    // A manager that was restored from a backup has the record, and lacks the layers.
    let digests = Vec::from_iter(upload.variants.iter().flat_map(|it| &it.layers).map(|layer| layer.digest.clone()));
    let asked = pb::FindMissingBlobsRequest { image: name.to_owned(), digests: digests.clone() };
    let missing = client.uploads().find_missing_blobs(asked).await?.into_inner().missing;
    Ok(Held {
        digest: upload.reference.split_once('@').filter(|_| is_it && missing.is_empty()).map(|it| it.1.to_owned()),
        layers: digests.iter().filter(|digest| !missing.contains_key(*digest)).flat_map(|it| it.parse()).collect(),
    })
}
