//! Checks that the tests can reuse what `cargo run` and `cargo xtask` have compiled.
//!
//! Cargo compiles a dependency again, with all its dependents, if the tests enable a different set of its features.

use std::collections::BTreeSet;

use anyhow::ensure;

use crate::Result;
use crate::shell;
use crate::tools::Tools;
use crate::workspace::Workspace;

/// The package that turns on the tests' features in every build. It has no code, so it is left out of the comparison.
/// The final space ends the name in the output of `cargo tree`.
const FEATURES_PACKAGE: &str = "authmesh-test-features ";

pub(crate) fn check(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let list = |selection: &[&str]| {
        let mut tree = tools.cargo(workspace);
        tree.args(["tree", "--locked", "--prefix=none", "--format={p} with [{f}]"]);
        shell::read(tree.args(selection))
    };

    let server = list(&[
        "--edges=no-dev",
        "--package=authmesh-server",
        "--package=authmesh-test-features",
    ])?;
    let programs = server + &list(&["--edges=no-dev", "--package=xtask"])?;
    let differences = find_differences(&programs, &list(&["--workspace"])?);
    let advice = "add the missing features to tests/support/features/Cargo.toml";
    ensure!(differences.is_empty(), "{advice}:\n{}", differences.join("\n"));
    Ok(())
}

/// Describes each package whose features differ between `programs` and `tests`. Both are outputs of `cargo tree`.
fn find_differences(programs: &str, tests: &str) -> Vec<String> {
    fn packages_with_features(list: &str) -> BTreeSet<(&str, &str)> {
        let lines = list.lines().filter(|line| !line.starts_with(FEATURES_PACKAGE));
        // `(*)` marks a package that was listed before.
        lines
            .filter_map(|line| line.trim_end_matches(" (*)").split_once(" with "))
            .collect()
    }
    let programs = packages_with_features(programs);
    let tests = packages_with_features(tests);
    let describe = |&(package, features): &(&str, &str)| {
        let in_tests = tests.iter().filter(|(other, _)| *other == package);
        let in_tests: Vec<&str> = in_tests.map(|(_, features)| *features).collect();
        format!("{package} has {features}, but in the tests {}", in_tests.join(" and "))
    };
    programs.difference(&tests).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_that_only_tests_enable_is_named() {
        let programs = "a v1 with [std]\nb v1 with [rt]\nb v1 with [rt] (*)\nauthmesh-test-features v0 with []\n";
        let tests = "a v1 with [] (*)\na v1 with [std] (*)\nb v1 with [rt,test-util]\nc v1 with []\n";
        assert_eq!(
            find_differences(programs, tests),
            ["b v1 has [rt], but in the tests [rt,test-util]"]
        );
    }
}
