//! The agent: carries out on one host what the managers assign to it.
//!
//! [`Host`] exists from the daemon's start, in a cluster or not. [`Agent`] runs while the host is in one. It has these
//! loops. Each is level-triggered: whatever has happened, it looks at the present state and does the next thing.
//!
//! - `session` gets assignments from one manager at a time, and sends it heartbeats and reports (`report`).
//! - `network` brings the kernel's networking to what the assignment asks for, and repairs it.
//! - `tasks` does the same for the containers, and prepares for those that will replace others.
//! - `corrections` corrects the assignment by what this host sees, and without managers by what other hosts tell it.
//! - `surroundings` follows the host's own links, routes and addresses.
//! - `copies` gives each writable directory the files that the assignment names.
//! - `sampler` reads the counters for the history of usage.
//! - `kept_logs` deletes the output of ended tasks when it is no longer wanted.
//! - `leases` renews the leases of single writers on shared storage.
//! - `paths` checks the paths that services mount.
//! - `snapshots` takes and fetches snapshots of volumes, and renames volumes after a restore.
//! - `guests` does what containers of other runtimes need besides their network.
//! - `resolver` keeps the process running that answers DNS queries, and sends it what has changed.
//! - `routes` keeps the process running that serves routes, and sends it their tasks and certificates.
//! - `proxy::held` fetches those certificates, and the other files of routes.
//! - `failover` keeps the process running that takes floating addresses, and reports which the host has.
//! - `probes` sends packets to backends and to a few other hosts, and examines ports and containers.
//!
//! **Invariants**
//!
//! - A container's first process starts after its network namespace is wired and its resolver listens.
//! - A namespace is removed after its container has ended.
//! - A task with a lease runs only while the managers confirm it.
//! - Containers follow an assignment once it is stored, and never one of a lower generation. The network follows it at once.
//! - No container ends because this process ends, or because every manager does.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod agent;
mod api;
mod attach;
mod bind_sources;
mod boot;
mod containers;
mod copies;
mod corrections;
mod disk;
mod failover;
mod files;
#[cfg(test)]
mod fixture;
pub mod floating;
mod guests;
mod health;
pub mod helper;
mod history;
mod host;
mod kept_logs;
mod leases;
mod memory;
mod name_servers;
mod network;
mod network_check;
mod probes;
pub mod proxy;
mod pulls;
mod registries;
pub mod resolver;
mod routes;
mod sampler;
mod session;
mod shutdown;
mod snapshot_contents;
mod snapshots;
mod store;
mod surroundings;
mod tasks;
mod unnamed;
mod uploads;
mod usage;
mod volumes;
mod yielded;

pub use agent::{Agent, AgentStatus, Membership};
pub use api::containers::{Sessions, containers_service, local_containers_service};
pub use api::logs::{Logs, logs_service};
pub use api::peers::{Peers, peers_service};
pub use api::probes::{Probes, probes_service};
pub use disk::{Disk, Marks, created_ms};
pub use guests::Guests;
pub use host::{Error, Host, HostConfig, Standing};
pub use memory::HostMemory;
pub use shoal_kernel::load_br_netfilter;
pub use shutdown::{Error as ShutdownError, shut_down_without_daemon};
pub use usage::{ContainerUsage, HostUsage};
