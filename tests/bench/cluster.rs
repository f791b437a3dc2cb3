//! A blocking client for a manager's API, with the calls that the rows need.

use std::{collections::BTreeMap, time::Duration};

use anyhow::Context as _;
use shoal_common::{NodeId, service::Mode as Replicas};
use shoal_proto::pb::{self, control_client::ControlClient, service_spec::Mode};
use tokio::{runtime::Runtime, time::timeout};
use tonic::{Response, Status, transport::Channel};

use crate::hosts::NAME;

/// The manager itself gives up a write after 5 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Cluster<'a> {
    control: ControlClient<Channel>,
    runtime: &'a Runtime,
}

impl<'a> Cluster<'a> {
    pub(crate) fn new(control: ControlClient<Channel>, runtime: &'a Runtime) -> Self {
        Self { control, runtime }
    }

    fn answer<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> anyhow::Result<T> {
        let answered = self.runtime.block_on(async { timeout(ANSWER_TIMEOUT, call).await });
        match answered.context("the manager does not answer")? {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => anyhow::bail!("the manager answers {:?}: {}", status.code(), status.message()),
        }
    }

    pub(crate) fn leader(&self) -> anyhow::Result<NodeId> {
        let cluster = self.answer(self.control.clone().get_cluster(pb::GetClusterRequest {}))?;
        Ok(NodeId(Some(cluster.leader).filter(|leader| *leader != 0).context("nobody leads")?))
    }

    /// The token for workers.
    pub(crate) fn join_token(&self) -> anyhow::Result<String> {
        let request = pb::GetJoinTokenRequest { role: pb::Role::Worker.into(), rotate: false, ttl_ms: None };
        Ok(self.answer(self.control.clone().get_join_token(request))?.token)
    }

    pub(crate) fn nodes(&self) -> anyhow::Result<Vec<pb::Node>> {
        Ok(self.answer(self.control.clone().list_nodes(pb::ListNodesRequest::default()))?.nodes)
    }

    /// The simulated hosts that are ready.
    pub(crate) fn ready(&self) -> anyhow::Result<Ready> {
        let is_simulated = |node: &pb::Node| node.description.as_ref().is_some_and(|d| d.hostname.starts_with(NAME));
        let nodes = self.nodes()?.into_iter().filter(is_simulated);
        let ready = nodes.filter(|node| node.liveness == i32::from(pb::Liveness::Ready));
        Ok(Ready(ready.map(|node| (node.id, node.liveness_since_ms)).collect()))
    }

    /// How many tasks of all services run.
    pub(crate) fn running(&self) -> anyhow::Result<usize> {
        let listed = self.answer(self.control.clone().list_services(pb::ListServicesRequest::default()))?;
        Ok(listed.services.iter().map(|service| service.running as usize).sum())
    }

    pub(crate) fn create_overlay(&self, name: &str, subnet: &str) -> anyhow::Result<()> {
        let subnets = vec![pb::SubnetSpec { subnet: subnet.to_owned(), ..Default::default() }];
        let spec =
            pb::NetworkSpec { name: name.to_owned(), driver: "overlay".to_owned(), subnets, ..Default::default() };
        let request = pb::CreateNetworkRequest { spec: Some(spec), ..Default::default() };
        self.answer(self.control.clone().create_network(request)).map(drop)
    }

    pub(crate) fn create_service(&self, name: &str, replicas: usize, network: Option<&str>) -> anyhow::Result<()> {
        let attachment = |network: &str| pb::NetworkAttachment {
            network: network.to_owned(),
            aliases: Vec::new(),
            ..Default::default()
        };
        let spec = pb::ServiceSpec {
            name: name.to_owned(),
            mode: Some(Mode::Replicas(u32::try_from(replicas)?)),
            networks: network.into_iter().map(attachment).collect(),
            container: Some(pb::ContainerSpec { image: "simulated".to_owned(), ..Default::default() }),
            ..Default::default()
        };
        let request = pb::CreateServiceRequest { spec: Some(spec), ..Default::default() };
        self.answer(self.control.clone().create_service(request)).map(drop)
    }

    /// Creates a service whose port 80 is published on all hosts, or else has a route.
    pub(crate) fn create_server(&self, name: &str, mode: Mode, has_route: bool) -> anyhow::Result<()> {
        let port = pb::Publish { published: 8080, target: 80, protocol: "tcp".to_owned(), ..Default::default() };
        let spec = pb::ServiceSpec {
            name: name.to_owned(),
            mode: Some(mode),
            container: Some(pb::ContainerSpec { image: "simulated".to_owned(), ..Default::default() }),
            publish: Vec::from_iter((!has_route).then_some(port)),
            routes: Vec::from_iter(has_route.then(|| "bench.test:80".to_owned())),
            ..Default::default()
        };
        let request = pb::CreateServiceRequest { spec: Some(spec), ..Default::default() };
        self.answer(self.control.clone().create_service(request)).map(drop)
    }

    /// Creates services without a network, which have this many tasks together. Returns their names.
    pub(crate) fn create_services(&self, tasks: usize) -> anyhow::Result<Vec<String>> {
        let largest = Replicas::MAX_REPLICAS as usize;
        let sizes = (0..tasks).step_by(largest).map(|before| (tasks - before).min(largest));
        let create = |(nth, size): (usize, usize)| {
            let name = format!("many-{nth}");
            self.create_service(&name, size, None)?;
            Ok(name)
        };
        sizes.enumerate().map(create).collect()
    }

    /// Like `shoal service scale --detach`: reads the service and writes it back.
    pub(crate) fn scale(&self, name: &str, replicas: usize) -> anyhow::Result<()> {
        let request = pb::ListServicesRequest { services: vec![name.to_owned()], ..Default::default() };
        let listed = self.answer(self.control.clone().list_services(request))?.services;
        let service = listed.into_iter().next().context("a service that was asked for is listed")?;
        let mode = Some(Mode::Replicas(u32::try_from(replicas)?));
        let request = pb::UpdateServiceRequest {
            service: name.to_owned(),
            version: service.version,
            spec: service.spec.map(|spec| pb::ServiceSpec { mode, ..spec }),
            request_id: String::new(),
            ..Default::default()
        };
        self.answer(self.control.clone().update_service(request)).map(drop)
    }

    pub(crate) fn remove_service(&self, name: &str) -> anyhow::Result<()> {
        let request = pb::RemoveServiceRequest { service: name.to_owned(), request_id: String::new() };
        self.answer(self.control.clone().remove_service(request)).map(drop)
    }
}

/// The nodes that are ready, and since when.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ready(BTreeMap<u64, u64>);

impl Ready {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// How many of these nodes were marked as down until `later`, even if they are ready again. Simulated hosts are
    /// never down, so each one is a false alarm.
    pub(crate) fn fallen(&self, later: &Self) -> usize {
        self.0.iter().filter(|(node, since)| later.0.get(node) != Some(since)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_was_down_counts_even_if_it_is_ready_again() {
        let ready = |nodes: &[(u64, u64)]| Ready(nodes.iter().copied().collect());
        let before = ready(&[(1, 10), (2, 10), (3, 11)]);
        assert_eq!(before.fallen(&before), 0);
        assert_eq!(before.fallen(&ready(&[(1, 10), (2, 50), (4, 60)])), 2);
    }
}
