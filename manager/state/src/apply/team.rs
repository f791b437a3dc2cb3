//! Users, what they own, and their quotas.

mod link_local;
mod outlive;
mod owner;
mod quota;
mod user;
