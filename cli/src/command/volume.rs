//! `volume …`. Each host has its own volumes, and answers for them.

pub(super) mod claims;
pub(super) mod moving;
mod transfer;
mod versions;

use futures::future::join_all;
use shoal_client::{
    Client,
    nodes::{self, NamedNode},
    volumes::{list, remove},
};
use shoal_common::NodeId;
use shoal_docker::{
    filters::network::has_label,
    volume::{Row, inspected, row},
};
use shoal_flags::{
    args::{
        container::On,
        volume::{Create, Ls, Volume},
    },
    units::KeyValue,
};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

use super::{each, inspect_each, prune, show};
use crate::{failure::Failure, out};

/// How long to wait for one host if all are asked.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(client: &Client, verb: &Volume) -> Result<(), Failure> {
    match verb {
        Volume::Create(c) => create(client, c).await,
        Volume::Ls(ls) => list_all(client, ls).await,
        Volume::Inspect(i) => {
            let node = node(client, &i.on).await?;
            inspect_each(i.format.format.as_ref(), &i.volumes, |volume| async move {
                Ok(list(client, node, &[volume]).await?.iter().map(inspected).collect())
            })
            .await
        }
        Volume::Rm(rm) => {
            let node = node(client, &rm.on).await?;
            each(&rm.volumes, |name| async move {
                match remove(client, node, &name).await {
                    Err(status) if rm.force && status.code() == Code::NotFound => Ok(name),
                    removed => Ok(removed.map(|()| name)?),
                }
            })
            .await
        }
        Volume::Prune(p) => prune::volumes(client, node(client, &p.on).await?, p).await,
        Volume::Export(e) => transfer::export(client, node(client, &e.on).await?, e).await,
        Volume::Import(i) => transfer::import(client, node(client, &i.on).await?, i).await,
        Volume::Move(m) => moving::run(client, m).await,
        Volume::Claims(c) => claims::ls(client, c).await,
        Volume::Versions(a) => versions::run(client, a).await,
        Volume::Abandon(a) => claims::abandon(client, a).await,
    }
}

/// The host that `--node` names. `None` means the daemon's own host, which answers even without managers.
async fn node(client: &Client, on: &On) -> Result<Option<NodeId>, Failure> {
    Ok(if on.node.is_empty() { None } else { Some(nodes::one(client, &on.node).await?.id) })
}

async fn create(client: &Client, c: &Create) -> Result<(), Failure> {
    let map = |pairs: &[KeyValue]| pairs.iter().map(|p| (p.key.clone(), p.value.clone())).collect();
    let name = c.name.clone().unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let request = pb::CreateVolumeRequest { name: name.clone(), options: map(&c.opt), labels: map(&c.label) };
    client.containers(node(client, &c.on).await?.map(|node| node.0)).create_volume(request).await?;
    out::line(name)
}

async fn list_all(client: &Client, ls: &Ls) -> Result<(), Failure> {
    ls.rows.filter.iter().try_for_each(check)?;
    let mut found: Vec<(pb::HostVolume, String)> = Vec::new();
    if ls.all_nodes {
        let nodes: Vec<NamedNode> = nodes::list(client, &[]).await?.into_iter().map(Into::into).collect();
        let asked = nodes.iter().map(|node| timeout(HOST_TIMEOUT, list(client, Some(node.id), &[])));
        for (NamedNode { name, .. }, said) in nodes.iter().zip(join_all(asked).await) {
            match said {
                Ok(Ok(volumes)) => found.extend(volumes.into_iter().map(|volume| (volume, name.clone()))),
                Ok(Err(why)) => out::note(format!("the volumes of {name} are not listed: {}", Failure::from(why))),
                Err(_) => out::note(format!("the volumes of {name} are not listed: it did not answer in time")),
            }
        }
    } else {
        let volumes = list(client, node(client, &ls.on).await?, &[]).await?;
        found.extend(volumes.into_iter().map(|volume| (volume, ls.on.node.clone())));
    }
    let filters = ls.rows.filters();
    found.retain(|(volume, _)| filters.pass(|key, value| fits(volume, key, value)));
    let rows: Vec<Row> = found.iter().map(|(volume, node)| row(volume, node)).collect();
    if ls.rows.listing.quiet {
        return rows.iter().try_for_each(|v| out::line(&v.name));
    }
    show::rows(ls.rows.listing.format.as_ref(), "VOLUME NAME", &rows, || {
        let cells = |v: &Row| match ls.all_nodes {
            true => vec![v.driver.clone(), v.name.clone(), v.node.clone(), v.users.clone()],
            false => vec![v.driver.clone(), v.name.clone(), v.users.clone()],
        };
        let header = if ls.all_nodes {
            &["DRIVER", "VOLUME NAME", "NODE", "USED BY"][..]
        } else {
            &["DRIVER", "VOLUME NAME", "USED BY"]
        };
        out::table(header, rows.iter().map(cells).collect())
    })
}

/// Rejects unknown filters. [`fits`] handles all filters that this function accepts.
fn check(filter: &KeyValue) -> Result<(), Failure> {
    match (filter.key.as_str(), filter.value.as_str()) {
        ("name" | "label" | "driver", _) | ("dangling", "true" | "false" | "1" | "0") => Ok(()),
        (key, value) => {
            let known = "expected dangling=true|false, driver, label or name";
            Err(Failure::usage(format!("filter: \"{key}={value}\" is invalid: {known}")))
        }
    }
}

fn fits(v: &pb::HostVolume, key: &str, value: &str) -> bool {
    match key {
        "name" => v.name.contains(value),
        "driver" => value == "local",
        "dangling" => v.users.is_empty() == matches!(value, "true" | "1"),
        _ => has_label(&v.labels, value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_found_by_name_label_and_use() {
        let volume = pb::HostVolume {
            name: "shop_data".into(),
            labels: [("tier".to_owned(), "db".to_owned())].into(),
            users: vec!["db.1".into()],
            ..Default::default()
        };
        for (key, value, fit) in [
            ("name", "data", true),
            ("name", "web", false),
            ("label", "tier", true),
            ("label", "tier=db", true),
            ("label", "tier=web", false),
            ("dangling", "true", false),
            ("dangling", "false", true),
        ] {
            let filter = KeyValue { key: key.into(), value: value.into() };
            assert_eq!((check(&filter), fits(&volume, &filter.key, &filter.value)), (Ok(()), fit), "{key}={value}");
        }
        assert!(check(&KeyValue { key: "dangling".into(), value: "maybe".into() }).is_err());
    }
}
