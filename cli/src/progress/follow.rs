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

/// How many services one command watches at a time.
pub(crate) const WATCHED_MAX: usize = 64;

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

/// Waits for a change of a service. `version` is the service's version after that change.
pub(crate) async fn follow(client: &Client, name: &str, id: u64, version: u64, wait: &Wait) -> Result<(), Failure> {
    Ok(watched(client, (name, id), Watch::new(version, wait.timeout, now()), wait, &remedy(name)).await.map(drop)?)
}

/// Like [`follow`], for a change that gives no task a new version, such as a rebalance.
pub(crate) async fn follow_moves(
    client: &Client,
    name: &str,
    service: &pb::Service,
    wait: &Wait,
) -> Result<(), Failure> {
    let watch = Watch::new(service.version, wait.timeout, now()).moved();
    Ok(watched(client, (name, service.id), watch, wait, &remedy(name)).await.map(drop)?)
}

fn remedy(name: &str) -> String {
    format!("fix it with 'shoal service update', or go back with 'shoal service rollback {name}'")
}

/// Returns the ids of the tasks that run. `remedy` is the advice for a paused update.
pub(crate) async fn watched(
    client: &Client,
    (name, id): (&str, u64),
    watch: Watch,
    wait: &Wait,
    remedy: &str,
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
        signal = tokio::signal::ctrl_c() => {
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

fn ended_as(name: &str, ended: Verdict, remedy: &str, show: &mut Show) -> Result<(), Failure> {
    let look = format!("see 'shoal service ps {name}'");
    let (exit, message) = match ended {
        Verdict::Converged => {
            show.end(Some(&format!("{name} has converged")));
            return Ok(());
        }
        Verdict::Failing { task, failures, why } | Verdict::Ended { task, failures, why } => {
            let how = match failures {
                1 => format!("service {name} has failed: {task}: {why}"),
                _ => format!("service {name} keeps failing: {task} failed {failures} times: {why}"),
            };
            (Exit::NotConverged, format!("{how}; {look}"))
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
            (Exit::NotConverged, format!("the update of service {name} is paused: {why}; {remedy}"))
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
    fn every_verdict_has_an_exit_status() {
        for (verdict, number) in [
            (Verdict::Failing { task: "web.1".into(), failures: 3, why: "exit code 1".into() }, 5),
            (Verdict::Stuck { why: vec!["web.1: no address left".into()] }, 6),
            (Verdict::Paused { why: "web.1 did not start".into(), is_rollback: false }, 5),
            (Verdict::RolledBack { why: "web.1 did not start".into() }, 5),
            (Verdict::TimedOut, 5),
            (Verdict::Removed, 3),
        ] {
            let f = ended_as("web", verdict.clone(), "", &mut Show::Nothing).expect_err("it ended badly");
            assert_eq!(f.exit as i32, number, "{verdict:?}");
        }
        assert_eq!(ended_as("web", Verdict::Converged, "", &mut Show::Nothing), Ok(()));
    }
}
