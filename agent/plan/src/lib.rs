//! What to do to this host: [`desired()`] turns an assignment into a [`World`], [`plan()`] turns two worlds into
//! operations. Pure: no tokio, no I/O, no clock, no randomness. Start reading at `desired`.
//!
//! A *world* describes a kernel's networking: namespaces, links, addresses, routes, forwarding and neighbour entries, and nftables
//! tables. `shoal-kernel` observes the actual one and carries each [`Op`] out.
//!
//! **Invariants**
//!
//! - Two equal worlds give an empty plan, whatever has caused an earlier difference.
//! - A plan may be abandoned after any operation, because the next one begins with what the kernel has.
//! - No rule leads to a destination before it answers, or after it stops.

mod admission;
mod announce;
pub mod capacity;
pub mod desired;
mod expected;
pub mod firewall;
pub mod forwarding;
mod impossible;
mod ip;
mod link_record;
pub mod listen;
pub mod mesh;
pub mod names;
pub mod nft;
pub mod ns;
mod obstacle;
pub mod op;
pub mod plan;
pub mod routing;
pub mod self_managed;
mod shared;
mod transit;
pub mod trial;
pub mod world;

pub use announce::{Announcements, announcements};
pub use desired::{Desired, HostFacts, desired, is_same_network, link_of, mesh_port, route_target};
pub use expected::{expected, lost_leads, recognise};
pub use link_record::LinkRecord;
pub use listen::{Listener, ListenerTargets, Listeners, Publisher};
pub use nft::{Backend, Flow, Flows, Table};
pub use ns::Ns;
pub use obstacle::Obstacle;
pub use op::Op;
pub use plan::plan;
pub use shared::{Set, Shared, differences};
pub use world::{
    Fdb, Firewall, FirewallAccess, Link, LinkKind, Namespace, Neighbour, Peer, PortFlags, Reentry, Route, SelfManaged,
    World,
};
