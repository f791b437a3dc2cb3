//! `system df`.

use serde::Serialize;
use shoal_client::Client;
use shoal_flags::args::system::Df;
use shoal_proto::pb;
use shoal_rt::clock::now;

use super::{
    nodes::{Target, on_each, targets},
    show,
};
use crate::{
    failure::Failure,
    out,
    table::{
        disk::{self, Details},
        value,
    },
};

pub(super) async fn run(client: &Client, a: &Df) -> Result<(), Failure> {
    let targets = targets(client, &a.nodes).await?;
    let mut hosts = Vec::new();
    let measure = async |target: &Target| Ok(client.disk(target.id).get_disk_usage(pb::GetDiskUsageRequest {}).await?);
    let asked = on_each(&targets, measure, |target, usage| {
        let usage: pb::GetDiskUsageReply = usage.into_inner();
        if !usage.unknown.is_empty() {
            out::note(target.says(format_args!("no pulled image counts as reclaimable: {}", usage.unknown)));
        }
        hosts.push((target.name.as_str(), usage));
        Ok(())
    });
    let asked = asked.await;
    if hosts.is_empty() {
        return asked;
    }
    let with_node = targets.iter().any(|target| target.id.is_some());
    if a.verbose {
        let all: Vec<Details> = hosts.iter().map(|(node, usage)| disk::details(usage, node, now().0)).collect();
        show::rows(a.format.as_ref(), "ID", &all, || verbose(&all, with_node))?;
    } else {
        let rows: Vec<_> = hosts.iter().flat_map(|(node, usage)| disk::summary(usage, node)).collect();
        show::rows(a.format.as_ref(), "ID", &rows, || table(&SUMMARY, &rows, with_node))?;
    }
    asked
}

/// The header of each column, and the field that it shows.
type Columns = [(&'static str, &'static str)];

const SUMMARY: [(&str, &str); 5] =
    [("TYPE", "Type"), ("TOTAL", "TotalCount"), ("ACTIVE", "Active"), ("SIZE", "Size"), ("RECLAIMABLE", "Reclaimable")];

fn verbose(hosts: &[Details], with_node: bool) -> Result<(), Failure> {
    out::line("Images space usage:\n")?;
    let columns = [
        ("REPOSITORY", "Repository"),
        ("TAG", "Tag"),
        ("IMAGE ID", "ID"),
        ("CREATED", "CreatedSince"),
        ("SIZE", "Size"),
        ("SHARED SIZE", "SharedSize"),
        ("UNIQUE SIZE", "UniqueSize"),
        ("CONTAINERS", "Containers"),
        ("KEPT", "Kept"),
    ];
    table(&columns, hosts.iter().flat_map(|host| &host.images), with_node)?;
    out::line("\nContainers space usage:\n")?;
    let columns = [
        ("CONTAINER ID", "ID"),
        ("IMAGE", "Image"),
        ("SIZE", "Size"),
        ("LOG SIZE", "LogSize"),
        ("STATE", "State"),
        ("NAMES", "Names"),
    ];
    table(&columns, hosts.iter().flat_map(|host| &host.containers), with_node)?;
    out::line("\nLocal Volumes space usage:\n")?;
    let columns = [("VOLUME NAME", "Name"), ("LINKS", "Links"), ("SIZE", "Size")];
    table(&columns, hosts.iter().flat_map(|host| &host.volumes), with_node)?;
    out::line("\nDisk space usage:\n")?;
    table(&[("SIZE", "DiskSize"), ("FREE", "DiskFree"), ("USE%", "DiskUse")], hosts, with_node)
}

fn table(columns: &Columns, rows: impl IntoIterator<Item = impl Serialize>, with_node: bool) -> Result<(), Failure> {
    let columns: Vec<_> = columns.iter().copied().chain(with_node.then_some(("NODE", "Node"))).collect();
    let cells = |row| {
        let row = value(&row);
        columns.iter().map(|(_, field)| row[field].as_str().unwrap_or_default().to_owned()).collect()
    };
    let header: Vec<&str> = columns.iter().map(|(header, _)| *header).collect();
    out::table(&header, rows.into_iter().map(cells).collect())
}
