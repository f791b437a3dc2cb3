//! The program's allocator. A busy manager answers about a third more writes with mimalloc than with the system's.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Returns the calling thread's free memory to the kernel. By itself, mimalloc does that only while it is busy.
#[allow(unsafe_code, reason = "mimalloc has no safe interface for it")]
pub(super) fn release() {
    // SAFETY: The function has no precondition.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
