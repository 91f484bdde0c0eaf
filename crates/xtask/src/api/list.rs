//! Keeps the committed list of public items current, so that every new promise shows in a diff.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use super::sources::{Export, Sources, crate_of};
use super::{UNSTABLE_CRATE, is_promised};
use crate::workspace::Workspace;
use crate::{Error, Result};

const FILE: &str = "tests/compat/public-api.txt";
const HIDDEN_SUFFIX: &str = " (hidden)";

pub(crate) fn check(workspace: &Workspace) -> Result<()> {
    compare(&read(workspace)?, &render(&read_sources(workspace)?))
}

pub(super) fn update(workspace: &Workspace) -> Result<()> {
    let list = render(&read_sources(workspace)?);
    fs::write(workspace.root().join(FILE), list).map_err(|error| Error(format!("cannot write {FILE}: {error}")))
}

/// Checks the list against the compiler's view, which includes the output of macros.
pub(super) fn check_contains(workspace: &Workspace, mut paths: BTreeSet<String>) -> Result<()> {
    for line in read(workspace)?.lines() {
        paths.remove(line.trim_end_matches(HIDDEN_SUFFIX));
    }
    // The two views spell an unnamed import differently.
    paths.retain(|path| is_promised(path) && !path.ends_with(" as _"));

    if paths.is_empty() {
        return Ok(());
    }
    Err(Error(format!(
        "{FILE} lacks {}. Run `cargo xtask api --update-list`. If a macro defines an item, export it with `pub use`",
        Vec::from_iter(paths).join(", ")
    )))
}

fn read(workspace: &Workspace) -> Result<String> {
    fs::read_to_string(workspace.root().join(FILE)).map_err(|error| Error(format!("cannot read {FILE}: {error}")))
}

fn read_sources(workspace: &Workspace) -> Result<Sources> {
    let mut sources = Sources::default();
    for package in workspace.public_crates() {
        let folder = workspace.root().join("crates").join(package).join("src");
        sources.add_crate(&package.replace('-', "_"), &folder)?;
    }
    Ok(sources)
}

/// One line for each path. The members of a type are listed under only one of its paths.
fn render(sources: &Sources) -> String {
    let mut exports = sources.exports();
    exports.retain(|export| is_promised(&export.path));
    exports.sort_by_key(|export| {
        let is_foreign = crate_of(&export.path) != crate_of(&export.definition);
        (export.is_hidden, is_foreign, export.path.len())
    });

    let mut is_hidden_by_path = BTreeMap::new();
    let mut main_exports: BTreeMap<&str, &Export> = BTreeMap::new();
    for export in &exports {
        is_hidden_by_path.entry(export.path.clone()).or_insert(export.is_hidden);
        // Of the protocol's types, only those that the documentation shows have stable members.
        if crate_of(&export.definition) != UNSTABLE_CRATE || !export.is_hidden {
            main_exports.entry(&export.definition).or_insert(export);
        }
    }
    for (owner, member) in sources.members() {
        if let Some(owner) = main_exports.get(owner.as_str()) {
            let path = format!("{}::{}", owner.path, member.name);
            *is_hidden_by_path.entry(path).or_insert(true) &= owner.is_hidden || member.is_hidden;
        }
    }

    is_hidden_by_path
        .into_iter()
        .map(|(path, is_hidden)| path + if is_hidden { HIDDEN_SUFFIX } else { "" } + "\n")
        .collect()
}

fn compare(listed: &str, actual: &str) -> Result<()> {
    let listed: BTreeSet<&str> = listed.lines().collect();
    let actual: BTreeSet<&str> = actual.lines().collect();
    if listed == actual {
        return Ok(());
    }

    let added = actual.difference(&listed).map(|line| format!("\n+ {line}"));
    let removed = listed.difference(&actual).map(|line| format!("\n- {line}"));
    Err(Error(format!(
        "the public items differ from {FILE}. A released item must stay. If only our crates need a new item, move it \
         into the module `internal` of its crate. Otherwise run `cargo xtask api --update-list`{}",
        added.chain(removed).collect::<String>()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENGINE: &str = "
        mod private {
            pub struct Node { pub name: String, secret: u8 }
            pub struct Unreachable;
            mod more { use super::Node; impl Node { pub fn start() {} pub(crate) fn stop() {} } }
        }
        pub use private::Node;";

    /// The list for the crates `engine` and `authmesh` with this code.
    fn list(engine: &str, facade: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let mut sources = Sources::default();
        for (name, code) in [("engine", engine), ("authmesh", facade)] {
            fs::write(folder.path().join("lib.rs"), code).unwrap();
            sources.add_crate(name, folder.path()).unwrap();
        }
        render(&sources)
    }

    #[test]
    fn only_what_another_crate_can_name_is_listed() {
        let list = list(ENGINE, "pub use engine::*; #[doc(hidden)] pub use self::Node as Peer;");
        let expected = [
            "authmesh",
            "authmesh::Node",
            "authmesh::Peer (hidden)",
            "engine",
            "engine::Node",
            "engine::Node::name",
            "engine::Node::start",
        ];
        assert_eq!(Vec::from_iter(list.lines()), expected);
    }

    #[test]
    fn a_new_public_item_fails_the_check() {
        for (code, line) in [
            ("pub fn help() {}", "engine::help"),
            (
                "#[doc(hidden)] pub mod setup { pub const MAX: u8 = 1; }",
                "engine::setup::MAX (hidden)",
            ),
            (
                "impl crate::Node { #[doc(hidden)] pub fn peek() {} }",
                "engine::Node::peek (hidden)",
            ),
            ("pub enum Level { L1 }", "engine::Level::L1"),
            ("pub trait Port { fn call(); }", "engine::Port::call"),
            (
                "mod inner { #[macro_export] macro_rules! scope { () => {} } }",
                "engine::scope",
            ),
            ("wrap! { pub struct Body; }", "engine::Body"),
        ] {
            let Error(message) = compare(&list(ENGINE, ""), &list(&format!("{ENGINE}{code}"), "")).unwrap_err();
            assert!(message.ends_with(&format!("\n+ {line}")), "{message}");
        }
    }

    #[test]
    fn a_removed_item_fails_the_check() {
        let Error(message) = compare("engine\nengine::Node\n", "engine\n").unwrap_err();
        assert!(message.ends_with("\n- engine::Node"), "{message}");
    }

    #[test]
    fn internal_items_are_listed_only_if_the_sdk_exports_them() {
        let engine = "pub mod internal { pub fn help() {} } #[cfg(test)] pub mod tests;";
        assert_eq!(list(engine, ""), "engine\n");

        let list = list(engine, "pub use engine::*;");
        assert!(list.contains("authmesh::internal::help\n"), "{list}");
    }
}
