//! End-to-end tests: real daemons, Raft, TLS, links, containers and DNS packets.
#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod bare;
mod corpus;
mod disk;
mod docker_networking;
mod encrypted;
mod engine;
mod files;
mod first;
mod guests;
mod hands_off;
mod health;
mod ingress;
mod ipv6;
mod limits;
mod options;
mod pods;
mod purge;
mod random;
mod reboot;
mod refused;
mod registries;
mod rootless;
mod scripts;
mod shutdown;
mod stacks;
mod survive;
mod update;
mod volumes;
mod work;
