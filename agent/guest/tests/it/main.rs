//! The contracts with other container runtimes.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod cni;
mod netavark;
mod properties;
