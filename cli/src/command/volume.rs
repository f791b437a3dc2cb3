//! `volume …`. Each host has its own volumes, and answers for them.

pub(super) mod claims;
pub(super) mod moving;
mod transfer;

use futures::future::join_all;
use shoal_client::Client;
use shoal_docker::volume::{Row, inspected, row};
use shoal_flags::{
    args::{
        container::On,
        volume::{Create, Ls, Prune, Volume},
    },
    units::KeyValue,
};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

use super::{cluster::resolve_self, confirmed, each, inspect_each, show, told};
use crate::{
    failure::{Exit, Failure},
    out,
};

/// How long to wait for one host if all are asked.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(client: &Client, verb: &Volume) -> Result<(), Failure> {
    match verb {
        Volume::Create(c) => create(client, c).await,
        Volume::Ls(ls) => list_all(client, ls).await,
        Volume::Inspect(i) => {
            let node = node(client, &i.on).await?;
            inspect_each(i.format.format.as_ref(), &i.volumes, |volume| async move {
                Ok(list(client, node, vec![volume]).await?.iter().map(inspected).collect())
            })
            .await
        }
        Volume::Rm(rm) => {
            let node = node(client, &rm.on).await?;
            each(&rm.volumes, |name| async move {
                match remove(client, node, &name).await {
                    Err(f) if rm.force && f.exit == Exit::NotFound => Ok(name),
                    removed => removed.map(|()| name),
                }
            })
            .await
        }
        Volume::Prune(p) => prune(client, p).await,
        Volume::Export(e) => transfer::export(client, node(client, &e.on).await?, e).await,
        Volume::Import(i) => transfer::import(client, node(client, &i.on).await?, i).await,
        Volume::Move(m) => moving::run(client, m).await,
        Volume::Claims(c) => claims::ls(client, c).await,
        Volume::Abandon(a) => claims::abandon(client, a).await,
    }
}

/// The number of the named host. `None`: the daemon's own, which answers without managers too.
async fn node(client: &Client, on: &On) -> Result<Option<u64>, Failure> {
    if on.node.is_empty() {
        return Ok(None);
    }
    let request = pb::ListNodesRequest { nodes: vec![resolve_self(client, &on.node).await?], ..Default::default() };
    let found = client.control().list_nodes(request).await?.into_inner().nodes;
    let none = || Failure::new(Exit::NotFound, format!("there is no node {}", on.node));
    found.first().map(|node| Some(node.id)).ok_or_else(none)
}

async fn list(client: &Client, node: Option<u64>, volumes: Vec<String>) -> Result<Vec<pb::HostVolume>, Failure> {
    Ok(client.containers(node).list_volumes(pb::ListVolumesRequest { volumes }).await?.into_inner().volumes)
}

async fn remove(client: &Client, node: Option<u64>, name: &str) -> Result<(), Failure> {
    client.containers(node).remove_volume(pb::RemoveVolumeRequest { name: name.to_owned(), is_moved: false }).await?;
    Ok(())
}

async fn create(client: &Client, c: &Create) -> Result<(), Failure> {
    let map = |pairs: &[KeyValue]| pairs.iter().map(|p| (p.key.clone(), p.value.clone())).collect();
    let name = c.name.clone().unwrap_or_else(|| format!("{:032x}", rand::random::<u128>()));
    let request = pb::CreateVolumeRequest { name: name.clone(), options: map(&c.opt), labels: map(&c.label) };
    client.containers(node(client, &c.on).await?).create_volume(request).await?;
    out::line(name)
}

async fn list_all(client: &Client, ls: &Ls) -> Result<(), Failure> {
    ls.rows.filter.iter().try_for_each(check)?;
    let mut found: Vec<(pb::HostVolume, String)> = Vec::new();
    if ls.all_nodes {
        let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
        let asked = nodes.iter().map(|node| timeout(HOST_TIMEOUT, list(client, Some(node.id), Vec::new())));
        for (node, said) in nodes.iter().zip(join_all(asked).await) {
            let name = node.description.as_ref().map_or_else(String::new, |d| d.hostname.clone());
            match said {
                Ok(Ok(volumes)) => found.extend(volumes.into_iter().map(|volume| (volume, name.clone()))),
                Ok(Err(f)) => out::note(format!("without the volumes of {name}: {f}")),
                Err(_) => out::note(format!("without the volumes of {name}: it did not answer in time")),
            }
        }
    } else {
        let volumes = list(client, node(client, &ls.on).await?, Vec::new()).await?;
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

/// Rejects unknown filters. [`fits`] knows every filter that passes.
fn check(filter: &KeyValue) -> Result<(), Failure> {
    match (filter.key.as_str(), filter.value.as_str()) {
        ("name" | "label" | "driver", _) | ("dangling", "true" | "false" | "1" | "0") => Ok(()),
        (key, value) => {
            let known = "expected dangling=true|false, driver, label or name";
            Err(Failure::usage(format!("filter: \"{key}={value}\" is not accepted: {known}")))
        }
    }
}

fn fits(v: &pb::HostVolume, key: &str, value: &str) -> bool {
    match key {
        "name" => v.name.contains(value),
        "driver" => value == "local",
        "dangling" => v.users.is_empty() == matches!(value, "true" | "1"),
        _ => match value.split_once('=') {
            Some((key, value)) => v.labels.get(key).is_some_and(|v| v == value),
            None => v.labels.contains_key(value),
        },
    }
}

async fn prune(client: &Client, p: &Prune) -> Result<(), Failure> {
    if let Some(other) = p.filter.iter().find(|filter| filter.key != "label") {
        return Err(Failure::usage(format!("filter: {:?} is not accepted: expected label", other.key)));
    }
    let what = if p.all { "all unused volumes and their data" } else { "all unused anonymous volumes and their data" };
    if !confirmed(p.force, what)? {
        return Ok(());
    }
    let node = node(client, &p.on).await?;
    let (mut failures, mut removed) = (Vec::new(), 0_usize);
    let missed = if p.all { claims::missed(client).await } else { Vec::new() };
    for volume in list(client, node, Vec::new()).await? {
        let is_wanted = (p.all || volume.anonymous) && p.filter.iter().all(|f| fits(&volume, &f.key, &f.value));
        if !is_wanted || !volume.users.is_empty() {
            continue;
        }
        if let Some(pb::Claim { slot, volume, .. }) = missed.iter().find(|claim| claim.volume == volume.name) {
            out::note(format!("{volume} is kept: {slot} waits for a volume of this name"));
            continue;
        }
        match client
            .containers(node)
            .remove_volume(pb::RemoveVolumeRequest { name: volume.name.clone(), is_moved: false })
            .await
        {
            Ok(_) => {
                if removed == 0 {
                    out::line("Deleted Volumes:")?;
                }
                removed += 1;
                out::line(&volume.name)?;
            }
            // Somebody uses it by now, or has removed it.
            Err(s) if matches!(s.code(), Code::FailedPrecondition | Code::NotFound) => {}
            Err(s) => failures.push(Failure::from(s)),
        }
    }
    told(failures)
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
