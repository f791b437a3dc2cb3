//! What `network update` changes.

use serde::{Deserialize, Serialize};
use shoal_common::{Mtu, name::Labels, network::NetworkSpec};

/// What it does not name stays, so two changes at the same time do not undo each other.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkChange {
    pub labels_add: Labels,
    pub labels_remove: Vec<String>,
    pub attachable: Option<bool>,
    pub mtu: Option<MtuChoice>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MtuChoice {
    /// The MTU follows from the links of the hosts.
    Automatic,
    Bytes(Mtu),
}

impl NetworkChange {
    pub fn applied_to(&self, spec: &NetworkSpec) -> NetworkSpec {
        let Self { labels_add, labels_remove, attachable, mtu, encrypted } = self;
        let mut labels = spec.labels.clone();
        labels_remove.iter().for_each(|key| drop(labels.remove(key)));
        labels.extend(labels_add.clone());
        let mtu = match mtu {
            None => spec.mtu,
            Some(MtuChoice::Automatic) => None,
            Some(MtuChoice::Bytes(mtu)) => Some(*mtu),
        };
        let (attachable, encrypted) = (attachable.unwrap_or(spec.attachable), encrypted.or(spec.encrypted));
        NetworkSpec { labels, attachable, mtu, encrypted, ..spec.clone() }
    }
}
