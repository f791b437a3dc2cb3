//! What the page of one service shows besides the overview: its deploys and its data.

use serde_json::{Value, json};
use shoal_client::{Client, services, volumes};
use shoal_proto::pb;
use tonic::Status;

pub(super) async fn details(client: &Client, name: &str) -> Result<Value, Status> {
    let found = services::one(client, name).await?;
    let claims = volumes::claims(client, "").await?;
    let own = claims.iter().filter(|it| it.slot.split_once('.').is_some_and(|(service, _)| service == name));
    let claim = |it: &pb::Claim| json!({ "Task": it.slot, "Volume": it.volume, "Host": it.host, "State": it.state });
    let image =
        |spec: &Option<pb::ServiceSpec>| spec.as_ref().and_then(|it| it.container.as_ref()).map(|it| it.image.clone());
    // A version begins when the one before it ends. The beginning of the oldest is known only if it is the first.
    let since_ms =
        found.earlier.iter().map(|it| it.until_ms).chain([if found.earlier.is_empty() { found.created_ms } else { 0 }]);
    let versions = [(found.spec_version, &found.spec, false)]
        .into_iter()
        .chain(found.earlier.iter().map(|it| (it.version, &it.spec, it.failed)));
    let deploy = |((version, spec, failed), since_ms): ((u64, _, bool), u64)| json!({ "Version": version.to_string(), "Image": image(spec).unwrap_or_default(), "SinceMs": since_ms, "Failed": failed });
    Ok(
        json!({ "Deploys": Vec::from_iter(versions.zip(since_ms).map(deploy)), "Claims": Vec::from_iter(own.map(claim)) }),
    )
}
