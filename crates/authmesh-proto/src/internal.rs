//! Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.

pub use crate::keys::wait::{Fetcher, KeyWait};
