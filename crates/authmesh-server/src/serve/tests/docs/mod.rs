//! Tests that the manual and SECURITY.md match the server.

mod reference;
mod threats;
mod token_api;
