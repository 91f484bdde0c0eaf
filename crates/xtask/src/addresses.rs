//! Rejects URLs, image names and crates.io dependencies that contain this project's name. The project is not published
//! anywhere, so a stranger could own any such address.

use crate::rules::{self, Finding};
use crate::steps::Outcome;
use crate::workspace::Workspace;

const PROJECT_NAME: &str = "authmesh";

/// Host suffixes that no stranger can own: reserved names (RFC 2606, RFC 6761), and internal ones.
const RESERVED_SUFFIXES: [&str; 10] = [
    "example",
    "example.com",
    "example.net",
    "example.org",
    "internal",
    "invalid",
    "local",
    "localhost",
    "svc",
    "test",
];

/// A word counts as a domain only with one of these suffixes. Any other is a file extension, as in `authmesh.toml`.
const TOP_LEVEL_DOMAINS: [&str; 7] = ["app", "cloud", "com", "dev", "io", "net", "org"];

/// URLs that are only compared and never fetched: problem types, and a Kubernetes label.
const IDENTIFIER_URLS: [&str; 2] = ["authmesh.dev/problems/", "authmesh.dev/cluster"];

/// Commands that get a crate from crates.io, unless they name another source.
const REGISTRY_COMMANDS: [&str; 3] = ["cargo add ", "cargo install ", "cargo binstall "];

pub(crate) fn run(workspace: &Workspace) -> Outcome {
    rules::check_files(workspace, check)
}

fn check(_path: &str, text: &str) -> Vec<Finding> {
    let find_problem = |line: &str| {
        if !line.contains(PROJECT_NAME) {
            return None;
        }
        if let Some(address) = address_candidates(line).find(|word| is_claimable_address(word)) {
            return Some(format!(
                "{address} belongs to another project: name a path in the clone, or a placeholder such as \
                 registry.example.com"
            ));
        }
        let is_fetched =
            is_registry_dependency(line) || REGISTRY_COMMANDS.iter().any(|command| fetches_our_crate(line, command));
        is_fetched.then(|| "this gets another project's crate from crates.io: name a path in the clone".to_owned())
    };
    let lines = (1..).zip(text.lines());
    lines
        .filter_map(|(number, line)| Some((number, find_problem(line)?)))
        .collect()
}

fn address_candidates(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_ascii_alphanumeric() && !"-._~:/@%+".contains(c))
}

/// Whether a word is a URL or the name of an image at a public host, with our name in it.
fn is_claimable_address(word: &str) -> bool {
    let address = word.rsplit_once("://").map_or(word, |(_, address)| address);
    // `git@HOST:OWNER/NAME`
    let address = address.strip_prefix("git@").unwrap_or(address);
    let end = address.find(['/', ':']).unwrap_or(address.len());
    let (host, path) = address.split_at(end);
    if !is_public_host(host) || IDENTIFIER_URLS.iter().any(|name| address.starts_with(name)) {
        return false;
    }
    let mut labels = host.rsplit('.');
    let is_domain = labels.next().is_some_and(|tld| TOP_LEVEL_DOMAINS.contains(&tld));
    is_domain && labels.next().is_some_and(|label| label.starts_with(PROJECT_NAME))
        || path.split(['/', ':']).any(|part| part.starts_with(PROJECT_NAME))
}

/// Whether strangers can own this host.
fn is_public_host(host: &str) -> bool {
    let Some((leading_labels, top_level)) = host.rsplit_once('.') else {
        return false;
    };
    let is_reserved = |end: &&str| {
        host.strip_suffix(*end)
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    leading_labels.split('.').all(|label| !label.is_empty())
        && top_level.len() > 1
        && top_level.bytes().all(|byte| byte.is_ascii_alphabetic())
        && !RESERVED_SUFFIXES.iter().any(is_reserved)
}

fn fetches_our_crate(line: &str, command: &str) -> bool {
    let Some((_, arguments)) = line.split_once(command) else {
        return false;
    };
    let has_source = ["--path", "--git"].iter().any(|option| arguments.contains(option));
    !has_source && address_candidates(arguments).any(|word| word.starts_with(PROJECT_NAME))
}

/// Whether a line declares a crates.io dependency on a crate with our name.
fn is_registry_dependency(line: &str) -> bool {
    let Some((name, source)) = line.split_once(" = ") else {
        return false;
    };
    let has_source = ["path = ", "git = "].iter().any(|key| source.contains(key));
    let version = source
        .strip_prefix('"')
        .unwrap_or_default()
        .trim_start_matches(['^', '~', '=']);
    let has_version = version.starts_with(|first: char| first.is_ascii_digit()) || source.contains("version = ");
    name.trim_start_matches(['/', '!', ' ']).starts_with(PROJECT_NAME) && has_version && !has_source
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_others_are_refused() {
        for address in [
            "https://github.com/{}/{}/blob/main/docs/operations.md#heading",
            "git+ssh://git@github.com/acme/{}.git",
            "git@gitlab.com:{}/{}.git",
            "ghcr.io/{}/{}:0.1.0",
            "oci://ghcr.io/acme/charts/{}",
            "docker.io/{}/server@sha256:0",
            "https://docs.rs/{}-core/latest",
            "https://crates.io/crates/{}",
            "https://{}.dev/docs",
            "https://charts.{}.io",
        ] {
            let address = address.replace("{}", PROJECT_NAME);
            let found = check("Cargo.toml", &format!("[package]\nrepository = \"{address}\"\n"));
            assert_eq!(found.len(), 1, "{address}");
            assert_eq!(found[0].0, 2);
        }
    }

    #[test]
    fn names_paths_and_placeholders_are_allowed() {
        for line in [
            "https://authmesh.dev/problems/body",
            "authmesh.dev/cluster: orders",
            "authmesh = { path = \"../authmesh/crates/authmesh\", version = \"0.1.0\" }",
            "authmesh = \"orders\"",
            "/etc/authmesh/authmesh.toml",
            "registry.example.com/authmesh:0.1.0 localhost/authmesh:0.1.0",
            "http://authmesh.auth.svc:8400/verify http://127.0.0.1:8400/authmesh",
            "https://github.com/valkey-io/valkey",
            "cargo install --locked --path crates/authmesh-server",
        ] {
            assert_eq!(check("docs/a.md", line), [], "{line}");
        }
    }

    #[test]
    fn crates_are_not_taken_from_a_registry() {
        for command in REGISTRY_COMMANDS {
            let found = check("docs/a.md", &format!("{command}--locked {PROJECT_NAME}-server"));
            assert_eq!(found.len(), 1, "{command}");
            assert_eq!(check("docs/a.md", &format!("{command}serde")), []);
        }
        for line in [
            "{} = \"0.1\"",
            "//! {} = { version = \"0.1\", features = [\"axum\"] }",
            "{}-core = { features = [], version = \"0.1\" }",
        ] {
            let line = line.replace("{}", PROJECT_NAME);
            assert_eq!(check("src/lib.rs", &line).len(), 1, "{line}");
        }
    }
}
