//! Checks the links in the repository's Markdown pages.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;

use crate::rules::{self, Finding};
use crate::steps::Outcome;
use crate::workspace::Workspace;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Link<'a> {
    /// The byte range of the link's target in the page.
    pub(crate) span: Range<usize>,
    /// The part of the target before `#`.
    pub(crate) path: &'a str,
    /// The heading after `#`.
    pub(crate) heading: Option<&'a str>,
}

/// The lines outside of code blocks, each with its byte offset.
fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut offset = 0;
    let mut in_code = false;
    text.split_inclusive('\n').filter_map(move |line| {
        let start = offset;
        offset += line.len();
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        (!in_code && !is_fence).then_some((start, line))
    })
}

/// The links to files or headings of this repository. A target with `:` is an external URL, and is skipped.
pub(crate) fn links(text: &str) -> Vec<Link<'_>> {
    let mut links = Vec::new();
    for (start, line) in prose_lines(text) {
        for (offset, _) in line.match_indices("](") {
            let rest = line.get(offset + 2..).unwrap_or_default();
            let Some(target) = rest.split_once(')').map(|(target, _)| target) else {
                continue;
            };
            if target.contains(':') || target.contains(char::is_whitespace) {
                continue;
            }
            let (path, heading) = target
                .split_once('#')
                .map_or((target, None), |(path, heading)| (path, Some(heading)));
            let offset = start + offset + 2;
            links.push(Link {
                span: offset..offset + target.len(),
                path,
                heading,
            });
        }
    }
    links
}

/// The anchors of a page's headings, as GitHub and mdBook derive them.
fn heading_anchors(text: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (_, line) in prose_lines(text) {
        let Some(title) = line.strip_prefix('#') else { continue };
        let is_valid = |letter: &char| letter.is_alphanumeric() || matches!(letter, '-' | '_' | ' ');
        let name: String = title.trim_start_matches('#').trim().chars().filter(is_valid).collect();
        names.insert(name.to_lowercase().replace(' ', "-"));
    }
    names
}

/// Turns a link in the page `from` into a path relative to the repository. `None` if it leaves the repository.
pub(crate) fn resolve(from: &str, path: &str) -> Option<String> {
    if path.is_empty() {
        return Some(from.to_owned());
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in path.trim_end_matches('/').split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Checks that each link's file exists, and also its heading if the link has a `#` part.
pub(crate) fn run(workspace: &Workspace) -> Outcome {
    rules::check_files(workspace, |path, text| check(workspace.root(), path, text))
}

fn check(root: &Path, path: &str, text: &str) -> Vec<Finding> {
    if !path.ends_with(".md") {
        return Vec::new();
    }
    let problem = |link: &Link<'_>| {
        let target = resolve(path, link.path).unwrap_or_default();
        let file = root.join(&target);
        if target.is_empty() || !file.exists() {
            return Some(format!("{} does not exist", link.path));
        }
        let heading = link.heading.filter(|_| target.ends_with(".md"))?;
        let has_heading = heading_anchors(&fs::read_to_string(file).unwrap_or_default()).contains(heading);
        (!has_heading).then(|| format!("{target} has no heading #{heading}"))
    };
    let line = |link: &Link<'_>| text.get(..link.span.start).unwrap_or_default().matches('\n').count() + 1;
    let links = links(text);
    links
        .iter()
        .filter_map(|link| problem(link).map(|message| (line(link), message)))
        .collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn links_outside_of_code_are_found() {
        let text = "[a](b.md#c) [web](https://example.com)\n```\n[d](e.md)\n```\n![f](g.png)\n";
        let found = links(text);
        let parts: Vec<_> = found.iter().map(|link| (link.path, link.heading)).collect();
        assert_eq!(parts, [("b.md", Some("c")), ("g.png", None)]);
        assert!(found.iter().all(|link| text[link.span.clone()].starts_with(link.path)));
    }

    #[test]
    fn headings_have_the_names_of_github() {
        let names = heading_anchors("# One\n## `/verify` and more\n### A node's name: 2\n```\n# no\n```\n");
        assert_eq!(
            names.iter().map(String::as_str).collect::<Vec<_>>(),
            ["a-nodes-name-2", "one", "verify-and-more"]
        );
    }

    #[test]
    fn paths_are_relative_to_their_page() {
        for (from, path, target) in [
            ("docs/a.md", "b.md", Some("docs/b.md")),
            ("docs/a.md", "../README.md", Some("README.md")),
            ("docs/a.md", "", Some("docs/a.md")),
            ("docs/a.md", "decisions/", Some("docs/decisions")),
            ("a.md", "../b.md", None),
        ] {
            assert_eq!(resolve(from, path).as_deref(), target, "{from} {path}");
        }
    }

    #[test]
    fn broken_links_are_reported_with_their_line() {
        let folder = std::env::temp_dir().join(format!("authmesh-pages-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("b.md"), "# Known\n").unwrap();
        let found = check(&folder, "a.md", "[x](b.md#known)\n[x](b.md#unknown)\n[x](c.md)\n");
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(found.iter().map(|finding| finding.0).collect::<Vec<_>>(), [2, 3]);
    }
}
