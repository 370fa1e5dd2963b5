//! What the fuzz targets share.

pub mod fixture;
pub mod memory;
pub mod requests;
pub mod served;
pub mod wire;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Largest allocation that is allowed; a target sets it before the first input.
static LIMIT: AtomicUsize = AtomicUsize::new(usize::MAX);

/// No single allocation may be larger from now on.
pub fn allow_allocations_up_to(bytes: usize) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// Wraps the system allocator, and aborts on an oversized allocation, which means that an untrusted
/// length went unchecked.
struct Bounded;

#[global_allocator]
static ALLOCATOR: Bounded = Bounded;

fn check(bytes: usize) {
    if bytes > LIMIT.load(Ordering::Relaxed) {
        // The message allocates too.
        LIMIT.store(usize::MAX, Ordering::Relaxed);
        eprintln!("an allocation of {bytes} bytes is over the limit");
        std::process::abort();
    }
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Bounded {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        check(layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        check(layout.size());
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        check(bytes);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.realloc(at, layout, bytes) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(at, layout) }
    }
}
