//! Finds the objects that a call to a host refers to. Hosts know no users, so the manager reads the first message and
//! checks the rights before it forwards the call.

use prost::Message;
use shoal_common::{NetworkId, WorkloadId, user::Right};
use shoal_proto::{Call, Needs, pb};
use shoal_state::{Object, Rejection, Rights, State};
use tonic::{Status, body::Body, codegen::http};

use super::body::first_message;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Named {
    /// The rights do not depend on the request.
    Nothing,
    /// The call names this. It matters only for the audit.
    Target(String),
    /// The caller reads the files of these images. With `name`, it gives them that name.
    Copied { images: Vec<String>, name: Option<String> },
    /// The caller looks at this image.
    Image(String),
    /// The caller asks a registry for this image.
    Pulled(String),
    /// The caller reads or writes the data of this volume.
    Opened(String),
    /// The caller compares the files of this volume with these uploads.
    Compared { volume: String, uploads: Vec<String> },
    /// The caller looks at these containers.
    Inspected(Vec<u64>),
    /// The caller needs this right for one container, and does not enter it.
    One(Right, u64),
    /// The caller runs a program in the container, or reads or changes its files.
    Entered { container: u64, detail: String, privileged: bool },
    /// The caller looks at this network.
    Network(u64),
    /// The call names these volumes. An empty list means all volumes that the caller may see.
    Volumes { right: Right, names: Vec<String>, has_options: bool },
}

impl Named {
    pub(super) async fn read(call: Call, request: &mut http::Request<Body>) -> Result<Self, Status> {
        let has_names = matches!(
            call,
            Call::LocalNodePullImage
                | Call::LocalNodePinImage
                | Call::LocalNodeRemoveImage
                | Call::NodeDiskRemoveImage
                | Call::NodeDiskTagImage
                | Call::NodeDiskSaveImages
                | Call::NodeContainersInspectImage
                | Call::LocalNodeGetPullProgress
                | Call::SnapshotsCreateSnapshot
                | Call::SnapshotsRestoreSnapshot
                | Call::SnapshotsUndoRestore
        );
        if !has_names && !matches!(call.needs(), Needs::Named(_)) {
            return Ok(Self::Nothing);
        }
        Self::decode(call, &first_message(request.body_mut()).await?)
    }

    fn decode(call: Call, bytes: &[u8]) -> Result<Self, Status> {
        let seen = |name| Self::Volumes { right: Right::View, names: vec![name], has_options: false };
        fn read<M: Message + Default>(bytes: &[u8]) -> Result<M, Status> {
            M::decode(bytes).map_err(|e| Status::invalid_argument(format!("cannot decode the request: {e}")))
        }
        let entered = |container, detail| Self::Entered { container, detail, privileged: false };
        let volume = |name, has_options| Self::Volumes { right: Right::Deploy, names: vec![name], has_options };
        Ok(match call {
            Call::LocalNodePullImage => Self::Pulled(read::<pb::PullImageRequest>(bytes)?.reference),
            Call::LocalNodePinImage => Self::Pulled(read::<pb::PinImageRequest>(bytes)?.reference),
            Call::LocalNodeRemoveImage | Call::NodeDiskRemoveImage => {
                Self::Target(read::<pb::RemoveImageRequest>(bytes)?.reference)
            }
            Call::NodeDiskTagImage => {
                read(bytes).map(|r: pb::TagImageRequest| Self::Copied { images: vec![r.image], name: Some(r.name) })?
            }
            Call::NodeDiskSaveImages => {
                Self::Copied { images: read::<pb::SaveImagesRequest>(bytes)?.images, name: None }
            }
            Call::NodeContainersInspectImage => Self::Image(read::<pb::InspectImageRequest>(bytes)?.reference),
            Call::LocalNodeGetPullProgress => Self::Image(read::<pb::PullImageRequest>(bytes)?.reference),

            Call::SnapshotsCreateSnapshot => Self::Target(read::<pb::CreateSnapshotRequest>(bytes)?.service),
            Call::SnapshotsRestoreSnapshot => Self::Target(read::<pb::RestoreSnapshotRequest>(bytes)?.slot),
            Call::SnapshotsUndoRestore => Self::Target(read::<pb::UndoRestoreRequest>(bytes)?.slot),

            Call::HostControlAwaitContainer => Self::Inspected(vec![read::<pb::AwaitContainerRequest>(bytes)?.id]),
            Call::NodeContainersStats => Self::Inspected(read::<pb::StatsRequest>(bytes)?.containers),
            Call::NodeContainersDescribeContainers => {
                let asked = read::<pb::DescribeContainersRequest>(bytes)?.containers;
                Self::Inspected(asked.iter().map(|one| one.container).collect())
            }
            Call::NodeContainersContainerLogs => Self::One(Right::View, read::<pb::TaskLogsRequest>(bytes)?.task),
            Call::NodeContainersSignal => Self::One(Right::Deploy, read::<pb::SignalRequest>(bytes)?.container),
            Call::NodeContainersPause => Self::One(Right::Deploy, read::<pb::PauseRequest>(bytes)?.container),

            Call::NodeContainersExec => {
                let start = read::<pb::ExecInput>(bytes)?.start.unwrap_or_default();
                // The audit records only the program, because its arguments may be secret.
                let detail = start.args.into_iter().next().unwrap_or_default();
                Self::Entered { container: start.container, detail, privileged: start.privileged }
            }
            Call::NodeContainersAttach => entered(read::<pb::AttachInput>(bytes)?.container, String::new()),
            Call::NodeContainersForwardPort => {
                read(bytes).map(|r: pb::PortInput| entered(r.container, format!("port {}", r.port)))?
            }
            Call::NodeDiskCopyFromContainer => {
                read(bytes).map(|r: pb::CopyFromContainerRequest| entered(r.container, r.path))?
            }
            Call::NodeDiskCopyToContainer => {
                read(bytes).map(|r: pb::CopyToContainerRequest| entered(r.container, r.path))?
            }
            Call::NodeDiskCreateContainerFiles => {
                entered(read::<pb::CreateContainerFilesRequest>(bytes)?.container, String::new())
            }

            Call::NodeContainersCheckNetwork => Self::Network(read::<pb::CheckNetworkRequest>(bytes)?.network),
            Call::NodeContainersListVolumes => {
                let names = read::<pb::ListVolumesRequest>(bytes)?.volumes;
                Self::Volumes { right: Right::View, names, has_options: false }
            }
            Call::NodeContainersCreateVolume => {
                read(bytes).map(|r: pb::CreateVolumeRequest| volume(r.name, !r.options.is_empty()))?
            }
            Call::NodeContainersRemoveVolume => volume(read::<pb::RemoveVolumeRequest>(bytes)?.name, false),
            Call::NodeContainersMergeFiles => seen(read::<pb::MergeFilesRequest>(bytes)?.volume),
            Call::NodeContainersTryMerge => read(bytes).map(|pb::TryMergeRequest { volume, files }| {
                Self::Compared { volume, uploads: files.into_iter().map(|it| it.upload).collect() }
            })?,
            Call::NodeContainersExamineVolume => seen(read::<pb::ExamineVolumeRequest>(bytes)?.volume),
            Call::NodeContainersFileVersions => Self::Opened(read::<pb::FileVersionsRequest>(bytes)?.volume),
            Call::NodeDiskExportVolume => Self::Opened(read::<pb::ExportVolumeRequest>(bytes)?.name),
            Call::NodeDiskImportVolume => Self::Opened(read::<pb::VolumeChunk>(bytes)?.name),
            _ => {
                return Err(Status::internal(format!(
                    "cannot check the rights for {}: this daemon has no rule for that call",
                    call.path()
                )));
            }
        })
    }

    pub(super) fn permit(&self, state: &State, rights: Rights<'_>) -> Result<(), Rejection> {
        match self {
            Self::Nothing | Self::Target(_) => Ok(()),
            Self::Copied { images, .. } => images.iter().try_for_each(|image| rights.may_read_image(image)),
            Self::Image(image) => rights.may_inspect_image(image),
            Self::Pulled(image) => rights.may_pull(image),
            Self::Opened(name) => rights.may_open(Right::Deploy, name, Object::Volume(name)),
            Self::Compared { volume, uploads } => {
                rights.need(Right::Deploy, Object::Volume(volume), &format!("volume {volume:?}"))?;
                uploads.iter().try_for_each(|upload| rights.may_pull(upload))
            }
            // A container that has just been removed belongs to no stack any more, and reveals nothing.
            Self::Inspected(containers) => containers
                .iter()
                .map(|id| WorkloadId(*id))
                .filter(|id| state.has_workload(*id))
                .try_for_each(|id| rights.need_for_workload(Right::View, id)),
            Self::One(right, container) => rights.need_for_workload(*right, WorkloadId(*container)),
            Self::Entered { container, privileged, .. } => {
                let id = WorkloadId(*container);
                rights.may_enter(id)?;
                let mut more = [Right::Capabilities, Right::Devices].into_iter().filter(|_| *privileged);
                more.try_for_each(|right| rights.need_for_workload(right, id))
            }
            Self::Network(id) => match state.networks.get(&NetworkId(*id)).map(Object::Network) {
                Some(network) if rights.knows_of(network) => Ok(()),
                Some(_) | None => rights.need(Right::View, Object::All, &NetworkId(*id)),
            },
            Self::Volumes { right, names, has_options } => names.iter().try_for_each(|name| {
                let what = format!("volume {name:?}");
                rights.need(*right, Object::Volume(name), &what)?;
                if *has_options { rights.need(Right::Mounts, Object::Volume(name), &what) } else { Ok(()) }
            }),
        }
    }

    /// Names the object of the call for the audit.
    pub(super) fn target(&self, state: &State) -> String {
        let name = |id: &u64| state.workload_name(WorkloadId(*id));
        match self {
            Self::Nothing => String::new(),
            Self::Network(id) => NetworkId(*id).to_string(),
            Self::Target(name) | Self::Image(name) | Self::Pulled(name) | Self::Opened(name) => name.clone(),
            Self::Compared { volume, .. } => volume.clone(),
            Self::Inspected(containers) => containers.first().map(name).unwrap_or_default(),
            Self::One(_, container) => name(container),
            Self::Entered { container, detail, .. } => format!("{} {detail}", name(container)).trim_end().to_owned(),
            Self::Copied { images, name } => Vec::from_iter(images.iter().chain(name).cloned()).join(" "),
            Self::Volumes { names, .. } => names.join(" "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_call_that_is_decided_by_its_request_can_be_read() {
        for call in Call::ALL.iter().filter(|call| matches!(call.needs(), Needs::Named(_))) {
            assert!(Named::decode(*call, &[]).is_ok(), "{call:?}");
        }
    }
}
