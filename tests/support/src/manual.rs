//! Reads the hand-written pages of the manual, and their code blocks.

use crate::repository::{files, read, root};

const GENERATED_PAGE_MARKER: &str = "<!-- The program writes this page";
/// Precedes the generated part of a page that is otherwise hand-written.
const GENERATED_REST_MARKER: &str = "<!-- The program writes what follows";

/// A fenced code block.
#[derive(Debug, Clone)]
pub struct Block {
    /// Path of the page in the repository.
    pub page: String,
    /// Line of the page on which the code begins.
    pub line: usize,
    /// What follows the opening fence, such as `sh` or `rust,ignore`.
    pub language: String,
    /// The code, without the indentation of the fence.
    pub text: String,
}

/// Returns the paths of all pages in `docs` and its folders, except `docs/design`.
pub fn docs() -> Vec<String> {
    let files = files(&root().join("docs"));
    let names = files.iter().filter_map(|path| path.strip_prefix(root()).ok()?.to_str());
    let pages = names.filter(|name| name.ends_with(".md") && !name.starts_with("docs/design/"));
    pages.map(str::to_owned).collect()
}

/// Returns the paths of the hand-written pages for users.
pub fn pages() -> Vec<String> {
    ["README.md", "SECURITY.md", "helm/authmesh/README.md"]
        .into_iter()
        .map(str::to_owned)
        .chain(docs())
        .filter(|page| !read(page).contains(GENERATED_PAGE_MARKER))
        .collect()
}

/// Returns the hand-written code blocks of a page, in their order.
pub fn blocks(page: &str) -> Vec<Block> {
    let text = read(page);
    let by_hand = text.split(GENERATED_REST_MARKER).next().unwrap_or_default();
    let mut blocks = Vec::new();
    // The indentation of the opening fence, and the block so far.
    let mut open_block: Option<(usize, Block)> = None;
    for (index, line) in by_hand.lines().enumerate() {
        let fence_language = line.trim_start().strip_prefix("```");
        match (&mut open_block, fence_language) {
            (None, Some(language)) => {
                let block = Block {
                    page: page.to_owned(),
                    line: index + 2,
                    language: language.to_owned(),
                    text: String::new(),
                };
                open_block = Some((line.len() - line.trim_start().len(), block));
            }
            (Some(_), Some(_)) => blocks.extend(open_block.take().map(|(_, block)| block)),
            (Some((indent, block)), None) => {
                block.text.push_str(line.get(*indent..).unwrap_or_default());
                block.text.push('\n');
            }
            (None, None) => {}
        }
    }
    assert!(open_block.is_none(), "{page}: a code block has no end");
    blocks
}

/// Returns commands that start the quickstart's service.
pub fn service() -> String {
    let code = read("docs/tutorial/service.mjs");
    format!("cat > service.mjs <<'EOF'\n{code}EOF\nnode service.mjs\n")
}

/// Returns the only block of a page that contains this text.
pub fn block(page: &str, substring: &str) -> Block {
    let mut found = blocks(page).into_iter().filter(|block| block.text.contains(substring));
    let block = found
        .next()
        .unwrap_or_else(|| panic!("{page}: no code block has {substring:?}"));
    assert!(found.next().is_none(), "{page}: several code blocks have {substring:?}");
    block
}
