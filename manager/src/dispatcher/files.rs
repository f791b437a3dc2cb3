//! Gives a host the secrets and configs of a container that is about to start, and the credentials of registries.

use shoal_common::{
    NodeId, WorkloadId,
    file::FileKind,
    registry::{RegistryName, RegistrySettings},
    service::ContainerSpec,
    task::DesiredState,
};
use shoal_proto::pb;
use shoal_state::State;
use tonic::Status;

/// Returns the files in the order of the container's spec. Only its own host gets them, and only while the container
/// should run or is being prepared for.
pub(super) fn of(state: &State, id: WorkloadId, host: NodeId) -> Result<Vec<pb::SentFile>, Status> {
    let container =
        container(state, id, host).ok_or_else(|| Status::not_found(format!("{id} does not run on {host}")))?;
    let contents = container.files.iter().map(|mount| {
        let file = state.files.get(&(mount.kind, mount.name.clone()));
        let version = file.and_then(|file| file.versions.get(&mount.version));
        let gone = || Status::not_found(format!("{} {}, version {}, is gone", mount.kind, mount.name, mount.version));
        let version = version.ok_or_else(gone)?;
        let (content, template) = (version.content.0.clone(), version.template);
        Ok(pb::SentFile { content, version: mount.version, template })
    });
    contents.collect()
}

/// The container of a task, of one of its sidecars, or of a task that the host prepares for.
fn container(state: &State, id: WorkloadId, host: NodeId) -> Option<&ContainerSpec> {
    if let Some(preparation) = state.preparation_of_node(host, id) {
        return preparation.assigned.task.as_ref().map(|task| &*task.container);
    }
    let mut tasks = state.tasks_of_node(host).filter(|task| task.desired == DesiredState::Running);
    tasks.find_map(|task| match task.id == id {
        true => Some(&*task.spec.container),
        false => task.sidecars().find(|(sidecar, _)| *sidecar == id).map(|(_, sidecar)| &sidecar.container),
    })
}

/// The login and the settings of a registry, as far as there are any.
pub(super) fn access(state: &State, registry: &str) -> pb::GetLoginReply {
    let settings = registry.parse().ok().and_then(|name: RegistryName| state.registries.get(&name));
    let settings = settings.map(|settings| RegistrySettings::clone(settings).into());
    pb::GetLoginReply { content: login(state, registry).unwrap_or_default(), settings }
}

fn login(state: &State, registry: &str) -> Option<Vec<u8>> {
    let file = state.files.get(&(FileKind::Login, registry.parse().ok()?))?;
    file.versions.get(&file.newest()).map(|version| version.content.0.clone())
}
