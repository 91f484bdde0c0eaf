//! Counts the CPU instructions of a cache hit with callgrind. Unlike a timing, the count hardly depends on other load.
//!
//! The program `hit-probe` causes hits in the L1 cache, and `endpoint-probe` causes them through each endpoint of the
//! server. Neither count includes the start-up.

use std::path::Path;

use anyhow::{Context as _, anyhow};
use fs_err as fs;

use crate::Result;
use crate::shell;
use crate::steps::Outcome;
use crate::tools::Tools;
use crate::workspace::Workspace;

const LIMITS_FILE: &str = "tests/benches/costs/instructions.limit";

const MEASURED_HITS: u64 = 20_000;
const COUNTED_FUNCTION: &str = "hit_probe::counted_hits";

/// Instructions per hit, by the name of the measurement.
type InstructionCounts = Vec<(String, u64)>;

/// Compares the instructions per hit with the limits. Both probe programs and the server must be built.
pub(crate) fn run(workspace: &Workspace, tools: &Tools) -> Outcome {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        return Outcome::Skipped("the limits apply to Linux on x86-64 only".into());
    }
    let outcome = read_limits(workspace.root()).and_then(|limits| {
        let mut counts = vec![("hit".to_owned(), count_l1_hit(workspace, tools)?)];
        counts.extend(count_endpoint_hits(workspace, tools)?);
        for (name, count) in &counts {
            println!("    {count} instructions for {name}");
        }
        Ok(compare_with_limits(&counts, &limits))
    });
    outcome.unwrap_or_else(Outcome::from)
}

fn compare_with_limits(counts: &InstructionCounts, limits: &InstructionCounts) -> Outcome {
    let names = |counts: &InstructionCounts| counts.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
    if names(counts) != names(limits) {
        let counts = names(counts).join(", ");
        let limits = names(limits).join(", ");
        return Outcome::Failed(format!(
            "{LIMITS_FILE} has limits for {limits}, but there are figures for {counts}"
        ));
    }
    let pairs = counts.iter().zip(limits);
    let exceeded = pairs.filter(|((_, count), (_, limit))| count > limit);
    let exceeded: Vec<String> = exceeded
        .map(|((name, count), (_, limit))| format!("{name} takes {count}, the limit is {limit}"))
        .collect();
    if exceeded.is_empty() {
        return Outcome::Passed;
    }
    Outcome::Failed(format!(
        "too many instructions: {}. `callgrind_annotate` of callgrind.NAME.out in the target directory shows where they go; raise \
         {LIMITS_FILE} only with a reason",
        exceeded.join("; ")
    ))
}

fn count_endpoint_hits(workspace: &Workspace, tools: &Tools) -> Result<InstructionCounts> {
    let mut probe = tools.program(workspace, workspace.debug_program("endpoint-probe"));
    probe
        .current_dir(workspace.target())
        .env("AUTHMESH_BIN", workspace.debug_program("authmesh"));
    let output = shell::read(&mut probe)?;
    parse_counts(&output).with_context(|| format!("endpoint-probe printed no counts:\n{output}"))
}

fn count_l1_hit(workspace: &Workspace, tools: &Tools) -> Result<u64> {
    let out = workspace.target().join("callgrind.hit.out");
    let mut valgrind = tools.program(workspace, "valgrind");
    valgrind
        .args(["--tool=callgrind", "--quiet"])
        .arg(format!("--toggle-collect={COUNTED_FUNCTION}"))
        .arg(format!("--callgrind-out-file={}", out.display()))
        .arg(workspace.debug_program("hit-probe"))
        .arg(MEASURED_HITS.to_string());
    shell::read(&mut valgrind)?;
    let text = fs::read_to_string(&out)?;
    // If the function is renamed, callgrind counts nothing, which would be below every limit.
    let total = parse_total(&text).filter(|total| *total > 0);
    let total = total.ok_or_else(|| anyhow!("{} has no count for {COUNTED_FUNCTION}", out.display()))?;
    Ok(total / MEASURED_HITS)
}

/// Reads the total from callgrind's output: `summary: N`, or `totals: N` at the end.
fn parse_total(text: &str) -> Option<u64> {
    let total = |line: &str| {
        let number = line
            .strip_prefix("summary: ")
            .or_else(|| line.strip_prefix("totals: "))?;
        number.trim().parse().ok()
    };
    text.lines().find_map(total)
}

fn read_limits(root: &Path) -> Result<InstructionCounts> {
    parse_counts(&fs::read_to_string(root.join(LIMITS_FILE))?)
        .with_context(|| format!("each line of {LIMITS_FILE} must have a name and a number, apart from `#` comments"))
}

/// Parses lines of the form `NAME NUMBER`, and skips `#` comments. `None` if a line is malformed or there is none.
fn parse_counts(text: &str) -> Option<InstructionCounts> {
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let counts: Option<InstructionCounts> = lines
        .map(|line| {
            let (name, number) = line.split_once(' ')?;
            Some((name.to_owned(), number.replace('_', "").parse().ok()?))
        })
        .collect();
    counts.filter(|counts| !counts.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeding_a_limit_fails_with_advice() {
        let limits = parse_counts("# why\n\nhit 2_000\nverify 9_000\n").unwrap();
        assert_eq!(
            compare_with_limits(&parse_counts("hit 2000\nverify 1").unwrap(), &limits),
            Outcome::Passed
        );
        let outcome = compare_with_limits(&parse_counts("hit 2001\nverify 1").unwrap(), &limits);
        let Outcome::Failed(why) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(why.contains("hit takes 2001"), "{why}");
        assert!(why.contains(LIMITS_FILE), "{why}");
        assert!(
            matches!(
                compare_with_limits(&parse_counts("hit 1").unwrap(), &limits),
                Outcome::Failed(_)
            ),
            "one is missing"
        );
    }

    #[test]
    fn total_is_read_from_callgrind_output() {
        assert_eq!(
            parse_total("version: 1\nevents: Ir\nsummary: 123456\n\nfn=(1) main\n"),
            Some(123_456)
        );
        assert_eq!(parse_total("version: 1\n\ntotals: 77\n"), Some(77));
        assert_eq!(parse_total("version: 1\n"), None);
    }

    #[test]
    fn each_line_has_a_name_and_a_number() {
        for text in ["# why\n", "1\n", "hit many\n", "hit\n"] {
            assert_eq!(parse_counts(text), None, "{text:?}");
        }
    }
}
