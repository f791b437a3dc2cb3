//! Plans for described hosts, without a kernel.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod fixture;
mod golden;
mod guests;
mod listen;
mod mesh;
mod order;
mod policy;
mod properties;
mod transport;
