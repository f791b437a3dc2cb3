//! Services that have ended for good. As in Compose, `up` starts a server again, and a one-off that has failed.

use shoal_client::{Client, services, slots};
use shoal_proto::pb;

use crate::{command::stack::converge::Accepted, failure::Failure, out};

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
        let tasks = slots::tasks(client, service).await?;
        if slots::has_ended(service, &tasks) {
            out::note(format!("{name} has ended, and is started again"));
            *service = force(client, name).await?;
        } else if spec.job.is_none() && tasks.iter().any(|task| task.slot_state() == pb::SlotState::Completed) {
            out::note(format!(
                "{name} has ended with 0, and stays so; 'shoal compose start' runs it again, and 'restart: always' each time"
            ));
        }
    }
    Ok(())
}

/// Gives a service new tasks, and returns it as it is then.
async fn force(client: &Client, name: &str) -> Result<pb::Service, Failure> {
    let force = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        spec.forced += 1;
        Ok::<_, Failure>(())
    };
    services::change(client, name, false, force).await?;
    Ok(services::one(client, name).await?)
}
