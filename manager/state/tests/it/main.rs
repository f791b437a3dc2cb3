//! The state from outside: single commands, a golden script, and the properties that no sequence of commands breaks.
#![allow(clippy::unwrap_used)]

mod certificates;
mod commands;
mod containers;
mod encryption;
mod epoch;
mod files;
mod growth;
mod guards;
mod guests;
mod history;
mod host_access;
mod lans;
mod leases;
mod level;
mod machines;
mod network_changes;
mod outlive;
mod pods;
mod pools;
mod ports;
mod projection;
mod properties;
mod recorded;
mod recorder;
mod rights;
mod rotation;
mod routes;
mod scenario;
mod stacks;
mod teams;
mod transport;
mod uploads;
mod versions;
mod volumes;
mod world;
