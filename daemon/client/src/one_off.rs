//! The life of a one-off command ([`shoal_common::one_off`]).

use shoal_common::{
    one_off::{self, CLIENT_TIMEOUT},
    service::{EndpointMode, RestartCondition},
    setting::{self, ONE_OFF},
    task::TaskState,
};
use shoal_proto::pb::{self, service_spec::Mode};
use std::{future::pending, sync::OnceLock};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{
    Client, request_id,
    state::TaskExt as _,
    wait::{pause, tasks},
};

/// The spec of a job that runs once with the settings of `base`. It takes none of the base's clients, and reserves nothing, so
/// that it fits beside the base.
fn spec(base: pb::ServiceSpec, random: u32) -> Result<pb::ServiceSpec, Status> {
    let mut container = base.container.unwrap_or_default();
    let names_base = |it: &&pb::Mount| it.source.contains(".Service.") || it.source.contains(".Task.Name");
    if let Some(pb::Mount { source, .. }) = container.mounts.iter().find(names_base) {
        return Err(Status::failed_precondition(format!(
            "{source} would be another volume in a one-off container: use 'shoal compose exec'"
        )));
    }
    ONE_OFF.set(&mut container.labels, base.name.clone());
    container.health = Some(pb::HealthCheck { test: vec!["NONE".to_owned()], ..Default::default() });
    let plain = |it: pb::NetworkAttachment| pb::NetworkAttachment { network: it.network, ..Default::default() };
    let networks = base.networks.into_iter().map(plain).collect();
    Ok(pb::ServiceSpec {
        name: one_off::name(&base.name, random),
        labels: setting::of_one_off(&base.labels),
        mode: Some(Mode::Replicas(1)),
        endpoint_mode: EndpointMode::DnsRr.to_string(),
        networks,
        container: Some(container),
        resources: base.resources.map(|it| pb::Resources { reservations: None, ..it }),
        restart: Some(pb::RestartPolicy { condition: RestartCondition::None.to_string(), ..Default::default() }),
        placement: base.placement.map(|it| pb::Placement { rebalances: false, ..it }),
        job: Some(pb::Job::default()),
        sidecars: base.sidecars,
        generic: base.generic,
        allow_to: base.allow_to,
        ..Default::default()
    })
}

#[derive(Debug)]
pub struct OneOff<'c> {
    client: &'c Client,
    pub name: String,
    /// The final state of its task, once this client has seen it.
    end: OnceLock<TaskState>,
}

impl<'c> OneOff<'c> {
    pub async fn create(client: &'c Client, base: pb::ServiceSpec) -> Result<Self, Status> {
        let spec = spec(base, rand::random())?;
        let (name, revision) = (spec.name.clone(), shoal_proto::SPEC_REVISION);
        let request = pb::CreateServiceRequest { spec: Some(spec), request_id: request_id(), revision };
        client.control().create_service(request).await?;
        Ok(Self { client, name, end: OnceLock::new() })
    }

    /// Waits until the task has a host. It gives up before the leader does, so that it can say why.
    pub async fn placed(&self) -> Result<pb::Task, Status> {
        let deadline = Instant::now() + CLIENT_TIMEOUT / 3;
        loop {
            match self.task().await? {
                task if task.node != 0 => return Ok(task),
                _ if Instant::now() < deadline => pause().await,
                task => {
                    // The rest of the message is a remedy for a slot that will be gone.
                    let why = task.status.unwrap_or_default().message;
                    let why = why.split("; 'shoal").next().unwrap_or_default();
                    return Err(Status::resource_exhausted(format!("the command has found no host: {why}")));
                }
            }
        }
    }

    /// Waits until the program has started. `progress` gets each new reason for a wait.
    pub async fn started(&self, mut progress: impl FnMut(&str)) -> Result<(), Status> {
        let mut said = String::new();
        loop {
            let task = self.task().await?;
            let (state, status) = (task.state(), task.status.clone().unwrap_or_default());
            if state == Some(TaskState::Running) || status.exit_code.is_some() {
                return Ok(());
            } else if task.is_unknown {
                return Err(Status::unavailable(format!("the command's host {} is silent", task.node_name)));
            } else if state.is_some_and(TaskState::is_terminal) {
                return Err(Status::failed_precondition(format!("the command cannot start: {}", status.message)));
            } else if !status.message.is_empty() && status.message != said {
                progress(&status.message);
                said = status.message;
            }
            pause().await;
        }
    }

    /// Runs `session`, and notes meanwhile how the task ends. The leader removes it a minute after that, and the reader of the output
    /// may pause for longer.
    pub async fn watch_during<T>(&self, session: impl Future<Output = T>) -> T {
        let watch = async {
            while self.end.get().is_none() {
                sleep(CLIENT_TIMEOUT / 12).await;
                // The next round asks again.
                let _ = self.task().await;
            }
            pending().await
        };
        tokio::select! {
            ended = session => ended,
            never = watch => never,
        }
    }

    /// Waits until the managers know that the program has ended, and so where it has written. Returns whether the cluster has
    /// ended it: a program may exit with 0 at its stop signal.
    pub async fn was_cut_short(&self) -> bool {
        if let Some(end) = self.end.get() {
            return *end == TaskState::Shutdown;
        }
        let deadline = Instant::now() + CLIENT_TIMEOUT / 3;
        loop {
            match self.task().await {
                Ok(task) if task.is_up() && Instant::now() < deadline => pause().await,
                Ok(task) => return task.id == 0 || task.state() == Some(TaskState::Shutdown),
                Err(status) => return status.code() == tonic::Code::NotFound,
            }
        }
    }

    pub async fn remove(self) -> Result<(), Status> {
        let request = pb::RemoveServiceRequest { service: self.name, request_id: request_id() };
        self.client.control().remove_service(request).await.map(drop)
    }

    /// The first task, or an empty one until that exists.
    async fn task(&self) -> Result<pb::Task, Status> {
        let task = tasks(self.client, &self.name, "").await?.into_iter().min_by_key(|task| task.id).unwrap_or_default();
        if let Some(end) = task.state().filter(|state| state.is_terminal()) {
            self.end.get_or_init(|| end);
        }
        Ok(task)
    }
}
