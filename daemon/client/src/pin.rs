//! Pins images to their digests before they are deployed, so that all hosts run the same image even if its tag moves.

use futures::{StreamExt as _, future::ready, stream};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;

use crate::{Client, uploads};

/// How long a registry may take to answer: all attempts, and one pause of up to 30 s that it asks for.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(45);
/// How long, and on how many hosts at once, to search for an image that was loaded.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const SEARCH_AT_ONCE: usize = 32;

/// An image as it is deployed.
#[derive(Debug, Clone)]
pub struct Pinned {
    image: String,
    /// This is empty if the image's platforms are unknown. The managers then keep those that the service has for the
    /// same image.
    platforms: Vec<String>,
    /// A remark to show to the user.
    pub note: Option<String>,
}

/// No registry has returned the image's digest, and no host has loaded the image.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the digest of {image} is unknown: {why}")]
pub struct NoDigest {
    image: String,
    why: String,
}

impl Pinned {
    pub fn as_it_is(image: String) -> Self {
        Self { image, platforms: Vec::new(), note: None }
    }

    pub fn put_into(&self, spec: &mut pb::ServiceSpec) {
        spec.container.get_or_insert_default().image.clone_from(&self.image);
        spec.placement.get_or_insert_default().platforms.clone_from(&self.platforms);
    }
}

/// Returns the image with its digest, or without one if it was loaded on hosts. Otherwise it fails, because hosts might
/// run different versions.
pub async fn pinned(client: &Client, image: &str) -> Result<Pinned, NoDigest> {
    // The manager knows its uploads even while its host's agent has no session.
    if let Some(upload) = uploads::list(client, image).await.unwrap_or_default().pop() {
        let (name, digest) = (image.split('@').next().unwrap_or(image), upload.reference.rsplit('@').next());
        return Ok(Pinned::as_it_is(format!("{name}@{}", digest.unwrap_or_default())));
    }
    let request = pb::PinImageRequest { reference: image.to_owned(), login: None };
    let why = match timeout(REGISTRY_TIMEOUT, client.local().pin_image(request)).await {
        Ok(Ok(reply)) => {
            let pb::PinImageReply { reference, platforms } = reply.into_inner();
            return Ok(Pinned { image: reference, platforms, note: None });
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!("the registry has not answered within {} s", REGISTRY_TIMEOUT.as_secs()),
    };
    if let Ok(Some(host)) = timeout(SEARCH_TIMEOUT, loaded_on(client, image)).await {
        let note =
            format!("{image} was loaded on {host}, and perhaps on others; its tasks start only on hosts that have it");
        return Ok(Pinned { note: Some(note), ..Pinned::as_it_is(image.to_owned()) });
    }
    Err(NoDigest { image: image.to_owned(), why })
}

/// Finds a host on which the image was loaded or imported.
async fn loaded_on(client: &Client, image: &str) -> Option<String> {
    let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await.ok()?.into_inner().nodes;
    let ask = |node: pb::Node| async move {
        let request = pb::InspectImageRequest { reference: image.to_owned() };
        let reply = client.containers((!node.is_self).then_some(node.id)).inspect_image(request).await.ok()?;
        reply.into_inner().is_loaded.then_some(node.description?.hostname)
    };
    let ready_hosts = nodes.into_iter().filter(|node| node.liveness() == pb::Liveness::Ready);
    stream::iter(ready_hosts).map(ask).buffer_unordered(SEARCH_AT_ONCE).filter_map(ready).next().await
}

/// Returns the service's present image with its digest, if `image` has the same name and tag.
pub fn same(image: &str, before: Option<String>) -> Option<Pinned> {
    before.filter(|before| before.split('@').next() == Some(image)).map(Pinned::as_it_is)
}
