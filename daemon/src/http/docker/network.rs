//! Networks.

use shoal_docker::{
    filters::{Filters, network::fits},
    network::{Heard, Network, PREDEFINED, inspected, predefined, with_length},
    text::NEVER,
};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{Answer, Engine, query::Query, refusal::Refusal};

/// The networks of the cluster and of this host, by id.
pub(super) struct Networks(BTreeMap<String, pb::Network>);

impl FromIterator<pb::Network> for Networks {
    fn from_iter<I: IntoIterator<Item = pb::Network>>(networks: I) -> Self {
        Self(networks.into_iter().map(|network| (format!("net-{}", network.id), network)).collect())
    }
}

impl Networks {
    pub(super) fn get(&self, id: &str) -> Option<&pb::Network> {
        self.0.get(id)
    }
}

/// `10.0.1.3/24`
pub(super) fn with_prefix(network: Option<&pb::Network>, address: &str) -> String {
    network.map_or_else(|| address.to_owned(), |network| with_length(network, address))
}

impl Engine {
    pub(super) async fn all_networks(&self) -> Answer<Networks> {
        Ok(shoal_client::networks::list(&self.client, &[], "").await?.into_iter().collect())
    }

    pub(super) async fn networks(&self, query: &Query) -> Answer<Vec<Network>> {
        let filters = Filters::parse(query.text("filters"))?;
        filters.allow(&["dangling", "driver", "id", "label", "name", "scope", "type"])?;
        let all = self.all_networks().await?.0.into_values();
        let all = all.chain(PREDEFINED.map(|(name, driver)| predefined(name, driver)));
        let mut wanted: Vec<_> = all.filter(|network| is_wanted(&filters, network)).collect();
        // As in Docker, only `inspect` lists the containers.
        wanted.iter_mut().for_each(|network| network.users.clear());
        Ok(wanted.iter().map(shown).collect())
    }

    pub(super) async fn network(&self, name: &str) -> Answer<Network> {
        if let Some((name, driver)) = PREDEFINED.iter().find(|(known, _)| *known == name) {
            return Ok(shown(&predefined(name, driver)));
        }
        let request = pb::ListNetworksRequest { networks: vec![name.to_owned()], ..Default::default() };
        let found = self.client.hosts().list_host_networks(request).await;
        let found = found.map_err(|status| Refusal::from(status).about("network", name))?.into_inner().networks;
        found.first().map(shown).ok_or_else(|| Refusal::missing("network", name))
    }
}

fn is_wanted(filters: &Filters, network: &pb::Network) -> bool {
    let spec = network.spec.clone().unwrap_or_default();
    let by_value = ["dangling", "driver", "id", "scope", "type"];
    by_value.into_iter().all(|key| filters.any(key, |value| fits(network, key, value)))
        && filters.matches("name", &spec.name)
        && filters.labels("label", &spec.labels)
}

/// Docker's clients need an id and a time, also of `host` and `none`.
fn shown(network: &pb::Network) -> Network {
    let mut shown = inspected(network, &Heard::new());
    if network.id == 0 {
        (shown.id, shown.created) = (shown.name.clone(), NEVER.to_owned());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_found_as_dockers_clients_ask_for_them() {
        let spec = pb::NetworkSpec { name: "blue".into(), driver: "overlay".into(), ..Default::default() };
        let blue = pb::Network { id: 4, spec: Some(spec), scope: "cluster".into(), ..Default::default() };
        let host = predefined("host", "host");
        for (filters, found) in [
            ("", [true, true]),
            (r#"{"scope":{"swarm":true}}"#, [true, false]),
            (r#"{"driver":["overlay","bridge"]}"#, [true, false]),
            (r#"{"name":["^blue$"]}"#, [true, false]),
            (r#"{"type":["builtin"]}"#, [false, true]),
            (r#"{"id":["net-4"]}"#, [true, false]),
        ] {
            let filters = Filters::parse(filters).unwrap();
            assert_eq!([&blue, &host].map(|network| is_wanted(&filters, network)), found, "{filters:?}");
        }
        let host = shown(&host);
        assert_eq!((&*host.id, &*host.created), ("host", NEVER));
    }
}
