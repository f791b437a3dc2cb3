//! Services and their tasks.

use shoal_docker::{filters::Filters, service, task};
use shoal_proto::pb;

use super::{
    Answer, Engine,
    network::{Networks, with_prefix},
    query::Query,
    refusal::Refusal,
};

impl Engine {
    pub(super) async fn services(&self, query: &Query) -> Answer<Vec<service::Service>> {
        let filters = Filters::parse(query.text("filters"))?;
        let (mut found, networks) = tokio::try_join!(self.all_services(), self.all_networks())?;
        filters.services(&mut found)?;
        let shown = found.iter().map(|found| {
            let status = service::ServiceStatus {
                running_tasks: found.running,
                desired_tasks: found.wanted,
                completed_tasks: found.completed,
            };
            service::Service { service_status: query.is_set("status").then_some(status), ..described(found, &networks) }
        });
        Ok(shown.collect())
    }

    pub(super) async fn service(&self, name: &str) -> Answer<service::Service> {
        let (found, networks) = tokio::try_join!(self.one_service(name), self.all_networks())?;
        Ok(described(&found, &networks))
    }

    pub(super) async fn tasks(&self, query: &Query) -> Answer<Vec<task::Task>> {
        let filters = Filters::parse(query.text("filters"))?;
        let (mut found, networks) = tokio::try_join!(self.all_tasks(), self.all_networks())?;
        let services = match filters.has("label") || filters.has("_up-to-date") {
            true => self.all_services().await?,
            false => Vec::new(),
        };
        filters.tasks(&mut found, &services)?;
        Ok(found.iter().map(|found| with_networks(found, &networks)).collect())
    }

    pub(super) async fn task(&self, name: &str) -> Answer<task::Task> {
        let (found, networks) = tokio::try_join!(self.one_task(name), self.all_networks())?;
        Ok(with_networks(&found, &networks))
    }

    async fn all_services(&self) -> Answer<Vec<pb::Service>> {
        Ok(self.client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services)
    }

    async fn all_tasks(&self) -> Answer<Vec<pb::Task>> {
        Ok(self.client.control().list_tasks(pb::ListTasksRequest::default()).await?.into_inner().tasks)
    }

    pub(super) async fn one_service(&self, name: &str) -> Answer<pb::Service> {
        shoal_client::services::one(&self.client, name)
            .await
            .map_err(|status| Refusal::from(status).about("service", name))
    }

    pub(super) async fn one_task(&self, id: &str) -> Answer<pb::Task> {
        let found = self.all_tasks().await?.into_iter().find(|task| format!("task-{}", task.id) == id);
        found.ok_or_else(|| Refusal::missing("task", id))
    }
}

/// Docker's clients need the length of the prefix with an address.
fn described(found: &pb::Service, networks: &Networks) -> service::Service {
    let mut shown = service::inspected(found);
    for vip in &mut shown.endpoint.virtual_ips {
        vip.addr = with_prefix(networks.get(&vip.network_id), if vip.addr.is_empty() { &vip.ipv6 } else { &vip.addr });
    }
    shown
}

/// The same for the addresses of a task.
fn with_networks(found: &pb::Task, networks: &Networks) -> task::Task {
    let mut shown = task::inspected(found);
    for attachment in &mut shown.networks_attachments {
        let network = networks.get(&attachment.network.id);
        attachment.addresses.iter_mut().for_each(|address| *address = with_prefix(network, address));
        attachment.network.spec = network.and_then(|network| network.spec.clone()).map(|spec| task::NetworkSpec {
            name: spec.name,
            labels: spec.labels,
            driver_configuration: shoal_docker::Driver { name: spec.driver },
            scope: "swarm",
        });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn blue() -> Networks {
        let subnet = |subnet: &str| pb::Subnet { subnet: subnet.into(), ..Default::default() };
        let spec = pb::NetworkSpec { name: "blue".into(), driver: "overlay".into(), ..Default::default() };
        let subnets = vec![subnet("10.0.1.0/24"), subnet("fd00::/64")];
        [pb::Network { id: 4, spec: Some(spec), subnets, ..Default::default() }].into_iter().collect()
    }

    #[test]
    fn addresses_have_the_length_of_their_prefix() {
        let vip = |v4: &str, v6: &str| pb::Vip { network: 4, v4: v4.into(), v6: v6.into(), ..Default::default() };
        let web = pb::Service { vips: vec![vip("10.0.1.2", "fd00::2"), vip("", "fd00::3")], ..Default::default() };
        let vips = &json!(described(&web, &blue()))["Endpoint"]["VirtualIPs"];
        assert_eq!((&vips[0]["Addr"], &vips[1]["Addr"]), (&json!("10.0.1.2/24"), &json!("fd00::3/64")));

        let endpoint = pb::Endpoint { network: 4, v4: "10.0.1.3".into(), v6: "fd00::4".into(), ..Default::default() };
        let task = json!(with_networks(&pb::Task { endpoints: vec![endpoint], ..Default::default() }, &blue()));
        let attachment = &task["NetworksAttachments"][0];
        assert_eq!(attachment["Addresses"], json!(["10.0.1.3/24", "fd00::4/64"]));
        assert_eq!(attachment["Network"]["Spec"]["Name"], "blue");
    }
}
