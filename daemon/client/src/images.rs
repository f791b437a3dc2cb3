//! The images of the daemon's host.

use futures::{FutureExt as _, Stream, future::join_all, stream};
use shoal_docker::image::Named;
use shoal_proto::pb;
use tokio::time::timeout;
use tonic::Status;

use crate::{Client, wait::POLL_INTERVAL};

/// The metadata key under which a failed pull carries the HTTP status of the registry's answer.
pub const REGISTRY_STATUS: &str = "shoal-registry-status";

#[derive(Debug, Clone, PartialEq)]
pub enum Pull {
    Going(pb::PullProgress),
    Done(Box<pb::InspectImageReply>),
}

/// Lists each image with all of its names, and its settings.
pub async fn all(client: &Client) -> Result<Vec<(Named, pb::InspectImageReply)>, Status> {
    // An image that was removed meanwhile has no settings, and is left out.
    let with_settings = async |image: Named| settings(client, image.reference()).await.ok().map(|of| (image, of));
    Ok(join_all(named(client).await?.into_iter().map(with_settings)).await.into_iter().flatten().collect())
}

/// Finds an image by its reference, or by its id, which Docker's clients may shorten.
pub async fn one(client: &Client, name: &str) -> Result<(Named, pb::InspectImageReply), Status> {
    let all = named(client).await?;
    let settings = settings(client, all.iter().find(|image| image.has_id(name)).map_or(name, Named::reference)).await?;
    let id = settings.image.as_ref().map_or("", |image| &image.id);
    let found = all.into_iter().find(|image| image.id == id);
    Ok((found.ok_or_else(|| Status::not_found(format!("image {name} is not on this host")))?, settings))
}

/// Pulls an image. Reports nothing before its size is known, and ends with the image or an error.
pub fn pull(
    client: &Client,
    reference: &str,
    platform: &str,
    login: Option<pb::ClientLogin>,
) -> impl Stream<Item = Result<Pull, Status>> + Send + use<> {
    let request = pb::PullImageRequest { reference: reference.to_owned(), platform: platform.to_owned(), login: None };
    let pulled = {
        let (client, request) = (client.clone(), request.clone());
        async move {
            client.local().pull_image(pb::PullImageRequest { login, ..request.clone() }).await?;
            settings(&client, &request.reference).await.map(|image| Pull::Done(Box::new(image)))
        }
    };
    stream::unfold(Some((pulled.boxed(), client.clone(), request)), |going| async move {
        let (mut pulled, client, request) = going?;
        loop {
            if let Ok(end) = timeout(POLL_INTERVAL, &mut pulled).await {
                return Some((end, None));
            }
            let progress = client.local().get_pull_progress(request.clone()).await.map(tonic::Response::into_inner);
            if let Some(progress) = progress.ok().filter(|progress| progress.total_bytes > 0) {
                return Some((Ok(Pull::Going(progress)), Some((pulled, client, request))));
            }
        }
    })
}

/// The HTTP status with which the registry refused a pull, if it did.
pub fn registry_status(failed: &Status) -> Option<u16> {
    failed.metadata().get(REGISTRY_STATUS)?.to_str().ok()?.parse().ok()
}

async fn named(client: &Client) -> Result<Vec<Named>, Status> {
    Ok(Named::all(client.local().list_images(pb::ListImagesRequest {}).await?.into_inner().images))
}

pub async fn settings(client: &Client, reference: &str) -> Result<pb::InspectImageReply, Status> {
    let request = pb::InspectImageRequest { reference: reference.to_owned() };
    Ok(client.containers(None).inspect_image(request).await?.into_inner())
}
