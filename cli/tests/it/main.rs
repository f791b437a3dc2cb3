//! Tests that run the program `shoal`. They need root.
#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod compose_flags;
mod entering;
mod lab_hosts;
