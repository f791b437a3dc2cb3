//! What a deploy asks for.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use shoal_common::{
    Alias, Name, NetworkId,
    copy::{CopyPath, Sent},
    file::{Content, FileKind, FileName},
    name::Labels,
    network::NetworkSpec,
    policy::PolicyMode,
    project::Project,
    service::{FixedAddresses, Milestone, ServiceSpec},
};

/// The desired contents of a stack. Names include the stack's prefix: `shop_db`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StackSpec {
    pub networks: Vec<NetworkSpec>,
    pub files: Vec<FileSpec>,
    pub services: Vec<StackService>,
    /// The policy modes to set. Networks that are not listed keep theirs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<Name, PolicyMode>,
    /// Whether this is only a part of the stack's file. The rest stays as it is, and belongs to this release too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// Whether this part only adds what a one-off needs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_for_one_off: bool,
    /// Only entries of 0.4 name any job here. See [`crate::Service::retried_since`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retried: BTreeSet<Name>,
    /// The files of writable copies. Each counts if one of the services mounts that upload there.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<CopyPath, Sent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<Project>,
    /// The services that get new tasks, also if they are unchanged.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recreated: BTreeSet<Name>,
    /// Those of them whose slots get new volumes without a name. The present ones are renamed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub renewed: BTreeSet<Name>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileSpec {
    pub kind: FileKind,
    pub name: FileName,
    pub labels: Labels,
    pub content: Content,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub template: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StackService {
    /// The spec without its networks, because some of them may not exist yet.
    pub spec: ServiceSpec,
    /// The networks, each with the service's aliases in it.
    pub networks: Vec<(StackNetwork, Vec<Alias>)>,
    /// The fixed addresses, by the positions of their networks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fixed: BTreeMap<usize, FixedAddresses>,
    /// The services of the same stack that this one waits for, and the state that each must reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<(Name, Milestone)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StackNetwork {
    /// One of [`StackSpec::networks`].
    Own(Name),
    Existing(NetworkId),
}
