//! The tools of the end-to-end tests: a [`Lab`] of hosts that run the `shoal` binary of this build, the [`image`] that
//! their services run, and [`eventually`], which waits for a condition with a deadline.
//!
//! ```no_run
//! # use std::time::Duration;
//! use shoal_tests::{Shape, eventually, in_lab};
//!
//! in_lab(Shape { managers: 1, workers: 2 }, |lab| {
//!     lab.shoal("m1", ["network", "create", "blue"])?.success()?;
//!     eventually("the network is listed on w1's manager", Duration::from_secs(5), || {
//!         let networks = lab.shoal("m1", ["network", "ls"])?.success()?;
//!         anyhow::ensure!(networks.contains("blue"), "{networks}");
//!         Ok(())
//!     })
//! })
//! # .unwrap();
//! ```

mod control;
pub mod faults;
pub mod footprint;
pub mod image;
mod lab;
mod nobody;
mod output;
pub mod release;
pub mod runtimes;
mod scenario;
mod storage;
mod terminal;
mod underlay;
mod upgrade;
mod wait;

pub use control::control;
pub use lab::{Lab, Shape, built, target_dir};
pub use nobody::Nobody;
pub use output::Output;
pub use scenario::{Scenario, in_ipv6_lab, in_lab, in_lab_without_cluster, in_rootless_lab, in_shared_lab};
pub use storage::Storage;
pub use terminal::{Mode, Terminal};
pub use underlay::{Capture, canary};
pub use upgrade::{Check, Report, Upgrade};
pub use wait::eventually;
