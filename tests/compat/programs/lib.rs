//! Programs written for authmesh 0.1.0, and every public path of that version.
//!
//! Change nothing here to make it compile: it stands for programs that authmesh's authors cannot change.
#![allow(warnings, clippy::all)]

// The name under which the examples import what they share.
extern crate self as authmesh_examples;

#[path = "examples/src/lib.rs"]
mod shared;
pub use shared::*;

#[path = "examples/actix.rs"]
mod actix_example;
#[path = "examples/axum.rs"]
mod axum_example;
#[path = "examples/custom_data.rs"]
mod custom_data;
#[path = "examples/logout.rs"]
mod logout;
#[path = "examples/many_issuers.rs"]
mod many_issuers;
#[path = "examples/redis_tls.rs"]
mod redis_tls;
#[path = "examples/tonic.rs"]
mod tonic_example;

mod fields;
mod paths;
