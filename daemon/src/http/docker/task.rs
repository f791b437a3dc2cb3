//! Tasks. Managers can list the tasks of one service, of one node, or of the cluster. Each request uses the shortest
//! list that covers it.

use axum::response::Response;
use futures::future::try_join_all;
use shoal_client::{services, state::TaskExt as _};
use shoal_common::{ServiceId, task::TaskState};
use shoal_docker::{filters::Filters, id, swarm::task::Tasks};
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Code;

use super::{
    Answer, Engine,
    query::Query,
    refusal::Refusal,
    response::json,
    service::{MAX_LOOKUPS, or_none},
};

impl Engine {
    pub(super) async fn tasks(&self, query: &Query) -> Answer<Response> {
        let filters = Filters::parse(query.text("filters"))?;
        let are_named = (1..=MAX_LOOKUPS).contains(&filters.values("service").count());
        let mut services = match are_named {
            true => self.some_services(filters.values("service").collect::<Vec<_>>()).await?,
            false => services::list(&self.client, &[]).await?,
        };
        services.retain(|service| service.spec.as_ref().is_some_and(|spec| filters.labels("label", &spec.labels)));
        let are_few = are_named || (filters.values("label").count() > 0 && services.len() <= MAX_LOOKUPS);
        let requests = match filters.values("node").collect::<Vec<_>>()[..] {
            _ if are_few => services.iter().map(|service| of_service(service.id)).collect(),
            // Narrow the request only by a node's id, because several nodes may have the same name.
            [node] if id::own(node) != node => vec![pb::ListTasksRequest { node: id::own(node), ..Default::default() }],
            _ => vec![pb::ListTasksRequest::default()],
        };
        let found = try_join_all(requests.into_iter().map(|request| self.list_tasks(request))).await?;
        let mut found: Vec<pb::Task> = found.into_iter().flatten().collect();
        filters.tasks(&mut found, &services)?;
        if !are_named {
            // The list of all services lacks their earlier specs. Fetch the updating services again with those specs; the new
            // entries override the old ones.
            let updating = updating(&found, &services);
            services.extend(self.some_services(updating).await?);
        }
        let networks = self.networks_of(networks(&found)).await?;
        Ok(json(Ok(Tasks::new(&found, &services).shown(&networks))))
    }

    pub(super) async fn task(&self, id: &str) -> Answer<Response> {
        let found = [self.one_task(id).await?];
        let service = self.some_services([ServiceId(found[0].service).to_string()]).await?;
        let networks = self.networks_of(networks(&found)).await?;
        Ok(json(Ok(Tasks::new(&found, &service).shown(&networks).pop())))
    }

    pub(super) async fn one_task(&self, text: &str) -> Answer<pb::Task> {
        let missing = || Refusal::missing("task", text);
        let id: shoal_common::TaskId = id::own(text).parse().map_err(|_| missing())?;
        // The task's container names its service. If there is no container, the next call fails, and on a worker its
        // error says why.
        let request = pb::ListContainersRequest { containers: vec![id.to_string()], ..Default::default() };
        let service = match self.client.hosts().list_containers(request).await {
            Ok(found) => found.into_inner().containers.first().map_or(0, |container| container.service),
            Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => 0,
            Err(status) => return Err(status.into()),
        };
        let found = match self.client.control().list_tasks(of_service(service)).await {
            Ok(found) => found.into_inner().tasks,
            // The task has outlived its service.
            Err(status) if status.code() == Code::NotFound && service != 0 => {
                self.list_tasks(Default::default()).await?
            }
            Err(status) => return Err(Refusal::from(status).about("task", text)),
        };
        found.into_iter().find(|task| task.id == id.0).ok_or_else(missing)
    }

    async fn list_tasks(&self, request: pb::ListTasksRequest) -> Answer<Vec<pb::Task>> {
        or_none(self.client.control().list_tasks(request).await.map(|found| found.into_inner().tasks))
    }
}

fn of_service(id: u64) -> pb::ListTasksRequest {
    pb::ListTasksRequest { service: ServiceId(id).to_string(), node: String::new() }
}

fn networks(tasks: &[pb::Task]) -> BTreeSet<u64> {
    tasks.iter().flat_map(|task| &task.endpoints).map(|endpoint| endpoint.network).collect()
}

/// The services that have running tasks of an earlier version.
fn updating(tasks: &[pb::Task], services: &[pb::Service]) -> BTreeSet<String> {
    let versions: BTreeMap<u64, u64> = services.iter().map(|service| (service.id, service.spec_version)).collect();
    let runs = |task: &&pb::Task| task.state() == Some(TaskState::Running);
    let is_old = |task: &&pb::Task| versions.get(&task.service).is_some_and(|newest| *newest != task.spec_version);
    tasks.iter().filter(runs).filter(is_old).map(|task| ServiceId(task.service).to_string()).collect()
}
