//! Checks that no log line contains `Debug` output, such as `Some(..)`.

use crate::rules::Finding;

/// Finds the fields of `tracing` calls in a product crate that have the form `?value`.
pub(crate) fn check(path: &str, text: &str) -> Vec<Finding> {
    if !(path.starts_with("crates/authmesh") && path.contains("/src/") && path.ends_with(".rs")) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut is_in_call = false;
    for (index, line) in text.lines().enumerate() {
        is_in_call |= line.contains("tracing::");
        if is_in_call && has_debug_field(line) {
            findings.push((index + 1, "log this field with `%`, not with `?`".to_owned()));
        }
        is_in_call &= !line.contains(");");
    }
    findings
}

/// The `?` operator never precedes a name.
fn has_debug_field(line: &str) -> bool {
    // Every second part is inside a string.
    let mut code = line.split("//").next().unwrap_or_default().split('"').step_by(2);
    code.any(|code| {
        let mut words = code.split([' ', '(']).filter_map(|word| word.strip_prefix('?'));
        words.any(|name| name.starts_with(|c: char| c.is_ascii_lowercase()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_debug_fields_of_log_calls_are_found() {
        let text = "tracing::info!(\n    %address,\n    ?admin,\n    \"why ?not\");\nquery(?other);";
        let lines: Vec<usize> = check("crates/authmesh/src/lib.rs", text)
            .iter()
            .map(|found| found.0)
            .collect();
        assert_eq!(lines, [3]);
    }
}
