//! What `up` derives from the cluster's hosts.

use shoal_client::Client;
use shoal_common::{
    NodeId, Platform,
    docker_socket::DockerSocket,
    service::{Constraint, ConstraintKey, Mode},
};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeSet;

use crate::failure::Failure;

#[derive(Debug)]
pub(in crate::command::stack) struct Hosts(Vec<(pb::Node, pb::NodeDescription)>);

impl Hosts {
    pub(in crate::command::stack) async fn list(client: &Client) -> Result<Self, Failure> {
        let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        Ok(Self(nodes.into_iter().filter_map(|mut node| node.description.take().map(|it| (node, it))).collect()))
    }

    /// The platforms of the hosts that may run the service. If there is no such host yet, those of all hosts.
    pub(super) fn platforms(&self, spec: &pb::ServiceSpec) -> BTreeSet<Platform> {
        let constraints: Vec<Constraint> =
            spec.placement.iter().flat_map(|it| &it.constraints).flat_map(|it| it.parse()).collect();
        let of = |constraints: &[Constraint]| -> BTreeSet<Platform> {
            let fitting = self.0.iter().filter(|(node, host)| constraints.iter().all(|it| is_met(it, node, host)));
            fitting.flat_map(|(_, host)| Platform::new(&host.os, &host.arch, "")).collect()
        };
        Some(of(&constraints)).filter(|found| !found.is_empty()).unwrap_or_else(|| of(&[]))
    }

    /// Whether some host meets the constraints of all these services.
    pub(in crate::command::stack) fn have_one_for(&self, specs: &[&Spec]) -> bool {
        let constraints = || specs.iter().flat_map(|spec| &spec.placement.constraints);
        self.0.iter().any(|(node, host)| constraints().all(|it| is_met(it, node, host)))
    }

    /// Warns of each service that reads Docker's socket, and will miss the project's containers on other hosts.
    pub(super) fn partial_views(&self, specs: &[Spec]) -> Vec<String> {
        let is_used = |(node, host): &&(pb::Node, pb::NodeDescription)| {
            specs.iter().any(|spec| spec.placement.constraints.iter().all(|it| is_met(it, node, host)))
        };
        let is_spread = self.0.iter().filter(is_used).count() > 1;
        let reads =
            |spec: &&Spec| is_spread && spec.mode != Mode::Global && DockerSocket::of(&spec.container).is_some();
        let warning = |spec: &Spec| {
            format!(
                "Docker's socket shows {} only the containers of its own host, and the project may run on several. If it \
                 is a proxy that looks for containers there, give those services x-shoal-routes instead, or give all \
                 services the constraint node.hostname==HOST",
                spec.name
            )
        };
        specs.iter().filter(reads).map(warning).collect()
    }

    /// The name of a host that has only IPv6. All other hosts then have IPv6 too, because a cluster uses one family.
    pub(super) fn without_ipv4(&self) -> Option<&str> {
        let is_v6 = |text: &String| text.contains(':');
        let mut hosts = self.0.iter().map(|(_, host)| host);
        // Docker's bridge has an IPv4 subnet on any host, but no carrier while Docker runs no containers.
        let has_only_v6 = |host: &&pb::NodeDescription| {
            let mut plugged = host.underlay.iter().filter(|net| !host.unplugged.contains(net)).peekable();
            is_v6(&host.vtep) && plugged.peek().is_some() && plugged.all(is_v6)
        };
        hosts.find(has_only_v6).map(|host| host.hostname.as_str())
    }
}

fn is_met(constraint: &Constraint, node: &pb::Node, host: &pb::NodeDescription) -> bool {
    let is = |own: &str| own.eq_ignore_ascii_case(&constraint.value);
    let architecture = |name: &str| Platform::new(&host.os, name, "").ok();
    let same = match &constraint.key {
        ConstraintKey::NodeId => is(&NodeId(node.id).to_string()),
        ConstraintKey::Hostname => is(&host.hostname),
        ConstraintKey::Role => is(if node.role() == pb::Role::Manager { "manager" } else { "worker" }),
        ConstraintKey::PlatformOs => is(&host.os),
        ConstraintKey::PlatformArch => architecture(&host.arch) == architecture(&constraint.value),
        ConstraintKey::Label(label) => node.labels.get(label).is_some_and(|own| is(own)),
    };
    same == constraint.equal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hosts_that_may_run_a_service_choose_its_platforms() {
        let host = |name: &str, arch: &str| {
            let host = pb::NodeDescription {
                hostname: name.into(),
                os: "linux".into(),
                arch: arch.into(),
                ..Default::default()
            };
            (pb::Node::default(), host)
        };
        let hosts = Hosts(vec![host("a", "x86_64"), host("b", "x86_64"), host("pi", "aarch64")]);
        for (constraint, platforms) in [
            ("node.platform.arch==arm64", &["arm64"][..]),
            ("node.hostname!=pi", &["amd64"]),
            ("node.role==worker", &["amd64", "arm64"]),
            ("node.labels.gpu==yes", &["amd64", "arm64"]),
        ] {
            let placement = Some(pb::Placement { constraints: vec![constraint.into()], ..Default::default() });
            let found = hosts.platforms(&pb::ServiceSpec { placement, ..Default::default() });
            assert_eq!(Vec::from_iter(found.iter().map(Platform::architecture)), platforms, "{constraint}");
        }
    }

    #[test]
    fn a_reader_of_the_socket_gets_a_warning_unless_the_project_has_one_host() {
        use shoal_common::service::{Mount, MountSource};
        let host =
            |name: &str| (pb::Node::default(), pb::NodeDescription { hostname: name.into(), ..Default::default() });
        let spec = |name: &str| Spec::new(name.parse().unwrap(), "i".into(), Mode::Replicated { replicas: 1 }, false);
        let (two, mut specs) = (Hosts(vec![host("a"), host("b")]), ["proxy", "web"].map(spec));
        specs[0].container.mounts.push(Mount::new(MountSource::Bind("/var/run/docker.sock".into()), "/s"));
        assert!(Hosts(vec![host("a")]).partial_views(&specs).is_empty());
        for (pinned, warnings) in [(0, 1), (1, 0)] {
            specs[pinned].placement.constraints.push("node.hostname==a".parse().unwrap());
            assert_eq!(two.partial_views(&specs).len(), warnings);
        }
    }

    #[test]
    fn a_host_lacks_ipv4_if_none_of_its_working_links_has_it() {
        let lacks = |vtep: &str, underlay: &[&str]| {
            let (underlay, unplugged) =
                (underlay.iter().map(ToString::to_string).collect(), vec!["172.17.0.0/16".into()]);
            let host = pb::NodeDescription { vtep: vtep.into(), underlay, unplugged, ..Default::default() };
            Hosts(vec![(pb::Node::default(), host)]).without_ipv4().is_some()
        };
        assert!(lacks("fd00::1", &["fd00::/64", "172.17.0.0/16"]));
        assert!(!lacks("fd00::1", &["fd00::/64", "192.0.2.0/24"]) && !lacks("fd00::1", &[]));
    }
}
