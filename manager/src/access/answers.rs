//! Removes from the answers about hosts what their caller may not see. Hosts know no users, and list all that they have.

use prost::Message;
use shoal_common::{
    WorkloadId,
    user::{Principal, Right},
};
use shoal_proto::{Call, pb};
use shoal_state::{Object, Rights, State};
use tonic::{Status, body::Body};

use super::body::replace_first_message;
use crate::contents::Sight;

/// Whether [`narrow`] may change the answer to this call.
pub(super) fn concerns(call: Call) -> bool {
    matches!(
        call,
        Call::LocalNodeListImages
            | Call::NodeDiskListImages
            | Call::NodeContainersListVolumes
            | Call::NodeContainersDescribeContainers
            | Call::NodeContainersStats
            | Call::NodeContainersInspectImage
            | Call::HostControlListContainers
            | Call::HostControlAwaitContainer
    )
}

pub(super) async fn narrow(call: Call, answer: &mut Body, state: &State, principal: Principal) -> Result<(), Status> {
    let rights = state.rights(principal);
    let of_workload = |id| Sight::of(principal, || rights.need_for_workload(Right::Deploy, WorkloadId(id)).is_ok());
    let narrow_container = |container: &mut pb::Container| of_workload(container.id).narrow_container(container);
    match call {
        // A host has copies of other stacks' uploads.
        Call::LocalNodeListImages | Call::NodeDiskListImages => {
            let is_known = |image: &pb::Image| image.references.iter().all(|name| rights.knows_image(name));
            edit(answer, |reply: &mut pb::ListImagesReply| reply.images.retain(is_known)).await
        }
        Call::NodeContainersListVolumes => edit(answer, |reply| volumes(reply, state, principal)).await,
        Call::NodeContainersDescribeContainers => {
            let narrow =
                |described: &mut pb::Description| of_workload(described.container).narrow_description(described);
            edit(answer, |reply: &mut pb::DescribeContainersReply| reply.containers.iter_mut().for_each(narrow)).await
        }
        Call::NodeContainersStats => {
            let narrow = |stats: &mut pb::ContainerStats| of_workload(stats.container).narrow_processes(stats);
            edit(answer, |reply: &mut pb::StatsReply| reply.containers.iter_mut().for_each(narrow)).await
        }
        Call::NodeContainersInspectImage => {
            let narrow = |reply: &mut pb::InspectImageReply| {
                Sight::of(principal, || may_run(rights, reply)).narrow_image(reply);
            };
            edit(answer, narrow).await
        }
        Call::HostControlListContainers => {
            edit(answer, |reply: &mut pb::ListContainersReply| reply.containers.iter_mut().for_each(narrow_container))
                .await
        }
        Call::HostControlAwaitContainer => {
            edit(answer, |reply: &mut pb::AwaitContainerReply| reply.container.iter_mut().for_each(narrow_container))
                .await
        }
        _ => Ok(()),
    }
}

fn may_run(rights: Rights<'_>, reply: &pb::InspectImageReply) -> bool {
    let mut names = reply.image.iter().flat_map(|image| &image.references);
    rights.has_somewhere(Right::Deploy) && names.all(|name| rights.may_read_image(name).is_ok())
}

fn volumes(reply: &mut pb::ListVolumesReply, state: &State, principal: Principal) {
    let rights = state.rights(principal);
    reply.volumes.retain(|volume| rights.knows_of(Object::Volume(&volume.name)));
    for volume in &mut reply.volumes {
        // The name of a task begins with that of its service.
        volume.users.retain(|user| rights.sees(state.object_of_service(user.split('.').next().unwrap_or(user))));
        Sight::of(principal, || rights.has(Right::Deploy, Object::Volume(&volume.name)))
            .narrow_options(&mut volume.options);
    }
}

async fn edit<M: Message + Default>(answer: &mut Body, change: impl FnOnce(&mut M)) -> Result<(), Status> {
    replace_first_message(answer, |bytes| {
        let mut reply = M::decode(bytes).map_err(|e| Status::internal(e.to_string()))?;
        change(&mut reply);
        Ok(reply.encode_to_vec())
    })
    .await
}
