//! `port-forward`. Each connection goes to a task that runs at that moment, so the command outlasts releases.

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_client::{Client, containers::port::forward, services, state::TaskExt as _, wait::tasks};
use shoal_flags::args::port_forward::PortForward;
use shoal_proto::pb;
use std::net::Ipv4Addr;
use tokio::net::{TcpListener, TcpStream};
use tonic::{Code, Status};

use super::stack::service_here;
use crate::{
    failure::{Exit, Failure},
    out,
};

/// Further connections wait until one of these has ended. Each is a call to a manager.
const CONNECTIONS: usize = 32;

pub(super) async fn run(client: &Client, a: &PortForward) -> Result<(), Failure> {
    // In a project's directory, `db` is what `compose exec db` reaches, even if another service has just that name.
    let found = match services::one(client, service_here(&a.service).as_ref().unwrap_or(&a.service)).await {
        Err(missing) if missing.code() == Code::NotFound => services::one(client, &a.service).await?,
        found => found?,
    };
    let (service, (local, port)) = (found.spec.unwrap_or_default().name, a.ports);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(|error| {
        Failure::new(Exit::General, format!("cannot listen at port {local}: {error}; name another, as in 0:{port}"))
    })?;
    out::line(format!("{} leads to port {port} of {service}", listener.local_addr()?))?;
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS => open.push(serve(client, &service, port.get(), accepted?.0)),
            Some(ended) = open.next() => match ended {
                Err(refusal) if matches!(refusal.code(), Code::PermissionDenied | Code::Unauthenticated) => return Err(refusal.into()),
                Err(status) => out::note(format!("a connection has failed: {}", status.message())),
                Ok(()) => {}
            },
            signal = crate::interrupt::ctrl_c() => return Ok(signal?),
        }
    }
}

/// A task that is not healthy is better than none: the user may have come to repair it.
async fn serve(client: &Client, service: &str, port: u16, local: TcpStream) -> Result<(), Status> {
    let mut tasks = tasks(client, service, "").await?;
    tasks.retain(pb::Task::runs);
    let task = tasks.iter().min_by_key(|task| (!task.serves(), task.id));
    forward(client, task.ok_or_else(|| Status::unavailable(format!("no task of {service} runs")))?, port, local).await
}
