//! Networks.

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use shoal_client::{containers::wiring, networks, request_id};
use shoal_common::NetworkId;
use shoal_docker::{
    filters::{Filters, network::fits},
    id,
    network::{Network, PREDEFINED, predefined},
    swarm::{
        network::{self, Networks},
        objects::NetworkCreated,
    },
};
use shoal_proto::pb;
use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};
use tonic::{Code, Status};

use super::{Answer, Engine, query::Query, refusal::Refusal};

/// [`Cache`] is emptied when it would exceed this many networks. The largest cluster has fewer hosts.
const MAX_CACHED: usize = 1 << 15;
/// [`Cache`] is also emptied after this time, so that tasks show the new labels of their networks.
const MAX_AGE: Duration = Duration::from_secs(60);

/// Caches the networks that services and tasks refer to, because a manager reads all tasks to describe one network.
/// A network's name and subnets do not change, and its id is not reused. Only its labels can be stale.
#[derive(Clone, Default)]
pub(super) struct Cache(Arc<Mutex<(Networks, Option<Instant>)>>);

impl Cache {
    /// The entries, and when the cache was last emptied.
    fn lock(&self) -> MutexGuard<'_, (Networks, Option<Instant>)> {
        let mut cached = self.0.lock();
        if cached.1.is_none_or(|emptied| emptied.elapsed() > MAX_AGE) {
            *cached = (Networks::default(), Some(Instant::now()));
        }
        cached
    }

    fn some(&self, ids: &BTreeSet<u64>) -> Networks {
        let (all, _) = &*self.lock();
        Networks(ids.iter().filter_map(|id| Some((*id, Arc::clone(all.0.get(id)?)))).collect())
    }

    fn add(&self, new: &Networks) {
        let (all, _) = &mut *self.lock();
        if all.0.len() + new.0.len() > MAX_CACHED {
            all.0.clear();
        }
        all.0.extend(new.0.clone());
    }
}

impl Engine {
    /// Returns the networks with these ids, except those that were removed.
    pub(super) async fn networks_of(&self, ids: BTreeSet<u64>) -> Answer<Networks> {
        let mut known = self.networks.some(&ids);
        let missing: Vec<_> =
            ids.iter().filter(|id| !known.0.contains_key(id)).map(|id| NetworkId(*id).to_string()).collect();
        if missing.is_empty() {
            return Ok(known);
        }
        let is_gone = |found: &Result<_, Status>| found.as_ref().is_err_and(|status| status.code() == Code::NotFound);
        let mut found = vec![networks::list(&self.client, &missing, "").await];
        if found.iter().any(is_gone) {
            found = join_all(missing.chunks(1).map(|one| networks::list(&self.client, one, ""))).await;
            found.retain(|found| !is_gone(found));
        }
        let found: Networks = found.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
        self.networks.add(&found);
        known.0.extend(found.0);
        Ok(known)
    }

    pub(super) async fn networks(&self, query: &Query) -> Answer<Vec<Network>> {
        let filters = Filters::parse(query.text("filters"))?;
        filters.allow(&["dangling", "driver", "id", "label", "name", "scope", "type"])?;
        let all = networks::list(&self.client, &[], "").await?.into_iter();
        let all = all.chain(PREDEFINED.map(|(name, driver)| predefined(name, driver)));
        let mut wanted: Vec<_> = all.filter(|network| is_wanted(&filters, network)).collect();
        // As in Docker, only `inspect` lists the containers.
        for network in &mut wanted {
            network.users.clear();
            network.reservations.clear();
        }
        Ok(wanted.iter().map(network::shown).collect())
    }

    pub(super) async fn network(&self, name: &str, query: &Query) -> Answer<Network> {
        let found = match PREDEFINED.iter().find(|(known, _)| *known == name) {
            Some((name, driver)) => vec![predefined(name, driver)],
            None => networks::list(&self.client, &[id::own(name)], "").await.map_err(about(name))?,
        };
        // Docker's command asks for the scope `swarm` before it creates a service, also on the network of the host.
        let is_in_scope = |network: &&pb::Network| match query.text("scope") {
            "" => true,
            scope => network.id == 0 || fits(network, "scope", scope),
        };
        found.first().filter(is_in_scope).map(network::shown).ok_or_else(|| missing(name))
    }

    pub(super) async fn create_network(&self, body: &[u8]) -> Answer<NetworkCreated> {
        let request = pb::CreateNetworkRequest { spec: Some(network::parse_create(body)?), request_id: request_id() };
        let pb::CreateNetworkReply { id, warnings } =
            self.client.hosts().create_host_network(request).await?.into_inner();
        Ok(NetworkCreated { id: id::long(&NetworkId(id).to_string()), warning: warnings.join("; ") })
    }

    pub(super) async fn remove_network(&self, name: &str) -> Answer<()> {
        networks::remove(&self.client, &id::own(name), "").await.map_err(about(name))
    }

    pub(super) async fn connect(&self, name: &str, body: &[u8]) -> Answer<()> {
        let request = pb::ConnectContainerRequest { request_id: request_id(), ..network::parse_connect(body, name)? };
        Ok(wiring::connect(&self.client, request).await.and_then(wiring::done)?)
    }

    pub(super) async fn disconnect(&self, name: &str, body: &[u8]) -> Answer<()> {
        let request =
            pb::DisconnectContainerRequest { request_id: request_id(), ..network::parse_disconnect(body, name)? };
        Ok(wiring::disconnect(&self.client, request).await.and_then(wiring::done)?)
    }
}

/// The error for a missing network. It contains both of Docker's messages, because clients match on either.
fn missing(name: &str) -> Refusal {
    let mut missing = Refusal::missing("network", name);
    missing.message += &format!(" (network {name} not found)");
    missing
}

fn about(name: &str) -> impl Fn(Status) -> Refusal {
    move |status| if status.code() == Code::NotFound { missing(name) } else { status.into() }
}

fn is_wanted(filters: &Filters, network: &pb::Network) -> bool {
    let spec = network.spec.clone().unwrap_or_default();
    let by_value = ["dangling", "driver", "id", "scope", "type"];
    by_value.into_iter().all(|key| filters.any(key, |value| fits(network, key, value)))
        && filters.matches("name", &spec.name)
        && filters.labels("label", &spec.labels)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_docker::text::NEVER;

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
        let host = network::shown(&host);
        assert_eq!((&*host.id, &*host.created), ("host", NEVER));
    }
}
