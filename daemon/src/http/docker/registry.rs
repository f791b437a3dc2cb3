//! The requests about registries that clients make before they deploy a service, and the logins that come with them.

use axum::http::{HeaderMap, StatusCode};
use shoal_client::logins;
use shoal_common::Reference;
use shoal_docker::swarm::objects::Distribution;
use shoal_docker::{swarm::registry, system::LoginResult};
use shoal_proto::pb;

use super::{Answer, Engine, refusal::Refusal};

/// The login that a request brings, if any.
pub(super) fn login_of(headers: &HeaderMap) -> Option<pb::ClientLogin> {
    registry::login_of_header(headers.get("x-registry-auth")?.as_bytes())
}

fn at(registry: &str, pb::ClientLogin { username, password }: pb::ClientLogin) -> pb::CheckLoginRequest {
    pb::CheckLoginRequest { registry: registry.to_owned(), username, password, helper: String::new() }
}

impl Engine {
    /// Checks a login for `docker login`, and stores nothing.
    pub(super) async fn auth(&self, body: &[u8]) -> Answer<LoginResult> {
        let missing = || Refusal::new(StatusCode::BAD_REQUEST, "expected a username and a password");
        let (login, server) = registry::login(body).ok_or_else(missing)?;
        let registry = logins::registry_name(if server.is_empty() { "docker.io" } else { &server });
        match self.client.local().check_login(at(registry, login)).await {
            Ok(_) => Ok(LoginResult { status: "Login Succeeded", identity_token: "" }),
            Err(status) => Err(Refusal::new(StatusCode::UNAUTHORIZED, status.message())),
        }
    }

    /// `rest` is `IMAGE/json`.
    pub(super) async fn distribution(&self, rest: &str, headers: &HeaderMap) -> Answer<Distribution> {
        let image = rest.strip_suffix("/json").ok_or_else(|| Refusal::missing("path", rest))?;
        let pinned = self
            .client
            .local()
            .pin_image(pb::PinImageRequest { reference: image.to_owned(), login: login_of(headers) })
            .await?;
        registry::distribution(pinned.get_ref()).ok_or_else(|| {
            Refusal::new(StatusCode::NOT_FOUND, format!("{image} was loaded on this host, so it has no digest"))
        })
    }

    /// Gives the login of a request to the hosts that will pull the service's image. Returns a warning if that fails.
    pub(super) async fn keep_login(&self, headers: &HeaderMap, spec: &pb::ServiceSpec) -> Option<String> {
        let login = login_of(headers)?;
        let image: Reference = spec.container.as_ref()?.image.parse().ok()?;
        let host = image.host();
        let failed = logins::keep_of_deploy(&self.client, at(host, login)).await.err()?;
        let all = self.client.control().list_registries(pb::ListRegistriesRequest {}).await;
        let has_login = all.is_ok_and(|all| all.get_ref().registries.iter().any(|it| it.has_login && it.name == host));
        let why = failed.message();
        (!has_login).then(|| {
            format!("the login of this request is not kept ({why}): if {host} needs one, run 'shoal login {host}'")
        })
    }
}
