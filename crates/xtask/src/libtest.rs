//! Parses the output of test programs, which libtest (Rust's test harness) writes.

use crate::steps::Outcome;

/// Marks a test that could not run. The rest of the line names what is missing.
///
/// libtest cannot skip a test that has started, so `authmesh_test_support::tools::missing` panics with this text. Under plain
/// `cargo test`, the script `.cargo/runner` recognizes the marker.
const SKIP_MARKER: &str = "cannot run here: ";

/// Follows [`SKIP_MARKER`] if the test lacks an input that cannot be installed, such as files outside the repository.
pub(crate) const OPTIONAL_INPUT_MARKER: &str = "optional input: ";

/// A test that failed or was skipped, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TestProblem {
    pub(crate) test: String,
    pub(crate) text: String,
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: u64,
    pub(crate) failed: Vec<TestProblem>,
    /// Tests that lack a program or a privilege. The text names it.
    pub(crate) skipped: Vec<TestProblem>,
}

impl Counts {
    /// `None` if the test program ended before it printed its summary.
    pub(crate) fn parse(output: &str) -> Option<Self> {
        let result = output.lines().rev().find(|line| line.starts_with("test result: "))?;
        let mut counts = Self {
            passed: number_before(result, " passed")?,
            ..Self::default()
        };
        let failed_count = number_before(result, " failed")?;
        for test in output.lines().filter_map(failed_test_name) {
            let text = failure_output(output, test);
            let problem = |text: String| TestProblem {
                test: test.to_owned(),
                text,
            };
            match text.lines().find_map(|line| line.split_once(SKIP_MARKER)) {
                Some((_, missing)) => counts.skipped.push(problem(missing.trim().to_owned())),
                None => counts.failed.push(problem(text)),
            }
        }
        // Output of a test can garble the `... FAILED` lines. Such a failure must still count.
        let parsed_failures = (counts.failed.len() + counts.skipped.len()) as u64;
        if parsed_failures < failed_count {
            counts.failed.push(TestProblem {
                test: format!("{} more", failed_count - parsed_failures),
                text: output.to_owned(),
            });
        }
        Some(counts)
    }

    /// Counts the outcome of a check that is not a libtest test as one more test.
    pub(crate) fn add_check(&mut self, check: &str, outcome: Outcome) {
        let problem = |text| TestProblem {
            test: check.to_owned(),
            text,
        };
        match outcome {
            Outcome::Passed | Outcome::Warned(_) => self.passed += 1,
            Outcome::Failed(reason) => {
                println!("\n---- {check} ----\n{reason}");
                self.failed.push(problem(reason));
            }
            Outcome::Skipped(reason) => self.skipped.push(problem(reason)),
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
    }
}

fn test_lines(output: &str) -> impl Iterator<Item = &str> {
    output.lines().filter_map(|line| line.strip_prefix("test "))
}

/// Parses `NAME ... RESULT` into the name, and whether the result has been printed yet.
fn parse_test_line(line: &str) -> Option<(&str, bool)> {
    let (name, result) = line.split_once(" ... ")?;
    Some((
        name,
        ["ok", "FAILED", "ignored"].iter().any(|word| result.starts_with(word)),
    ))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) finished: usize,
    pub(crate) total: usize,
}

impl Progress {
    /// Reads the output of a test program that may still be running.
    pub(crate) fn parse(output: &str) -> Self {
        let tests = test_lines(output).filter_map(parse_test_line);
        let parse_total = |line: &str| line.strip_prefix("running ")?.split(' ').next()?.parse().ok();
        Self {
            finished: tests.filter(|(_, has_finished)| *has_finished).count(),
            total: output.lines().find_map(parse_total).unwrap_or(0),
        }
    }
}

/// The tests that are still running. With one thread, libtest prints a name before the test runs. With more, it reports
/// each test that has run for 60 s.
pub(crate) fn unfinished_tests(output: &str) -> Vec<&str> {
    let mut running = Vec::new();
    for line in test_lines(output) {
        let slow_test = line
            .split_once(" has been running for over ")
            .map(|(name, _)| (name, false));
        if let Some((name, has_finished)) = slow_test.or_else(|| parse_test_line(line)) {
            running.retain(|other| *other != name);
            running.extend((!has_finished).then_some(name));
        }
    }
    running
}

fn failed_test_name(line: &str) -> Option<&str> {
    line.strip_prefix("test ")?.strip_suffix(" ... FAILED")
}

fn number_before(line: &str, word: &str) -> Option<u64> {
    let (before, _) = line.split_once(word)?;
    before.rsplit(' ').next()?.parse().ok()
}

/// The output of a failed test: from its heading to the next one, or to the list at the end.
fn failure_output(output: &str, test: &str) -> String {
    let heading = format!("---- {test} stdout ----");
    let mut lines = output.lines().skip_while(|line| *line != heading).skip(1).peekable();
    let mut text = String::new();
    while let Some(line) = lines.next_if(|line| !line.starts_with("---- ") && *line != "failures:") {
        text.push_str(line);
        text.push('\n');
    }
    text.trim().to_owned()
}

#[cfg(test)]
mod tests {

    use super::*;

    const OUTPUT: &str = "\nrunning 4 tests\ntest a::holds ... ok\ntest b::breaks ... FAILED\ntest c::needs_nginx ... FAILED\ntest d ... ignored\n\nfailures:\n\n\
        ---- b::breaks stdout ----\n\nthread 'b::breaks' panicked at tests/b.rs:3:5:\nleft is 1\nright is 2\n\n\
        ---- c::needs_nginx stdout ----\n\nthread 'c::needs_nginx' panicked at tests/c.rs:9:5:\ncannot run here: `nginx` is not installed\n\n\n\
        failures:\n    b::breaks\n    c::needs_nginx\n\ntest result: FAILED. 1 passed; 2 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.10s\n";

    #[test]
    fn failures_and_skipped_tests_are_told_apart() {
        let counts = Counts::parse(OUTPUT).unwrap();
        assert_eq!(counts.passed, 1);
        assert_eq!(counts.failed.len(), 1);
        assert_eq!(counts.failed[0].test, "b::breaks");
        assert!(
            counts.failed[0].text.ends_with("right is 2"),
            "{}",
            counts.failed[0].text
        );
        let skipped = TestProblem {
            test: "c::needs_nginx".into(),
            text: "`nginx` is not installed".into(),
        };
        assert_eq!(counts.skipped, [skipped]);
    }

    #[test]
    fn slow_tests_count_as_running_until_they_finish() {
        let output = "running 3 tests\ntest a ... ok\ntest b has been running for over 60 seconds\n\
            test c has been running for over 60 seconds\ntest b ... FAILED\n";
        assert_eq!(Progress::parse(output), Progress { finished: 2, total: 3 });
        assert_eq!(unfinished_tests(output), ["c"]);
    }

    #[test]
    fn program_that_ended_early_has_no_result() {
        assert_eq!(
            Counts::parse("running 2 tests\ntest a ... ok\nSegmentation fault\n"),
            None
        );
        assert_eq!(Counts::parse(""), None);
    }

    #[test]
    fn failure_with_a_garbled_line_still_counts() {
        let garbled = "running 1 test\ntest a ... noise\nFAILED\n\ntest result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 0 filtered out\n";
        assert_eq!(Counts::parse(garbled).unwrap().failed.len(), 1);
    }
}
