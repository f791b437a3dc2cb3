//! The settings of registries. A client key never leaves the managers, except to hosts that pull.

use shoal_common::{file::FileKind, registry::RegistrySettings};
use shoal_proto::{Call, pb};
use shoal_state::Command;
use std::collections::BTreeMap;

use super::{
    caller::Caller,
    write::{request, write},
};
use crate::{Manager, refusal::Refusal};

pub(super) async fn set(
    manager: &Manager,
    caller: Caller,
    asked: pb::SetRegistryRequest,
) -> Result<pb::SetRegistryReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlSetRegistry, &asked)?;
    let settings = Box::new(asked.settings.unwrap_or_default().try_into()?);
    write(manager, caller, request, Command::SetRegistry { name: asked.name.parse()?, settings }).await?;
    Ok(pb::SetRegistryReply {})
}

pub(super) async fn list(manager: &Manager) -> Result<pb::ListRegistriesReply, Refusal> {
    let state = manager.consensus.read().await?;
    let mut all: BTreeMap<String, pb::Registry> = BTreeMap::new();
    for (name, settings) in &state.registries {
        let settings = pb::RegistrySettings { key: String::new(), ..RegistrySettings::clone(settings).into() };
        all.entry(name.to_string()).or_default().settings = Some(settings);
    }
    for (_, name) in state.files.keys().filter(|(kind, _)| *kind == FileKind::Login) {
        all.entry(name.to_string()).or_default().has_login = true;
    }
    for (repositories, stacks) in &state.login_grants {
        let grant = pb::LoginGrant { repositories: repositories.to_string(), stacks: stacks.to_string() };
        all.entry(repositories.registry().to_owned()).or_default().grants.push(grant);
    }
    let registries = all.into_iter().map(|(name, registry)| pb::Registry { name, ..registry });
    Ok(pb::ListRegistriesReply { registries: registries.collect() })
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveRegistryRequest,
) -> Result<pb::RemoveRegistryReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlRemoveRegistry, &asked)?;
    write(manager, caller, request, Command::RemoveRegistry { name: asked.name.parse()? }).await?;
    Ok(pb::RemoveRegistryReply {})
}

pub(super) async fn grant(
    manager: &Manager,
    caller: Caller,
    asked: pb::GrantLoginRequest,
) -> Result<pb::GrantLoginReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlGrantLogin, &asked)?;
    let stacks = asked.stacks.iter().map(|stacks| stacks.parse()).collect::<Result<_, _>>()?;
    let command = Command::GrantLogin { repositories: asked.repositories.parse()?, stacks, revokes: asked.revoke };
    write(manager, caller, request, command).await?;
    Ok(pb::GrantLoginReply {})
}
