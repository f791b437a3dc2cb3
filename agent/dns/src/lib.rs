//! The DNS resolver at 127.0.0.11 in every container.
//!
//! [`Zone::of`] turns the host's assignment into the names of its networks. [`answer`](answer::answer) maps a query to
//! a reply, or to [`Outcome::Forward`] if an upstream server must answer it. Both are pure: no socket, no clock, no
//! randomness. [`Resolver`] carries the bytes between containers, `answer` and the upstream servers. Start reading at
//! `answer`.
//!
//! A *cluster name* is the name or alias of a service, task or container on a Shoal network. All others are external.
//!
//! **Invariants**
//!
//! - A cluster name never leaves the host. Nor does the name of a task that has ended, nor an unknown single label, nor
//!   any name below the domain of a view.
//! - An answer comes from the newest zone at the time of the query.
//! - A container sees only its own networks. If it has no way out of them, its queries reach no upstream server.
//! - One container cannot use up the resolver (`share`).
//!
//! The name of a network is not a domain of its own: on a network called `dev`, `www.web.dev` is a public name unless a
//! container here has it. The price: after `gone` has been removed, `gone.dev` is forwarded.
//!
//! A *view* shows the same names once more, in the record schema of Kubernetes or Mesos and below a domain of its own
//! (`view`). Views are off unless [`Zone::with_views`] turns them on.
//!
//! Not done: DNSSEC (a client can validate by itself, through forwarding), a cache (upstream servers have one), reverse
//! zones above a single address (`1.0.10.in-addr.arpa`).

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod answer;
mod chance;
mod exits;
#[cfg(test)]
mod fixture;
mod frame;
mod instance;
mod labels;
mod network;
mod probe;
mod query;
mod reply;
mod resolv_conf;
mod responder;
mod reverse;
mod scope;
mod server;
mod share;
mod tcp;
mod upstream;
mod view;
mod zone;

pub use answer::{Outcome, answer};
pub use probe::{Counts, lookup};
pub use query::Transport;
pub use reply::{TTL_SECONDS, UDP_PAYLOAD};
pub use resolv_conf::{RESOLVER_ADDRESS, ResolvConf, upstream_servers};
pub use responder::Asker;
pub use scope::Scope;
pub use server::{Resolver, ServeError};
pub use upstream::{OwnWay, Servers, Way};
pub use view::http::{Page, mesos_page};
pub use zone::Zone;
