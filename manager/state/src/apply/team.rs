//! Users, what they own, and their quotas.

mod outlive;
mod owner;
mod quota;
mod user;
