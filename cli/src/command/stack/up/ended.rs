//! Services that have ended for good. As in Compose, `up` starts a server again, and a one-off that has failed.

use shoal_client::{Client, services, state::TaskExt as _, wait::tasks};
use shoal_common::task::TaskState;
use shoal_proto::pb;

use crate::{command::stack::converge::Accepted, failure::Failure, out};

pub(super) fn is_server(spec: &pb::ServiceSpec) -> bool {
    spec.job.is_none() && !(spec.publish.is_empty() && spec.routes.is_empty())
}

/// `present` are the services before the deploy.
pub(super) async fn start_again(
    client: &Client,
    accepted: &mut Accepted,
    present: &[pb::Service],
) -> Result<(), Failure> {
    for (name, service) in &mut accepted.services {
        let has_same_tasks = present.iter().any(|was| (was.id, was.spec_version) == (service.id, service.spec_version));
        let Some(spec) = service.spec.as_ref().filter(|_| has_same_tasks && service.next_run_ms == 0) else {
            continue;
        };
        let is_done = spec.job.is_some() && (service.has_completed_before || service.completed >= service.wanted);
        if is_done || service.wanted == 0 || service.running > 0 {
            continue;
        }
        let tasks = tasks(client, name, "").await?;
        let is_complete = |task: &pb::Task| task.state() == Some(TaskState::Complete);
        if has_ended(spec, &tasks) {
            out::note(format!("{name} has ended, and is started again"));
            *service = force(client, name).await?;
        } else if spec.job.is_none() && tasks.iter().max_by_key(|task| task.id).is_some_and(is_complete) {
            out::note(format!("{name} has ended with 0, and stays so; 'shoal compose start' runs it again"));
        }
    }
    Ok(())
}

/// Gives a service new tasks, and returns it as it is then.
pub(super) async fn force(client: &Client, name: &str) -> Result<pb::Service, Failure> {
    let force = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        spec.forced += 1;
        Ok::<_, Failure>(())
    };
    services::change(client, name, false, force).await?;
    Ok(services::one(client, name).await?)
}

/// Whether nothing runs, nothing will by itself, and something should.
pub(in crate::command::stack) fn has_ended(spec: &pb::ServiceSpec, tasks: &[pb::Task]) -> bool {
    let condition = spec.restart.as_ref().map_or("", |restart| &restart.condition);
    // A database publishes no port, but a one-off has no use for a health check. `NONE` is the only test of one word.
    let is_checked = spec.job.is_none() && spec.container.iter().flat_map(|it| &it.health).any(|it| it.test.len() > 1);
    let is_final = match tasks.iter().max_by_key(|task| task.id).and_then(pb::Task::state) {
        Some(TaskState::Complete) => (is_server(spec) || is_checked) && condition != "any",
        Some(TaskState::Failed | TaskState::Rejected | TaskState::Shutdown) => condition == "none",
        _ => false,
    };
    is_final && tasks.iter().all(|task| task.state().is_some_and(TaskState::is_terminal))
}
