//! The HTTP interface of Mesos-DNS.

use axum::{
    Router,
    extract::State,
    http::{Method, StatusCode, Uri},
    response::Response,
};
use std::{net::SocketAddr, sync::Arc};

use crate::{http, membership::Cluster};

/// Serves the interface at this address. Never returns.
pub(crate) async fn serve(cluster: Arc<Cluster>, at: SocketAddr) {
    let clients = "clients of Mesos-DNS";
    http::serve(
        clients,
        http::listen(clients, || http::tcp(at)).await,
        Router::new().fallback(page).with_state(cluster),
        http::Uploads::Refused,
    )
    .await;
}

async fn page(State(cluster): State<Arc<Cluster>>, method: Method, uri: Uri) -> Response {
    if method != Method::GET {
        return http::json(StatusCode::METHOD_NOT_ALLOWED, &"only GET");
    }
    match cluster.guests().await {
        Ok(guests) => {
            let page = guests.mesos_page(uri.path());
            http::json(StatusCode::from_u16(page.status).unwrap_or(StatusCode::OK), &page.json)
        }
        Err(status) => http::json(StatusCode::SERVICE_UNAVAILABLE, &status.message()),
    }
}
