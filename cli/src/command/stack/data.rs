//! `stack data`, and the notes on data after a deploy.

use serde::Serialize;
use shoal_client::Client;
use shoal_docker::text::{approximately, rfc3339};
use shoal_flags::args::Listing;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;

use crate::{command::show, failure::Failure, out};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    task: &'a str,
    path: &'a str,
    node: &'a str,
    kind: &'a str,
    source: &'a str,
    data: &'a str,
    /// The time of the last snapshot that has the path. Empty if there is none.
    snapshot: String,
}

pub(super) async fn ls(client: &Client, services: Vec<String>, listing: &Listing) -> Result<(), Failure> {
    let mounts = client.control().list_mounts(pb::ListMountsRequest { services }).await?.into_inner().mounts;
    if listing.quiet {
        return mounts.iter().try_for_each(|mount| out::line(&mount.path));
    }
    let rows = Vec::from_iter(mounts.iter().map(|it| Row {
        task: &it.slot,
        path: &it.path,
        node: &it.host,
        kind: &it.kind,
        source: &it.source,
        data: &it.fate,
        snapshot: if it.snapshot_ms == 0 { String::new() } else { rfc3339(it.snapshot_ms) },
    }));
    let cells = |it: &pb::TaskMount| {
        let age = || approximately(Duration::from_millis(now().0.saturating_sub(it.snapshot_ms))).to_lowercase();
        let age = if it.snapshot_ms == 0 { "none".to_owned() } else { format!("{} old", age()) };
        [&it.slot, &it.path, &it.host, &it.kind, &it.source, &it.fate].into_iter().cloned().chain([age]).collect()
    };
    let head = ["TASK", "PATH", "NODE", "KIND", "SOURCE", "DATA", "LAST SNAPSHOT"];
    show::rows(listing.format.as_ref(), "TASK", &rows, || out::table(&head, mounts.iter().map(cells).collect()))
}
