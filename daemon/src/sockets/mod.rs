//! Serves Docker's API at the socket of each container that has one. The socket identifies the caller.

mod forward;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use shoal_client::Client;
use shoal_common::{
    WorkloadId,
    user::{Access, Principal},
};
use shoal_manager::access::Gate;
use shoal_rt::middleware::Layer;
use shoal_runtime::Socket;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{net::UnixListener, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::{access, http, membership::Cluster};

const RETRY: Duration = Duration::from_secs(1);

/// Runs until the daemon ends.
pub(crate) async fn serve(cluster: Arc<Cluster>, routes: Routes) {
    let runtime = cluster.host().runtime();
    let (mut changes, mut servers) = (runtime.changes(), FuturesUnordered::new());
    // A server ends when its guard is dropped.
    let mut served = BTreeMap::new();
    loop {
        changes.mark_unchanged();
        let sockets = runtime.sockets();
        served.retain(|socket, _| sockets.contains(socket));
        for socket in sockets {
            served.entry(socket.clone()).or_insert_with(|| {
                let ended = CancellationToken::new();
                let server = keep_serving(&cluster, &routes, socket, ended.clone());
                servers.push(ended.clone().run_until_cancelled_owned(server).boxed());
                ended.drop_guard()
            });
        }
        tokio::select! {
            // The runtime, and so the sender, lives as long as this function.
            _ = changes.changed() => {}
            Some(_) = servers.next() => {}
        }
    }
}

async fn keep_serving(cluster: &Arc<Cluster>, routes: &Routes, socket: Socket, ended: CancellationToken) {
    loop {
        if let Err(error) = serve_one(cluster, routes, &socket, &ended).await {
            tracing::warn!(container = socket.container, error = format!("{error:#}"), "cannot serve Docker's API yet");
        }
        sleep(RETRY).await;
    }
}

async fn serve_one(
    cluster: &Arc<Cluster>,
    routes: &Routes,
    socket: &Socket,
    ended: &CancellationToken,
) -> anyhow::Result<()> {
    let id: WorkloadId = socket.container.parse()?;
    let listener = cluster.host().runtime().listener(socket).await?;
    listener.set_nonblocking(true)?;
    let listener = UnixListener::from_std(listener)?;
    let (dial, incoming) = access::in_process();
    let services = access::server()
        .layer(Gate::of_socket(cluster.handle(), Principal::Container(id, socket.access)))
        .layer(Layer(forward::ManagerForwarder::new(Arc::clone(cluster), id)))
        .add_routes(routes.clone())
        .serve_with_incoming_shutdown(incoming, ended.cancelled());
    let api = async {
        let client = Client::over(dial).await?;
        let owner = http::docker::Owner { id: socket.container.clone(), hostname: socket.hostname.clone() };
        let router = http::docker::router(client, socket.access == Access::Write, owner);
        let uploads = if socket.access == Access::Write { http::Uploads::Taken } else { http::Uploads::Refused };
        http::serve("a container's clients of Docker's API", listener, router, uploads).await;
        Ok(())
    };
    Ok(futures::future::try_join(services, api).await.map(drop)?)
}
