//! `network …`.

use shoal_client::{
    Client,
    containers::wiring,
    networks::{checked, list, remove},
    request_id,
};
use shoal_common::NetworkId;
use shoal_docker::{
    filters::network::{fits, truth},
    network::{NetworkChecks, PREDEFINED, inspected as shown, predefined, row},
};
use shoal_flags::{
    args::{
        container::On,
        network::{Connect, Disconnect, Ls, Network, Update},
    },
    units::KeyValue,
};
use shoal_proto::pb;
use std::time::Duration;

use super::{each, inspect_each, prune, show};
use crate::{connection::Connection, failure::Failure, out, table::value};

/// After this time, `network rm` says what it is waiting for.
const SILENT: Duration = Duration::from_secs(1);
pub(super) async fn run(daemon: &Connection, verb: &Network) -> Result<(), Failure> {
    // Check the arguments first, so that a mistake is reported even if no daemon answers.
    let created = match verb {
        Network::Create(c) => Some(shoal_flags::network::spec(c)?),
        _ => None,
    };
    let connected = match verb {
        Network::Connect(c) => Some(shoal_flags::networking::connect_request(c)?),
        _ => None,
    };
    let client = &daemon.client().await?;
    match verb {
        Network::Create(c) => {
            let request = pb::CreateNetworkRequest { spec: created, request_id: request_id() };
            let pb::CreateNetworkReply { id, warnings } =
                client.hosts().create_host_network(request).await?.into_inner();
            out::warnings(&warnings);
            let network = NetworkId(id).to_string();
            out::line(&network)?;
            if let Some(policy) = c.policy.filter(|policy| !policy.is_open()) {
                let request = pb::UpdateNetworkRequest { policy: policy.to_string(), ..update(&network) };
                client.control().update_network(request).await?;
            }
            Ok(())
        }
        #[cfg(feature = "host")]
        Network::Export(e) => super::export::run(daemon, e).await,
        #[cfg(not(feature = "host"))]
        Network::Export(_) => Err(Failure::usage(crate::args::unbuilt::ONLY_A_CLIENT)),
        Network::Ls(a) => ls(client, a).await,
        Network::Update(u) => change(client, u).await,
        Network::Inspect(i) => {
            inspect_each(
                i.format.format.as_ref(),
                &i.networks,
                |name| async move { inspected(client, &name, &i.on).await },
            )
            .await
        }
        Network::Rm(rm) => {
            each(&rm.networks, |name| async move {
                let waiting = async {
                    tokio::time::sleep(SILENT).await;
                    out::note(format!(
                        "waiting to remove network {name}: its containers are still ending, or no manager answers"
                    ));
                    std::future::pending().await
                };
                let removed = tokio::select! {
                    removed = remove(client, &name, &rm.on.node) => removed,
                    never = waiting => never,
                };
                match removed {
                    Ok(()) => Ok(name),
                    Err(s) if rm.force && s.code() == tonic::Code::NotFound => Ok(name),
                    Err(s) => Err(s.into()),
                }
            })
            .await
        }
        Network::Connect(c) => connect(client, c, connected).await,
        Network::Disconnect(d) => disconnect(client, d).await,
        Network::Prune(p) => prune::networks(client, p).await,
    }
}

pub(super) async fn inspected(client: &Client, name: &str, on: &On) -> Result<Vec<serde_json::Value>, Failure> {
    if let Some((name, driver)) = PREDEFINED.iter().find(|(known, _)| *known == name) {
        return Ok(vec![value(&shown(&predefined(name, driver), &NetworkChecks::new()))]);
    }
    let mut all = Vec::new();
    for network in list(client, &[name.to_owned()], &on.node).await? {
        let heard = checked(client, &network).await;
        all.push(value(&shown(&network, &heard)));
    }
    Ok(all)
}

async fn change(client: &Client, u: &Update) -> Result<(), Failure> {
    let (labels_add, labels_remove) = (shoal_flags::map(&u.label_add), u.label_rm.clone());
    let Update { attachable, mtu, encrypted, .. } = *u;
    let subnet = u.subnet.map(|it| it.to_string()).unwrap_or_default();
    let (hosts_add, hosts_remove) = (u.host_add.clone(), u.host_rm.clone());
    let change = Some(pb::NetworkChange {
        labels_add,
        labels_remove,
        attachable,
        mtu,
        encrypted,
        subnet,
        hosts_add,
        hosts_remove,
    });
    let change = change.filter(|it| *it != pb::NetworkChange::default());
    let requests = [
        change.map(|it| pb::UpdateNetworkRequest { change: Some(it), ..update(&u.network) }),
        u.policy.map(|it| pb::UpdateNetworkRequest { policy: it.to_string(), ..update(&u.network) }),
        u.host_access.map(|it| pb::UpdateNetworkRequest { host_access: Some(it), ..update(&u.network) }),
    ];
    let mut shown = Vec::new();
    for request in requests.into_iter().flatten() {
        let mut warnings = client.control().update_network(request).await?.into_inner().warnings;
        warnings.retain(|warning| !shown.contains(warning));
        out::warnings(&warnings);
        shown.extend(warnings);
    }
    out::line(&u.network)
}

/// A request that changes nothing yet.
fn update(network: &str) -> pb::UpdateNetworkRequest {
    pb::UpdateNetworkRequest { network: network.to_owned(), request_id: request_id(), ..Default::default() }
}

async fn ls(client: &Client, a: &Ls) -> Result<(), Failure> {
    a.rows.filter.iter().try_for_each(check)?;
    let mut networks = list(client, &[], &a.on.node).await?;
    networks.extend(PREDEFINED.map(|(name, driver)| predefined(name, driver)));
    let filters = a.rows.filters();
    networks.retain(|n| filters.pass(|key, value| fits(n, key, value)));
    let rows: Vec<_> = networks.iter().map(row).collect();
    let listing = &a.rows.listing;
    if listing.quiet {
        return rows.iter().filter(|n| !n.id.is_empty()).try_for_each(|n| out::line(&n.id));
    }
    show::rows(listing.format.as_ref(), "NETWORK ID", &rows, || {
        let cells = rows.iter().map(|n| {
            vec![n.id.clone(), n.name.clone(), n.driver.clone(), n.scope.clone(), n.subnets.replace(',', " ")]
        });
        out::table(&["NETWORK ID", "NAME", "DRIVER", "SCOPE", "SUBNETS"], cells.collect())
    })
}

/// Rejects unknown filters. [`fits`] handles all filters that this function accepts.
fn check(filter: &KeyValue) -> Result<(), Failure> {
    let is_known = match filter.key.as_str() {
        "driver" | "name" | "id" | "label" => true,
        "scope" => ["swarm", "global", "local", "cluster"].contains(&filter.value.as_str()),
        "type" => ["builtin", "custom"].contains(&filter.value.as_str()),
        "dangling" => truth(&filter.value).is_some(),
        _ => false,
    };
    if is_known {
        return Ok(());
    }
    let known = "expected dangling=true|false, driver, id, label, name, scope=swarm|local or type=builtin|custom";
    Err(Failure::usage(format!("filter: \"{}={}\" is invalid: {known}", filter.key, filter.value)))
}

async fn connect(client: &Client, c: &Connect, wish: Option<pb::Attachment>) -> Result<(), Failure> {
    let container = pb::ContainerRef { container: c.container.clone(), node: c.on.node.clone() };
    let request =
        pb::ConnectContainerRequest { container: Some(container), attachment: wish, request_id: request_id() };
    out::warnings(wiring::connect(client, request).await?.as_slice());
    Ok(())
}

async fn disconnect(client: &Client, d: &Disconnect) -> Result<(), Failure> {
    let container = pb::ContainerRef { container: d.container.clone(), node: d.on.node.clone() };
    let request = pb::DisconnectContainerRequest {
        container: Some(container),
        network: d.network.clone(),
        request_id: request_id(),
    };
    out::warnings(wiring::disconnect(client, request).await?.as_slice());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Exit;

    #[test]
    fn a_filter_with_an_impossible_value_is_refused() {
        let filter = |key: &str, value: &str| KeyValue { key: key.into(), value: value.into() };
        for (key, value) in
            [("type", "builtin"), ("type", "custom"), ("scope", "swarm"), ("dangling", "0"), ("driver", "any")]
        {
            assert_eq!(check(&filter(key, value)), Ok(()), "{key}={value}");
        }
        for (key, value) in [("type", "zz"), ("scope", "zz"), ("dangling", "perhaps"), ("colour", "blue")] {
            let f = check(&filter(key, value)).expect_err(key);
            assert_eq!(f.exit, Exit::Usage);
            assert!(
                f.message.contains(&format!("\"{key}={value}\"")) && f.message.contains("type=builtin|custom"),
                "{f}"
            );
        }
    }
}
