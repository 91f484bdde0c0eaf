//! The `authmesh` binary: forward auth, the admin API, development mode, and the operator's commands.
#![forbid(unsafe_code)]

mod cli;
pub mod config;
pub mod dev;
mod files;
mod gossip;
mod ids;
#[cfg(test)]
mod manual;
mod output;
mod random;
mod redis;
mod serve;
mod signals;

use std::process::ExitCode;

/// The system allocator would retain most of the memory that a burst of revocations needs.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match signals::Signals::install() {
        Ok(signals) => cli::main(&signals),
        Err(error) => {
            eprintln!("authmesh: could not install signal handlers: {error}");
            ExitCode::from(2)
        }
    }
}
