//! Finds the property tests, which are spread over many test programs.

use fs_err as fs;

use crate::workspace::Workspace;
use crate::{Result, rules};

pub(crate) fn find_tests(workspace: &Workspace) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for path in rules::list_files(workspace.root())? {
        if path.starts_with("crates/authmesh") && path.ends_with(".rs") {
            let source = fs::read_to_string(workspace.root().join(path))?;
            names.extend(test_names(&source).map(str::to_owned));
        }
    }
    Ok(names)
}

/// Only `proptest!` lets a test have parameters.
fn test_names(source: &str) -> impl Iterator<Item = &str> {
    source.split("#[test]").skip(1).filter_map(|test| {
        let (name, parameters) = test.split_once("fn ")?.1.split_once('(')?;
        (!parameters.starts_with(')')).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_property_test_is_one_with_parameters() {
        let source = "fn a(n: u8) {} #[test] fn b() {} proptest! { #[test]\n/// (c)\nfn d(\n(x, y) in pairs()) {} }";
        assert!(super::test_names(source).eq(["d"]));
    }
}
