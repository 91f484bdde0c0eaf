//! Proof that `authmesh-proto` needs no standard library.
//!
//! `#![no_std]` on a crate says nothing about its dependencies. This static library defines its own panic handler. If
//! any dependency links std, there are two handlers, and the compiler stops with E0152.
//!
//! The library is only checked, never run.
#![no_std]

use core::alloc::{GlobalAlloc, Layout};

extern crate authmesh_proto as _;

// A negative control: with this feature the build must fail, or else the check proves nothing.
#[cfg(feature = "control")]
extern crate std;

#[panic_handler]
fn on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    loop {
        core::hint::spin_loop();
    }
}

/// `alloc` needs an allocator, which std would provide.
struct NoMemory;

// SAFETY: `alloc` always returns null, which the contract of `GlobalAlloc` allows as "out of memory". So no block ever
// exists, and `dealloc` is never called with one. Neither method unwinds.
unsafe impl GlobalAlloc for NoMemory {
    unsafe fn alloc(&self, _: Layout) -> *mut u8 {
        core::ptr::null_mut()
    }

    unsafe fn dealloc(&self, _: *mut u8, _: Layout) {}
}

#[global_allocator]
static ALLOCATOR: NoMemory = NoMemory;
