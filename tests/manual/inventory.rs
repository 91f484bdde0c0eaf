//! Every code block of the manual has a test, every test that a page names exists, and the README quotes its sources.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::process::Command;

use authmesh_manual_tests::{CLAIMS, inventory};
use authmesh_test_support::manual::docs;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::{files, read, root};

/// The names of all tests in the repository.
fn tests() -> BTreeSet<String> {
    let folders = ["crates", "docs/examples", "tests"].map(|folder| files(&root().join(folder)));
    let mut names = BTreeSet::new();
    for file in folders
        .iter()
        .flatten()
        .filter(|file| file.extension().is_some_and(|kind| kind == "rs"))
    {
        let text = std::fs::read_to_string(file).unwrap();
        let mut is_test = false;
        for line in text.lines().map(str::trim) {
            let name = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ");
            if let Some((name, _)) = name.and_then(|rest| rest.split_once('(')) {
                names.extend(is_test.then(|| name.to_owned()));
            }
            is_test =
                line.starts_with("#[test]") || line.starts_with("#[tokio::test") || is_test && line.starts_with("#[");
        }
    }
    let scenarios = ["tests/providers", "tests/kubernetes/scenarios"].map(|folder| files(&root().join(folder)));
    for file in scenarios
        .iter()
        .flatten()
        .filter(|file| file.extension().is_some_and(|kind| kind == "py"))
    {
        let text = std::fs::read_to_string(file).unwrap();
        let functions = text
            .lines()
            .filter_map(|line| Some(line.strip_prefix("def ")?.split_once('(')?.0));
        names.extend(functions.map(str::to_owned));
    }
    assert!(names.len() > 1_000, "only {} tests were found", names.len());
    names
}

#[test]
fn every_code_block_of_the_manual_has_a_test() {
    let blocks = inventory();
    let forgotten = blocks.iter().filter(|(claim, _)| claim.is_none());
    let forgotten: Vec<String> = forgotten
        .map(|(_, block)| format!("{}:{} ({})", block.page, block.line, block.language))
        .collect();
    assert!(
        forgotten.is_empty(),
        "name a test in tests/manual/claims.txt for {}",
        forgotten.join(", ")
    );
    let tests = tests();
    for claim in CLAIMS.iter() {
        let used = blocks.iter().any(|(used, _)| *used == Some(claim));
        assert!(
            used,
            "no code block needs the line {claim:?} of tests/manual/claims.txt"
        );
        assert!(
            claim.test.is_none_or(|test| tests.contains(test)),
            "there is no such test: {claim:?}"
        );
    }
}

#[test]
fn every_page_is_in_the_menu() {
    let menu = read("docs/SUMMARY.md");
    let mut unlisted = docs();
    unlisted.retain(|page| !menu.contains(&format!("]({})", page.trim_start_matches("docs/"))));
    assert_eq!(unlisted, ["docs/SUMMARY.md"]);
}

/// The first number after `label` in a page.
fn figure_after(page: &str, label: &str) -> f64 {
    let text = read(page);
    let (_, rest) = text
        .split_once(label)
        .unwrap_or_else(|| panic!("{page} lacks {label:?}"));
    let mut numbers = rest.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
    numbers.find_map(|number| number.parse().ok()).unwrap()
}

#[test]
fn readme_quotes_the_measured_figures() {
    let benchmark = |row| figure_after("docs/benchmarks.md", row);
    let added_percent = |row| ((benchmark(row) - 1.0) * 100.0).round();
    let hit = benchmark("| **authmesh**, `verify` |");
    let signature = benchmark("| jsonwebtoken, RS256 |");
    let package = added_percent("| **authmesh middleware, 90 % hits** |");
    let library = added_percent("| PyJWT, jose or golang-jwt without a cache |");
    let revocation = figure_after("chaos/report.md", "from the request to the last node, median");

    let readme = read("README.md");
    for quote in [
        format!("takes {hit} µs"),
        format!("against {signature} µs"),
        format!("authmesh adds {package} %"),
        format!("PyJWT adds {library} %"),
        format!("a median of {revocation} ms"),
    ] {
        assert!(readme.contains(&quote), "README.md must say {quote:?}");
    }
}

/// Cargo finds the crates and features that the pages tell readers to add, in a project beside the clone.
#[test]
fn dependencies_in_the_manual_exist() {
    let package = "[package]\nname = \"example\"\nversion = \"0.0.0\"\nedition = \"2024\"\n[workspace]\n";
    let blocks = inventory().into_iter().map(|(_, block)| block);
    let lists: Vec<_> = blocks
        .filter(|block| {
            ["authmesh = {", "cargo add "]
                .iter()
                .any(|list| block.text.contains(list))
        })
        .collect();
    assert!(lists.len() >= 3, "only {} lists were found", lists.len());
    for block in lists {
        let folder = tempfile::tempdir().unwrap();
        symlink(root(), folder.path().join("authmesh")).unwrap();
        let project = folder.path().join("orders");
        std::fs::create_dir_all(project.join("src")).unwrap();
        std::fs::write(project.join("src/main.rs"), "fn main() {}").unwrap();
        std::fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
        let section = match &*block.language {
            "toml" if !block.text.starts_with('[') => "[dependencies]\n",
            _ => "",
        };
        let list = if block.language == "toml" { &*block.text } else { "" };
        std::fs::write(project.join("Cargo.toml"), format!("{package}{section}{list}")).unwrap();
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        for line in block.text.lines().filter_map(|line| line.strip_prefix("cargo add ")) {
            run(Command::new(&cargo)
                .args(["add", "--offline"])
                .args(line.split(' '))
                .current_dir(&project));
        }
        run(Command::new(&cargo)
            .args(["tree", "--offline", "--depth", "1"])
            .current_dir(&project));
    }
}
