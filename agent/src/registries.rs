//! The logins and settings of registries. A host asks a manager before each pull, and keeps them in memory only.

use parking_lot::Mutex;
use shoal_common::registry::RegistrySettings;
use shoal_image::{Access, Credentials, Registries};
use shoal_proto::pb;
use std::{collections::BTreeMap, sync::Arc};
use tokio::{sync::watch, time::timeout};

use crate::files::{ANSWER_TIMEOUT, ManagerClient};

/// The managers' last answer for each registry that has a login or settings. Pulls use it while no manager answers.
type Known = Mutex<BTreeMap<String, pb::GetLoginReply>>;

pub(crate) fn of(manager: watch::Receiver<ManagerClient>) -> Registries {
    let known = Arc::<Known>::default();
    Registries::new(move |registry| {
        let (manager, known) = (manager.clone(), known.clone());
        Box::pin(async move {
            // The agent has ended: this host has left its cluster.
            if manager.has_changed().is_err() {
                return Ok(Access::default());
            }
            let reply = newest(&known, &registry, ask(manager, &registry).await);
            access(&registry, reply).await
        })
    })
}

async fn ask(mut manager: watch::Receiver<ManagerClient>, registry: &str) -> Option<pb::GetLoginReply> {
    let asked = async {
        let mut client = manager.wait_for(Option::is_some).await.ok()?.clone()?;
        client.get_login(pb::GetLoginRequest { registry: registry.to_owned() }).await.ok()
    };
    Some(timeout(ANSWER_TIMEOUT, asked).await.ok()??.into_inner())
}

/// Caches a manager's answer and returns it. Without an answer, returns the cached one.
fn newest(known: &Known, registry: &str, answer: Option<pb::GetLoginReply>) -> pb::GetLoginReply {
    let mut known = known.lock();
    match answer {
        Some(reply) if reply == pb::GetLoginReply::default() => drop(known.remove(registry)),
        Some(reply) => drop(known.insert(registry.to_owned(), reply)),
        None if known.contains_key(registry) => {
            tracing::warn!(registry, "no manager answers; pulling with the last known login and settings")
        }
        None => tracing::warn!(registry, "no manager answers; pulling without the cluster's login and settings"),
    }
    known.get(registry).cloned().unwrap_or_default()
}

async fn access(registry: &str, reply: pb::GetLoginReply) -> Result<Access, String> {
    let settings = RegistrySettings::try_from(reply.settings.unwrap_or_default()).map_err(|e| e.to_string())?;
    let login = match serde_json::from_slice::<Credentials>(&reply.content) {
        Ok(kept) => {
            let login = kept.login(registry).await;
            login.inspect_err(|error| tracing::warn!(registry, %error, "pulls go on without a login")).ok()
        }
        Err(_) => None,
    };
    Ok(Access { login, settings })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_manager_the_last_answer_counts() {
        let (known, none) = (Known::default(), pb::GetLoginReply::default());
        let login = pb::GetLoginReply { content: b"{}".to_vec(), settings: None };
        assert_eq!(newest(&known, "a.example", Some(login.clone())), login);
        assert_eq!([newest(&known, "a.example", None), newest(&known, "b.example", None)], [login, none.clone()]);
        newest(&known, "a.example", Some(none.clone()));
        assert_eq!(newest(&known, "a.example", None), none, "a logout counts too");
    }
}
