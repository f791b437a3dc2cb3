//! What belongs to one host: its containers, images and volumes.

mod archive;
mod attach;
mod container;
mod create;
mod exec;
mod image;
mod life;
mod prune;
mod pull;
mod stats;
mod stream;
mod transfer;
mod volume;

use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{Path, State},
    http::{HeaderMap, Method, StatusCode, Uri},
    response::{IntoResponse as _, Response},
    routing::{any, delete, get, head, post},
};
use serde::Serialize;

use super::{
    Engine,
    query::Query,
    refusal::Refusal,
    response::{created, done, is_read, json, read_only, unknown, unserved},
};
use exec::Execs;
use stream::{Caller, Sessions};

type Of = State<Engine>;
type Name = Path<String>;

const JSON: &str = "application/json";
const NO_PLUGINS: &str = "Shoal has no plugins: its drivers of volumes, networks and logs are built in";
const NO_PUSH: &str = "Shoal pushes no images: push from where the image was built, or save it and use skopeo";

pub(super) fn routes(writes: bool) -> Router<Engine> {
    let reads = Router::new()
        .route("/containers/json", get(async |e: Of, q: Query| json(e.containers(&q).await)))
        .route("/containers/{name}/json", get(async |e: Of, name: Name| json(e.container(&name).await)))
        .route(
            "/containers/{name}/logs",
            get(async |e: Of, name: Name, q: Query, Extension(v)| e.container_logs(&name, &q, v).await),
        )
        .route("/containers/{name}/stats", get(async |e: Of, name: Name, q: Query| e.stats(&name, &q).await))
        .route("/images/json", get(async |e: Of, q: Query| json(e.images(&q).await)))
        .route("/plugins", get(async || json(Ok([(); 0]))))
        .route("/volumes", get(async |e: Of, q: Query| json(e.volumes(&q).await)))
        .route("/volumes/{name}", get(async |e: Of, name: Name| json(e.volume(&name).await)));
    match writes {
        true => reads.merge(containers()).merge(processes()).merge(images()).merge(volumes()),
        false => reads.route("/images/{*rest}", any(read_image)),
    }
}

fn containers() -> Router<Engine> {
    // A container may be named `create` or `prune`, so these paths also accept its removal.
    let called = |name: &'static str| delete(move |e: Of, q: Query| async move { e.remove_container(name, &q).await });
    Router::new()
        .route(
            "/containers/create",
            called("create").post(async |e: Of, q: Query, body: Bytes| created(e.create_container(&q, &body).await)),
        )
        .route("/containers/prune", called("prune").post(async |e: Of, q: Query| json(e.prune_containers(&q).await)))
        .route("/containers/{name}", delete(async |e: Of, name: Name, q: Query| e.remove_container(&name, &q).await))
        .route("/containers/{name}/start", post(async |e: Of, name: Name, q: Query| e.start(&name, &q).await))
        .route("/containers/{name}/stop", post(async |e: Of, name: Name, q: Query| e.stop(&name, &q).await))
        .route("/containers/{name}/restart", post(async |e: Of, name: Name, q: Query| e.restart(&name, &q).await))
        .route("/containers/{name}/kill", post(async |e: Of, name: Name, q: Query| e.kill(&name, &q).await))
        .route("/containers/{name}/wait", post(async |e: Of, name: Name, q: Query| e.wait(&name, &q).await))
        .route("/containers/{name}/pause", post(async |e: Of, name: Name| e.pause(&name, true).await))
        .route("/containers/{name}/unpause", post(async |e: Of, name: Name| e.pause(&name, false).await))
        .route("/containers/{name}/rename", post(async |e: Of, name: Name, q: Query| e.rename(&name, &q).await))
        .route("/containers/{name}/top", get(async |e: Of, name: Name, q: Query| json(e.top(&name, &q).await)))
        .route(
            "/containers/{name}/archive",
            head(async |e: Of, name: Name, q: Query| e.stat_path(&name, &q).await)
                .get(async |e: Of, name: Name, q: Query| e.copy_from(&name, &q).await)
                .put(async |e: Of, name: Name, q: Query, body: Body| e.copy_to(&name, &q, body).await),
        )
}

fn processes() -> Router<Engine> {
    type All = Extension<Execs>;
    Router::new()
        .route(
            "/containers/{name}/attach",
            post(async |e: Of, name: Name, q: Query, caller: Caller| e.attach(&name, &q, caller).await),
        )
        .route("/containers/{name}/resize", post(async |e: Of, name: Name, q: Query| e.resize(&name, &q).await))
        .route(
            "/containers/{name}/exec",
            post(async |e: Of, all: All, name: Name, body: Bytes| created(all.create(&e, &name, &body).await)),
        )
        .route(
            "/exec/{id}/start",
            post(async |e: Of, all: All, id: Name, caller: Caller, body: Bytes| {
                all.start(&e, &id, caller, &body).await
            }),
        )
        .route("/exec/{id}/resize", post(async |all: All, id: Name, q: Query| all.resize(&id, &q).await))
        .route("/exec/{id}/json", get(async |all: All, id: Name| json(all.inspect(&id))))
        .layer(Extension(Execs::default()))
        .layer(Extension(Sessions::default()))
}

fn images() -> Router<Engine> {
    let no_plugins = async || Refusal::new(StatusCode::NOT_IMPLEMENTED, NO_PLUGINS);
    Router::new()
        .route("/images/{*rest}", any(image))
        .route("/plugins/privileges", get(no_plugins))
        .route("/plugins/{*rest}", post(no_plugins).delete(no_plugins))
}

fn volumes() -> Router<Engine> {
    // A volume may be named `create` or `prune`, so these paths also serve that volume.
    let called = |name: &'static str| {
        get(move |e: Of| async move { json(e.volume(name).await) })
            .delete(move |e: Of, q: Query| async move { e.remove_volume(name, &q).await })
    };
    Router::new()
        .route(
            "/volumes/create",
            called("create").post(async |e: Of, body: Bytes| created(e.create_volume(&body).await)),
        )
        .route(
            "/volumes/prune",
            called("prune").post(async |e: Of, q: Query, Extension(v)| json(e.prune_volumes(&q, v).await)),
        )
        .route("/volumes/{name}", delete(async |e: Of, name: Name, q: Query| e.remove_volume(&name, &q).await))
}

/// Routes the requests for one image. Image names contain slashes, so the router cannot find the verb after the name.
async fn image(e: Of, rest: Name, method: Method, uri: Uri, headers: HeaderMap, body: Body) -> Response {
    let q = Query::of(&uri);
    match (method.as_str(), rest.rsplit_once('/').unwrap_or(("", &rest))) {
        ("DELETE", _) => json(e.remove_image(&rest, &q).await),
        ("GET", ("", "get")) => e.save(q.all("names").map(str::to_owned).collect()).await.into_response(),
        ("GET", (name, "get")) => e.save(vec![name.to_owned()]).await.into_response(),
        ("GET" | "HEAD", (name, "json")) => json(e.image(name).await),
        ("GET", (name, "history")) => json(e.image_history(name).await),
        ("POST", ("", "create")) if q.text("fromImage").is_empty() => e.import(&q, body).await.into_response(),
        ("POST", ("", "create")) => e.pull(&q, &headers).await.into_response(),
        ("POST", ("", "load")) => e.load(&q, body).await.into_response(),
        ("POST", ("", "prune")) => json(e.prune_images(&q).await),
        ("POST", (name, "tag")) => done(StatusCode::CREATED, e.tag(name, &q).await),
        ("POST", (_, "push")) => Refusal::new(StatusCode::NOT_IMPLEMENTED, NO_PUSH).into_response(),
        _ => unserved(&method, &uri),
    }
}

async fn read_image(engine: Of, rest: Name, method: Method, uri: Uri) -> Response {
    match rest.strip_suffix("/json") {
        Some(name) if is_read(&method) => json(engine.image(name).await),
        Some(_) => read_only(),
        None => match rest.strip_suffix("/history") {
            Some(name) if is_read(&method) => json(engine.image_history(name).await),
            _ => unknown(&method, &uri),
        },
    }
}

/// Encodes one value of a streamed answer. Clients that show progress split the stream at CRLF.
fn json_line(value: &impl Serialize) -> Bytes {
    (serde_json::to_string(value).unwrap_or_default() + "\r\n").into()
}
