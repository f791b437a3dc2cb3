//! `node …`.

mod drain;

use shoal_client::{
    Client,
    nodes::{SELF, list, resolve_self},
    request_id,
    volumes::replica_claims,
};
use shoal_common::{NodeId, node::Availability};
use shoal_docker::node::{inspected, row as node_row};
use shoal_flags::args::{
    Rows,
    node::{Node, Update},
};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{cluster::warn_of_two_managers, each, inspect_each, show, tasks, volume::claims};
use crate::{connection::Connection, failure::Failure, out};

pub(super) async fn run(daemon: &Connection, verb: &Node) -> Result<(), Failure> {
    let client = &daemon.client().await?;
    match verb {
        Node::Ls(rows) => ls(client, rows).await,
        Node::Add(a) => super::servers::add(daemon, a).await,
        Node::Inspect(i) => {
            inspect_each(i.format.form(), &i.names.nodes, |node| async move {
                Ok(list(client, &[node]).await?.iter().map(inspected).collect())
            })
            .await
        }
        Node::Promote(n) => set_role(client, &n.nodes, pb::Role::Manager).await,
        Node::Demote(n) => set_role(client, &n.nodes, pb::Role::Worker).await,
        Node::Update(u) => update(client, u).await,
        Node::Rm(rm) => {
            each(&rm.names.nodes, |name| async move {
                let node = resolve_self(client, &name).await?;
                let claimed = replica_claims(client, &node).await?;
                let request = pb::RemoveNodeRequest { node, force: rm.force, request_id: request_id() };
                out::warnings(&client.control().remove_node(request).await?.into_inner().warnings);
                claims::note_removed(client, claimed).await;
                Ok(name)
            })
            .await
        }
        Node::Ps(ps) => {
            let own = vec![SELF.to_owned()];
            let mut all = Vec::new();
            for node in if ps.nodes.is_empty() { &own } else { &ps.nodes } {
                let node = resolve_self(client, node).await?;
                let request = pb::ListTasksRequest { node, ..Default::default() };
                all.extend(client.control().list_tasks(request).await?.into_inner().tasks);
            }
            tasks::print(all, &ps.rows)
        }
    }
}

async fn ls(client: &Client, wanted: &Rows) -> Result<(), Failure> {
    let mut nodes = list(client, &[]).await?;
    wanted.filters().nodes(&mut nodes)?;
    let (rows, listing): (Vec<_>, _) = (nodes.iter().map(node_row).collect(), &wanted.listing);
    if listing.quiet {
        return rows.iter().try_for_each(|n| out::line(&n.id));
    }
    show::rows(listing.format.as_ref(), "ID", &rows, || {
        let header = ["ID", "HOSTNAME", "STATUS", "AVAILABILITY", "MANAGER STATUS", "VERSION", "CONDITIONS"];
        // Show the column of conditions only if a node has one. Otherwise the table has Docker's columns.
        let columns = header.len() - usize::from(rows.iter().all(|n| n.conditions.is_empty()));
        let cells = rows.iter().map(|n| {
            let id = if n.is_self { format!("{} *", n.id) } else { n.id.clone() };
            let all =
                [&id, &n.hostname, &n.status, &n.availability, &n.manager_status, &n.engine_version, &n.conditions];
            all.into_iter().take(columns).cloned().collect()
        });
        out::table(&header[..columns], cells.collect())
    })
}

async fn set_role(client: &Client, names: &[String], role: pb::Role) -> Result<(), Failure> {
    each(&own_last(client, names).await?, |name| async move {
        let node = resolve_self(client, &name).await?;
        let request = pb::UpdateNodeRequest { node, role: role.into(), request_id: request_id(), ..Default::default() };
        client.control().update_node(request).await?;
        Ok(match role {
            pb::Role::Manager => format!("Node {name} becomes a manager."),
            pb::Role::Worker | pb::Role::Unspecified => format!("Node {name} becomes a worker."),
        })
    })
    .await?;
    warn_of_two_managers(client).await;
    Ok(())
}

/// Puts this host last: once it is demoted, it cannot answer the calls for the other nodes.
async fn own_last(client: &Client, names: &[String]) -> Result<Vec<String>, Failure> {
    let own = client.local().status(pb::StatusRequest {}).await?.into_inner();
    let own = [SELF.to_owned(), own.hostname, NodeId(own.node).to_string()];
    let (last, mut names): (Vec<_>, Vec<_>) = names.iter().cloned().partition(|name| own.contains(name));
    names.extend(last);
    Ok(names)
}

async fn update(client: &Client, u: &Update) -> Result<(), Failure> {
    if u.availability.is_none()
        && u.role.is_none()
        && u.label_add.is_empty()
        && u.label_rm.is_empty()
        && u.machine.is_none()
    {
        return Err(Failure::usage(
            "nothing to change: give --availability, --role, --label-add, --label-rm or --machine",
        ));
    }
    let request = pb::UpdateNodeRequest {
        request_id: request_id(),
        node: resolve_self(client, &u.node).await?,
        availability: u.availability.map_or(0, |a| pb::Availability::from(a).into()),
        role: u.role.map_or(0, |r| pb::Role::from(r).into()),
        labels_add: u.label_add.iter().map(|l| (l.key.clone(), l.value.clone())).collect::<BTreeMap<_, _>>(),
        labels_remove: u.label_rm.clone(),
        force: u.force,
        machine: u.machine.map(|ip| ip.to_string()).unwrap_or_default(),
    };
    let drains = u.availability == Some(Availability::Drain);
    let of_drain = [("--wait", u.wait), ("--move-data", u.move_data), ("--force", u.force)];
    if let Some((flag, _)) = of_drain.into_iter().find(|(_, is_given)| *is_given && !drains) {
        return Err(Failure::usage(format!("{flag} needs --availability drain")));
    }
    let begun = if drains { Some(drain::prepare(client, &request.node, u).await?) } else { None };
    let reply = client.control().update_node(request).await?.into_inner();
    out::warnings(&reply.warnings);
    if let Some(begun) = &begun {
        begun.note_others(&reply.stopped);
    }
    out::line(&u.node)?;
    if u.role.is_some() {
        warn_of_two_managers(client).await;
    }
    match begun {
        Some(begun) => begun.finish(u).await,
        None => Ok(()),
    }
}
