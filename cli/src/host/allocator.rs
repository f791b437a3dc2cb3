//! The program's allocator: the system's in a supervisor, and mimalloc in all other processes.
//!
//! A busy manager answers about a third more writes with mimalloc. But a process that uses it needs 300 KiB more, and
//! each container has a supervisor.

#![allow(unsafe_code, reason = "an allocator deals in pointers")]

use mimalloc::MiMalloc;
use std::{
    alloc::{GlobalAlloc, Layout, System},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

#[global_allocator]
static ALLOCATOR: Either = Either;

/// Set before the first allocation, and never changed afterwards.
static IS_SUPERVISOR: AtomicBool = AtomicBool::new(false);

/// `main` would be too late, because Rust allocates before it. Only glibc passes the arguments to such a function.
#[cfg(target_env = "gnu")]
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn(std::ffi::c_int, *const *const std::ffi::c_char) = {
    extern "C" fn choose(argc: std::ffi::c_int, argv: *const *const std::ffi::c_char) {
        // SAFETY: `argv` has `argc` pointers to strings that end with NUL.
        IS_SUPERVISOR.store(argc > 1 && unsafe { std::ffi::CStr::from_ptr(*argv.add(1)) } == c"supervise", Relaxed);
    }
    choose
};

/// Returns the calling thread's free memory to the kernel. By itself, mimalloc does that only while it is busy.
pub(super) fn release() {
    // SAFETY: The function has no precondition.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

struct Either;

// SAFETY: All calls of a process go unchanged to the same allocator.
unsafe impl GlobalAlloc for Either {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe { if IS_SUPERVISOR.load(Relaxed) { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        unsafe { if IS_SUPERVISOR.load(Relaxed) { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) } }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe {
            if IS_SUPERVISOR.load(Relaxed) { System.dealloc(block, layout) } else { MiMalloc.dealloc(block, layout) }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match IS_SUPERVISOR.load(Relaxed) {
            true => unsafe { System.realloc(block, layout, size) },
            false => unsafe { MiMalloc.realloc(block, layout, size) },
        }
    }
}
