//! Tests the admin API.

mod abandoned;
mod access;
mod bulk;
mod cache;
mod members;
mod misses;
mod next_sign_in;
mod observations;
mod openapi;
mod revocations;
mod routes;
mod sign_outs;
mod warm;
