//! gRPC's own services, by which a client finds the API and asks whether it works: reflection and `grpc.health.v1`.

use shoal_manager::ManagerHandle;
use shoal_proto::{DESCRIPTORS, services_for_users};
use shoal_rt::Tasks;
use std::time::Duration;
use tonic::service::Routes;
use tonic_health::{ServingStatus, server::HealthReporter};

/// The services that only a manager with a leader can answer. All others count as serving while the daemon runs.
const OF_MANAGERS: [&str; 4] = ["shoal.v1.Control", "shoal.v1.Snapshots", "shoal.v1.Uploads", "shoal.v1.Users"];
const LOOK: Duration = Duration::from_secs(1);

pub(super) fn add_to(routes: Routes, handle: ManagerHandle, tasks: &Tasks) -> anyhow::Result<Routes> {
    let (reporter, health) = tonic_health::server::health_reporter();
    let shutdown = tasks.shutdown();
    tasks.forever("health of the API", async move {
        shutdown.run_until_cancelled(report(reporter, handle)).await.unwrap_or(());
    });
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        let names = services_for_users().into_iter().chain(["grpc.health.v1.Health"]);
        names.fold(builder, |builder, name| builder.with_service_name(name))
    };
    Ok(routes.add_service(health).add_service(reflection().build_v1()?).add_service(reflection().build_v1alpha()?))
}

async fn report(reporter: HealthReporter, handle: ManagerHandle) {
    let mut reported = None;
    loop {
        let is_led = handle.manager().is_ok_and(|manager| manager.consensus.is_led());
        if reported.replace(is_led) != Some(is_led) {
            for name in services_for_users() {
                let serves = is_led || !OF_MANAGERS.contains(&name);
                let status = if serves { ServingStatus::Serving } else { ServingStatus::NotServing };
                reporter.set_service_status(name, status).await;
            }
        }
        shoal_rt::clock::tick(LOOK).await;
    }
}
