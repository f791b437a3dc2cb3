//! Converts messages to values, in this place only: `TryFrom<pb::X>` validates, and names the field by its path
//! (`container.ports[0].port`); `From` converts back. A converted value needs no further check.
//!
//! If a field is absent or empty, the default in the message's comment applies. Without a default it is refused.
//! Some nouns need more than `TryFrom`. The networks of a service or container and the nodes of a network are names
//! that the caller has to resolve ([`service_spec`], [`run_spec`], [`network_spec`]). A map entry of an assignment is
//! one message that contains the key.

mod assignment;
mod container;
mod copy;
mod endpoints;
mod field;
mod file;
mod finding;
mod guest;
mod ingress;
mod lan;
mod mount;
mod network;
mod node;
mod patch;
mod paths;
mod policy;
mod preparation;
mod reach;
mod registry;
mod report;
mod resources;
mod route;
mod run;
mod service;
mod serving;
mod snapshot;
mod task;
mod tasks;
mod trust;
mod tuning;
mod tunnel;
mod upload;
mod volume;
mod writable;

pub use assignment::{digest, managers};
pub use copy::{sent, sent_message};
pub use endpoints::network_endpoints;
pub use field::{enumerated, enumerated_unless_unspecified};
pub use guest::guest_spec;
pub use ingress::{ingress_entry, ingress_node_entry};
pub use network::{network_spec, static_names};
pub use patch::{delta_after, ingress_patch};
pub use paths::{PATHS_MAX_BYTES, host_paths, path_bytes, paths_report};
pub use preparation::PreparationReport;
pub use report::{Report, RunReport, TaskReport};
pub use run::{attachment, run_spec};
pub use service::{checked_service, service_spec};
pub use serving::{serving, serving_report};
pub use trust::{trust, trust_message};
pub use volume::instances;
