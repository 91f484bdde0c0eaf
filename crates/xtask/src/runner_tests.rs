//! Tests `.cargo/runner`, the script that makes `cargo test` report a test as skipped if a tool that it needs is
//! missing. The test runs its own binary again through the script, with only the tests `first` and `second`.

use std::env;
use std::process::Command;

/// The variable that sets the outcomes of `first` and `second` in the inner process, such as `skip,pass`.
const OUTCOMES_VARIABLE: &str = "XTASK_TEST_ENDINGS";

fn act_out_outcome(position: usize) {
    let outcomes = env::var(OUTCOMES_VARIABLE).unwrap_or_default();
    match outcomes.split(',').nth(position) {
        Some("skip") => panic!("cannot run here: `redis-server` is not installed"),
        Some("fail") => panic!("left is 1"),
        Some("crash") => std::process::exit(101),
        _ => {}
    }
}

#[test]
#[ignore = "only the test of the runner starts it"]
fn first() {
    act_out_outcome(0);
}

#[test]
#[ignore = "only the test of the runner starts it"]
fn second() {
    act_out_outcome(1);
}

/// Returns whether the run succeeded, and its output.
fn run(outcomes: &str, option: &str) -> (bool, String) {
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.cargo/runner"))
        .arg(env::current_exe().unwrap())
        .args(["runner_tests", "--ignored", option])
        .env(OUTCOMES_VARIABLE, outcomes)
        .output()
        .unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn cargo_test_skips_a_test_that_lacks_a_program_and_nothing_else() {
    let skipped = "test runner_tests::first ... ignored, `redis-server` is not installed";
    for option in ["--test-threads=1", "--test-threads=2", "--quiet", "--color=always"] {
        let (is_success, output) = run("pass,pass", option);
        assert!(is_success, "{output}");
        assert!(output.contains("2 passed; 0 failed"), "{output}");

        let (is_success, output) = run("skip,pass", option);
        assert!(is_success, "{output}");
        assert!(output.contains(skipped), "{output}");
        assert!(output.contains("ok. 1 passed; 0 failed; 1 ignored"), "{output}");
        assert!(!output.contains("FAILED"), "{output}");

        let (is_success, output) = run("skip,fail", option);
        assert!(!is_success, "{output}");
        assert!(output.contains(skipped), "{output}");
        assert!(output.contains("FAILED. 0 passed; 1 failed; 1 ignored"), "{output}");
        assert!(output.contains("left is 1"), "{output}");

        assert!(!run("skip,crash", option).0);
    }
}
