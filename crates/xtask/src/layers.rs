//! Checks that a module imports only from modules that come later in its crate's list of layers. This rules out cycles.
//!
//! The parts of the protocol's node have a stricter rule: they import no other part, and never name the node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::rules::{self, Finding};
use crate::steps::Outcome;
use crate::workspace::Workspace;

/// The files that declare layers, each as a `mod NAME { ... }` block.
const ROOT_FILES: [&str; 4] = [
    "crates/authmesh-core/src/lib.rs",
    "crates/authmesh-server/src/serve/mod.rs",
    "crates/authmesh-server/src/config/mod.rs",
    NODE_ROOT,
];
/// Unlike the others, this root has no such blocks, so its layers are not part of any path.
const NODE_ROOT: &str = "crates/authmesh-proto/src/node/mod.rs";
const NODE_TYPE: &str = "NodeMachine";
/// Starts the comment in a root that lists its modules in order. The next lines look like `LAYER: MODULE, MODULE`.
const LIST_HEADING: &str = "// The layers, from the top";
const LIST_INDENT: &str = "//   ";

pub(crate) fn run(workspace: &Workspace) -> Outcome {
    let texts = ROOT_FILES.map(|root| fs::read_to_string(workspace.root().join(root)));
    let mut layer_lists = Vec::new();
    for (root, text) in ROOT_FILES.iter().zip(&texts) {
        let text = text.as_deref().map_err(ToString::to_string);
        match text.and_then(|text| Layers::parse(root, text)) {
            Ok(layers) => layer_lists.push(layers),
            Err(error) => return Outcome::Failed(format!("{root}: {error}")),
        }
    }
    rules::check_files(workspace, |path, text| {
        layer_lists.iter().flat_map(|layers| layers.check(path, text)).collect()
    })
}

/// The order of the modules below one root.
struct Layers<'a> {
    folder: &'a str,
    /// Module path of the root in its crate.
    root_path: Vec<&'a str>,
    /// Position of each layer and module in the list, from the top. A layer comes just before its first module, and a
    /// name that the root re-exports has the position of its module.
    depths: BTreeMap<&'a str, usize>,
    /// For [`NODE_ROOT`], the layer at each position. Otherwise empty.
    node_layers: Vec<&'a str>,
}

impl<'a> Layers<'a> {
    fn parse(root: &'a str, text: &'a str) -> Result<Self, String> {
        let list = text.lines().skip_while(|line| !line.starts_with(LIST_HEADING)).skip(1);
        let list = list.map_while(|line| line.strip_prefix(LIST_INDENT)?.split_once(':'));
        let mut depths = BTreeMap::new();
        let mut listed_modules = BTreeSet::new();
        let mut node_layers = Vec::new();
        let is_node = root == NODE_ROOT;
        for (layer, modules) in list {
            if !is_node {
                depths.insert(layer, depths.len());
            }
            for module in modules.split(',').map(str::trim) {
                if depths.insert(module, depths.len()).is_some() {
                    return Err(format!("two modules are called `{module}`"));
                }
                listed_modules.insert((if is_node { "" } else { layer }, module));
                node_layers.extend(is_node.then_some(layer));
            }
        }
        if let Some((layer, module)) = declared_modules(text).symmetric_difference(&listed_modules).next() {
            return Err(format!(
                "`{layer}::{module}` must be both a module and in the list of layers"
            ));
        }
        let mut layers = Self {
            folder: root.trim_end_matches(|c| c != '/'),
            root_path: module_path(root),
            depths,
            node_layers,
        };
        // The modules can also reach what their root imports privately.
        for export in ["pub use ", "pub(crate) use ", "\nuse "]
            .iter()
            .flat_map(|start| text.split(start).skip(1))
        {
            for path in parse_paths(export.split(';').next().unwrap_or_default()) {
                if let (Some(depth), Some(name)) = (layers.depth(&path), path.last()) {
                    layers.depths.entry(name).or_insert(depth);
                }
            }
        }
        Ok(layers)
    }

    /// Returns a line number and a message for each violation in a file.
    fn check(&self, file: &str, text: &str) -> Vec<Finding> {
        let file_module = module_path(file);
        // After the root's path come a layer and a module. The root may import anything.
        let module = file_module.get(self.root_path.len() + usize::from(!self.is_node()));
        let module = module.filter(|_| file.starts_with(self.folder));
        let Some((module, &module_depth)) = module.and_then(|module| self.depths.get_key_value(module)) else {
            return Vec::new();
        };

        let mut violations = Vec::new();
        if self.is_node() && !self.is_in("wiring", module_depth) {
            let lines = (1..).zip(text.lines()).filter(|(_, line)| line.contains(NODE_TYPE));
            violations.extend(lines.map(|(line, _)| (line, format!("only the wiring may name `{NODE_TYPE}`"))));
        }
        // Tests may import anything.
        if file_module.contains(&"tests") {
            return violations;
        }

        let code = strip_non_code(text);
        for start in ["crate::", "super::"] {
            for (offset, _) in code.match_indices(start) {
                if code[..offset].ends_with(|c: char| is_name_char(c) || c == ':') {
                    continue;
                }
                let rest = code[offset..].trim_start_matches(start);
                let levels_up = match start {
                    "crate::" => file_module.len(),
                    _ => (code[offset..].len() - rest.len()) / start.len(),
                };
                let base = &file_module[..file_module.len().saturating_sub(levels_up)];
                for path in parse_paths(rest) {
                    let path = [base, &path].concat();
                    let Some(path) = path.strip_prefix(&self.root_path[..]) else {
                        continue;
                    };
                    let is_use = code[..offset].ends_with("use ");
                    if let Some(import) = self.forbidden_import(module_depth, path, is_use) {
                        let line = code[..offset].matches('\n').count() + 1;
                        violations.push((line, format!("`{module}` may not import {import}")));
                    }
                }
            }
        }
        violations.dedup();
        violations
    }

    /// Describes a path from the root, if the module at `own_depth` may not import it.
    fn forbidden_import(&self, own_depth: usize, path: &[&str], is_use: bool) -> Option<String> {
        if path.is_empty() && is_use && self.is_node() {
            return Some("all of its root".to_owned());
        }

        let depth = self.depth(path)?;
        let path = path[..path.len().min(2)].join("::");
        if depth != own_depth && self.is_in("parts", depth) && self.is_in("parts", own_depth) {
            return Some(format!("`{path}`, which is another part"));
        }
        (depth < own_depth).then(|| format!("`{path}`, which is above it"))
    }

    const fn is_node(&self) -> bool {
        !self.node_layers.is_empty()
    }

    fn is_in(&self, node_layer: &str, depth: usize) -> bool {
        self.node_layers.get(depth) == Some(&node_layer)
    }

    /// Returns the position of the module that a path from the root leads to.
    fn depth(&self, path: &[&str]) -> Option<usize> {
        let first = self.depths.get(path.first()?)?;
        let second = path
            .get(1)
            .filter(|_| !self.is_node())
            .and_then(|module| self.depths.get(module));
        Some(*second.unwrap_or(first))
    }
}

fn module_path(file: &str) -> Vec<&str> {
    let (_, path) = file.split_once("/src/").unwrap_or_default();
    let parts = path.trim_end_matches(".rs").split('/');
    parts.filter(|part| !["mod", "lib"].contains(part)).collect()
}

/// Returns the modules that a root declares, each with its layer.
fn declared_modules(root_text: &str) -> BTreeSet<(&str, &str)> {
    let mut layer = "";
    let mut modules = BTreeSet::new();
    for line in root_text.lines() {
        let line = line.trim_start().trim_start_matches("pub(crate) ");
        let Some(module) = line.trim_start_matches("pub ").strip_prefix("mod ") else {
            continue;
        };
        match module.strip_suffix(" {") {
            Some(name) => layer = name,
            None if module == "tests;" => {}
            None => drop(modules.insert((layer, module.trim_end_matches(';')))),
        }
    }
    modules
}

/// Removes the comments and the trailing test module from a file, and keeps the line numbers.
fn strip_non_code(text: &str) -> String {
    let end = text.find("\nmod tests {").unwrap_or(text.len());
    let lines = text[..end].lines();
    let lines = lines.map(|line| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the paths at the start of a string: one path, or those of a group such as `cache::{Cache, entry::Entry}`.
fn parse_paths(text: &str) -> Vec<Vec<&str>> {
    let mut results = Vec::new();
    let mut path = Vec::new();
    let mut group_prefix_lengths = Vec::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        if let Some(inside) = rest.strip_prefix('{') {
            group_prefix_lengths.push(path.len());
            rest = inside;
            continue;
        }
        let name = if rest.starts_with('*') { "*" } else { first_name(rest) };
        rest = rest[name.len()..].trim_start();
        if !["", "*", "self"].contains(&name) {
            path.push(name);
        }
        if let Some(next) = rest.strip_prefix("::") {
            rest = next;
            continue;
        }
        if !name.is_empty() {
            results.push(path.clone());
        }
        if let Some(alias) = rest.strip_prefix("as ") {
            rest = alias[first_name(alias).len()..].trim_start();
        }
        while let Some(after) = rest.strip_prefix('}').filter(|_| group_prefix_lengths.pop().is_some()) {
            rest = after.trim_start();
        }
        match (group_prefix_lengths.last(), rest.strip_prefix(',')) {
            (Some(prefix_length), Some(next)) => {
                path.truncate(*prefix_length);
                rest = next;
            }
            _ => return results,
        }
    }
}

fn first_name(text: &str) -> &str {
    text.split(|c: char| !is_name_char(c)).next().unwrap_or_default()
}

fn is_name_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {

    use super::*;

    const LIB: &str = "// The layers, from the top: the order.\n//   high: handle, cache\n//   low:  node, error\n\n/// Above.\nmod high {\n    \
                       pub(crate) mod cache;\n    pub(crate) mod handle;\n}\nmod low {\n    pub mod error;\n    #[cfg(x)]\n    \
                       pub(crate) mod node;\n}\n\n#[doc(inline)]\npub use other::cache_of_others;\npub use high::cache::{Cache,\n    \
                       Load};\npub use low::error::Fault;\n";

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let found = Layers::parse(ROOT_FILES[0], LIB)
            .unwrap()
            .check(&format!("crates/authmesh-core/src/{path}"), text);
        found.into_iter().map(|(line, _)| line).collect()
    }

    #[test]
    fn an_import_from_above_is_refused_however_it_is_written() {
        for import in [
            "use crate::high::cache::Entry;",
            "use crate::{\n    low::error::Fault,\n    high::{cache::{self, Entry}},\n};",
            "use crate::high;",
            "use crate::high::*;",
            "use crate::Load;",
            "use crate::{low::node as own, Load as Loaded};",
            "fn f() { crate::high::cache::f() }",
            "type A = Vec<crate::high::cache::Entry>;",
            "use super::super::super::high::cache::Entry;",
        ] {
            assert_eq!(lines("low/node/driver.rs", &format!("\n{import}\n")), [2], "{import}");
        }
        assert_eq!(lines("low/error.rs", "use super::node;"), [1], "in the same layer");
        assert_eq!(lines("low/error/mod.rs", "use super::{error, node};"), [1]);
    }

    #[test]
    fn what_is_below_or_in_a_module_may_be_imported() {
        let text = "use crate::low::error::Fault;\nuse super::cache;\nuse super::super::error;\n// crate::high::cache\n\
                    use other_crate::high::cache;\n#[cfg(test)]\nmod tests {\n    use crate::high::cache::Entry;\n}\n";
        assert_eq!(lines("low/node/driver.rs", text), [0_usize; 0]);
        for free in [
            "high/handle.rs",
            "lib.rs",
            "low/mod.rs",
            "low/node/tests.rs",
            "low/node/tests/times.rs",
        ] {
            let text = "use crate::{high::cache, low::node};";
            assert_eq!(lines(free, text), [0_usize; 0], "{free}");
        }
    }

    #[test]
    fn every_module_is_on_the_list() {
        for lib in [
            LIB.replace("handle, ", ""),
            LIB.replace("node, ", "node, more, "),
            format!("{LIB}mod more;\n"),
            LIB.replace("from the top", ""),
            LIB.replace("mod low", "mod deep"),
            LIB.replace("node", "cache"),
        ] {
            assert!(Layers::parse(ROOT_FILES[0], &lib).is_err(), "{lib}");
        }
    }

    #[test]
    fn layers_may_begin_below_the_root_of_a_crate() {
        let layers = Layers::parse(ROOT_FILES[1], LIB).unwrap();
        let count = |file: &str, text| layers.check(&format!("crates/authmesh-server/src/{file}"), text).len();
        assert_eq!(count("serve/low/node.rs", "use crate::serve::high::cache::Entry;"), 1);
        assert_eq!(count("serve/low/node.rs", "use crate::serve::Load;"), 1);
        assert_eq!(count("serve/low/error.rs", "use super::node;"), 1);
        assert_eq!(count("serve/low/node.rs", "use crate::high::cache::Entry;"), 0);
        assert_eq!(count("cli/low/node.rs", "use crate::serve::high::cache::Entry;"), 0);
    }

    const NODE: &str = "// The layers, from the top.\n//   wiring: step\n//   parts:  startup\n//   parts:  expiry\n//   base:   outbox\n\
                        mod expiry;\nmod outbox;\nmod startup;\nmod step;\n\nuse expiry::Expiry;\npub use outbox::Action;\n";

    fn node_violations(file: &str, text: &str) -> usize {
        let layers = Layers::parse(NODE_ROOT, NODE).unwrap();
        layers
            .check(&format!("crates/authmesh-proto/src/node/{file}"), text)
            .len()
    }

    #[test]
    fn a_part_of_the_node_imports_only_the_base() {
        for (file, import, violations) in [
            ("expiry.rs", "use super::startup::Startup;", 1),
            ("startup/mod.rs", "use super::expiry::Expiry;", 1),
            ("startup/mod.rs", "use super::Expiry;", 1),
            ("startup/mod.rs", "use super::*;", 1),
            ("startup/wait.rs", "use crate::node::step::View;", 1),
            ("outbox.rs", "use super::expiry::Expiry;", 1),
            ("expiry.rs", "use super::{Action, outbox::Outbox};", 0),
            (
                "startup/wait.rs",
                "use super::Startup;\npub(in crate::node) struct Wait;",
                0,
            ),
            ("step.rs", "use super::{expiry, startup};", 0),
        ] {
            assert_eq!(node_violations(file, import), violations, "{file}: {import}");
        }
    }

    #[test]
    fn only_the_wiring_names_the_node() {
        for (file, violations) in [
            ("expiry.rs", 1),
            ("startup/tests.rs", 1),
            ("outbox.rs", 1),
            ("step.rs", 0),
            ("mod.rs", 0),
            ("tests/mod.rs", 0),
        ] {
            assert_eq!(node_violations(file, "impl NodeMachine {}"), violations, "{file}");
        }
    }

    #[test]
    fn every_module_of_the_node_is_on_its_list() {
        assert!(Layers::parse(NODE_ROOT, &format!("{NODE}mod more;\n")).is_err());
    }
}
