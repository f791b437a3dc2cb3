//! The `prune` commands. They ask for confirmation, and print what was removed.

use shoal_client::{
    Client,
    prune::{Choice, Extras, Prune, Report},
};
use shoal_common::{NodeId, Timestamp};
use shoal_flags::{
    args::{
        image, network,
        system::{self, Nodes},
        volume,
    },
    units::{self, KeyValue},
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::io::{IsTerminal as _, Write as _};
use tonic::Status;

use super::nodes::{Target, on_each, targets};
use crate::{failure::Failure, out};

pub(super) async fn containers(client: &Client, a: &system::Choice) -> Result<(), Failure> {
    on_nodes(client, a, "all stopped containers", false, async |prune| prune.containers().await).await
}

pub(super) async fn images(client: &Client, a: &image::Prune) -> Result<(), Failure> {
    let run = async |prune: Prune<'_>| prune.images(a.of.all, a.dry_run).await;
    on_nodes(client, &a.of.choice, which_images(a.of.all), a.dry_run, run).await
}

pub(super) async fn system(client: &Client, a: &system::Prune) -> Result<(), Failure> {
    let volumes = if a.volumes { "all unused anonymous volumes and their data, " } else { "" };
    let what = format!("all stopped containers, all unused networks, {volumes}and {}", which_images(a.of.all));
    let cluster_networks = a.of.choice.nodes.node.is_empty();
    let extras = Extras { cluster_networks, anonymous_volumes: a.volumes, tagged_images: a.of.all };
    on_nodes(client, &a.of.choice, &what, false, async |prune| prune.system(extras).await).await
}

pub(super) async fn networks(client: &Client, a: &network::Prune) -> Result<(), Failure> {
    let choice = &choice(&a.filter, now())?;
    if !confirmed(a.force, "all unused networks")? {
        return Ok(());
    }
    show(&Target::default(), Prune { client, node: None, choice }.networks(true).await?, false, false)
}

pub(super) async fn volumes(client: &Client, node: Option<NodeId>, a: &volume::Prune) -> Result<(), Failure> {
    let choice = &choice(&a.filter, now())?;
    let what = if a.all { "all unused volumes and their data" } else { "all unused anonymous volumes and their data" };
    if !confirmed(a.force, what)? {
        return Ok(());
    }
    show(&Target::default(), Prune { client, node, choice }.volumes(a.all).await?, false, false)
}

/// Runs a prune, which removes `what`, on the hosts that the flags name.
async fn on_nodes(
    client: &Client,
    a: &system::Choice,
    what: &str,
    is_dry: bool,
    run: impl AsyncFn(Prune<'_>) -> Result<Report, Status>,
) -> Result<(), Failure> {
    let (choice, targets) = (&choice(&a.filter, now())?, targets(client, &a.nodes).await?);
    if !confirmed(a.force || is_dry, &format!("{what}{}", on_which(&a.nodes)))? {
        return Ok(());
    }
    let prune = async |target: &Target| Ok(run(Prune { client, node: target.id.map(NodeId), choice }).await?);
    on_each(&targets, prune, |target, report| show(target, report, is_dry, true)).await
}

/// Reads the values of `--filter`.
fn choice(given: &[KeyValue], now: Timestamp) -> Result<Choice, Failure> {
    let mut choice = Choice::default();
    for KeyValue { key, value } in given {
        let refused = |why: &str| Failure::usage(format!("filter: \"{key}={value}\" is invalid: {why}"));
        match key.as_str() {
            "until" if choice.created_before_ms.is_some() => return Err(refused("until is given twice")),
            "until" => choice.created_before_ms = Some(units::since(value).map_err(|why| refused(&why))?.epoch_ms(now)),
            "label" | "label!" if value.is_empty() => return Err(refused("expected KEY or KEY=VALUE")),
            "label" => choice.labels.push(value.clone()),
            "label!" => choice.without_labels.push(value.clone()),
            _ => return Err(refused("expected until, label or label!")),
        }
    }
    Ok(choice)
}

/// Asks the user before `prune` removes `what`, unless `force` is set.
fn confirmed(force: bool, what: &str) -> Result<bool, Failure> {
    if force {
        return Ok(true);
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(format!("prune removes {what}: pass --force to confirm")));
    }
    out::note(format!("This removes {what}. Continue? [y/N]"));
    std::io::stderr().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

fn which_images(all: bool) -> &'static str {
    if all { "all unused pulled images" } else { "all unused pulled images without a tag" }
}

fn on_which(nodes: &Nodes) -> String {
    match nodes.node.as_slice() {
        [] if nodes.all_nodes => " on all nodes".to_owned(),
        [] => String::new(),
        names => format!(" on {}", names.join(", ")),
    }
}

fn show(target: &Target, report: Report, is_dry: bool, with_total: bool) -> Result<(), Failure> {
    let pb::PruneImagesReply { images, kept_loaded, kept_needed, .. } = report.images;
    let image = |image: pb::Image| {
        let names = image.references.into_iter().map(|name| format!("untagged: {name}"));
        names.chain([format!("deleted: {}", image.id)])
    };
    let images = images.into_iter().flat_map(image).collect();
    let sections = [
        ("Containers", report.containers.into_iter().map(|(_, name)| name).collect()),
        ("Networks", report.networks),
        ("Volumes", report.volumes),
        ("Images", images),
    ];
    let (deleted, reclaimed) = if is_dry { ("Would delete", "reclaimable") } else { ("Deleted", "reclaimed") };
    for (kind, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        out::line(target.says(format_args!("{deleted} {kind}:")))?;
        lines.iter().try_for_each(|line| out::line(target.says(line)))?;
    }
    if with_total {
        let size = shoal_docker::text::size(report.freed_bytes);
        out::line(target.says(format_args!("Total {reclaimed} space: {size}")))?;
    }
    for pb::Claim { slot, volume, .. } in &report.kept_for {
        out::note(target.says(format_args!("{volume} is kept: {slot} waits for a volume of this name")));
    }
    for (kept, why) in [(kept_loaded, "loaded or imported"), (kept_needed, "needed by services or their rollbacks")] {
        if kept > 0 {
            out::note(target.says(format_args!("images kept, {why}: {kept} ('shoal image rm' removes them)")));
        }
    }
    target.report_all(report.failures.into_iter().map(Failure::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(filters: &[&str]) -> Result<Choice, Failure> {
        let given: Vec<KeyValue> = filters.iter().map(|filter| units::key_value(filter).unwrap()).collect();
        choice(&given, Timestamp(100_000))
    }

    #[test]
    fn filters_choose_by_age_and_label_and_others_are_refused() {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        for (filters, fits) in [
            (&[][..], true),
            (&["until=10s"], true),
            (&["until=1m"], false),
            (&["label=tier=db", "label!=keep"], true),
            (&["label!=tier"], false),
            (&["label=tier", "label=zone"], false),
        ] {
            assert_eq!(parsed(filters).unwrap().fits(50_000, &labels), fits, "{filters:?}");
        }
        for bad in [&["name=x"][..], &["until=soon"], &["until=1s", "until=2s"], &["label!="], &["label"]] {
            assert!(parsed(bad).unwrap_err().message.starts_with("filter: "), "{bad:?}");
        }
    }
}
