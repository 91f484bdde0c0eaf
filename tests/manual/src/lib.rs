//! Runs the code blocks of the manual as a reader would. `claims.txt` names the test of each block.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod claims;
mod reader;

pub use claims::{CLAIMS, Claim, inventory};
pub use reader::Reader;
