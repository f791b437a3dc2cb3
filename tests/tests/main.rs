//! Tests of the whole program and of the repository.
#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod arch;
mod faults;
mod lab;
mod package;
mod upgrade;
mod vm;
