//! Starts a supervised process, prints its ID, and waits to be killed. Used to test that no process survives a test
//! run.

use std::io::Read;

use authmesh_test_support::process::{Process, command};

fn main() -> std::io::Result<()> {
    let mut sleep = command("sleep");
    sleep.arg("600");
    let process = Process::spawn("sleep", sleep);
    println!("{}", process.id());
    std::io::stdin().read_to_end(&mut Vec::new()).map(drop)
}
