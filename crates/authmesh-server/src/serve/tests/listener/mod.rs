//! Tests connection limits and idle timeouts.

mod idle;
mod slots;
pub(super) mod tls;
