//! Measures the memory per verdict with a program in `tests/benches/rivals`.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench memory -- [--json FILE] [--quick]
//! ```

use std::process::ExitCode;

use authmesh_benches as builds;

fn main() -> ExitCode {
    builds::run("authmesh-memory", &[])
}
