//! The cluster's own settings.

mod authority;
pub(crate) mod epoch;
mod machine;
mod node;
mod notify;
mod pools;
mod transport;

use shoal_common::{
    Invalid, Level, NodeId, UnlockKey,
    node::{NodeDescription, Role, Transport},
    subnet::check_pools,
    tunnel::Turn,
    views::Views,
};

use std::sync::Arc;

use super::Entry;
use crate::{
    command::{ClusterSettings, Encryption},
    reply::{Outcome, Rejection, Reply},
    state::{Cluster, KeyTurn, State},
};

impl State {
    pub(crate) fn cluster_mut(&mut self) -> Result<&mut Cluster, Rejection> {
        self.cluster.as_mut().map(Arc::make_mut).ok_or(Rejection::NotInitialised)
    }

    pub(super) fn init_cluster(
        &mut self,
        entry: Entry,
        settings: &ClusterSettings,
        description: &NodeDescription,
    ) -> Outcome {
        if self.cluster.is_some() {
            return Err(Rejection::AlreadyInitialised);
        }
        check_settings(settings)?;
        self.cluster = Some(Arc::new(Cluster {
            settings: settings.clone(),
            created: entry.at,
            keys: KeyTurn::default(),
            views: Views::default(),
            history_limit: None,
            unlock_key: None,
            trust: Default::default(),
            rotation: None,
            timelines: Default::default(),
            is_switch_asked: false,
            transport: (description.level >= Level::V0_5).then_some(Transport::of(settings.encryption.by_default)),
        }));
        self.level = description.level;
        let id = NodeId(self.next_id());
        self.insert_node(entry, id, Role::Manager, description, "");
        Ok(Reply::Node(id))
    }

    pub(super) fn turn_keys(&mut self, entry: Entry, turn: Turn) -> Outcome {
        let keys = &mut self.cluster_mut()?.keys;
        if turn.0 == keys.turn.0 + 1 {
            *keys = KeyTurn { turn, since: entry.at };
        }
        Ok(Reply::Done)
    }

    pub(super) fn show_names(&mut self, views: &Views) -> Outcome {
        self.cluster_mut()?.views.clone_from(views);
        Ok(Reply::Done)
    }

    pub(super) fn limit_history(&mut self, tasks: u32) -> Outcome {
        if tasks > Cluster::MAX_HISTORY {
            return Err(Invalid::new("task-history-limit", tasks, format!("at most {}", Cluster::MAX_HISTORY)).into());
        }
        self.cluster_mut()?.history_limit = Some(tasks);
        Ok(Reply::Done)
    }

    pub(super) fn lock_managers(&mut self, with: Option<&UnlockKey>) -> Outcome {
        self.cluster_mut()?.unlock_key = with.cloned();
        Ok(Reply::Done)
    }

    pub(super) fn rotate_join_token(&mut self, role: Role, secret: &str) -> Outcome {
        if secret.is_empty() {
            return Err(Invalid::new("join secret", secret, "a secret").into());
        }
        let settings = &mut self.cluster_mut()?.settings;
        let kept = match role {
            Role::Worker => &mut settings.worker_join_secret,
            Role::Manager => &mut settings.manager_join_secret,
        };
        secret.clone_into(kept);
        Ok(Reply::Done)
    }
}

fn check_settings(settings: &ClusterSettings) -> Result<(), Invalid> {
    check_pools(&settings.address_pools, settings.subnet_prefix_len)?;
    let life = settings.encryption.key_life;
    if life < Encryption::SHORTEST {
        return Err(Invalid::new("key life", format!("{} s", life.as_secs()), "at least 30 s"));
    }
    let ula = settings.ula_prefix;
    if ula.trunc() != ula || !(48..=64).contains(&ula.prefix_len()) {
        return Err(Invalid::new("ULA prefix", ula, "a base address with a prefix of /48 to /64"));
    }
    Ok(())
}
