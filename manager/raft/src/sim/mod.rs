//! A simulation of the managers' consensus: the code of this crate and of the state, with simulated time, network and
//! disks. A run has one thread and one seed, and the same seed gives the same run.
//!
//! Real: openraft, the log and its file formats, snapshots, the state machine, forwarding, reads, membership. Simulated
//! or missing: TLS, gRPC, the kernel, the daemon. `oracle.rs` checks what must hold. `mutant.rs` contains faults that
//! prove the checks.

mod clock;
mod cluster;
mod commands;
pub(crate) mod dice;
mod disk;
mod machines;
mod many;
pub(crate) mod mutant;
mod net;
pub(crate) mod oracle;
mod run;
pub(crate) mod runtime;
mod snapshots;
pub mod watch;

pub use cluster::Counts;
pub use many::{Total, many};
pub use mutant::Mutant;
pub use run::{Plan, Report, run};
