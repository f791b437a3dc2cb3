//! The volumes of this host.

use axum::http::StatusCode;
use shoal_client::volumes;
use shoal_docker::{
    filters::Filters,
    host::volume::{Creation, retain},
    volume::{Volume, VolumeList, inspected},
};
use tonic::Code;

use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

impl Engine {
    pub(super) async fn volumes(&self, query: &Query) -> Answer<VolumeList> {
        let filters = Filters::parse(query.text("filters"))?;
        let mut found = volumes::list(&self.client, None, &[]).await?;
        retain(&mut found, &filters)?;
        Ok(VolumeList { volumes: found.iter().map(inspected).collect(), warnings: Vec::new() })
    }

    pub(super) async fn volume(&self, name: &str) -> Answer<Volume> {
        let found = volumes::list(&self.client, None, &[name.to_owned()]).await;
        let found = found.map_err(|status| Refusal::from(status).about("volume", name))?;
        found.first().map(inspected).ok_or_else(|| Refusal::missing("volume", name))
    }

    pub(super) async fn create_volume(&self, body: &[u8]) -> Answer<Volume> {
        let Creation { request, plugin } = Creation::parse(body, rand::random())?;
        if let Some(plugin) = plugin {
            let message = format!("Driver: plugin {plugin:?} not found: Shoal has only local, which also mounts NFS");
            return Err(Refusal::new(StatusCode::NOT_FOUND, message));
        }
        let name = request.name.clone();
        self.client.containers(None).create_volume(request).await?;
        self.volume(&name).await
    }

    pub(super) async fn remove_volume(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        match volumes::remove(&self.client, None, name).await {
            Err(status) if !(query.is_set("force") && status.code() == Code::NotFound) => {
                Err(Refusal::from(status).about("volume", name))
            }
            Ok(()) | Err(_) => Ok(StatusCode::NO_CONTENT),
        }
    }
}
