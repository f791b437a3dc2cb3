//! Pulls an image, and streams the progress to the client.

use axum::{
    http::{HeaderMap, StatusCode},
    response::Response,
};
use futures::{StreamExt as _, stream};
use shoal_client::images::{self, Pull};
use shoal_common::Invalid;
use shoal_docker::host::reply::Progress;
use shoal_proto::pb;
use tonic::{Code, Status};

use super::{JSON, image::reference, json_line};
use crate::http::{
    self,
    docker::{Answer, Engine, query::Query, refusal::Refusal, registry::login_of},
};

impl Engine {
    pub(super) async fn pull(&self, query: &Query, headers: &HeaderMap) -> Answer<Response> {
        let name = reference(query, "fromImage")?;
        if !name.rsplit('/').next().is_some_and(|last| last.contains(':')) {
            return Err(
                Invalid::new("tag", "", "a tag or a digest: Shoal does not pull all tags of a repository").into()
            );
        }
        let client = self.client.clone();
        let before = images::settings(&client, &name).await.ok().and_then(|before| before.image).map(|image| image.id);
        let mut steps = images::pull(&client, &name, query.text("platform"), login_of(headers)).boxed();
        // Clients handle an error best as an HTTP status, so the header is held back until the registry has begun to
        // send.
        let first = steps.next().await.transpose().map_err(|status| refusal(&status))?;
        let head = Progress::status(format!("Pulling from {name}"));
        let lines = stream::iter(first.map(Ok)).chain(steps).flat_map(move |step| {
            stream::iter(match step {
                Ok(Pull::Going(bytes)) => vec![bytes.into()],
                Ok(Pull::Done(image)) => pulled(&name, &image, before.as_deref()),
                Err(status) => vec![Progress::error(refusal(&status).message)],
            })
        });
        Ok(http::streamed(JSON, stream::iter([head]).chain(lines).map(|line| json_line(&line))))
    }
}

/// The last lines of a pull. They use Docker's wording, because scripts match on it.
fn pulled(name: &str, image: &pb::InspectImageReply, id_before: Option<&str>) -> Vec<Progress> {
    let digest = image.repo_digest.split_once('@').map(|(_, digest)| format!("Digest: {digest}"));
    let status = match image.image.as_ref().is_some_and(|image| Some(image.id.as_str()) == id_before) {
        true => format!("Status: Image is up to date for {name}"),
        false => format!("Status: Downloaded newer image for {name}"),
    };
    digest.into_iter().chain([status]).map(Progress::status).collect()
}

fn refusal(status: &Status) -> Refusal {
    match images::registry_status(status) {
        Some(404) => Refusal::new(StatusCode::NOT_FOUND, status.message()),
        _ if status.code() == Code::FailedPrecondition => {
            Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, status.message())
        }
        _ => status.clone().into(),
    }
}
