//! The program's allocator. A busy manager answers about a third more writes with mimalloc than with the system's.
//!
//! `shoal-supervisor` uses the system's allocator.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Returns the calling thread's free memory to the kernel. By itself, mimalloc does that only while it is busy.
pub(super) fn release() {
    mimalloc::collect(true);
}
