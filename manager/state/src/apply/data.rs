//! The data of slots: what they claim, what hosts report of it, and its snapshots.

mod claim;
mod copy;
mod snapshot;
mod volume;
mod writable;
