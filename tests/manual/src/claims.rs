//! Parses `claims.txt`, which names the test that runs or checks each code block of the manual.

use std::sync::LazyLock;

use authmesh_test_support::manual::{Block, blocks, pages};

/// Columns: page (`*` for all), language, a substring of the block (empty to match any), and the test or
/// `not run: REASON`. The first matching line applies.
const CLAIMS_FILE: &str = include_str!("../claims.txt");

/// A line of `claims.txt`.
#[derive(Debug, PartialEq, Eq)]
pub struct Claim {
    page: &'static str,
    language: &'static str,
    substring: &'static str,
    /// The test, or `None` for `not run`. [`Reader::follow`](super::Reader::follow) runs exactly the blocks of its
    /// test.
    pub test: Option<&'static str>,
}

/// All lines of `claims.txt`.
pub static CLAIMS: LazyLock<Vec<Claim>> = LazyLock::new(|| {
    let claims = CLAIMS_FILE.lines().map(|line| {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let [page, language, substring, test] = columns[..] else {
            panic!("not four columns in claims.txt: {line}")
        };
        Claim {
            page,
            language,
            substring,
            test: (!test.starts_with("not run: ")).then_some(test),
        }
    });
    claims.collect()
});

impl Claim {
    fn matches(&self, block: &Block) -> bool {
        ["*", &block.page].contains(&self.page)
            && self.language == block.language
            && block.text.contains(self.substring)
    }
}

/// Returns all code blocks with their line of `claims.txt`, if there is one.
pub fn inventory() -> Vec<(Option<&'static Claim>, Block)> {
    let blocks = pages().into_iter().flat_map(|page| blocks(&page));
    blocks
        .map(|block| (CLAIMS.iter().find(|claim| claim.matches(&block)), block))
        .collect()
}
