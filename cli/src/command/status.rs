//! The command `status`: the first look at a cluster, in one screen. Each part shows its worst rows first.

use shoal_client::{
    Client,
    findings::{by_cause, is_well, rank},
};
use shoal_common::finding::Code;
use shoal_docker::text::approximately;
use shoal_flags::args::diagnosis::Status;
use shoal_proto::pb;
use std::{collections::BTreeMap, time::Duration};

use super::show;
use crate::{failure::Failure, out};

const MAX_FINDINGS: usize = 3;
const MAX_HOSTS: usize = 5;
const MAX_ROWS: usize = 3;
const JOB_FAULTS: [Code; 5] =
    [Code::TaskFailed, Code::CrashLoop, Code::TaskStuck, Code::TaskUnknown, Code::DataUnavailable];

pub(super) async fn run(client: &Client, a: &Status) -> Result<(), Failure> {
    let overview = client.diagnosis().get_overview(pb::GetOverviewRequest::default()).await?.into_inner();
    show::one(a.format.as_ref(), &overview, || {
        findings(&overview)?;
        without_backup(&overview.without_backup)?;
        if !overview.has_quorum {
            out::line("Without a quorum, the tables show the last state that the managers have agreed on.")?;
        }
        part(&["HOST", "ROLE", "STATE", "TASKS", "CPU", "MEMORY", "DISK"], hosts(&overview), MAX_HOSTS, "node ls")?;
        part(&["STACK", "SERVICES", "TASKS", "NOT READY"], stacks(&overview), MAX_ROWS, "service ls")?;
        part(&["ROUTE", "SERVICE", "TASKS", "CERTIFICATE"], routes(&overview), MAX_ROWS, "route ls")?;
        part(&["DATA OF", "HOST", "NEWEST SNAPSHOT"], snapshots(&overview), MAX_ROWS, "snapshot ls")
    })
}

/// Whether all is well with an object, and its cells.
type Row = (bool, Vec<String>);

fn part(header: &[&str], mut rows: Vec<Row>, most: usize, command: &str) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }
    rows.sort_by_key(|(well, _)| *well);
    let more = rows.split_off(shown(rows.len(), most));
    out::line("")?;
    out::table(header, rows.into_iter().map(|(_, cells)| cells).collect())?;
    let well = if more.iter().all(|(well, _)| *well) { ", all well" } else { "" };
    if more.is_empty() { Ok(()) } else { out::line(format!("and {} more{well}: shoal {command}", more.len())) }
}

/// How many rows a part shows. A single further row takes no more room than the line that would count it.
fn shown(all: usize, most: usize) -> usize {
    if all > most + 1 { most } else { all }
}

fn findings(overview: &pb::Overview) -> Result<(), Failure> {
    let causes = by_cause(&overview.findings);
    for (cause, effects) in causes.iter().take(MAX_FINDINGS) {
        let objects = effects.iter().map(|it| it.object.as_str()).filter(|object| !object.is_empty());
        let objects = Vec::from_iter(objects.take(MAX_ROWS)).join(", ");
        let affects = if objects.is_empty() { objects } else { format!(". It affects {objects}") };
        out::wrapped(&format!("{:<9}", cause.severity), &format!("{}: {}{affects}", cause.id, cause.message))?;
    }
    out::line(match causes.len() {
        0 => "Nothing is wrong.".to_owned(),
        1..=MAX_FINDINGS => "'shoal doctor' has the remedies.".to_owned(),
        all => format!("'shoal doctor' has all {all} findings, and the remedies."),
    })
}

fn without_backup(services: &[String]) -> Result<(), Failure> {
    if services.is_empty() {
        return Ok(());
    }
    let (named, more) = services.split_at(services.len().min(MAX_ROWS));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    out::wrapped("", &format!("The data of {}{more} has no backup: see 'shoal help snapshot setup'.", named.join(", ")))
}

fn hosts(overview: &pb::Overview) -> Vec<Row> {
    let row = |it: &pb::HostSummary| {
        let state =
            if it.availability == "active" { it.state.clone() } else { format!("{}, {}", it.state, it.availability) };
        let load =
            it.load.map(|it| [it.cpu_percent, it.memory_percent, it.disk_percent].map(|part| format!("{part} %")));
        let cells =
            [it.name.clone(), it.role.clone(), state, it.tasks.to_string()].into_iter().chain(load.unwrap_or_default());
        (is_well(it, &overview.findings), cells.collect())
    };
    let mut hosts = Vec::from_iter(&overview.hosts);
    hosts.sort_by_key(|it| rank(it));
    hosts.into_iter().map(row).collect()
}

fn stacks(overview: &pb::Overview) -> Vec<Row> {
    let mut stacks: BTreeMap<&str, Vec<&pb::ServiceSummary>> = BTreeMap::new();
    overview.services.iter().for_each(|it| stacks.entry(&it.stack).or_default().push(it));
    let row = |(name, services): (&str, Vec<&pb::ServiceSummary>)| {
        let lasting = || services.iter().filter(|it| it.mode != "job");
        let (running, wanted) =
            lasting().fold((0, 0), |sum, it| (sum.0 + it.running.min(it.wanted), sum.1 + it.wanted));
        let short = Vec::from_iter(
            services.iter().filter(|it| !is_ready(it, &overview.findings)).map(|it| it.name.as_str()).take(MAX_ROWS),
        );
        let name = if name.is_empty() { "(none)" } else { name };
        (
            short.is_empty(),
            vec![name.to_owned(), services.len().to_string(), format!("{running}/{wanted}"), short.join(", ")],
        )
    };
    stacks.into_iter().map(row).collect()
}

/// A job that runs, or waits for its schedule, is ready.
fn is_ready(service: &pb::ServiceSummary, findings: &[pb::Finding]) -> bool {
    let fails = |it: &pb::Finding| it.object == service.name && JOB_FAULTS.iter().any(|code| it.is(*code));
    match service.mode == "job" {
        true => service.completed >= service.wanted.max(1) || !findings.iter().any(fails),
        false => service.running + service.completed >= service.wanted,
    }
}

fn span(from_ms: u64, to_ms: u64) -> String {
    approximately(Duration::from_millis(to_ms.saturating_sub(from_ms))).to_lowercase()
}

fn routes(overview: &pb::Overview) -> Vec<Row> {
    let row = |it: &pb::RouteSummary| {
        let certificate = match it.certificate.as_str() {
            _ if !it.error.is_empty() => "cannot be obtained".to_owned(),
            "" => "none yet".to_owned(),
            kind => format!("{kind}, valid for {}", span(overview.time_ms, it.expires_ms)),
        };
        (
            it.tasks > 0 && it.error.is_empty(),
            vec![it.route.clone(), it.service.clone(), it.tasks.to_string(), certificate],
        )
    };
    overview.routes.iter().map(row).collect()
}

fn snapshots(overview: &pb::Overview) -> Vec<Row> {
    let row = |it: &pb::SnapshotSummary| {
        let age =
            if it.time_ms == 0 { "none".to_owned() } else { format!("{} old", span(it.time_ms, overview.time_ms)) };
        let age = if it.error.is_empty() { age } else { format!("{age}; the last attempt has failed") };
        (it.time_ms > 0 && it.error.is_empty(), vec![format!("{}.{}", it.service, it.slot), it.host.clone(), age])
    };
    let mut slots = Vec::from_iter(&overview.snapshots);
    slots.sort_by_key(|it| it.time_ms);
    slots.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_further_row_is_shown_and_two_are_counted() {
        assert_eq!([2, 3, 4, 5].map(|all| shown(all, 3)), [2, 3, 4, 3]);
    }

    #[test]
    fn a_job_is_not_ready_from_its_failure_until_it_completes() {
        let job = |(name, completed): (&str, u32)| pb::ServiceSummary {
            name: name.to_owned(),
            mode: "job".to_owned(),
            wanted: 1,
            completed,
            ..Default::default()
        };
        let failed = |name| pb::Finding::new(Code::TaskFailed.as_str(), "w1", name, String::new());
        let overview = pb::Overview {
            services: [("migrate", 0), ("nightly", 0), ("retried", 1)].map(job).into(),
            findings: ["migrate", "retried"].map(failed).into(),
            ..Default::default()
        };
        let (is_well, cells) = stacks(&overview).remove(0);
        assert_eq!((is_well, cells[3].as_str()), (false, "migrate"));
    }
}
