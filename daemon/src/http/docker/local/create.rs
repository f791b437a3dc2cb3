//! Creates a container.

use axum::http::StatusCode;
use shoal_client::{
    containers::{image_of, life},
    images,
};
use shoal_common::{Invalid, Platform};
use shoal_docker::{
    container::long_id,
    host::{
        create::{Completed, Creation},
        reply::Created,
    },
};
use shoal_proto::pb;

use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

impl Engine {
    pub(super) async fn create_container(&self, query: &Query, body: &[u8]) -> Answer<Created> {
        let creation = Creation::parse(body)?;
        let image = self.image_for(creation.image(), query.text("platform")).await?;
        let name = query.text("name").trim_start_matches('/');
        // Clients would take a 404 for a missing image, and pull it.
        self.create_from(creation, &image, name).await.map_err(|refusal| match refusal.status {
            StatusCode::NOT_FOUND => Refusal { status: StatusCode::BAD_REQUEST, ..refusal },
            _ => refusal,
        })
    }

    async fn image_for(&self, name: &str, platform: &str) -> Answer<pb::InspectImageReply> {
        let found =
            images::settings(&self.client, name).await.map_err(|status| Refusal::from(status).about("image", name))?;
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
            let mut other = self.one_container(&other).await?;
            let image = image_of(&self.client, &mut other).await;
            creation.mount_volumes_of(other.spec.unwrap_or_default(), &image, read_only)?;
        }
        creation.name_it(name);
        let Completed { spec, warnings } = creation.complete(image, rand::random())?;
        let created = life::create(&self.client, "", spec).await?;
        life::create_files(&self.client, None, created).await;
        Ok(Created { id: long_id(created.0), warnings })
    }
}
