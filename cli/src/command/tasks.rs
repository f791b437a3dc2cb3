//! The task list of `service ps` and `node ps`: sorted by slot, each slot's newest task first, its earlier ones below.

use shoal_client::state::TaskExt as _;
use shoal_common::{NodeId, ServiceId, task::TaskState};
use shoal_docker::task::{Row, row};
use shoal_flags::args::TaskRows;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::cmp::Reverse;

use super::show;
use crate::{failure::Failure, out, table::ports::folded};

pub(super) fn print(mut tasks: Vec<pb::Task>, TaskRows { no_resolve, rows }: &TaskRows) -> Result<(), Failure> {
    let (filters, listing) = (rows.filters(), &rows.listing);
    filters.allow(&["desired-state", "id", "name", "node"])?.tasks(&mut tasks, &[])?;
    for task in tasks.iter_mut().filter(|_| *no_resolve) {
        task.name = task.name.replacen(&task.service_name, &ServiceId(task.service).to_string(), 1);
        task.node_name = if task.node == 0 { String::new() } else { NodeId(task.node).to_string() };
    }
    let tasks = ordered(&tasks);
    if listing.quiet {
        return tasks.iter().try_for_each(|t| out::line(&t.id));
    }
    show::rows(listing.format.as_ref(), "ID", &tasks, || {
        let header = ["ID", "NAME", "IMAGE", "NODE", "DESIRED STATE", "CURRENT STATE", "ERROR", "PORTS"];
        out::table(&header, cells(&tasks))
    })
}

fn ordered(tasks: &[pb::Task]) -> Vec<Row> {
    let now = now().0;
    let is_live = |task: &pb::Task| task.is_wanted() && !task.state().is_some_and(TaskState::is_terminal);
    let mut rows: Vec<(Row, bool)> = tasks.iter().map(|task| (row(task, now), is_live(task))).collect();
    rows.sort_by_cached_key(|(row, is_live)| (row.service.clone(), row.order, !is_live, Reverse(row.number)));
    rows.dedup_by_key(|(row, _)| row.number);
    rows.into_iter().map(|(row, _)| row).collect()
}

fn cells(tasks: &[Row]) -> Vec<Vec<String>> {
    let mut before: Option<&Row> = None;
    let mut rows = Vec::new();
    for t in tasks {
        let same_slot = before.is_some_and(|b| b.service == t.service && b.slot == t.slot);
        rows.push(vec![
            t.id.clone(),
            if same_slot { format!(" \\_ {}", t.name) } else { t.name.clone() },
            t.image.clone(),
            t.node.clone(),
            t.desired_state.clone(),
            t.current_state.clone(),
            t.error.clone(),
            folded(&t.ports),
        ]);
        before = Some(t);
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slots_history_is_below_its_newest_task() {
        let task = |id, slot, desired: pb::DesiredState, state: pb::TaskState, message: &str| pb::Task {
            id,
            name: format!("web.{slot}"),
            service: 1,
            service_name: "web".into(),
            slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(slot)) }),
            desired: desired.into(),
            status: Some(pb::TaskStatus {
                state: state.into(),
                message: message.into(),
                exit_code: Some(1),
                since_ms: 0,
            }),
            ..Default::default()
        };
        let why = "no address left in net app";
        let tasks = ordered(&[
            task(10, 10, pb::DesiredState::Running, pb::TaskState::Running, ""),
            task(1, 2, pb::DesiredState::Running, pb::TaskState::Failed, ""),
            task(3, 2, pb::DesiredState::Running, pb::TaskState::Pending, why),
            task(2, 2, pb::DesiredState::Shutdown, pb::TaskState::Shutdown, ""),
        ]);
        let shown: Vec<(String, String, String)> =
            cells(&tasks).into_iter().map(|r| (r[0].clone(), r[1].clone(), r[6].clone())).collect();
        let want = [
            ("task-3", "web.2", why),
            ("task-2", " \\_ web.2", ""),
            ("task-1", " \\_ web.2", "ended with exit code 1"),
            ("task-10", "web.10", ""),
        ];
        assert_eq!(shown, want.map(|(a, b, c)| (a.to_owned(), b.to_owned(), c.to_owned())));
    }
}
