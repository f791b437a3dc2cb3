//! Secrets and configs. The content of a secret never leaves the managers, except to hosts that run a task with it.

use shoal_common::{
    Invalid, Name,
    file::{Content, FileKind, FileName},
    user::Right,
};
use shoal_proto::{Call, pb};
use shoal_state::{Command, File, Object, Reply, State};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    caller::{Caller, CallerState},
    certificates, find,
    write::{request, reused, write, write_on},
};
use crate::{Manager, contents::Sight, refusal::Refusal};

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
    if kind == FileKind::Secret && caller.read_here(manager).whole().has_routes() {
        certificates::check(&caller.read(manager).await?, caller, &command)?;
    }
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
    let state = caller.read(manager).await?;
    let kind: FileKind = asked.kind.parse()?;
    let names = match asked.names.is_empty() {
        true => state.files.keys().filter(|key| key.0 == kind).map(|(_, name)| name.clone()).collect(),
        false => names(&asked.names)?,
    };
    let shows_content = kind == FileKind::Config && !asked.names.is_empty();
    let former = former_users(&state);
    let files = names.into_iter().map(|name| {
        let key = (kind, name);
        let file = state.files.get(&key).ok_or_else(|| find::unknown(&asked.kind, key.1.as_str()))?;
        let mut users: Vec<Name> = state.users_of_file(&key).into_iter().map(|(_, name)| name).collect();
        let others = former.get(&key).into_iter().flatten().filter(|name| !users.contains(name));
        users.extend(others.cloned().collect::<Vec<_>>());
        let services = users.into_iter().map(Into::into).collect();
        let shows_content = shows_content && state.sight(Object::File(&key)) == Sight::Contents;
        Ok(pb::File { name: key.1.into(), services, ..shown(file, shows_content) })
    });
    Ok(pb::ListFilesReply { files: files.collect::<Result<_, Refusal>>()? })
}

/// The services that have each file in a route, or in a replaced version which tasks still run or a slot may return to.
fn former_users(state: &State) -> BTreeMap<(FileKind, FileName), BTreeSet<Name>> {
    let mut users: BTreeMap<_, BTreeSet<Name>> = BTreeMap::new();
    for service in state.services.values() {
        let specs = state.wanted_versions(service).into_iter().filter_map(|version| service.spec_at(version));
        for file in specs.flat_map(|spec| spec.files()) {
            users.entry((file.kind, file.name.clone())).or_default().insert(service.spec.name.clone());
        }
        for (kind, name) in service.spec.routes.iter().flat_map(|route| route.files()) {
            users.entry((kind, name.clone())).or_default().insert(service.spec.name.clone());
        }
    }
    users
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
    let make = |state: &CallerState| {
        let unused = || {
            let all =
                state.files.keys().filter(|key| key.0 == kind && state.rights().has(Right::Deploy, Object::File(key)));
            let former = former_users(state.whole());
            let unused = all.filter(|key| state.whole().users_of_file(key).is_empty() && !former.contains_key(*key));
            unused.map(|(_, name)| name.clone()).collect()
        };
        let names: Vec<FileName> = if asked.unused { unused() } else { names(&asked.names)? };
        let notes: Vec<String> = names.iter().filter_map(|name| kept(state, &(kind, name.clone()))).collect();
        Ok((Command::RemoveFiles { kind, names: names.clone() }, (names, notes)))
    };
    let (_, (names, notes)) = write_on(manager, caller, request, None, 1, make).await?;
    Ok(pb::RemoveFilesReply { names: names.into_iter().map(Into::into).collect(), notes })
}

/// Says that the content of a removed file stays in the cluster. Whoever removes a leaked secret must know that.
fn kept(state: &CallerState, key: &(FileKind, FileName)) -> Option<String> {
    if !state.files.contains_key(key) || state.whole().rollbacks_with(key).next().is_none() {
        return None;
    }
    let names: Vec<&str> = state.rollbacks_with(key).map(|service| service.spec.name.as_str()).collect();
    let names = if names.is_empty() { "another user's service".to_owned() } else { names.join(", ") };
    Some(format!(
        "the managers keep the content of {} {} for a rollback of {names}, until the next update makes that unnecessary",
        key.0, key.1
    ))
}

fn names(typed: &[String]) -> Result<Vec<FileName>, Invalid> {
    typed.iter().map(|name| name.parse()).collect()
}
