//! Reads and changes services.

use shoal_common::ServiceId;
use shoal_common::service::UpdateState;
use shoal_proto::pb;
use tonic::{Code, Status};

use crate::{Client, request_id};

/// How often a change is attempted. It is repeated if somebody else changes the service between our read and our write.
const MAX_ATTEMPTS: u32 = 3;

/// Lists the services with these names, or all services if there are no names.
pub async fn list(client: &Client, names: &[String]) -> Result<Vec<pb::Service>, Status> {
    let request = pb::ListServicesRequest { services: names.to_vec(), ..Default::default() };
    Ok(client.control().list_services(request).await?.into_inner().services)
}

/// Lists the services with these names, and none if there are no names.
pub async fn named(client: &Client, names: &[String]) -> Result<Vec<pb::Service>, Status> {
    if names.is_empty() { Ok(Vec::new()) } else { list(client, names).await }
}

pub async fn one(client: &Client, name: &str) -> Result<pb::Service, Status> {
    let found = list(client, &[name.to_owned()]).await?.into_iter().next();
    found.ok_or_else(|| Status::not_found(format!("there is no service {name}")))
}

/// Whether its last update has failed, and was not undone. A forced update would then resume that.
pub fn is_paused(service: &pb::Service) -> bool {
    service.update.as_ref().and_then(|it| it.state.parse().ok()).is_some_and(UpdateState::is_paused)
}

/// Reads the service, changes its spec, and writes it back if nobody else has changed it since. Returns its name too.
pub async fn change<E: From<Status>>(
    client: &Client,
    service: &str,
    rollback: bool,
    alter: impl Fn(&mut pb::ServiceSpec, &pb::Service) -> Result<(), E>,
) -> Result<(String, pb::UpdateServiceReply), E> {
    change_as(client, service, &pb::UpdateServiceRequest { rollback, ..Default::default() }, alter).await
}

/// Like [`change`]. The request gets those fields from `intent` that say what the change means.
pub async fn change_as<E: From<Status>>(
    client: &Client,
    service: &str,
    intent: &pb::UpdateServiceRequest,
    alter: impl Fn(&mut pb::ServiceSpec, &pb::Service) -> Result<(), E>,
) -> Result<(String, pb::UpdateServiceReply), E> {
    let mut attempt = 1;
    loop {
        let found = one(client, service).await?;
        let mut spec = found.spec.clone().unwrap_or_default();
        alter(&mut spec, &found)?;
        let name = spec.name.clone();
        let request = pb::UpdateServiceRequest {
            service: ServiceId(found.id).to_string(),
            version: found.version,
            spec: Some(spec),
            request_id: request_id(),
            revision: shoal_proto::SPEC_REVISION,
            ..intent.clone()
        };
        match client.control().update_service(request).await {
            Ok(reply) => return Ok((name, reply.into_inner())),
            Err(s) if s.code() == Code::Aborted && attempt < MAX_ATTEMPTS => attempt += 1,
            Err(s) => return Err(s.into()),
        }
    }
}

/// Replaces a spec by that of an earlier version, but keeps its labels and its number of replicas.
pub fn roll_back(now: &mut pb::ServiceSpec, earlier: &[pb::EarlierSpec], to: Option<u64>) -> Result<(), Status> {
    let none = || {
        let versions: Vec<String> = earlier.iter().map(|e| e.version.to_string()).collect();
        let why = match (versions.is_empty(), to) {
            (false, Some(to)) => format!("no earlier version {to}: it has {}", versions.join(", ")),
            (false, None) => format!("no earlier version that has run: --to names one of {}", versions.join(", ")),
            (true, _) => "no earlier version".to_owned(),
        };
        Status::failed_precondition(format!("service {} has {why}", now.name))
    };
    let found = earlier.iter().find(|e| to.map_or(!e.failed, |to| e.version == to)).and_then(|e| e.spec.clone());
    let found = pb::ServiceSpec {
        labels: now.labels.clone(),
        mode: now.mode,
        forced: now.forced,
        snapshots: now.snapshots.clone(),
        ..found.ok_or_else(none)?
    };
    if to.is_none() && found == *now && earlier.first().is_some_and(|replaced| replaced.failed) {
        let why =
            "has the last version that ran already; --to names another one, and 'shoal service inspect' lists them";
        return Err(Status::failed_precondition(format!("service {} {why}", now.name)));
    }
    *now = found;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_keeps_labels_and_replicas() {
        let spec = |replicas, label: &str, image: &str| pb::ServiceSpec {
            mode: Some(pb::service_spec::Mode::Replicas(replicas)),
            labels: [(label.to_owned(), String::new())].into(),
            container: Some(pb::ContainerSpec { image: image.to_owned(), ..Default::default() }),
            ..Default::default()
        };
        let earlier = [(9, "web:2"), (5, "web:1")].map(|(version, image)| pb::EarlierSpec {
            spec: Some(spec(1, "old", image)),
            version,
            until_ms: 0,
            failed: false,
        });
        let back = |to| {
            let mut now = spec(7, "new", "web:3");
            roll_back(&mut now, &earlier, to).map(|()| now)
        };
        for (to, image) in [(None, "web:2"), (Some(5), "web:1")] {
            assert_eq!(back(to).unwrap(), spec(7, "new", image));
        }
        assert!(back(Some(4)).unwrap_err().message().ends_with("it has 9, 5"));
    }

    #[test]
    fn a_rollback_goes_to_a_version_that_has_failed_only_if_it_is_named() {
        let spec = |image: &str| {
            let container = Some(pb::ContainerSpec { image: image.to_owned(), ..Default::default() });
            pb::ServiceSpec { container, ..Default::default() }
        };
        let earlier = [(3, "bad", true), (2, "good", false), (1, "old", false)]
            .map(|(version, image, failed)| pb::EarlierSpec { spec: Some(spec(image)), version, until_ms: 0, failed });
        for (now, to, then) in [("worse", None, Some("good")), ("good", None, None), ("good", Some(3), Some("bad"))] {
            let mut now = spec(now);
            assert_eq!(roll_back(&mut now, &earlier, to).ok().map(|()| now), then.map(spec));
        }
        assert!(roll_back(&mut spec("worse"), &earlier[..1], None).unwrap_err().message().contains("that has run"));
    }
}
