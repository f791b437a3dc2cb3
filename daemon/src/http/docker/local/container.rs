//! The containers of this host, with those of its tasks.

use shoal_client::{
    containers::{correct_phases, descriptions, details},
    state::ContainerExt as _,
};
use shoal_common::{NetworkId, container::Phase};
use shoal_docker::{
    container::{self, Row, for_api, long_id, summary},
    filters::Filters,
    id,
    image::repository,
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::cmp::Reverse;

use crate::http::docker::{Answer, Engine, query::Query, refusal::Refusal};

const FILTERS: [&str; 12] = [
    "ancestor", "before", "exited", "health", "id", "is-task", "label", "name", "network", "since", "status", "volume",
];

impl Engine {
    pub(super) async fn containers(&self, query: &Query) -> Answer<Vec<container::Summary>> {
        let filters = Filters::parse(query.text("filters"))?;
        filters.allow(&FILTERS)?;
        let found = self.client.hosts().list_containers(pb::ListContainersRequest::default()).await?;
        let mut found = found.into_inner().containers;
        found.retain(|container| !container.is_pod());
        found.sort_by_key(|container| Reverse(container.id));
        let described = descriptions(&self.client, &mut found).await;
        let limit = query.text("limit").parse().ok().filter(|limit| *limit > 0);
        let all = query.is_set("all") || limit.is_some() || filters.has("status");
        let now = now().0;
        let called = |name: &str| found.iter().find(|c| c.name() == name || c.id().to_string() == id::own(name));
        let wanted = found.iter().filter(|container| {
            let mut row = container::row(container, described.get(&container.id), now);
            container::lengthen_ids(&mut row.labels);
            if let Some(long) = container::long_name(container) {
                row.names = long;
            }
            (all || container.runs())
                && is_wanted(&filters, container, &row)
                && filters.any("before", |name| called(name).is_some_and(|other| container.id < other.id))
                && filters.any("since", |name| called(name).is_some_and(|other| container.id > other.id))
        });
        let shown = wanted.map(|container| summary(container, described.get(&container.id), now));
        Ok(shown.take(limit.unwrap_or(usize::MAX)).collect())
    }

    pub(super) async fn container(&self, name: &str) -> Answer<container::Container> {
        let mut found = self.one_container(name).await?;
        let (described, running) = details(&self.client, &mut found).await;
        Ok(for_api(&found, described.as_ref(), running.as_ref()))
    }

    /// Finds a container of this host by its name or id. On a manager, an id also finds a container of another host.
    pub(in crate::http::docker) async fn one_container(&self, name: &str) -> Answer<pb::Container> {
        let wanted = match &self.owner {
            Some(owner) if owner.hostname == name => owner.id.clone(),
            _ => id::stored_name(&id::own(name.trim_start_matches('/'))),
        };
        let request = pb::ListContainersRequest { containers: vec![wanted], ..Default::default() };
        let found = self.client.hosts().list_containers(request).await;
        let mut found = found.map_err(|status| Refusal::from(status).about("container", name))?.into_inner().containers;
        correct_phases(&self.client, &mut found).await;
        found.into_iter().find(|found| !found.is_pod()).ok_or_else(|| Refusal::missing("container", name))
    }
}

fn is_wanted(filters: &Filters, container: &pb::Container, row: &Row) -> bool {
    let image = row.image.as_str();
    let networks: Vec<String> =
        container.endpoints.iter().map(|endpoint| NetworkId(endpoint.network).to_string()).collect();
    let networks: Vec<&str> = row.networks.split(',').chain(networks.iter().map(String::as_str)).collect();
    let mounts = container.spec.iter().filter_map(|spec| spec.container.as_ref()).flat_map(|c| &c.mounts);
    let mounts: Vec<&str> = mounts.flat_map(|mount| [mount.source.as_str(), mount.target.as_str()]).collect();
    let ended = container.status.as_ref().filter(|_| container.phase() == Some(Phase::Exited));
    let code = ended.and_then(|status| status.exit_code).map(|code| code.to_string());
    filters.begins("id", &[&row.id, &long_id(container.id)])
        // Docker's names begin with a slash, and patterns may have it or not.
        && (filters.matches("name", &row.names) || filters.matches("name", &format!("/{}", row.names)))
        && filters.is("status", &[&row.state])
        && filters.is("health", &[&row.health])
        && filters.is("exited", &[code.as_deref().unwrap_or_default()])
        && filters.is("is-task", &[if container.service == 0 { "false" } else { "true" }])
        && filters.is("ancestor", &[image, repository(image)])
        && filters.any("network", |name| networks.contains(&id::own(name).as_str()))
        && filters.is("volume", &mounts)
        && filters.labels("label", &row.labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_are_found_as_dockers_clients_ask_for_them() {
        let of = pb::ContainerSpec {
            image: "registry:5000/pg:16".into(),
            labels: [("tier".to_owned(), "data".to_owned())].into(),
            mounts: vec![pb::Mount { source: "db".into(), target: "/data".into(), ..Default::default() }],
            ..Default::default()
        };
        let spec = pb::RunSpec { name: "db".into(), stack: "own".into(), container: Some(of), ..Default::default() };
        let db = pb::Container {
            id: 7,
            spec: Some(spec),
            status: Some(pb::RunStatus { phase: "exited".into(), exit_code: Some(3), ..Default::default() }),
            endpoints: vec![pb::Endpoint { network: 4, ..Default::default() }],
            networks: vec![pb::Attached { name: "blue".into(), ..Default::default() }],
            ..Default::default()
        };
        for (filters, is_it) in [
            (r#"{"name":["^/db$"]}"#, true),
            (r#"{"name":["^d"]}"#, true),
            (r#"{"name":["^b"]}"#, false),
            (r#"{"status":["exited"],"exited":["3"]}"#, true),
            (r#"{"exited":["0"]}"#, false),
            (r#"{"ancestor":["registry:5000/pg"]}"#, true),
            (r#"{"network":["blue"]}"#, true),
            (r#"{"network":["net-4"]}"#, true),
            (r#"{"network":["be0000000004"],"id":["ca0000000007"]}"#, true),
            (r#"{"volume":["/data"]}"#, true),
            (r#"{"is-task":["true"]}"#, false),
            (r#"{"label":["tier=data"],"health":["none"]}"#, true),
        ] {
            let row = container::row(&db, None, 0);
            assert_eq!(is_wanted(&Filters::parse(filters).unwrap(), &db, &row), is_it, "{filters}");
        }
    }
}
