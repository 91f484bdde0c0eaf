//! The code of the `authmesh` binary: forward auth, the admin API, development mode, and the operator's commands.
//!
//! This library exists for the binary and its fuzz targets, and has no stable API. To embed a node, use the crate
//! `authmesh`.
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod cli;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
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

/// The parsers that fuzz targets call.
#[doc(hidden)]
pub mod parsers {
    pub use crate::cli::{List, is_json, read_list};
    pub use crate::serve::path_interpretations;
}

/// Runs the command in the process's arguments.
#[doc(hidden)]
pub fn main() -> ExitCode {
    match signals::Signals::install() {
        Ok(signals) => cli::main(&signals),
        Err(error) => {
            eprintln!("authmesh: could not install signal handlers: {error}");
            ExitCode::from(2)
        }
    }
}
