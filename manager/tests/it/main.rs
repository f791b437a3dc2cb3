//! Managers behind their real API.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod access;
mod divergence;
mod lines;
mod one_manager;
mod raise;
mod stage;
mod users;
