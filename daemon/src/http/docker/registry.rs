//! The requests about registries that clients make before they deploy a service. Hosts use only the cluster's own
//! logins: the login in a request may be a pipeline's token, which expires before the next host needs the image.

use axum::http::{HeaderMap, StatusCode};
use shoal_common::Reference;
use shoal_docker::swarm::objects::Distribution;
use shoal_docker::swarm::registry;
use shoal_proto::pb;

use super::{Answer, Engine, refusal::Refusal};

impl Engine {
    /// `rest` is `IMAGE/json`.
    pub(super) async fn distribution(&self, rest: &str) -> Answer<Distribution> {
        let image = rest.strip_suffix("/json").ok_or_else(|| Refusal::missing("path", rest))?;
        let pinned = self.client.local().pin_image(pb::PinImageRequest { reference: image.to_owned() }).await?;
        registry::distribution(pinned.get_ref()).ok_or_else(|| {
            Refusal::new(StatusCode::NOT_FOUND, format!("{image} was loaded on this host, so it has no digest"))
        })
    }

    /// Returns a warning if the request has a login, and the cluster has none for the image's registry.
    pub(super) async fn unused_login(&self, headers: &HeaderMap, spec: &pb::ServiceSpec) -> Option<String> {
        headers.get("x-registry-auth").filter(|login| registry::is_login(login.as_bytes()))?;
        let image: Reference = spec.container.as_ref()?.image.parse().ok()?;
        let all = self.client.control().list_registries(pb::ListRegistriesRequest {}).await.ok()?.into_inner();
        let host = image.host();
        let has_login = all.registries.iter().any(|registry| registry.has_login && registry.name == host);
        (!has_login)
            .then(|| format!("the login of this request is not kept: if {host} needs one, run 'shoal login {host}'"))
    }
}
