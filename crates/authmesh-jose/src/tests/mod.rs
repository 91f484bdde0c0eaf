//! Tests of keys, JWKS and verification, with generated keys. The examples of the RFCs run in `tests/rfc_examples.rs`.

mod jwk;
mod keys;
mod rules;
mod set;
mod spelling;
mod verify;
