//! Chooses the node of a task: [`filter`] says where it may run, [`spread`] where it should.

pub(crate) mod branch;
mod choice;
pub(crate) mod data;
pub(crate) mod filter;
pub(crate) mod resting;
pub(crate) mod sentence;
pub mod sharers;
mod shares;
mod sharing;
mod spare;
pub(crate) mod spread;
pub(crate) mod together;
pub mod uneven;

pub(crate) use data::Data;
pub use shares::on_mount_points;
pub use sharing::sharing;
pub use spare::check_spare_capacity;
pub(crate) use spread::{Occupancy, Spread, Wish};
