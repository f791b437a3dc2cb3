//! What belongs to one host: its containers, images and volumes.

mod container;
mod image;

use axum::{
    Extension, Router,
    extract::{Path, State},
    http::{Method, Uri},
    response::Response,
    routing::{any, get},
};

use super::{
    Engine,
    query::Query,
    route::{is_read, json, read_only, unknown},
};

pub(super) fn routes(_writes: bool) -> Router<Engine> {
    type Of = State<Engine>;
    type Name = Path<String>;
    Router::new()
        .route("/containers/json", get(async |e: Of, q: Query| json(e.containers(&q).await)))
        .route("/containers/{name}/json", get(async |e: Of, name: Name| json(e.container(&name).await)))
        .route(
            "/containers/{name}/logs",
            get(async |e: Of, name: Name, q: Query, Extension(v)| e.container_logs(&name, &q, v).await),
        )
        .route("/images/json", get(async |e: Of, q: Query| json(e.images(&q).await)))
        .route("/images/{*rest}", any(image))
        .route("/volumes", get(async |e: Of| json(e.volumes().await)))
        .route("/volumes/{name}", get(async |e: Of, name: Name| json(e.volume(&name).await)))
}

/// The names of images contain slashes.
async fn image(engine: State<Engine>, Path(rest): Path<String>, method: Method, uri: Uri) -> Response {
    match rest.strip_suffix("/json") {
        Some(name) if is_read(&method) => json(engine.image(name).await),
        Some(_) => read_only(),
        None => unknown(&method, &uri),
    }
}
