//! Docker's API: for edge proxies, dashboards and Docker's own clients.
//!
//! Each answer comes from the daemon's own services, called in this process as the socket's user. So a host answers
//! what its commands answer: a worker knows its own containers and networks only.

mod cluster;
mod event;
mod file;
mod host;
mod local;
mod log;
mod network;
mod query;
mod refusal;
mod registry;
mod response;
mod route;
mod service;
mod task;
mod version;

use shoal_client::Client;
use std::{
    io,
    os::unix::net::UnixStream as StdUnixStream,
    path::{Path, PathBuf},
};
use tokio::net::UnixListener;

use crate::{config::group::Group, http, socket_group};
use refusal::Refusal;

const CLIENTS: &str = "clients of Docker's API";

type Answer<T> = Result<T, Refusal>;

/// Serves the API at the socket `at`. It never returns.
pub(crate) async fn serve(client: Client, at: PathBuf, writes: bool, group: Option<Group>) {
    let listener = http::listen(CLIENTS, || open(&at)).await;
    socket_group::admit(group.as_ref(), &at);
    http::serve(CLIENTS, listener, route::router(Engine::new(client, writes)), http::Uploads::Taken).await;
}

/// A container that has a socket of its own.
#[derive(Clone)]
pub(crate) struct Owner {
    pub(crate) id: String,
    /// In Docker, a container's host name is its short id, so programs inspect themselves by it.
    pub(crate) hostname: String,
}

/// The routes of a container's socket.
pub(crate) fn router(client: Client, writes: bool, owner: Owner) -> axum::Router {
    route::router(Engine { owner: Some(owner), ..Engine::new(client, writes) })
}

/// Opens the socket, unless another program, such as a Docker Engine, answers there.
fn open(at: &Path) -> io::Result<UnixListener> {
    if StdUnixStream::connect(at).is_ok() {
        let why = format!("docker-api: another program answers at {}", at.display());
        return Err(io::Error::new(io::ErrorKind::AddrInUse, why));
    }
    http::unix(at)
}

#[derive(Clone)]
struct Engine {
    client: Client,
    /// Whether the routes that change something are served.
    writes: bool,
    networks: network::Cache,
    idle_updates: service::IdleUpdates,
    /// The container whose socket this is.
    owner: Option<Owner>,
}

impl Engine {
    fn new(client: Client, writes: bool) -> Self {
        Self { client, writes, networks: network::Cache::default(), idle_updates: Default::default(), owner: None }
    }
}
