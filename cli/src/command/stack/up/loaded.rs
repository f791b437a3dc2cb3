//! Images that were loaded on hosts have no digest in a spec, so only their hosts know whether they have changed.

use futures::future::join_all;
use shoal_client::{Client, state::TaskExt as _, wait::tasks};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::ended::force;
use crate::{command::stack::converge::Accepted, failure::Failure, out};

/// How many hosts of one service are asked.
const HOSTS_ASKED: usize = 16;

/// Replaces the tasks of each service whose image has been loaded again since they were created. `present` are the
/// services before the deploy.
pub(super) async fn renew(client: &Client, accepted: &mut Accepted, present: &[pb::Service]) -> Result<(), Failure> {
    let each = accepted.services.iter().map(|(name, service)| async move {
        let has_same_tasks = present.iter().any(|was| (was.id, was.spec_version) == (service.id, service.spec_version));
        let spec = service.spec.as_ref().filter(|spec| has_same_tasks && spec.job.is_none());
        match spec.and_then(|spec| spec.container.as_ref()).filter(|it| !it.image.contains('@')) {
            Some(container) => is_outdated(client, name, &container.image).await,
            None => false,
        }
    });
    let outdated = join_all(Vec::from_iter(each)).await;
    for ((name, service), _) in accepted.services.iter_mut().zip(outdated).filter(|(_, is_outdated)| *is_outdated) {
        out::note(format!("the image of {name} has been loaded again, so its tasks are replaced"));
        *service = force(client, name).await?;
        accepted.changed.insert(name.clone());
    }
    Ok(())
}

/// A host that cannot be asked counts as up to date.
async fn is_outdated(client: &Client, service: &str, image: &str) -> bool {
    let mut hosts: BTreeMap<u64, Vec<pb::Asked>> = BTreeMap::new();
    for task in tasks(client, service, "").await.unwrap_or_default().iter().filter(|it| it.is_up() && !it.is_unknown) {
        hosts.entry(task.node).or_default().push(pb::Asked { container: task.id, ..Default::default() });
    }
    let each = hosts.into_iter().take(HOSTS_ASKED).map(|(node, containers)| async move {
        let mut host = client.containers(Some(node));
        let named =
            host.inspect_image(pb::InspectImageRequest { reference: image.to_owned() }).await.ok()?.into_inner();
        let named = named.image.filter(|_| named.is_loaded)?;
        let described = host.describe_containers(pb::DescribeContainersRequest { containers }).await.ok()?.into_inner();
        described.containers.into_iter().filter_map(|it| it.image?.image).find(|own| own.id != named.id)
    });
    join_all(Vec::from_iter(each)).await.iter().any(Option::is_some)
}
