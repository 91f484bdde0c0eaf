//! Test helpers that check generated pages of the manual and extract code from the other pages.

use std::path::{Path, PathBuf};

pub(crate) struct ManualPage {
    pub(crate) name: String,
    pub(crate) text: String,
}

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Compares a generated page with the one in `docs/reference`. With `AUTHMESH_BLESS=1`, writes it instead.
pub(crate) fn check_generated(name: &str, title: &str, page: &str) {
    let note = "<!-- The program writes this page: `AUTHMESH_BLESS=1 cargo test -p authmesh-server reference`. -->";
    check(&format!("reference/{name}"), |_| {
        format!("# {title}\n\n{note}\n\n{}\n", page.trim())
    });
}

/// Like [`check_generated`], for a page whose generated part follows a handwritten part. `name` is its path in `docs`.
pub(crate) fn check_generated_part(name: &str, part: &str) {
    let note = "<!-- The program writes what follows: `AUTHMESH_BLESS=1 cargo test -p authmesh-server reference`. -->";
    check(name, |existing| {
        let (handwritten, _) = existing.split_once(note).unwrap();
        format!("{handwritten}{note}\n\n{}\n", part.trim())
    });
}

/// Compares a file in `docs` with what `page` returns for its current text.
pub(crate) fn check(name: &str, page: impl FnOnce(&str) -> String) {
    let path = repository_root().join("docs").join(name);
    let existing = std::fs::read_to_string(&path).unwrap_or_default();
    let page = page(&existing);
    if std::env::var_os("AUTHMESH_BLESS").is_some() {
        std::fs::write(&path, &page).unwrap();
        return;
    }
    assert!(
        existing == page,
        "docs/{name} is out of date: `AUTHMESH_BLESS=1 cargo test -p authmesh-server reference` updates it"
    );
}

/// Escapes text for a cell of a Markdown table.
pub(crate) fn cell(text: &str) -> String {
    let text = text.replace('|', "\\|").replace('<', "&lt;");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The pages for users: those in `docs` and its folders, except `docs/design`.
pub(crate) fn pages() -> Vec<ManualPage> {
    let root = repository_root();
    let mut names = Vec::new();
    let mut folders = vec!["docs".to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root.join(&folder)).unwrap() {
            let name = format!("{folder}/{}", entry.unwrap().file_name().to_str().unwrap());
            if name.ends_with(".md") {
                names.push(name);
            } else if root.join(&name).is_dir() && name != "docs/design" {
                folders.push(name);
            }
        }
    }
    names.sort();
    names.extend(["README.md", "SECURITY.md"].map(str::to_owned));
    let read = |name: String| ManualPage {
        text: std::fs::read_to_string(root.join(&name)).unwrap(),
        name,
    };
    names.into_iter().map(read).collect()
}

impl ManualPage {
    /// The code blocks in a language.
    pub(crate) fn blocks(&self, language: &str) -> Vec<String> {
        let mut blocks = Vec::new();
        // The block's indentation, whether it is in `language`, and its text so far.
        let mut open_block: Option<(usize, bool, String)> = None;
        for line in self.text.lines() {
            let text = line.trim_start();
            let indent = line.len() - text.len();
            match (&mut open_block, text.strip_prefix("```")) {
                (None, Some(kind)) => open_block = Some((indent, kind == language, String::new())),
                (Some((_, is_match, _)), Some(_)) => {
                    let is_match = *is_match;
                    let (_, _, block) = open_block.take().unwrap();
                    blocks.extend(is_match.then_some(block));
                }
                (Some((indent, _, block)), None) => {
                    block.push_str(line.get(*indent..).unwrap_or_default());
                    block.push('\n');
                }
                (None, None) => {}
            }
        }
        blocks
    }

    /// The inline code spans.
    pub(crate) fn code(&self) -> Vec<&str> {
        let mut in_block = false;
        let mut spans = Vec::new();
        for line in self.text.lines() {
            if line.trim_start().starts_with("```") {
                in_block = !in_block;
            } else if !in_block {
                spans.extend(line.split('`').skip(1).step_by(2));
            }
        }
        spans
    }
}
