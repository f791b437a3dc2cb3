//! What to do to this host: [`desired()`] turns an assignment into a [`World`], [`plan()`] turns two worlds into
//! operations. Pure: no tokio, no I/O, no clock, no randomness.

pub mod capacity;
pub mod desired;
mod expected;
pub mod firewall;
pub mod forwarding;
mod impossible;
pub mod listen;
pub mod mesh;
pub mod names;
pub mod nft;
pub mod ns;
pub mod op;
pub mod plan;
pub mod routing;
mod shared;
pub mod tenant;
mod trouble;
mod why;
pub mod world;

pub use desired::{Desired, HostFacts, desired, is_same_network, link_of, listeners};
pub use expected::{expected, lost_leads, recognise};
pub use listen::{Behind, Holder, Listener, Listeners};
pub use ns::Ns;
pub use op::Op;
pub use plan::plan;
pub use shared::{Set, Shared, differences};
pub use trouble::{Trouble, TroubleKind};
pub use why::Why;
pub use world::{
    Backend, Fdb, Firewall, Flow, Flows, Link, LinkKind, Namespace, Neighbour, Peer, PortFlags, Route, Table, World,
};
