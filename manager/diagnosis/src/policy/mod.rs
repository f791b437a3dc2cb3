//! What users should know about the policy of a network: the rules that it lacks, and what it does not cover.

pub(crate) mod drops;
mod learned;
pub mod warnings;

pub use learned::{Learned, missing};
