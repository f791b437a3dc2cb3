//! The settings of registries. They may contain a private key, so no assignment has them: a host asks for them when it
//! pulls.

use shoal_common::{
    Invalid,
    registry::{RegistryName, RegistrySettings, Repositories},
    user::Stacks,
};
use std::sync::Arc;

use super::not_found;
use crate::{
    reply::{Outcome, Reply},
    state::State,
};

/// How many registries may have settings. Every manager keeps all of them in memory, with their certificates.
const MAX_REGISTRIES: usize = 256;
/// How many grants of logins an admin may add.
const MAX_LOGIN_GRANTS: usize = 10_000;

impl State {
    pub(super) fn set_registry(&mut self, name: &RegistryName, settings: &RegistrySettings) -> Outcome {
        settings.check()?;
        self.registries.insert(name.clone(), Arc::new(settings.clone()));
        if self.registries.len() > MAX_REGISTRIES {
            let reason = format!(
                "a cluster has settings for at most {MAX_REGISTRIES} registries; remove one with 'registry rm'"
            );
            return Err(Invalid::because("registry", name, reason).into());
        }
        Ok(Reply::Done)
    }

    pub(super) fn grant_login(&mut self, repositories: &Repositories, stacks: &[Stacks], revokes: bool) -> Outcome {
        for stacks in stacks {
            let grant = (repositories.clone(), stacks.clone());
            if !revokes {
                self.login_grants.insert(grant);
            } else if self.login_grants.remove(&grant).is_none() {
                return Err(not_found("grant", format!("of {repositories} to {stacks}; see 'shoal registry ls'")));
            }
        }
        if !revokes && self.login_grants.len() > MAX_LOGIN_GRANTS {
            let reason = format!("a cluster has at most {MAX_LOGIN_GRANTS} such grants; use prefixes such as team-*");
            return Err(Invalid::because("registry", repositories, reason).into());
        }
        Ok(Reply::Done)
    }

    pub(super) fn remove_registry(&mut self, name: &RegistryName) -> Outcome {
        self.registries.remove(name).map(|_| Reply::Done).ok_or_else(|| not_found("registry", name))
    }
}
