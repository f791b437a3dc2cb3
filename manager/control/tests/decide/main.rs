//! Tests of `decide` with the real state: commands go in, tasks come out.

#![allow(clippy::unwrap_used)]

mod claims;
mod data;
mod global;
mod hosts;
mod job;
mod lab;
mod liveness;
mod nodes;
mod order;
mod preference;
mod properties;
mod pull;
mod replicated;
mod restart;
mod scheduler;
mod update;
