//! The managers agree on one log (Raft, by `openraft`) and store it (`store`).
//!
//! The only crate that knows `openraft`. Raft: Ongaro and Ousterhout, "In Search of an Understandable
//! Consensus Algorithm", 2014; pre-vote and membership changes as in Ongaro's dissertation.
//!
//! [`Consensus`] proposes commands and publishes each new state. `machine` applies committed entries with `State::apply`, `store` keeps
//! the log, the vote and snapshots on disk, and `transport` and `server` carry messages between managers. Start reading at `consensus`.
//!
//! **Invariants**
//!
//! - A proposal is answered only when a majority has its entry on disk.
//! - A manager that cannot read an entry, or does not know the log's feature level, stops. It never skips one.
//! - The bytes of a released level never change (`golden`).

#![cfg_attr(test, allow(clippy::unwrap_used))]

/// Whether this fault of `sim::mutant` is active. Without the feature `sim` it never is, and none of it is compiled.
macro_rules! mutant {
    ($($name:ident)|+) => {{
        #[cfg(feature = "sim")]
        let at_work = [$(crate::sim::Mutant::$name),+].into_iter().any(crate::sim::mutant::at_work);
        #[cfg(not(feature = "sim"))]
        let at_work = false;
        at_work
    }};
}

mod appended;
mod appends;
mod batches;
mod codec;
pub mod consensus;
pub mod error;
mod failure;
pub mod files;
#[cfg(test)]
mod golden;
mod health;
pub mod leadership;
pub mod lock;
mod log_store;
mod machine;
mod membership;
pub mod open;
mod peers;
mod progress;
mod recover;
mod refusal;
mod rt;
mod seal;
mod sender;
mod server;
pub mod settings;
#[cfg(feature = "sim")]
pub mod sim;
pub mod space;
pub mod store;
#[cfg(test)]
mod suite;
mod transport;
mod types;

pub use consensus::Consensus;
pub use error::ProposeError;
pub use leadership::Leadership;
pub use open::{OpenError, create, migrate};
pub use recover::continue_alone;
pub use refusal::Refusal;
pub use server::{Member, Server, service};
pub use settings::{Connector, Heartbeat, Settings};
pub use store::{
    Owner,
    migration::is_due as needs_migration,
    snapshot::{read_state, write_state},
};
