//! The cluster's logins for registries.

use serde_json::{Value, json};
use shoal_common::file::FileKind;
use shoal_proto::pb;
use tonic::{Code, Status};

use crate::{Client, request_id};

/// The label of a login that came with a deploy. The next deploy may replace it.
const OF_DEPLOY: &str = "shoal.login.of-deploy";

/// The registry's name, as it appears at the start of image names. `server` may also be a URL, as in Docker.
pub fn registry_name(server: &str) -> &str {
    let server = server.split_once("://").map_or(server, |(_, rest)| rest);
    match server.split('/').next().unwrap_or_default() {
        "index.docker.io" | "registry-1.docker.io" => "docker.io",
        host => host,
    }
}

/// Checks a login at its registry, and makes it the cluster's.
pub async fn keep(client: &Client, login: pb::CheckLoginRequest) -> Result<(), Status> {
    store(client, login, false).await
}

/// Like [`keep`], for the login of a deploy. That may expire soon, so it never replaces a login that a user has given
/// to the cluster.
pub async fn keep_of_deploy(client: &Client, login: pb::CheckLoginRequest) -> Result<(), Status> {
    let request = pb::ListFilesRequest { kind: FileKind::Login.to_string(), names: Vec::new() };
    let all = client.control().list_files(request).await?.into_inner().files;
    if all.iter().any(|file| file.name == login.registry && !file.labels.contains_key(OF_DEPLOY)) {
        return Ok(());
    }
    store(client, login, true).await
}

async fn store(client: &Client, login: pb::CheckLoginRequest, is_of_deploy: bool) -> Result<(), Status> {
    let (kind, name, content) =
        (FileKind::Login.to_string(), login.registry.clone(), content(&login).to_string().into_bytes());
    client.local().check_login(login).await?;
    let labels = || is_of_deploy.then(|| (OF_DEPLOY.to_owned(), String::new())).into_iter().collect();
    let update = pb::UpdateFileRequest {
        kind: kind.clone(),
        name: name.clone(),
        content: Some(content.clone()),
        labels_add: labels(),
        labels_remove: (!is_of_deploy).then(|| OF_DEPLOY.to_owned()).into_iter().collect(),
        request_id: request_id(),
    };
    match client.control().update_file(update).await {
        Err(status) if status.code() == Code::NotFound => {
            let (labels, request_id) = (labels(), request_id());
            let create = pb::CreateFileRequest { kind, name, content, labels, request_id, template: false };
            client.control().create_file(create).await.map(drop)
        }
        done => done.map(drop),
    }
}

fn content(login: &pb::CheckLoginRequest) -> Value {
    match login.helper.as_str() {
        "" => json!({ "username": login.username, "password": login.password }),
        helper => json!({ "helper": helper }),
    }
}
