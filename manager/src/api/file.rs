//! Secrets and configs. The content of a secret never leaves the managers, except to hosts that run a task with it.

use shoal_common::{
    Invalid,
    file::{Content, FileKind, FileName},
    user::Right,
};
use shoal_proto::{Call, pb};
use shoal_state::{Command, File, Object, Reply, State};

use super::{
    caller::Caller,
    find,
    write::{here, request, reused, write, write_on},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn create(
    manager: &Manager,
    caller: Caller,
    asked: pb::CreateFileRequest,
) -> Result<pb::CreateFileReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlCreateFile, &asked)?;
    let pb::CreateFileRequest { kind, name, labels, content, template, request_id: _ } = asked;
    let (kind, name, content) = (kind.parse()?, name.parse()?, Content(content));
    let command = Command::CreateFile { kind, name, labels, content, template };
    write(manager, caller, request, command).await?;
    Ok(pb::CreateFileReply {})
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateFileRequest,
) -> Result<pb::UpdateFileReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlUpdateFile, &asked)?;
    let pb::UpdateFileRequest { kind, name, labels_add, labels_remove, content, request_id: _ } = asked;
    let (kind, name) = (kind.parse()?, name.parse()?);
    let command = Command::UpdateFile { kind, name, labels_add, labels_remove, content: content.map(Content) };
    let Reply::File { version, services } = write(manager, caller, request, command).await? else {
        return Err(reused(request));
    };
    Ok(pb::UpdateFileReply { version, services: services.into_iter().map(Into::into).collect() })
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListFilesRequest,
) -> Result<pb::ListFilesReply, Refusal> {
    let state = manager.consensus.read().await?;
    let kind: FileKind = asked.kind.parse()?;
    let knows = |key: &(FileKind, FileName)| caller.rights(&state).knows_of(Object::File(key));
    let names = match asked.names.is_empty() {
        true => state.files.keys().filter(|key| key.0 == kind && knows(key)).map(|(_, name)| name.clone()).collect(),
        false => names(&asked.names)?,
    };
    let shows_content = kind == FileKind::Config && !asked.names.is_empty() && caller.sees_contents();
    let files = names.into_iter().map(|name| {
        let key = (kind, name);
        let file =
            state.files.get(&key).filter(|_| knows(&key)).ok_or_else(|| find::unknown(&asked.kind, key.1.as_str()))?;
        let users = state.users_of_file(&key).into_iter();
        let users = users.filter(|(_, name)| caller.rights(&state).sees(state.object_of_service(name.as_str())));
        let services = users.map(|(_, service)| service.into()).collect();
        Ok(pb::File { name: key.1.into(), services, ..shown(file, shows_content) })
    });
    Ok(pb::ListFilesReply { files: files.collect::<Result<_, Refusal>>()? })
}

fn shown(file: &File, shows_content: bool) -> pb::File {
    let versions = file.versions.iter().rev().map(|(number, version)| pb::FileVersion {
        number: *number,
        created_ms: version.created.0,
        size_bytes: version.content.0.len() as u64,
        content: if shows_content { version.content.0.clone() } else { Vec::new() },
        template: version.template,
    });
    pb::File {
        labels: file.labels.clone(),
        created_ms: file.created.0,
        updated_ms: file.updated.0,
        versions: versions.collect(),
        ..Default::default()
    }
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveFilesRequest,
) -> Result<pb::RemoveFilesReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveFiles, &asked)?;
    let kind: FileKind = asked.kind.parse()?;
    let make = |state: &State| {
        let unused = || {
            let all = state
                .files
                .keys()
                .filter(|key| key.0 == kind && caller.rights(state).has(Right::Deploy, Object::File(key)));
            all.filter(|key| state.users_of_file(key).is_empty()).map(|(_, name)| name.clone()).collect()
        };
        let names = if asked.unused { unused() } else { names(&asked.names)? };
        Ok((Command::RemoveFiles { kind, names: names.clone() }, names))
    };
    let (_, names) = write_on(manager, caller, request, here(manager), 1, make).await?;
    Ok(pb::RemoveFilesReply { names: names.into_iter().map(Into::into).collect() })
}

fn names(typed: &[String]) -> Result<Vec<FileName>, Invalid> {
    typed.iter().map(|name| name.parse()).collect()
}
