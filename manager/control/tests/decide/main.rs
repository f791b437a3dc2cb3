//! Tests of `decide` with the real state: commands go in, tasks come out.

#![allow(clippy::unwrap_used)]

mod addresses;
mod availability;
mod claims;
mod copies;
mod data;
mod data_changes;
mod databases;
mod fixed_addresses;
mod global;
mod health;
mod histories;
mod hosts;
mod job;
mod lab;
mod liveness;
mod nodes;
mod order;
mod outages;
mod preference;
mod preparation;
mod projects;
mod properties;
mod release;
mod replicated;
mod reservations;
mod restart;
mod scheduler;
mod schedules;
mod second_writers;
mod seeded;
mod sharers;
mod sidecars;
mod silence;
mod slot_state;
mod snapshots;
mod stacks;
mod stalls;
mod unnamed;
mod update;
mod user_restart;
