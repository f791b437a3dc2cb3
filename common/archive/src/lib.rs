//! Tar archives, for layers, volumes, `image load` and `cp`. The client uses this crate too, so it needs nothing that only
//! Linux has.
//!
//! **Archives are untrusted, and reading one takes bounded memory.** [`Reader`] is the only reader of tar in the
//! program. The reader of the crate `tar` loads extended headers of any size, so the clippy configuration forbids it.

mod compression;
pub mod copy;
mod entry;
mod extract;
pub mod images;
mod pax;
mod reader;
mod writer;

pub use compression::{compress, decompress};
pub use entry::{Content, Entry, Kind};
pub use extract::{Owners, extract, extract_chosen};
pub use reader::Reader;
pub use writer::Writer;

use std::io;

/// An archive is a sequence of blocks of this size.
const BLOCK_BYTES: u64 = 512;

/// Linux's `PATH_MAX`. It also limits the depth of a walk.
const PATH_MAX_BYTES: usize = 4096;

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}
