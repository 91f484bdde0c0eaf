//! Outbound HTTP against real servers on loopback.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, unreachable_pub)]

mod addresses;
mod discovery;
mod end_to_end;
mod fixture;
mod introspection;
mod introspection_signed;
mod jwks;
mod key_complaints;
mod presets;
mod recording;
mod sign_out;
mod signer;
mod silence;
mod tls;
mod userinfo;
