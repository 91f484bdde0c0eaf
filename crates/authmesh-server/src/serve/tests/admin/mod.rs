//! Tests the admin API.

mod access;
mod bulk;
mod cache;
mod marks;
mod members;
mod misses;
mod observations;
mod openapi;
mod routes;
mod sign_outs;
mod warm;
