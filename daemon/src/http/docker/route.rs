//! The paths of Docker's API that are served.

use axum::{
    Extension, Router,
    body::Bytes,
    extract::{Path, Request, State},
    http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri},
    middleware::{self, Next},
    response::{IntoResponse as _, Response},
    routing::{MethodRouter, delete, get, post},
};
use shoal_common::file::FileKind;
use shoal_docker::id;

use super::{
    Answer, Engine, local,
    query::Query,
    refusal::Refusal,
    response::{created, done, json, read_only, unknown, unserved},
    version::Version,
};

type Of = State<Engine>;
type Name = Path<String>;

pub(super) fn router(engine: Engine) -> Router {
    let routes = Router::new()
        .route("/_ping", get(async |e: Of| e.ping().await))
        .route("/version", get(async |e: Of| json(Ok(e.version()))))
        .route("/info", get(async |e: Of| json(e.info().await)))
        .route("/swarm", get(async |e: Of| json(e.swarm().await)))
        .route("/events", get(async |e: Of, q: Query| e.events(&q).await))
        .route("/networks", get(async |e: Of, q: Query| json(e.networks(&q).await)))
        .route("/networks/{name}", get(async |e: Of, name: Name, q: Query| json(e.network(&name, &q).await)))
        .route("/nodes", get(async |e: Of, q: Query| json(e.nodes(&q).await)))
        .route("/nodes/{name}", get(async |e: Of, name: Name| json(e.node(&name).await)))
        .route("/services", get(async |e: Of, q: Query| json(e.services(&q).await)))
        .route("/services/{name}", get(async |e: Of, name: Name, q: Query| json(e.service(&name, &q).await)))
        .route(
            "/services/{name}/logs",
            get(async |e: Of, name: Name, q: Query, Extension(v)| e.service_logs(&name, &id::own(&name), &q, v).await),
        )
        .route("/tasks", get(async |e: Of, q: Query| e.tasks(&q).await))
        .route("/tasks/{name}", get(async |e: Of, name: Name| e.task(&name).await))
        .route(
            "/tasks/{name}/logs",
            get(async |e: Of, name: Name, q: Query, Extension(v)| e.task_logs(&id::own(&name), &q, v).await),
        )
        .route("/secrets", files(FileKind::Secret))
        .route("/secrets/{name}", file(FileKind::Secret))
        .route("/configs", files(FileKind::Config))
        .route("/configs/{name}", file(FileKind::Config))
        .merge(local::routes(engine.writes));
    let routes = match engine.writes {
        true => routes
            .merge(writes())
            .method_not_allowed_fallback(async |method: Method, uri: Uri| unserved(&method, &uri))
            .fallback(async |method: Method, uri: Uri| unserved(&method, &uri)),
        false => routes
            .method_not_allowed_fallback(async || read_only())
            .fallback(async |method: Method, uri: Uri| unknown(&method, &uri)),
    };
    let routes = routes.with_state(engine);
    // A router's layers run after its routing, so an outer router strips the version from the path.
    Router::new().fallback_service(routes).layer(middleware::from_fn(versioned))
}

/// The routes that only a writable socket serves.
fn writes() -> Router<Engine> {
    let (ok, gone) = (|answer| done(StatusCode::OK, answer), |answer| done(StatusCode::NO_CONTENT, answer));
    let mut routes = Router::new()
        .route(
            "/distribution/{*rest}",
            get(async |e: Of, rest: Name, headers: HeaderMap| json(e.distribution(&rest, &headers).await)),
        )
        .route("/auth", post(async |e: Of, body: Bytes| json(e.auth(&body).await)))
        .route("/networks/{name}", delete(async move |e: Of, name: Name| gone(e.remove_network(&name).await)))
        .route(
            "/networks/{name}/connect",
            post(async move |e: Of, name: Name, body: Bytes| ok(e.connect(&name, &body).await)),
        )
        .route(
            "/networks/{name}/disconnect",
            post(async move |e: Of, name: Name, body: Bytes| ok(e.disconnect(&name, &body).await)),
        )
        .route("/nodes/{name}", delete(async move |e: Of, name: Name, q: Query| ok(e.remove_node(&name, &q).await)))
        .route(
            "/nodes/{name}/update",
            post(async move |e: Of, name: Name, q: Query, body: Bytes| ok(e.update_node(&name, &q, &body).await)),
        )
        .route("/services/{name}", delete(async move |e: Of, name: Name| ok(e.remove_service(&name).await)))
        .route(
            "/services/{name}/update",
            post(async |e: Of, name: Name, q: Query, Extension(v), headers: HeaderMap, body: Bytes| {
                json(e.update_service(&name, &q, v, &headers, &body).await)
            }),
        )
        .route("/swarm/unlockkey", get(async |e: Of| json(e.unlock_key().await)))
        .route("/swarm/update", post(async move |e: Of, q: Query, body: Bytes| ok(e.update_swarm(&q, &body).await)))
        // `create` and `prune` have no routes of their own, because an object may have such a name.
        .route(
            "/networks/{name}",
            post(async |e: Of, name: Name, q: Query, uri: Uri, body: Bytes| match name.as_str() {
                "create" => created(e.create_network(&body).await),
                "prune" => json(e.prune_networks(&q).await),
                _ => unserved(&Method::POST, &uri),
            }),
        )
        .route(
            "/services/{name}",
            post(async |e: Of, name: Name, uri: Uri, headers: HeaderMap, body: Bytes| match name.as_str() {
                "create" => created(e.create_service(&headers, &body).await),
                _ => unserved(&Method::POST, &uri),
            }),
        );
    for kind in [FileKind::Secret, FileKind::Config] {
        let create = move |e: Of, name: Name, uri: Uri, body: Bytes| async move {
            if *name == "create" { created(e.create_file(kind, &body).await) } else { unserved(&Method::POST, &uri) }
        };
        let remove = move |e: Of, name: Name| async move { gone(e.remove_file(kind, &name).await) };
        let update = move |e: Of, name: Name, q: Query, body: Bytes| async move {
            ok(e.update_file(kind, &name, &q, &body).await)
        };
        routes = routes
            .route(&format!("/{kind}s/{{name}}"), post(create).delete(remove))
            .route(&format!("/{kind}s/{{name}}/update"), post(update));
    }
    routes
}

fn files(kind: FileKind) -> MethodRouter<Engine> {
    get(move |e: State<Engine>, q: Query| async move { json(e.files(kind, &q).await) })
}

fn file(kind: FileKind) -> MethodRouter<Engine> {
    get(move |e: State<Engine>, name: Path<String>| async move { json(e.file(kind, &name).await) })
}

/// Takes the version off the path, and gives every answer the headers that clients look for.
async fn versioned(mut request: Request, next: Next) -> Response {
    let mut response = match split(request.uri()) {
        Ok((version, uri)) => {
            *request.uri_mut() = uri;
            request.extensions_mut().insert(version);
            next.run(request).await
        }
        Err(refusal) => refusal.into_response(),
    };
    let (version, server) = (Version::NEWEST.to_string(), format!("Shoal/{}", shoal_common::VERSION));
    for (name, value) in
        [("api-version", &*version), ("docker-experimental", "false"), ("ostype", "linux"), ("server", &server)]
    {
        response.headers_mut().extend(HeaderValue::from_str(value).map(|value| (HeaderName::from_static(name), value)));
    }
    response
}

/// Splits a URI into the client's version and the rest, from which repeated and trailing slashes are removed.
fn split(uri: &Uri) -> Answer<(Version, Uri)> {
    let mut words = uri.path().split('/').filter(|word| !word.is_empty()).peekable();
    let named = words.peek().and_then(|word| word.strip_prefix('v')?.parse().ok());
    let version = named.unwrap_or(Version::NEWEST);
    if !(Version::OLDEST..=Version::NEWEST).contains(&version) {
        let (age, which, limit) = match version < Version::OLDEST {
            true => ("old", "Minimum", Version::OLDEST),
            false => ("new", "Maximum", Version::NEWEST),
        };
        let message = format!("client version {version} is too {age}. {which} supported API version is {limit}");
        return Err(Refusal::new(StatusCode::BAD_REQUEST, message));
    }
    let path = words.skip(named.is_some().into()).collect::<Vec<_>>().join("/");
    let rest = format!("/{path}?{}", uri.query().unwrap_or_default()).parse::<Uri>();
    Ok((version, rest.map_err(|wrong| Refusal::new(StatusCode::BAD_REQUEST, wrong.to_string()))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use shoal_client::Client;
    use tower::ServiceExt as _;

    /// The daemon behind the router has no services, so a path that reaches a handler gives 500.
    #[tokio::test]
    async fn paths_lead_where_dockers_clients_expect() {
        let (dial, incoming) = crate::access::in_process();
        tokio::spawn(tonic::transport::Server::builder().add_routes(Default::default()).serve_with_incoming(incoming));
        let router = router(Engine::new(Client::over(dial).await.unwrap(), false));
        for (line, status) in [
            ("GET /_ping", 500),
            ("HEAD /v1.41/version", 200),
            ("GET /v1.24/services", 500),
            ("GET /v1.12/services", 400),
            ("GET /v9.1/version", 400),
            ("GET /containers/json?all=1", 500),
            ("GET /containers/web/json", 500),
            ("GET /v1.44/containers/web/logs?stdout=1", 500),
            ("GET /containers/web/stats", 500),
            ("GET /containers/web", 404),
            ("POST /containers/create", 403),
            ("DELETE /services/web", 405),
            ("GET /tasks/task-7/logs", 500),
            ("GET /nodes/web/logs", 404),
            ("GET /images/json", 500),
            ("GET /images/registry:5000/team/app:v2/json", 500),
            ("GET /images/app/history", 500),
            ("GET /images/app/get", 404),
            ("POST /images/create", 403),
            ("GET //volumes/", 500),
            ("GET /info/more", 404),
            ("GET /", 404),
        ] {
            let (method, uri) = line.split_once(' ').unwrap();
            let request = Request::builder().method(method).uri(uri).body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), status, "{line}");
            assert_eq!(response.headers()["api-version"], "1.44", "{line}");
        }
    }
}
