//! The images and volumes of this host.

use shoal_client::images;
use shoal_docker::{
    filters::Filters,
    image::{Image, Summary, inspected, summary},
    volume::{self, Volume, VolumeList},
};
use shoal_proto::pb;

use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

impl Engine {
    pub(super) async fn images(&self, query: &Query) -> Answer<Vec<Summary>> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = images::all(&self.client).await?;
        filters.images(&mut found)?;
        Ok(found.iter().map(|(image, settings)| summary(image, settings)).collect())
    }

    pub(super) async fn image(&self, name: &str) -> Answer<Image> {
        let (found, settings) =
            images::one(&self.client, name).await.map_err(|status| Refusal::from(status).about("image", name))?;
        Ok(inspected(&found, settings))
    }

    pub(super) async fn volumes(&self) -> Answer<VolumeList> {
        let volumes = self.list_volumes(Vec::new()).await?.iter().map(volume::inspected).collect();
        Ok(VolumeList { volumes, warnings: Vec::new() })
    }

    pub(super) async fn volume(&self, name: &str) -> Answer<Volume> {
        let found = self.list_volumes(vec![name.to_owned()]).await.map_err(|refusal| refusal.about("volume", name))?;
        found.first().map(volume::inspected).ok_or_else(|| Refusal::missing("volume", name))
    }

    async fn list_volumes(&self, volumes: Vec<String>) -> Answer<Vec<pb::HostVolume>> {
        let request = pb::ListVolumesRequest { volumes };
        Ok(self.client.containers(None).list_volumes(request).await?.into_inner().volumes)
    }
}
