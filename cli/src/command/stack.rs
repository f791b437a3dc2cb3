//! `stack …`.

mod compose;
mod converge;
mod copies;
mod data;
mod default_route;
mod deploy;
mod files;
mod find;
mod groups;
mod history;
mod plan;
mod quota;
mod recorded;
mod remove;
mod request;
mod up;

pub(super) use compose::run as compose;
pub(super) use files::findings;
pub(super) use find::{service_here, split_slot};
use shoal_client::{Client, projects::services};
use shoal_flags::args::stack::{Deploy, One, Ps, Stack, Wanted};
use shoal_proto::pb;
use std::process::ExitCode;
pub(super) use up::up;

use super::{service, show, tasks};
use crate::{connection::Connection, failure::Failure, out, table::stack::Row};
use deploy::{Resolve, carry_out, diff, of_dry_run, pin};
use files::StackFiles;

pub(super) async fn run(daemon: &Connection, verb: &Stack) -> Result<ExitCode, Failure> {
    // `stack config` needs no daemon.
    if let Stack::Config(a) = verb {
        let files = StackFiles::read(&a.files)?;
        let text = if a.skip_interpolation { files.merged()? } else { files.checked()? };
        return out::line(text.trim_end()).map(|()| ExitCode::SUCCESS);
    }
    let client = &daemon.client().await?;
    match verb {
        Stack::Config(_) => Ok(()),
        Stack::Deploy(a) => return deploy(client, a).await,
        Stack::Diff(a) => return dry_run(client, a).await,
        Stack::Apply(a) => carry_out(client, plan::read(&a.plan)?, &a.wait).await,
        Stack::Rollback(a) => history::roll_back(client, a).await,
        Stack::History(a) => history::print(client, a).await,
        Stack::Quota(a) => quota::run(client, a).await,
        Stack::Ls(listing) => {
            let stacks = client.control().list_stacks(pb::ListStacksRequest::default()).await?.into_inner().stacks;
            let rows: Vec<Row> = stacks.into_iter().map(Row::from).collect();
            match listing.quiet {
                true => rows.iter().try_for_each(|row| out::line(&row.name)),
                false => show::rows(listing.format.as_ref(), "NAME", &rows, || {
                    let cells = rows.iter().map(|row| [&row.name, &row.services, &row.updated_at].map(Clone::clone));
                    out::table(&["NAME", "SERVICES", "UPDATED"], cells.map(Vec::from).collect())
                }),
            }
        }
        Stack::Ps(Ps { stack, rows }) => {
            let mut all = Vec::new();
            for service in services(client, stack).await? {
                let request = pb::ListTasksRequest { service, ..Default::default() };
                all.extend(client.control().list_tasks(request).await?.into_inner().tasks);
            }
            tasks::print(all, rows)
        }
        Stack::Services(One { stack, rows }) => {
            let names = services(client, stack).await?;
            if names.is_empty() { Ok(()) } else { service::ls(client, &names, rows).await }
        }
        Stack::Data(a) => data::ls(client, services(client, &a.stack).await?, &a.listing).await,
        Stack::Logs(a) => super::logs::of_services(daemon, services(client, &a.stack).await?, &a.how).await,
        Stack::Rm(a) => remove::stacks(client, &a.stacks, a.detach).await,
    }
    .map(|()| ExitCode::SUCCESS)
}

async fn deploy(client: &Client, a: &Deploy) -> Result<ExitCode, Failure> {
    if a.dry_run {
        return dry_run(client, &a.wanted).await;
    }
    let request = wanted(client, &a.wanted).await?;
    match &a.plan {
        Some(plan) => diff(client, request, Some(plan)).await.map(|_| ExitCode::SUCCESS),
        None => carry_out(client, request, &a.wait).await.map(|()| ExitCode::SUCCESS),
    }
}

async fn dry_run(client: &Client, a: &Wanted) -> Result<ExitCode, Failure> {
    async { diff(client, wanted(client, a).await?, None).await }.await.map_err(of_dry_run)
}

async fn wanted(client: &Client, a: &Wanted) -> Result<pb::DeployStackRequest, Failure> {
    let files = StackFiles::read(&a.files)?;
    let (stack, request) = files.request(&a.stack)?;
    if client.is_remote() {
        out::warnings(&files.local_binds(&request));
    }
    let commit = history::commit(files.directory());
    let mut request = pb::DeployStackRequest { commit, prune: a.prune, keeps_unnamed: Some(false), ..request };
    let present = shoal_client::services::list(client, &[]).await?;
    groups::check(&stack, &request, &present)?;
    let present = groups::unfolded(&stack.name, &present);
    if request.services.iter().any(|spec| spec.networks.len() > 1) {
        let networks = client.control().list_networks(pb::ListNetworksRequest::default()).await?.into_inner().networks;
        out::warnings(&default_route::check(&stack, &request, &present, &networks).map_err(files::failed)?);
    }
    if a.resolve_image != "never" {
        pin(client, &mut request, &present, &|_| Resolve::of_flag(&a.resolve_image)).await?;
    }
    groups::folded(&stack.groups, request)
}
