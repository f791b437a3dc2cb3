//! Images that were loaded on hosts have no digest in a spec, so only their hosts know whether they have changed.

use futures::future::join_all;
use shoal_client::{Client, state::TaskExt as _, wait::tasks};
use shoal_common::service::Milestone;
use shoal_proto::pb;
use std::collections::{BTreeMap, BTreeSet};

/// How many hosts of one service are asked.
const HOSTS_ASKED: usize = 16;

/// The services of the request whose images have been loaded again since their tasks were created, and the jobs with these images
/// for whose completion a service waits. `present` are the cluster's services.
pub(super) async fn outdated(
    client: &Client,
    request: &pb::DeployStackRequest,
    present: &[pb::Service],
) -> Vec<String> {
    let is_awaited = |name: &str| {
        request.dependencies.iter().any(|it| it.on == name && it.until.parse() == Ok(Milestone::Completed))
    };
    let may_be_outdated = |spec: &'_ pb::ServiceSpec| {
        let image = spec.container.as_ref().map(|it| it.image.clone()).filter(|it| !it.contains('@'))?;
        let mut had = present
            .iter()
            .filter_map(|it| it.spec.as_ref())
            .filter(|it| it.name == spec.name)
            .flat_map(|it| &it.container);
        let counts = spec.job.as_ref().is_none_or(|job| job.schedule.is_empty() && is_awaited(&spec.name));
        (counts && had.any(|it| it.image == image)).then(|| (spec.name.clone(), image, spec.job.is_some()))
    };
    let all = Vec::from_iter(request.services.iter().filter_map(may_be_outdated));
    let found =
        join_all(Vec::from_iter(all.iter().map(|(name, image, is_job)| is_outdated(client, name, image, *is_job))))
            .await;
    let images = BTreeSet::from_iter(all.iter().zip(&found).filter(|(_, is)| **is).map(|((_, image, _), _)| image));
    let outdated =
        all.iter().zip(&found).filter(|((_, image, is_job), is)| **is || (*is_job && images.contains(image)));
    outdated.map(|((name, ..), _)| name.clone()).collect()
}

/// A host that cannot be asked counts as up to date.
async fn is_outdated(client: &Client, service: &str, image: &str, is_job: bool) -> bool {
    let mut hosts: BTreeMap<u64, Vec<pb::Asked>> = BTreeMap::new();
    let all = tasks(client, service, "").await.unwrap_or_default();
    for task in compared(&all, image, is_job) {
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

/// The tasks that show which image the name stood for. A task that has outlasted a failed update may have another name.
fn compared<'t>(all: &'t [pb::Task], image: &str, is_job: bool) -> Vec<&'t pb::Task> {
    // The container of a job's last task stays for some minutes after its end.
    let last = all.iter().map(|it| it.id).max().filter(|_| is_job);
    let known = all.iter().filter(|it| it.image == image && !it.is_unknown);
    known.filter(|it| last.map_or(it.is_up(), |last| it.id == last && it.node != 0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_of_another_image_is_not_compared() {
        let all = [pb::Task { id: 1, node: 1, image: "bb:1".to_owned(), ..Default::default() }];
        assert_eq!(["bb:1", "bb:2"].map(|image| compared(&all, image, true).len()), [1, 0]);
    }
}
