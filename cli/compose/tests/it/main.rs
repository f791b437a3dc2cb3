//! Whole stack files and projects.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod commands;
mod corpus;
mod defaults;
mod guide;
mod projects;
