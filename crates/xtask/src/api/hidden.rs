//! Makes the checks cover items that are stable although rustdoc hides them, such as former names.
//!
//! cargo-semver-checks ignores hidden items, and reports a newly hidden one as removed.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::{Error, Result};

/// The sentence by which the doc comment of a hidden item promises that the item stays.
const MARKER: &str = "Hidden, but stable.";

/// Rewrites a file of rustdoc JSON, so that the items with the [`MARKER`] are not hidden.
pub(super) fn reveal_stable_items(file: &Path) -> Result<()> {
    let fail = |error: &dyn std::fmt::Display| Error(format!("cannot rewrite {}: {error}", file.display()));
    let json = fs::read_to_string(file).map_err(|error| fail(&error))?;
    let mut docs: Value = serde_json::from_str(&json).map_err(|error| fail(&error))?;
    let items = docs["index"].as_object_mut().ok_or_else(|| fail(&"it has no index"))?;
    items.values_mut().for_each(reveal_if_stable);
    fs::write(file, docs.to_string()).map_err(|error| fail(&error))
}

pub(super) fn is_doc_hidden(attribute: &Value) -> bool {
    attribute.to_string().contains("doc(hidden)")
}

fn reveal_if_stable(item: &mut Value) {
    if item["docs"].as_str().is_some_and(|docs| docs.contains(MARKER))
        && let Some(attributes) = item["attrs"].as_array_mut()
    {
        attributes.retain(|attribute| !is_doc_hidden(attribute));
    }
}
