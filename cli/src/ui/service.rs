//! What the page of one service shows besides the overview: its versions, its stack's releases, its data and its schedule.

use serde_json::{Value, json};
use shoal_client::{Client, projects, services, state::ClaimExt as _, volumes};
use shoal_common::Name;
use shoal_proto::pb;
use shoal_rt::clock::now;
use tonic::{Code, Status};

use crate::table::release::Cells;

/// `stack` is empty for a service without one.
pub(super) async fn details(client: &Client, name: &str, stack: &str) -> Result<Value, Status> {
    let found = services::one(client, name).await?;
    let releases = releases(client, stack).await?;
    let claims = volumes::claims(client, "").await?;
    let own = claims.iter().filter(|it| it.service() == name);
    let claim = |it: &pb::Claim| json!({ "Task": it.slot, "Volume": it.volume, "Host": it.host, "State": it.state });
    let image =
        |spec: &Option<pb::ServiceSpec>| spec.as_ref().and_then(|it| it.container.as_ref()).map(|it| it.image.clone());
    // A version begins when the one before it ends. The beginning of the oldest is known only if it is the first.
    let since_ms =
        found.earlier.iter().map(|it| it.until_ms).chain([if found.earlier.is_empty() { found.created_ms } else { 0 }]);
    let versions = [(found.spec_version, &found.spec, state_of_newest(&found))]
        .into_iter()
        .chain(found.earlier.iter().map(|it| (it.version, &it.spec, state_of_earlier(&found, it))));
    let deploy = |((version, spec, state), since_ms): ((u64, _, &str), u64)| json!({ "Version": version.to_string(), "Image": image(spec).unwrap_or_default(), "SinceMs": since_ms, "State": state });
    let job = found.spec.as_ref().and_then(|spec| spec.job.as_ref());
    Ok(json!({
        "Deploys": Vec::from_iter(versions.zip(since_ms).map(deploy)),
        "Releases": releases,
        "Claims": Vec::from_iter(own.map(claim)),
        "Schedule": job.map_or("", |job| &job.schedule),
        "NextRunMs": found.next_run_ms,
    }))
}

/// The newest comes first. The managers answer for a stack that the user may not see as for one that does not exist.
async fn releases(client: &Client, stack: &str) -> Result<Vec<Cells>, Status> {
    let Ok(stack) = stack.parse::<Name>() else { return Ok(Vec::new()) };
    match projects::releases(client, &stack).await {
        Ok(all) => Ok(all.iter().rev().map(|it| Cells::new(it, now().0)).collect()),
        Err(status) if status.code() == Code::NotFound => Ok(Vec::new()),
        Err(status) => Err(status),
    }
}

fn state_of_newest(service: &pb::Service) -> &'static str {
    match service.outdated {
        0 => "current",
        outdated if outdated < service.running => "serves in part",
        _ => "does not serve",
    }
}

fn state_of_earlier(service: &pb::Service, earlier: &pb::EarlierSpec) -> &'static str {
    let good = service.update.as_ref().map(|it| it.good_version).filter(|version| *version > 0);
    let serving = good.or(service.earlier.first().map(|it| it.version)).filter(|_| service.outdated > 0);
    match earlier.failed {
        true => "failed",
        false if serving == Some(earlier.version) => "still serves",
        false => "replaced",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_replaced_only_when_it_no_longer_serves() {
        let earlier = [(9, true), (7, false), (5, false)].map(|(version, failed)| pb::EarlierSpec {
            version,
            failed,
            ..Default::default()
        });
        for (outdated, newest, good) in
            [(2, "does not serve", "still serves"), (1, "serves in part", "still serves"), (0, "current", "replaced")]
        {
            let update = Some(pb::UpdateStatus { good_version: 7, ..Default::default() });
            let service = pb::Service { running: 2, outdated, update, earlier: earlier.to_vec(), ..Default::default() };
            assert_eq!(state_of_newest(&service), newest);
            assert_eq!(earlier.each_ref().map(|it| state_of_earlier(&service, it)), ["failed", good, "replaced"]);
        }
    }
}
