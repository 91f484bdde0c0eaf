//! The `authmesh` binary.
#![forbid(unsafe_code)]

use std::process::ExitCode;

/// The system allocator would retain most of the memory that a burst of revocations needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    authmesh_server::main()
}
