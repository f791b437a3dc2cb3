//! Waits until services have converged, or cannot converge.

use shoal_client::{
    Client,
    convergence::{Verdict, Watch},
};
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::time::Duration;

use super::show::Show;
use crate::failure::{Exit, Failure};

/// How often to reopen a stream that the manager ended, because it stepped down or its daemon restarted.
const MAX_RECONNECTS: u32 = 20;
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// `version` is the service's version after the change to wait for.
pub(crate) async fn follow(client: &Client, name: &str, id: u64, version: u64, wait: &Wait) -> Result<(), Failure> {
    watched(client, name, id, Watch::new(version, wait.timeout, now()), wait).await
}

/// The same for a service that has not changed.
pub(crate) async fn follow_kept(
    client: &Client,
    name: &str,
    service: &pb::Service,
    wait: &Wait,
) -> Result<(), Failure> {
    watched(client, name, service.id, Watch::new(service.version, wait.timeout, now()).kept(), wait).await
}

async fn watched(client: &Client, name: &str, id: u64, mut watch: Watch, wait: &Wait) -> Result<(), Failure> {
    let mut show = Show::new(wait.quiet);
    tokio::select! {
        ended = converge(client, id, &mut watch, &mut show) => ended_as(name, ended, &mut show),
        signal = tokio::signal::ctrl_c() => {
            signal?;
            show.end(None);
            let message = format!("stopped waiting; the change continues: see 'shoal service ps {name}'");
            Err(Failure::new(Exit::NotConverged, message))
        }
    }
}

async fn converge(client: &Client, id: u64, watch: &mut Watch, show: &mut Show) -> Result<Verdict, Failure> {
    let request = pb::WatchServiceRequest { service: format!("svc-{id}") };
    let mut reconnects = 0;
    let mut warned = std::collections::BTreeSet::new();
    loop {
        let mut stream = match client.control().watch_service(request.clone()).await {
            Ok(reply) => reply.into_inner(),
            Err(s) if s.code() == tonic::Code::Unavailable && reconnects < MAX_RECONNECTS => {
                reconnects += 1;
                tokio::time::sleep(RECONNECT_PAUSE).await;
                continue;
            }
            Err(s) if s.code() == tonic::Code::NotFound && reconnects > 0 => return Ok(Verdict::Removed),
            Err(s) => return Err(s.into()),
        };
        loop {
            let again = match watch.verdict(now()) {
                Verdict::Waiting { again } => again,
                verdict => return Ok(verdict),
            };
            match tokio::time::timeout(again, stream.message()).await {
                // The verdict may change as time passes.
                Err(_) => continue,
                Ok(Ok(Some(said))) => {
                    watch.observe(&said, now());
                    for warning in said.warnings.iter().filter(|warning| warned.insert(String::clone(warning))) {
                        show.warn(warning);
                    }
                    show.update(watch.summary(), now());
                }
                Ok(Ok(None) | Err(_)) if reconnects < MAX_RECONNECTS => break,
                Ok(Ok(None)) => return Err(Failure::new(Exit::NoManager, "the manager ended the watch")),
                Ok(Err(s)) => return Err(s.into()),
            }
        }
        reconnects += 1;
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

fn ended_as(name: &str, ended: Result<Verdict, Failure>, show: &mut Show) -> Result<(), Failure> {
    let look = format!("see 'shoal service ps {name}'");
    let (exit, message) = match ended? {
        Verdict::Converged => {
            show.end(Some(&format!("{name} has converged")));
            return Ok(());
        }
        Verdict::Failing { task, failures, why } => {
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
            let next = format!("fix it with 'shoal service update', or go back with 'shoal service rollback {name}'");
            (Exit::NotConverged, format!("the update of service {name} is paused: {why}; {next}"))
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
            let f = ended_as("web", Ok(verdict.clone()), &mut Show::Nothing).expect_err("it ended badly");
            assert_eq!(f.exit as i32, number, "{verdict:?}");
        }
        assert_eq!(ended_as("web", Ok(Verdict::Converged), &mut Show::Nothing), Ok(()));
    }
}
