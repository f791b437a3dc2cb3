//! Against a real kernel, in namespaces. They need root.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod admission;
mod bridges;
mod converge;
mod cost;
mod dataplane;
mod firewall;
mod fixture;
mod flows;
mod forwarding;
mod idle;
mod macvlan;
mod ports;
mod real_kernel;
mod self_managed;
mod spoofing;
mod tables;
mod tunnel;
mod underlay;
mod vxlan;
