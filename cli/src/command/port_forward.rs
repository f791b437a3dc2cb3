//! `port-forward`. Each connection goes to the task that runs in one slot at that moment, so the command outlasts releases.

use futures::{StreamExt as _, stream::FuturesUnordered};
use shoal_client::{Client, containers::port::forward, services, state::TaskExt as _, wait::tasks};
use shoal_flags::args::port_forward::PortForward;
use shoal_proto::pb;
use std::{net::Ipv4Addr, sync::OnceLock, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::{Instant, sleep},
};
use tonic::{Code, Status};

use super::stack::{service_here, split_slot};
use crate::{
    failure::{Exit, Failure},
    out,
};

/// Further connections wait until one of these has ended. Each is a call to a manager.
const CONNECTIONS: usize = 32;
/// How long a connection waits for a task. It outlasts a usual restart.
const TASK_TIMEOUT: Duration = Duration::from_secs(60);
const TASK_POLL: Duration = Duration::from_millis(500);

struct Target {
    service: String,
    /// Such as `db.1`. Unless the user names it, the first connection does: another replica may have other data.
    slot: OnceLock<String>,
}

pub(super) async fn run(client: &Client, a: &PortForward) -> Result<(), Failure> {
    let (target, (local, port)) = (Target::find(client, &a.service).await?, a.ports);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await.map_err(|error| {
        Failure::new(Exit::General, format!("cannot listen at port {local}: {error}; name another, as in 0:{port}"))
    })?;
    out::line(format!("{} leads to port {port} of {}", listener.local_addr()?, target.name()))?;
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS => open.push(target.serve(client, port.get(), accepted?.0)),
            Some(ended) = open.next() => match ended {
                Err(refusal) if matches!(refusal.code(), Code::PermissionDenied | Code::Unauthenticated) => return Err(refusal.into()),
                Err(status) => out::note(format!("a connection has failed: {}", status.message())),
                Ok(()) => {}
            },
            signal = crate::interrupt::ctrl_c() => return Ok(signal?),
        }
    }
}

impl Target {
    /// In a project's directory, `db` is what `compose exec db` reaches, even if another service has just that name.
    async fn find(client: &Client, name: &str) -> Result<Self, Status> {
        let (key, slot) = split_slot(name).map_or((name, None), |(key, slot)| (key, Some(slot)));
        // A key may itself end like a slot.
        let here = [(service_here(key), slot), (slot.and_then(|_| service_here(name)), None)];
        for (service, slot) in here.into_iter().filter_map(|(service, slot)| Some((service?, slot))) {
            match Self::of(client, &service, slot).await {
                Err(missing) if missing.code() == Code::NotFound => {}
                found => return found,
            }
        }
        Self::of(client, key, slot).await
    }

    async fn of(client: &Client, service: &str, slot: Option<&str>) -> Result<Self, Status> {
        let service = services::one(client, service).await?.spec.unwrap_or_default().name;
        Ok(Self { slot: slot.map_or_else(OnceLock::new, |slot| format!("{service}.{slot}").into()), service })
    }

    fn name(&self) -> &str {
        self.slot.get().unwrap_or(&self.service)
    }

    /// A task that is not healthy is better than none: the user may have come to repair it.
    fn choose<'t>(&self, tasks: &'t [pb::Task]) -> Option<&'t pb::Task> {
        let in_slot = tasks.iter().filter(|task| task.runs() && self.slot.get().is_none_or(|slot| *slot == task.name));
        in_slot.min_by_key(|task| (!task.serves(), task.replica(), task.id))
    }

    async fn serve(&self, client: &Client, port: u16, local: TcpStream) -> Result<(), Status> {
        let (end, mut is_said) = (Instant::now() + TASK_TIMEOUT, false);
        loop {
            let tasks = tasks(client, &self.service, "").await?;
            if let Some(task) = self.choose(&tasks) {
                if self.slot.set(task.name.clone()).is_ok() {
                    out::note(format!("all connections go to {}", task.name));
                }
                return forward(client, task, port, local).await;
            }
            if Instant::now() >= end {
                return Err(Status::unavailable(format!("no task of {} runs", self.name())));
            }
            if !std::mem::replace(&mut is_said, true) {
                out::note(format!("a connection waits for a task of {}", self.name()));
            }
            sleep(TASK_POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_connection_goes_to_another_slot() {
        let task = |id, name: &str, state: pb::TaskState| pb::Task {
            id,
            name: name.to_owned(),
            desired: pb::DesiredState::Running.into(),
            status: Some(pb::TaskStatus { state: state.into(), ..Default::default() }),
            ..Default::default()
        };
        let target = Target { service: "db".to_owned(), slot: "db.1".to_owned().into() };
        for (state, chosen) in [(pb::TaskState::Preparing, None), (pb::TaskState::Starting, Some(7))] {
            let tasks = [task(5, "db.2", pb::TaskState::Running), task(7, "db.1", state)];
            assert_eq!(target.choose(&tasks).map(|task| task.id), chosen);
        }
    }
}
