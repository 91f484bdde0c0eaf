//! Rules for the files of this repository that no compiler checks.

use std::path::Path;
use std::process::Command;

use fs_err as fs;

use crate::Result;
use crate::shell;
use crate::steps::Outcome;
use crate::workspace::Workspace;

/// Source files must be shorter than this.
const LINE_LIMIT: usize = 1000;

const MAX_PRINTED_FINDINGS: usize = 50;

/// Files above this size are assumed to be generated, and are not checked.
const MAX_FILE_BYTES: u64 = 8 * 1024 * 1024;

// The strings are split, so that this file does not violate its own rules.
const MACHINE_SPECIFIC_DIRS: [&str; 3] = [concat!("/wo", "rk/"), concat!("/ho", "me/"), concat!("/Us", "ers/")];

const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";
const NPM: &str = "https://registry.npmjs.org/";

/// The number of a line, from 1, and what is wrong with it.
pub(crate) type Finding = (usize, String);

pub(crate) fn run(workspace: &Workspace) -> Outcome {
    check_files(workspace, check)
}

/// Calls `check` with the path and the text of each file of this repository, and prints the findings.
pub(crate) fn check_files(workspace: &Workspace, check: impl Fn(&str, &str) -> Vec<Finding>) -> Outcome {
    let files = match list_files(workspace.root()) {
        Ok(files) => files,
        Err(error) => return error.context("git could not list the files").into(),
    };
    let mut findings = Vec::new();
    for path in &files {
        match read_text(&workspace.root().join(path)) {
            Ok(Some(text)) => findings.extend(check(path, &text).into_iter().map(|finding| (path, finding))),
            Ok(None) => {}
            Err(error) => return error.into(),
        }
    }
    for (path, (line, message)) in findings.iter().take(MAX_PRINTED_FINDINGS) {
        println!("    {path}:{line}: {message}");
    }
    if findings.len() > MAX_PRINTED_FINDINGS {
        println!("    and {} more", findings.len() - MAX_PRINTED_FINDINGS);
    }
    match findings.len() {
        0 => {
            println!("    checked {} files", files.len());
            Outcome::Passed
        }
        n => Outcome::Failed(format!("{n} lines violate a rule of this repository (see above)")),
    }
}

/// All files that are tracked or that `git add` would track, so that violations show up before the commit.
pub(crate) fn list_files(root: &Path) -> Result<Vec<String>> {
    let mut git = Command::new("git");
    git.current_dir(root).args(["ls-files", "-z", "--deduplicate"]);
    git.args(["--cached", "--others", "--exclude-standard"]);
    Ok(shell::read(&mut git)?
        .split_terminator('\0')
        .map(str::to_owned)
        .collect())
}

/// `None` for binary or very large files, directories, and files that were deleted but are still tracked.
fn read_text(path: &Path) -> Result<Option<String>> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_file() && metadata.len() <= MAX_FILE_BYTES => {}
        Ok(_) => return Ok(None),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e.into()),
    }
    Ok(String::from_utf8(fs::read(path)?).ok())
}

/// Checks one file. `path` is relative to the repository and separated by `/`.
fn check(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_rust = name.ends_with(".rs");
    // For a lock file: the prefix of the lines with a package's source, and the only registry that is allowed there.
    let lock_format = match name {
        "Cargo.lock" => Some(("source = \"", CRATES_IO)),
        "package-lock.json" => Some(("\"resolved\": \"", NPM)),
        _ => None,
    };
    for (line, content) in text.lines().enumerate().map(|(i, content)| (i + 1, content)) {
        let mut roots = MACHINE_SPECIFIC_DIRS.into_iter();
        if let Some(root) = roots.find(|root| has_path_under(content, root)) {
            let message = format!("a path below {root} exists on one machine only: use a relative path");
            findings.push((line, message));
        }
        if let Some((key, registry)) = lock_format
            && let Some(source) = content.trim_start().strip_prefix(key)
            && !source.starts_with(registry)
        {
            let message = format!("the locked source is not {registry}: update the lock file from the public registry");
            findings.push((line, message));
        }
    }
    let lines = text.lines().count();
    if is_rust && path.split('/').any(|part| part == "src") && lines >= LINE_LIMIT {
        let message = format!("{lines} lines, the limit is {}: split it by role", LINE_LIMIT - 1);
        findings.push((lines, message));
    }
    findings
}

/// Whether a line contains an absolute path below `root`, not just a relative path or URL that includes it.
fn has_path_under(line: &str, root: &str) -> bool {
    line.match_indices(root).any(|(at, _)| {
        let previous_char = line[..at].chars().next_back();
        !previous_char.is_some_and(|c| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '/' | '}' | '~'))
    })
}

#[cfg(test)]
mod tests {

    use super::*;

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(path, text).into_iter().map(|(line, _)| line).collect()
    }

    #[test]
    fn absolute_private_paths_are_found() {
        for root in MACHINE_SPECIFIC_DIRS {
            let text = format!("fine\nsee {root}jo/notes\n`{root}x`\npath={root}x\n");
            assert_eq!(lines("docs/a.md", &text), [2, 3, 4], "{root}");
            assert_eq!(lines("Makefile", &format!("{root}x")), [1], "{root}");
        }
    }

    #[test]
    fn relative_paths_and_urls_are_allowed() {
        for root in MACHINE_SPECIFIC_DIRS {
            let text = format!("docs{root}x .{root}x ..{root}x ${{HERE}}{root}x https://example.com{root}x ~{root}x");
            assert_eq!(lines("docs/a.md", &text), [0_usize; 0], "{root}");
        }
    }

    #[test]
    fn lock_files_may_name_only_public_registries() {
        let cargo = format!("source = \"{CRATES_IO}\"\nsource = \"registry+https://mirror.example/index\"\n");
        assert_eq!(lines("Cargo.lock", &cargo), [2]);
        assert_eq!(lines("Cargo.lock", "source = \"git+https://github.com/a/b\"\n"), [1]);
        let npm = format!("  \"resolved\": \"{NPM}a.tgz\",\n  \"resolved\": \"http://mirror.example/a.tgz\",\n");
        assert_eq!(lines("tests/idp/package-lock.json", &npm), [2]);
        assert_eq!(lines("docs/lock.md", &cargo), [0_usize; 0]);
    }

    #[test]
    fn long_source_files_are_refused() {
        let long = "\n".repeat(LINE_LIMIT);
        assert_eq!(lines("crates/a/src/b/c.rs", &long), [LINE_LIMIT]);
        assert_eq!(lines("tests/support/src/lib.rs", &long), [LINE_LIMIT]);
        assert_eq!(lines("crates/a/src/b/c.rs", &long[1..]), [0_usize; 0]);
        assert_eq!(lines("crates/a/tests/golden.rs", &long), [0_usize; 0]);
    }

    #[test]
    fn missing_and_binary_files_are_skipped() {
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        assert!(read_text(&here.join("no-such-file")).unwrap().is_none());
        assert!(read_text(here).unwrap().is_none());
        assert!(read_text(&here.join("Cargo.toml")).unwrap().is_some());
    }
}
