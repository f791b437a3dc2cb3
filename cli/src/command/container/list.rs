//! `ps` and `stats`.

use serde_json::{Value, json};
use shoal_client::{
    Client,
    containers::{correct_phases, descriptions},
    state::ContainerExt as _,
};
use shoal_common::container::Phase;
use shoal_docker::{
    container::{Row, row},
    filters::{is_match, network::has_label},
    text::without_digest,
};
use shoal_flags::{
    args::{Form, container::Ps},
    units::KeyValue,
};
use shoal_proto::pb;
use shoal_rt::clock::now;

use super::listed;
use crate::{command::show, failure::Failure, out, table::ports::folded};

pub(super) async fn ps(client: &Client, a: &Ps) -> Result<(), Failure> {
    a.rows.filter.iter().try_for_each(check)?;
    let request = pb::ListContainersRequest { containers: Vec::new(), node: a.on.node.clone(), all_nodes: a.all_nodes };
    let mut found = listed(client, request).await?;
    found.retain(|c| !c.is_pod());
    let described = descriptions(client, &mut found).await;
    // Newest first, as in Docker.
    found.sort_by_key(|c| std::cmp::Reverse(c.id));
    let now = now().0;
    let last = a.last.or(a.latest.then_some(1));
    let filters = a.rows.filters();
    let mut shown = Vec::new();
    for container in &found {
        let row = row(container, described.get(&container.id), now);
        let wanted = a.all || last.is_some() || filters.has("status") || container.runs();
        if wanted && filters.pass(|key, value| fits(&row, key, value)) {
            shown.push(row);
        }
    }
    shown.truncate(last.unwrap_or(usize::MAX));
    let listing = &a.rows.listing;
    if listing.quiet {
        return shown.iter().try_for_each(|row| out::line(&row.id));
    }
    show::rows(listing.format.as_ref(), "CONTAINER ID", &shown, || {
        let mut header = vec!["CONTAINER ID", "IMAGE", "COMMAND", "CREATED", "STATUS", "PORTS", "NAMES"];
        if a.all_nodes {
            header.push("NODE");
        }
        // Shorten long commands, as Docker does. Otherwise they push the other columns off the screen.
        let most = if listing.no_trunc || !out::is_a_terminal() { usize::MAX } else { COMMAND };
        let cells = |row: &Row| {
            let command = shortened(&row.command, most);
            let ports = folded(&row.ports);
            let image = image(&row.image, listing.no_trunc);
            let mut cells = vec![&row.id, &image, &command, &row.running_for, &row.status, &ports, &row.names];
            if a.all_nodes {
                cells.push(&row.node);
            }
            cells.into_iter().cloned().collect()
        };
        out::table(&header, shown.iter().map(cells).collect())
    })
}

fn image(reference: &str, is_whole: bool) -> String {
    if is_whole { reference.to_owned() } else { without_digest(reference) }
}

/// The maximum length of a command in a table on a terminal, in characters.
const COMMAND: usize = 40;

fn shortened(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some(_) => text.chars().take(most.saturating_sub(1)).chain(['…']).collect(),
        None => text.to_owned(),
    }
}

/// The values that Docker accepts for the filter `status`. Shoal never reports `dead`.
const STATUSES: [&str; 7] = ["created", "restarting", "running", "removing", "paused", "exited", "dead"];
const HEALTHS: [&str; 4] = ["starting", "healthy", "unhealthy", "none"];

/// Rejects unknown filters. [`fits`] handles all filters that this function accepts.
fn check(filter: &KeyValue) -> Result<(), Failure> {
    let KeyValue { key, value } = filter;
    let bad = |known: &str| Err(Failure::usage(format!("filter: \"{key}={value}\" is invalid: {known}")));
    match key.as_str() {
        "name" | "id" | "network" | "ancestor" | "label" | "node" => Ok(()),
        "status" if STATUSES.contains(&value.as_str()) => Ok(()),
        "status" => bad(&format!("a status is one of {}", STATUSES.join(", "))),
        "health" if HEALTHS.contains(&value.as_str()) => Ok(()),
        "health" => bad(&format!("health is one of {}", HEALTHS.join(", "))),
        _ => bad("expected ancestor, health, id, label, name, network, node or status"),
    }
}

fn fits(row: &Row, key: &str, value: &str) -> bool {
    match key {
        // Docker's names begin with a slash, and scripts write `^/web$`.
        "name" => is_match(value, &row.names) || is_match(value, &format!("/{}", row.names)),
        "id" => row.id == value,
        "status" => row.state == value,
        "health" => row.health == value,
        "network" => row.networks.split(',').any(|n| n == value),
        "ancestor" => row.image == value,
        "label" => has_label(&row.labels, value),
        "node" => row.node == value,
        _ => false,
    }
}

/// The containers of one host, and whether each runs.
pub(super) async fn of_host(
    client: &Client,
    names: &[String],
    node: &str,
) -> Result<Vec<(pb::Container, bool)>, Failure> {
    let request = pb::ListContainersRequest { containers: names.to_vec(), node: node.to_owned(), all_nodes: false };
    let mut found = listed(client, request).await?;
    correct_phases(client, &mut found).await;
    let runs = |c: &pb::Container| c.phase() == Some(Phase::Running);
    Ok(found.into_iter().map(|c| (c.clone(), runs(&c))).filter(|(_, runs)| *runs || !names.is_empty()).collect())
}

pub(super) fn show_stats(
    known: &[(pb::Container, bool)],
    before: Option<&pb::StatsReply>,
    now: &pb::StatsReply,
    format: Option<&Form>,
) -> Result<(), Failure> {
    let values = known.iter().map(|(c, _)| {
        let used = |reply: &pb::StatsReply| reply.containers.iter().find(|s| s.container == c.id).cloned();
        let (then, stats) = (before.and_then(used), used(now).unwrap_or_default());
        let elapsed = before.map_or(0, |b| now.at_nanos.saturating_sub(b.at_nanos));
        let busy = then.map_or(0, |then| stats.cpu_nanos.saturating_sub(then.cpu_nanos));
        #[allow(clippy::cast_precision_loss, reason = "a percentage for people")]
        let percent = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 * 100.0 / whole as f64 };
        let limit = match stats.memory_limit_bytes {
            0 => "-".to_owned(),
            bytes => mebibytes(bytes),
        };
        json!({
            "ID": c.id().to_string(),
            "Name": c.name(),
            "CPUPerc": format!("{:.2}%", percent(busy, elapsed)),
            "MemUsage": format!("{} / {limit}", mebibytes(stats.memory_bytes)),
            "MemPerc": format!("{:.2}%", percent(stats.memory_bytes, stats.memory_limit_bytes)),
            "PIDs": stats.pids.to_string(),
        })
    });
    let values: Vec<Value> = values.collect();
    show::rows(format, "CONTAINER ID", &values, || {
        let key = |value: &Value, key: &str| value[key].as_str().unwrap_or_default().to_owned();
        let keys = ["ID", "Name", "CPUPerc", "MemUsage", "MemPerc", "PIDs"];
        let header = ["CONTAINER ID", "NAME", "CPU %", "MEM USAGE / LIMIT", "MEM %", "PIDS"];
        out::table(&header, values.iter().map(|value| keys.map(|k| key(value, k)).to_vec()).collect())
    })
}

fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10) >> 20;
    format!("{}.{}MiB", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_is_shown_only_on_request() {
        assert_eq!([false, true].map(|is_whole| image("web:2@sha256:ab", is_whole)), ["web:2", "web:2@sha256:ab"]);
    }

    #[test]
    fn a_long_command_is_shortened() {
        for (text, most, shown) in [("sleep 9", 7, "sleep 9"), ("sleep 90", 7, "sleep …"), ("öööö", 3, "öö…")]
        {
            assert_eq!(shortened(text, most), shown);
        }
        assert_eq!(shortened("sleep 9", usize::MAX), "sleep 9");
    }

    #[test]
    fn a_filter_with_an_impossible_value_is_refused() {
        let filter = |key: &str, value: &str| check(&KeyValue { key: key.into(), value: value.into() });
        for (key, value) in [("status", "running"), ("status", "paused"), ("health", "none"), ("ancestor", "web")] {
            assert_eq!(filter(key, value), Ok(()), "{key}={value}");
        }
        for (key, value, known) in [
            ("status", "foo", "created, restarting, running"),
            ("health", "foo", "unhealthy"),
            ("colour", "blue", "ancestor"),
        ] {
            let f = filter(key, value).expect_err(key);
            assert!(f.message.contains(&format!("\"{key}={value}\"")) && f.message.contains(known), "{f}");
        }
    }
}
