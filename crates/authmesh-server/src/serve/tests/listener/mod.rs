//! Tests connection limits and idle timeouts.

mod backlog;
mod idle;
mod slots;
pub(super) mod tls;
