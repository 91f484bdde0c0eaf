//! Implements the ports for `Faulty`. Each `impl` denies `clippy::missing_trait_methods`, so that methods with a
//! default body are forwarded as well.

mod bus;
mod gossip;
mod keys;
mod log;
mod members;
mod store;
mod tokens;
