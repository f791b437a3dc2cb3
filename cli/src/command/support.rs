//! The command `support`, which writes one file for a bug report.
//!
//! The file contains only answers that have no spec in them. So no environment, argument, label, secret, config, token
//! or log line can get into it.

use futures::TryStreamExt as _;
use serde_json::{Value, json};
use shoal_client::Client;
use shoal_flags::args::diagnosis::Support;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{fs::File, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path, time::Duration};
use tonic::Status;

use crate::{
    failure::{Exit, Failure},
    out,
};

const EVENTS_SINCE: Duration = Duration::from_secs(3600);
const MAX_EVENTS: usize = 5000;

pub(super) async fn run(client: &Client, a: &Support) -> Result<(), Failure> {
    let findings = match super::doctor::examine(client).await {
        // A manager that refuses users still describes its host.
        Err(refusal) if refusal.exit == Exit::Conflict => {
            pb::ListFindingsReply { unexamined: vec![refusal.message], ..Default::default() }
        }
        findings => findings?,
    };
    let (host, overview, nodes, events) = tokio::join!(host(client), overview(client), nodes(client), events(client));
    // A failed call is recorded in the bundle, because that is when a bundle is needed most.
    let part = |part: Result<Value, Status>| part.unwrap_or_else(|status| json!({ "Error": status.message() }));
    let bundle = json!({
        "Format": 1,
        "Time": shoal_docker::text::rfc3339(now().0),
        "ClientVersion": shoal_common::VERSION,
        "Host": part(host),
        "Findings": findings.findings,
        "Notes": findings.notes,
        "Unexamined": findings.unexamined,
        "Overview": part(overview),
        "Nodes": part(nodes),
        "Events": part(events),
    });
    let text = format!("{bundle:#}");
    if a.output == Path::new("-") {
        return out::line(text);
    }
    let path = a.output.display();
    let cannot = |e: std::io::Error| Failure::usage(format!("cannot write {path}: {e}"));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&a.output).map_err(cannot)?;
    writeln!(file, "{text}").map_err(cannot)?;
    out::row(format!("Wrote {path}."))?;
    out::wrapped(
        "",
        "It has names, addresses and the reasons of failures, which may quote the output of a health check or of a command \
         before a snapshot. Read it before you pass it on.",
    )
}

async fn host(client: &Client) -> Result<Value, Status> {
    let it = client.local().status(pb::StatusRequest {}).await?.into_inner();
    Ok(json!({
        "Name": it.hostname, "Version": it.version, "Build": it.build, "Level": it.level, "State": it.state,
        "Message": it.message, "Warning": it.warning, "Unconnected": it.unconnected, "Generation": it.generation,
        "ConvergedGeneration": it.converged_generation, "FailedOperations": it.failed_operations,
    }))
}

async fn overview(client: &Client) -> Result<Value, Status> {
    Ok(json!(client.diagnosis().get_overview(pb::GetOverviewRequest::default()).await?.into_inner()))
}

async fn nodes(client: &Client) -> Result<Value, Status> {
    let nodes = client.control().list_nodes(pb::ListNodesRequest::default()).await?.into_inner().nodes;
    let shown = |node: pb::Node| {
        let it = node.description.unwrap_or_default();
        json!({
            "Name": it.hostname, "Version": it.version, "Level": it.level, "Arch": it.arch, "MTU": it.underlay_mtu,
            "Links": it.underlay, "Routes": it.routes, "Raft": node.raft, "RaftFault": node.raft_fault, "LogIndex": node.log_index,
        })
    };
    Ok(nodes.into_iter().map(shown).collect())
}

async fn events(client: &Client) -> Result<Value, Status> {
    let since_ms = now().0.saturating_sub(EVENTS_SINCE.as_secs() * 1000);
    let request = pb::WatchEventsRequest { after: 0, since_ms, until_ms: now().0 };
    let replies: Vec<_> = client.hosts().watch_events(request).await?.into_inner().try_collect().await?;
    let events: Vec<pb::Event> = replies.into_iter().flat_map(|reply| reply.events).collect();
    // The attributes of an event are left out, because they contain labels.
    let shown = |it: &pb::Event| json!({ "TimeMs": it.time_ms, "Kind": it.kind, "Name": it.name, "Action": it.action });
    Ok(events[events.len().saturating_sub(MAX_EVENTS)..].iter().map(shown).collect())
}
