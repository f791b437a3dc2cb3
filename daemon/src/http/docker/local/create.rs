//! Creates a container.

use axum::http::StatusCode;
use shoal_client::{containers::descriptions, request_id};
use shoal_common::{Invalid, Platform};
use shoal_docker::{
    container::long_id,
    host::{
        create::{Completed, Creation},
        name,
        reply::Created,
    },
};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

/// How many generated names to try if each is taken.
const NAMES: usize = 8;
/// How long to wait for the container's files. Its start creates them otherwise.
const FILES_TIMEOUT: Duration = Duration::from_secs(5);

impl Engine {
    pub(super) async fn create_container(&self, query: &Query, body: &[u8]) -> Answer<Created> {
        let creation = Creation::parse(body)?;
        let image = self.image_for(creation.image(), query.text("platform")).await?;
        let name = query.text("name").trim_start_matches('/');
        // Clients take 404 for a missing image, and pull it.
        self.create_from(creation, &image, name).await.map_err(|refusal| match refusal.status {
            StatusCode::NOT_FOUND => Refusal { status: StatusCode::BAD_REQUEST, ..refusal },
            _ => refusal,
        })
    }

    async fn image_for(&self, name: &str, platform: &str) -> Answer<pb::InspectImageReply> {
        let found =
            self.client.containers(None).inspect_image(pb::InspectImageRequest { reference: name.into() }).await;
        let found = found.map_err(|status| Refusal::from(status).about("image", name))?.into_inner();
        if platform.is_empty() {
            return Ok(found);
        }
        let wanted: Platform = platform.parse().map_err(|e: Invalid| e.at("platform"))?;
        match found.platform.parse::<Platform>() {
            Ok(own) if !own.is(&wanted) => {
                Err(Refusal::missing("image", &format!("{name} for {wanted}, only for {own}")))
            }
            Ok(_) | Err(_) => Ok(found),
        }
    }

    async fn create_from(&self, mut creation: Creation, image: &pb::InspectImageReply, name: &str) -> Answer<Created> {
        for (other, read_only) in creation.volumes_from()? {
            let mut other = [self.one_container(&other).await?];
            let image =
                descriptions(&self.client, &mut other).await.into_values().find_map(|described| described.image);
            let [pb::Container { spec, .. }] = other;
            creation.mount_volumes_of(spec.unwrap_or_default(), &image.unwrap_or_default(), read_only)?;
        }
        let Completed { mut spec, warnings } = creation.complete(image, rand::random())?;
        let mut attempts = 0;
        let container = loop {
            attempts += 1;
            spec.name = if name.is_empty() { name::name(rand::random()) } else { name.to_owned() };
            let request =
                pb::CreateContainerRequest { node: String::new(), spec: Some(spec.clone()), request_id: request_id() };
            match self.client.hosts().create_container(request).await {
                Err(status) if status.code() == Code::AlreadyExists && name.is_empty() && attempts < NAMES => {}
                created => break created?.into_inner().id,
            }
        };
        // This ties the container to its image. If it fails, the container exists all the same, and its start says why.
        let files = pb::CreateContainerFilesRequest { container };
        let _ = timeout(FILES_TIMEOUT, self.client.disk(None).create_container_files(files)).await;
        Ok(Created { id: long_id(container), warnings })
    }
}
