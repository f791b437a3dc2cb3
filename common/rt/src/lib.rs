//! The building blocks that need tokio or I/O: clocks, backoff, owned tasks, byte streams, telemetry, durable files,
//! and mutual TLS between hosts.

pub mod apart;
pub mod backoff;
mod boxed;
pub mod bucket;
pub mod channels;
pub mod chunks;
pub mod clock;
pub mod connect;
pub mod connections;
pub mod durable;
mod handshake;
pub mod identity;
pub mod incoming;
pub mod json;
pub mod middleware;
pub mod msgpack;
pub mod mutex;
pub mod not_a_manager;
pub mod paced;
pub mod passed_on;
pub mod peer;
pub mod removed;
pub mod tasks;
pub mod telemetry;
mod tempo;
pub mod tls;
pub mod token;
mod turns;
mod user_key;

pub use backoff::Backoff;
pub use boxed::Boxed;
pub use bucket::{Buckets, Rate};
pub use channels::Channels;
pub use connect::{Expect, connect};
pub use connections::Connections;
pub use identity::{Credentials, Identity};
pub use incoming::Incoming;
pub use paced::Paced;
pub use peer::{Peer, PeerIdentity, UserPeer};
pub use removed::Removed;
pub use tasks::{Fatal, Tasks};
pub use tempo::Tempo;
pub use token::JoinToken;
pub use user_key::{PemKey, UserKey};
