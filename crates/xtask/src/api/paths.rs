//! Lists the paths that users can import, from rustdoc's JSON. Follows re-exports from one of our crates into another.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

use super::hidden::is_doc_hidden;
use crate::{Error, Result};

/// The documentation of several crates, by their names in code.
#[derive(Debug, Deserialize)]
pub(super) struct Docs(BTreeMap<String, Crate>);

#[derive(Debug, Deserialize)]
struct Crate {
    root: u32,
    index: BTreeMap<u32, Item>,
    /// Where items are defined, including those of other crates.
    paths: BTreeMap<u32, Definition>,
}

#[derive(Debug, Deserialize, PartialEq, Eq)]
struct Definition {
    path: Vec<String>,
    kind: String,
}

#[derive(Debug, Deserialize)]
struct Item {
    name: Option<String>,
    visibility: Value,
    attrs: Vec<Value>,
    inner: ItemKind,
}

#[derive(Debug, Deserialize)]
struct ItemKind {
    module: Option<Module>,
    #[serde(rename = "use")]
    import: Option<Import>,
}

#[derive(Debug, Deserialize)]
struct Module {
    items: Vec<u32>,
}

#[derive(Debug, Deserialize)]
struct Import {
    source: String,
    name: String,
    id: Option<u32>,
    is_glob: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    Documented,
    All,
}

impl Docs {
    /// Reads the JSON files in a folder.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        let fail = |error: &dyn std::fmt::Display| Error(format!("cannot read {}: {error}", folder.display()));
        let mut crates = BTreeMap::new();
        for entry in fs::read_dir(folder).map_err(|error| fail(&error))? {
            let entry = entry.map_err(|error| fail(&error))?;
            let file = entry.file_name().to_string_lossy().into_owned();
            if let Some(name) = file.strip_suffix(".json").filter(|name| !name.starts_with('.')) {
                let json = fs::read_to_string(entry.path()).map_err(|error| fail(&error))?;
                crates.insert(
                    name.to_owned(),
                    serde_json::from_str(&json).map_err(|error| fail(&error))?,
                );
            }
        }
        match crates.is_empty() {
            true => Err(fail(&"it has no rustdoc JSON")),
            false => Ok(Self(crates)),
        }
    }

    pub(super) fn crate_names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The paths that `newer` lacks, without those inside a missing module. `newer` may hide a path.
    pub(super) fn paths_missing_from(&self, newer: &Self) -> Vec<String> {
        let old = self.paths(Selection::All);
        let new = newer.paths(Selection::All);
        let has_parent = |path: &&String| path.rsplit_once("::").is_none_or(|(parent, _)| new.contains(parent));
        old.difference(&new).filter(has_parent).cloned().collect()
    }

    /// The paths in the crate `authmesh` that are hidden or missing, although the item's own crate shows the item.
    pub(super) fn paths_hidden_by_facade(&self) -> Vec<String> {
        let shown = self.paths(Selection::Documented);
        let in_facade = |path: &String| match path.split_once("::") {
            Some(("authmesh_core" | "authmesh_ports", rest)) => format!("authmesh::{rest}"),
            _ => path
                .strip_prefix("authmesh_")
                .map_or_else(|| path.clone(), |rest| format!("authmesh::{rest}")),
        };
        let has_parent = |path: &String| path.rsplit_once("::").is_some_and(|(parent, _)| shown.contains(parent));
        let is_hidden = |path: &String| has_parent(path) && !shown.contains(path);
        let members = shown.iter().filter(|path| path.contains("::"));
        members.map(in_facade).filter(is_hidden).collect()
    }

    pub(super) fn paths(&self, selection: Selection) -> BTreeSet<String> {
        let mut paths: BTreeSet<String> = self.0.keys().cloned().collect();
        for (name, docs) in &self.0 {
            self.add_members(docs, docs.root, name, selection, &mut paths);
        }
        paths
    }

    /// Adds the paths below `prefix`, if the item `id` is a module of one of our crates.
    fn add_members(&self, docs: &Crate, id: u32, prefix: &str, selection: Selection, paths: &mut BTreeSet<String>) {
        let Some((docs, module)) = self.find_module(docs, id) else {
            return;
        };
        for (&id, item) in module.items.iter().filter_map(|id| docs.index.get_key_value(id)) {
            let is_hidden = item.attrs.iter().any(is_doc_hidden);
            if item.visibility != "public" || (is_hidden && selection == Selection::Documented) {
                continue;
            }
            let (path, target) = match (&item.inner.import, &item.name) {
                (Some(import), _) if import.is_glob => (prefix.to_owned(), import.id),
                (Some(import), _) if import.name == "_" => {
                    let name = import.source.rsplit("::").next().unwrap_or_default();
                    let definition = import.id.and_then(|id| docs.paths.get(&id)?.path.first());
                    let origin = definition.map_or("", String::as_str);
                    (format!("{prefix}::{name} of {origin} as _"), None)
                }
                (Some(import), _) => (format!("{prefix}::{}", import.name), import.id),
                (None, Some(name)) => (format!("{prefix}::{name}"), Some(id)),
                (None, None) => continue,
            };
            if let Some(target) = target {
                self.add_members(docs, target, &path, selection, paths);
            }
            paths.insert(path);
        }
    }

    /// Finds a module, and the crate that defines it. IDs are valid only within the documentation of one crate.
    fn find_module<'a>(&'a self, docs: &'a Crate, id: u32) -> Option<(&'a Crate, &'a Module)> {
        if let Some(item) = docs.index.get(&id) {
            return Some((docs, item.inner.module.as_ref()?));
        }
        let definition = docs.paths.get(&id).filter(|definition| definition.kind == "module")?;
        let docs = self.0.get(definition.path.first()?)?;
        let (id, _) = docs.paths.iter().find(|(_, other)| *other == definition)?;
        Some((docs, docs.index.get(id)?.inner.module.as_ref()?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn item(name: Option<&str>, inner: Value) -> Value {
        json!({"name": name, "visibility": "public", "attrs": [], "inner": inner})
    }

    /// The crate `inner` with some of the types `A` (1) and `B` (2), and a facade that re-exports them with a glob.
    fn docs(types: &[u32]) -> Docs {
        let inner_root = json!({"path": ["inner"], "kind": "module"});
        let glob = json!({"use": {"source": "inner", "name": "inner", "id": 7, "is_glob": true}});
        let docs = json!({
            "inner": {"root": 0, "paths": {"0": inner_root}, "index": {
                "0": item(Some("inner"), json!({"module": {"items": types}})),
                "1": item(Some("A"), json!({"struct": {}})),
                "2": item(Some("B"), json!({"struct": {}})),
            }},
            "facade": {"root": 0, "paths": {"7": inner_root}, "index": {
                "0": item(Some("facade"), json!({"module": {"items": [1]}})),
                "1": item(None, glob),
            }},
        });
        serde_json::from_value(docs).unwrap()
    }

    #[test]
    fn re_exports_are_followed_into_other_crates() {
        let old = docs(&[1, 2]);
        assert_eq!(docs(&[1]).paths_missing_from(&old), [""; 0]);
        assert_eq!(old.paths_missing_from(&docs(&[1])), ["facade::B", "inner::B"]);
    }

    #[test]
    fn a_hidden_path_must_stay() {
        let mut old = docs(&[1, 2]);
        let glob = old.0.get_mut("facade").unwrap().index.get_mut(&1).unwrap();
        glob.attrs.push(json!({"other": "#[doc(hidden)]"}));

        let mut new = docs(&[1, 2]);
        new.0.get_mut("facade").unwrap().index.remove(&1);
        assert_eq!(old.paths_missing_from(&new), ["facade::A", "facade::B"]);
    }

    #[test]
    fn an_item_that_the_facade_hides_is_reported() {
        let mut docs = docs(&[1]);
        let mut facade = docs.0.remove("facade").unwrap();
        let mut core = docs.0.remove("inner").unwrap();
        for definition in facade.paths.values_mut().chain(core.paths.values_mut()) {
            definition.path = vec!["authmesh_core".into()];
        }
        docs.0.insert("authmesh".into(), facade);
        docs.0.insert("authmesh_core".into(), core);
        assert_eq!(docs.paths_hidden_by_facade(), [""; 0]);

        let glob = docs.0.get_mut("authmesh").unwrap().index.get_mut(&1).unwrap();
        glob.attrs.push(json!({"other": "#[doc(hidden)]"}));
        assert_eq!(docs.paths_hidden_by_facade(), ["authmesh::A"]);
    }

    #[test]
    fn a_removed_crate_is_reported_once() {
        let mut new = docs(&[1, 2]);
        new.0.remove("facade");
        assert_eq!(docs(&[1, 2]).paths_missing_from(&new), ["facade"]);
    }
}
