//! `stack history` and `stack rollback`.

use serde::Serialize;
use shoal_client::{Client, projects::releases, request_id};
use shoal_docker::text::rfc3339;
use shoal_flags::args::stack::{Data, Rollback};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{
    path::Path,
    process::{Command, Stdio},
};

use super::{converge::converge, copies};
use crate::{
    command::show,
    failure::{Exit, Failure},
    out,
    table::release::{Cells, changes},
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    number: u64,
    time: String,
    user: &'a str,
    commit: &'a str,
    outcome: &'a str,
    /// The release that this rollback has brought back.
    restores: Option<u64>,
    restorable: bool,
    changes: Vec<String>,
    more_changes: u64,
}

/// The commit of the repository that has this directory, with `-dirty` if its files have changed since. Empty without Git.
pub(super) fn commit(directory: &Path) -> String {
    let mut git = Command::new("git");
    git.args(["describe", "--always", "--dirty", "--exclude=*", "--abbrev=12"]).current_dir(directory);
    let said = git.stdin(Stdio::null()).output().ok().filter(|it| it.status.success());
    said.map(|it| String::from_utf8_lossy(&it.stdout).trim().to_owned()).unwrap_or_default()
}

pub(super) async fn print(client: &Client, a: &Data) -> Result<(), Failure> {
    let all = releases(client, &a.stack).await?;
    if all.is_empty() {
        out::note("no release of this stack is recorded yet; its next change is the first");
    }
    if a.listing.quiet {
        return all.iter().rev().try_for_each(|it| out::line(it.number.to_string()));
    }
    let rows = Vec::from_iter(all.iter().rev().map(|it| Row {
        number: it.number,
        time: rfc3339(it.at_ms),
        user: &it.user,
        commit: &it.commit,
        outcome: &it.outcome,
        restores: Some(it.restores).filter(|number| *number != 0),
        restorable: it.is_restorable,
        changes: changes(it),
        more_changes: it.more_changes,
    }));
    show::rows(a.listing.format.as_ref(), "RELEASE", &rows, || {
        out::table(&Cells::HEADER, all.iter().rev().map(|it| Cells::new(it, now().0).into_vec()).collect())
    })
}

pub(super) async fn roll_back(client: &Client, a: &Rollback) -> Result<(), Failure> {
    let request =
        pb::RollBackStackRequest { name: a.stack.to_string(), request_id: request_id(), to: a.to.unwrap_or(0) };
    let reply = client.control().roll_back_stack(request).await?.into_inner();
    let specs = converge(client, a.stack.as_str(), reply, &a.wait).await?;
    let others = copies::confirm(client, a.stack.as_str(), &Vec::from_iter(&specs)).await?;
    if others.is_empty() { Ok(()) } else { Err(Failure::new(Exit::NotConverged, others.join("\n"))) }
}
