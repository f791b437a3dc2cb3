//! Gives IPv6 to the new overlays of hosts that have no IPv4. Without it, their containers reach nothing outside.
//!
//! A network through which a port is published is left alone. With IPv6, the port would lead to the container's IPv6
//! address, and a program that listens only at 0.0.0.0 would no longer answer. Only the user knows the program.

use shoal_compose::Stack;
use shoal_proto::pb;
use std::collections::BTreeMap;

/// The overlays that lead outside, and whose file does not decide. Each has a service that publishes a port, if there is one.
#[derive(Debug)]
pub(super) struct Choice(BTreeMap<String, Option<String>>);

impl Choice {
    /// `request` must still have all services of the project.
    pub(super) fn of(request: &pb::DeployStackRequest, stack: &Stack) -> Self {
        let is_open = |network: &&pb::NetworkSpec| {
            let is_silent = stack.project.networks.get(&network.name).is_some_and(|it| it.enable_ipv6.is_none());
            is_silent && network.driver == "overlay" && !network.internal && !network.ipv6
        };
        let publisher = |network: &str| {
            let mut publishers = request.services.iter().filter(|it| !it.publish.is_empty());
            publishers.find(|it| it.networks.iter().any(|on| on.network == network)).map(|it| it.name.clone())
        };
        Self(request.networks.iter().filter(is_open).map(|it| (it.name.clone(), publisher(&it.name))).collect())
    }

    /// `host` is one without IPv4. A network that is `present` stays as it is. Returns what to tell the user.
    pub(super) fn apply(
        &self,
        present: &[pb::NetworkSpec],
        host: Option<&str>,
        request: &mut pb::DeployStackRequest,
    ) -> Vec<String> {
        let mut notes = Vec::new();
        for network in &mut request.networks {
            let Some(publisher) = self.0.get(&network.name) else { continue };
            let name = &network.name;
            match (present.iter().find(|it| it.name == *name), host, publisher) {
                // An IPv6 subnet that the file has named before was not this command's choice.
                (Some(present), _, _) => {
                    network.ipv6 = present.ipv6 && !present.subnets.iter().any(|it| it.subnet.contains(':'));
                }
                (None, Some(host), None) => {
                    notes.push(format!("network {name} has IPv6, because {host} has no IPv4 address"));
                    network.ipv6 = true;
                }
                (None, Some(host), Some(service)) => notes.push(format!(
                    "warning: the containers on network {name} reach nothing outside of the cluster, because {host} has no \
                     IPv4 address. To change that, give the network `enable_ipv6: true`, and run 'shoal down' if it exists by \
                     then. {service} must then listen at [::] for its published ports, not only at 0.0.0.0"
                )),
                (None, None, _) => {}
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;
    use crate::command::stack::request::draft;

    /// Whether the project's network gets IPv6, and what the user is told. `present` is whether it has IPv6 now.
    fn up(service: &str, network: &str, present: Option<bool>, host: Option<&str>) -> (bool, String) {
        let around =
            Surroundings { directory: "/shop".to_owned(), dialect: Dialect::Up { name: None }, ..Default::default() };
        let text = format!("services: {{app: {{image: i, {service}}}}}\nnetworks: {{default: {{{network}}}}}");
        let file = Source { name: "f".to_owned(), text };
        let loaded = shoal_compose::load(&[file], &around, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        let stack = loaded.project.in_stack("shop").unwrap();
        let mut request = draft(&stack, &|_| Ok(Vec::new())).checked(&loaded, &stack).unwrap();
        let present = Vec::from_iter(present.map(|ipv6| pb::NetworkSpec { ipv6, ..request.networks[0].clone() }));
        let notes = Choice::of(&request, &stack).apply(&present, host, &mut request);
        (request.networks[0].ipv6, notes.concat())
    }

    #[test]
    fn only_a_new_network_of_hosts_without_ipv4_gets_ipv6_and_then_keeps_it() {
        let (plain, port) = ("init: true", "ports: ['80:80']");
        for (service, network, present, host, has_ipv6, said) in [
            (plain, "", None, Some("m1"), true, "network shop_default has IPv6"),
            (plain, "", None, None, false, ""),
            (plain, "", Some(false), Some("m1"), false, ""),
            (port, "", Some(true), None, true, ""),
            (plain, "enable_ipv6: false", Some(true), Some("m1"), false, ""),
            (plain, "internal: true", None, Some("m1"), false, ""),
            (port, "", None, Some("m1"), false, "shop_app must then listen at [::]"),
            (port, "enable_ipv6: true", None, Some("m1"), true, ""),
        ] {
            let (ipv6, notes) = up(service, network, present, host);
            let is_told = notes.contains(said) && notes.is_empty() == said.is_empty();
            assert!(ipv6 == has_ipv6 && is_told, "{service}, {network}, {present:?}, {host:?}: {ipv6} {notes}");
        }
    }
}
