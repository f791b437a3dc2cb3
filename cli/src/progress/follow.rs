//! Shows the progress of a service until it has converged, or cannot converge.

use shoal_client::{
    Client,
    convergence::{Summary, Verdict, Watch},
    findings::last_words,
};
use shoal_common::ServiceId;
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::collections::BTreeSet;

use super::show::Show;
use crate::failure::{Exit, Failure};

/// How many services one command watches at a time. Each may have two calls, and a remote connection takes 1,024.
pub(crate) const WATCHED_MAX: usize = 500;

/// Why a wait has ended badly.
#[derive(Debug, Clone)]
pub(crate) struct Unconverged {
    pub(crate) failure: Failure,
    /// Whether the service does not run. Otherwise only the wait has ended, and the change continues.
    pub(crate) is_of_service: bool,
}

impl From<Unconverged> for Failure {
    fn from(unconverged: Unconverged) -> Self {
        unconverged.failure
    }
}

/// What a failure advises. The managers' reasons only state facts, because the right step depends on the command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Remedy<'a> {
    OfService,
    OfStack(&'a str),
    /// The command changes the service again, and gives its advice afterwards.
    Later,
}

impl Remedy<'_> {
    fn for_paused_update(self, service: &str) -> Option<String> {
        match self {
            Self::OfService => Some(format!(
                "fix it with 'shoal service update', or roll back with 'shoal service rollback {service}'"
            )),
            Self::OfStack(stack) => Some(format!(
                "deploy a fixed version, or return to the last good one with 'shoal stack rollback {stack}'"
            )),
            Self::Later => None,
        }
    }

    fn for_ended_slot(self, service: &str) -> Option<String> {
        match self {
            Self::OfService | Self::OfStack(_) => {
                Some(format!("'shoal service update --force {service}' starts again"))
            }
            Self::Later => None,
        }
    }
}

/// Waits for a change of a service. `version` is the service's version after that change.
pub(crate) async fn follow(client: &Client, name: &str, id: u64, version: u64, wait: &Wait) -> Result<(), Failure> {
    Ok(watched(client, (name, id), Watch::new(version, wait.timeout, now()), wait, Remedy::OfService)
        .await
        .map(drop)?)
}

/// Like [`follow`], for a change that gives no task a new version, such as a rebalance.
pub(crate) async fn follow_moves(
    client: &Client,
    name: &str,
    service: &pb::Service,
    wait: &Wait,
) -> Result<(), Failure> {
    let watch = Watch::new(service.version, wait.timeout, now()).moved();
    Ok(watched(client, (name, service.id), watch, wait, Remedy::OfService).await.map(drop)?)
}

/// Returns the ids of the tasks that run.
pub(crate) async fn watched(
    client: &Client,
    (name, id): (&str, u64),
    watch: Watch,
    wait: &Wait,
    remedy: Remedy<'_>,
) -> Result<BTreeSet<u64>, Unconverged> {
    let (mut show, mut spec_version, mut running) = (Show::new(wait.quiet), None, BTreeSet::new());
    let mut stranded = Vec::new();
    let progress = |summary: &Summary, warnings: &[String]| {
        // After a rollback, the service has another version than the one that has failed.
        spec_version = spec_version.or(Some(summary.spec_version).filter(|version| *version > 0));
        running.clone_from(&summary.running);
        stranded.clone_from(&summary.stranded);
        warnings.iter().for_each(|warning| show.warn(warning));
        show.update(summary, now());
    };
    let of_wait = |failure: Failure| Unconverged { failure, is_of_service: false };
    let verdict = tokio::select! {
        ended = shoal_client::wait::service(client, ServiceId(id), watch, progress) => ended.map_err(|status| of_wait(status.into()))?,
        signal = crate::interrupt::ctrl_c() => {
            signal.map_err(|error| of_wait(error.into()))?;
            show.end(None);
            let message = format!("stopped waiting; the change continues: see 'shoal service ps {name}'");
            return Err(of_wait(Failure::new(Exit::NotConverged, message)));
        }
    };
    stranded.iter().for_each(|replica| show.warn(replica));
    let is_of_service = !matches!(verdict, Verdict::Removed | Verdict::TimedOut);
    let Err(mut failure) = ended_as(name, verdict, remedy, &mut show) else { return Ok(running) };
    failure.message += &last_words(client, name, spec_version.unwrap_or_default()).await;
    Err(Unconverged { failure, is_of_service })
}

fn ended_as(name: &str, ended: Verdict, remedy: Remedy<'_>, show: &mut Show) -> Result<(), Failure> {
    let look = format!("see 'shoal service ps {name}'");
    let failed = |task: String, failures: usize, why: String| match failures {
        1 => format!("service {name} has failed: {task}: {why}"),
        _ => format!("service {name} keeps failing: {task} failed {failures} times: {why}"),
    };
    let (exit, message) = match ended {
        Verdict::Converged => {
            show.end(Some(&format!("{name} has converged")));
            return Ok(());
        }
        Verdict::Failing { task, failures, why } => {
            (Exit::NotConverged, format!("{}; {look}", failed(task, failures, why)))
        }
        Verdict::Ended { task, failures, why } => {
            let next = remedy.for_ended_slot(name).filter(|_| !why.contains("update --force")).unwrap_or(look);
            (Exit::NotConverged, format!("{}; {next}", failed(task, failures, why)))
        }
        Verdict::Stuck { why } => {
            let more = if why.len() > 1 { format!(" ({} more tasks wait)", why.len() - 1) } else { String::new() };
            let first = why.into_iter().next().unwrap_or_default();
            (
                Exit::NotPlaced,
                format!("service {name} cannot be placed: {first}{more}; it continues as soon as that changes: {look}"),
            )
        }
        Verdict::Paused { why, is_rollback: true } => {
            (Exit::NotConverged, format!("the rollback of service {name} is paused: {why}; {look}"))
        }
        Verdict::Paused { why, is_rollback: false } => {
            let next = remedy.for_paused_update(name).unwrap_or(look);
            (Exit::NotConverged, format!("the update of service {name} is paused: {why}; {next}"))
        }
        Verdict::RolledBack { why } if why.is_empty() => {
            (Exit::NotConverged, format!("somebody has rolled service {name} back in the meantime; {look}"))
        }
        Verdict::RolledBack { why } => {
            (Exit::NotConverged, format!("the update of service {name} has failed and was rolled back: {why}; {look}"))
        }
        Verdict::Removed => (Exit::NotFound, format!("service {name} was removed in the meantime")),
        Verdict::TimedOut | Verdict::Waiting { .. } => {
            (Exit::NotConverged, format!("service {name} has not converged in time; the change continues: {look}"))
        }
    };
    show.end(None);
    Err(Failure::new(exit, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_goes_back_afterwards_advises_no_step_for_the_failed_version() {
        let ended = Verdict::Ended { task: "job.1".into(), failures: 1, why: "exit code 1".into() };
        let said = |remedy| ended_as("job", ended.clone(), remedy, &mut Show::Nothing).unwrap_err().message;
        assert!(said(Remedy::OfService).contains("--force job") && !said(Remedy::Later).contains("--force"));
    }

    #[test]
    fn every_verdict_has_an_exit_status() {
        for (verdict, number) in [
            (Verdict::Failing { task: "web.1".into(), failures: 3, why: "exit code 1".into() }, 5),
            (Verdict::Stuck { why: vec!["web.1: no address left".into()] }, 6),
            (Verdict::Paused { why: "web.1 did not start".into(), is_rollback: false }, 5),
            (Verdict::RolledBack { why: "web.1 did not start".into() }, 5),
            (Verdict::TimedOut, 5),
            (Verdict::Removed, 3),
        ] {
            let f = ended_as("web", verdict.clone(), Remedy::Later, &mut Show::Nothing).expect_err("it ended badly");
            assert_eq!(f.exit as i32, number, "{verdict:?}");
        }
        assert_eq!(ended_as("web", Verdict::Converged, Remedy::Later, &mut Show::Nothing), Ok(()));
    }
}
