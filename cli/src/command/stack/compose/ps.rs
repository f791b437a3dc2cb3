//! `compose ps`.

use serde::Serialize;
use shoal_client::{services, slots, state::TaskExt as _};
use shoal_common::task::TaskState;
use shoal_flags::args::compose::Ps;
use shoal_proto::pb::SlotState;
use shoal_rt::clock::now;
use std::{cmp::Reverse, collections::BTreeSet};

use super::project::Project;
use crate::{command::show, failure::Failure, out, table::ports::folded};

/// All fields but `Node` have Compose's names.
#[derive(Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    project: String,
    service: String,
    image: String,
    node: String,
    /// created, running, restarting or exited. A task of a silent host is unknown.
    state: &'static str,
    status: String,
    /// starting, healthy or unhealthy. Empty if the file has no health check, or the task does not run.
    health: &'static str,
    exit_code: i32,
    ports: String,
}

pub(super) async fn print(project: &Project, a: &Ps) -> Result<(), Failure> {
    let (asked, mut rows) = (project.slots(&a.services.keys)?, Vec::new());
    let names = Vec::from_iter(asked.iter().map(|it| it.service.clone()));
    let found = services::named(&project.client, &names).await?;
    let is_table = !a.only_keys && !a.listing.quiet && a.listing.format.is_none();
    for (asked, service) in asked.iter().zip(&found) {
        let (mut tasks, mut seen) = (slots::tasks(&project.client, service).await?, BTreeSet::new());
        tasks.retain(|task| asked.has(task));
        tasks.sort_by_key(|task| Reverse(task.id));
        for task in tasks {
            let row = shoal_docker::task::row(&task, now().0);
            let state = match task.state() {
                _ if task.is_unknown => "unknown",
                Some(state) if state.is_terminal() && task.slot_state() == SlotState::Starting => "restarting",
                Some(state) if state.is_terminal() => "exited",
                Some(state) if state >= TaskState::Starting => "running",
                Some(_) | None => "created",
            };
            let (is_newest, has_ended) =
                (seen.insert(row.slot.clone()), task.state().is_some_and(TaskState::is_terminal));
            // Scripts take a row for a container that runs, so only the table has a slot that has ended for good.
            let should_run =
                task.slot_state() == SlotState::Starting || (is_table && task.slot_state() == SlotState::Ended);
            if has_ended && !should_run && !(a.all && is_newest) {
                continue;
            }
            let checks = service.spec.iter().flat_map(|it| &it.container).flat_map(|it| &it.health);
            let health = match task.state().filter(|it| !task.is_unknown && !has_ended && *it >= TaskState::Starting) {
                Some(TaskState::Unhealthy) => "unhealthy",
                _ if checks.clone().all(|it| it.test.len() <= 1) => "",
                Some(TaskState::Running) => "healthy",
                Some(_) => "starting",
                None => "",
            };
            let whole = Row {
                id: row.id,
                name: row.name,
                project: project.name.to_string(),
                service: String::new(),
                image: row.image,
                node: row.node,
                state,
                health,
                status: if row.error.is_empty() {
                    row.current_state
                } else {
                    format!("{}: {}", row.current_state, row.error)
                },
                exit_code: row.exit_code.unwrap_or_default(),
                ports: if row.ports.is_empty() { shoal_docker::service::row(service).ports } else { row.ports },
            };
            for (key, sidecar) in project.parts(&asked.service, &a.services.keys) {
                let mut row = Row { service: key, ..whole.clone() };
                let mut specs = service.spec.iter().flat_map(|it| &it.sidecars);
                if let Some(spec) = specs.find(|it| Some(&it.name) == sidecar.as_ref()) {
                    let container = spec.container.clone().unwrap_or_default();
                    let is_checked = container.health.is_some_and(|it| it.test.len() > 1);
                    // A task runs once its sidecars are healthy.
                    let health = if task.state() == Some(TaskState::Running) { "healthy" } else { "starting" };
                    (row.name, row.image) = (format!("{}/{}", row.name, spec.name), container.image);
                    row.health = if is_checked && !has_ended { health } else { "" };
                }
                rows.push(row);
            }
        }
    }
    rows.sort_by(|a, b| (&a.service, a.name.len(), &a.name).cmp(&(&b.service, b.name.len(), &b.name)));
    if a.only_keys {
        return BTreeSet::from_iter(rows.iter().map(|row| &row.service)).into_iter().try_for_each(out::line);
    }
    if a.listing.quiet {
        return rows.iter().try_for_each(|row| out::line(&row.id));
    }
    show::rows(a.listing.format.as_ref(), "ID", &rows, || {
        let cells =
            |it: &Row| vec![it.name.clone(), it.service.clone(), it.node.clone(), it.status.clone(), folded(&it.ports)];
        out::table(&["NAME", "SERVICE", "NODE", "STATUS", "PORTS"], rows.iter().map(cells).collect())
    })
}
