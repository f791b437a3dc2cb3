//! The images of the daemon's host.

use futures::future::join_all;
use shoal_docker::image::Named;
use shoal_proto::pb;
use tonic::Status;

use crate::Client;

/// Each image with all of its names, and its settings.
pub async fn all(client: &Client) -> Result<Vec<(Named, pb::InspectImageReply)>, Status> {
    // One that was removed meanwhile has none.
    let with_settings = async |image: Named| settings(client, image.reference()).await.ok().map(|of| (image, of));
    Ok(join_all(named(client).await?.into_iter().map(with_settings)).await.into_iter().flatten().collect())
}

/// By reference, or by id as Docker's clients shorten it.
pub async fn one(client: &Client, name: &str) -> Result<(Named, pb::InspectImageReply), Status> {
    let all = named(client).await?;
    let settings = settings(client, all.iter().find(|image| image.has_id(name)).map_or(name, Named::reference)).await?;
    let id = settings.image.as_ref().map_or("", |image| &image.id);
    let found = all.into_iter().find(|image| image.id == id);
    Ok((found.ok_or_else(|| Status::not_found(format!("image {name} is not on this host")))?, settings))
}

async fn named(client: &Client) -> Result<Vec<Named>, Status> {
    Ok(Named::all(client.local().list_images(pb::ListImagesRequest {}).await?.into_inner().images))
}

async fn settings(client: &Client, reference: &str) -> Result<pb::InspectImageReply, Status> {
    let request = pb::InspectImageRequest { reference: reference.to_owned() };
    Ok(client.containers(None).inspect_image(request).await?.into_inner())
}
