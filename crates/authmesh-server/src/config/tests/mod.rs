//! Tests of the whole configuration. Tests of single rules are in their modules.

mod abuse;
mod defaults;
mod described;
mod embedded;
mod environment;
mod files;
mod pasted;
mod problems;
mod reference;
mod sections {
    mod claims;
    mod gossip;
    mod issuers;
    mod logout;
    mod own_tokens;
    mod redis;
    mod routes;
    mod tls;
    mod tokens;
}

use std::path::PathBuf;

use super::{Config, LoadedConfig, Problems};

/// The smallest valid configuration.
const MINIMAL: &str = "[[issuers]]\nurl = \"https://login.example.com\"\naudience = \"orders-api\"\n";

/// A self-signed certificate and its key.
const PEM: &str = include_str!("certificate.pem");

/// A folder with an `authmesh.toml`.
struct Setup {
    folder: tempfile::TempDir,
}

impl Setup {
    fn new(text: impl AsRef<[u8]>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("authmesh.toml"), text).unwrap();
        Self { folder }
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("authmesh.toml")
    }

    fn with(self, name: &str, content: impl AsRef<[u8]>) -> Self {
        std::fs::write(self.folder.path().join(name), content).unwrap();
        self
    }

    fn load(&self, env: &[(&str, &str)]) -> Result<LoadedConfig, Problems> {
        Config::load(Some(&self.file()), vars(env))
    }

    /// Loads a configuration that must be accepted.
    #[track_caller]
    fn loaded(&self, env: &[(&str, &str)]) -> LoadedConfig {
        self.load(env).expect("the configuration must be accepted")
    }

    /// The path of a file in the folder.
    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// The problems, one per line, without the folder.
    fn problems(&self, env: &[(&str, &str)]) -> Vec<String> {
        let problems = self.load(env).expect_err("the configuration must be refused");
        let folder = format!("{}/", self.folder.path().display());
        problems
            .to_string()
            .lines()
            .map(|line| line.replace(&folder, ""))
            .collect()
    }

    /// The warnings, without the folder.
    fn warnings(&self, env: &[(&str, &str)]) -> Vec<String> {
        let folder = format!("{}/", self.folder.path().display());
        let warnings = self.loaded(env).warnings;
        warnings
            .iter()
            .map(|warning| warning.to_string().replace(&folder, ""))
            .collect()
    }

    /// Checks that there is exactly one problem, which begins with this line number and text.
    #[track_caller]
    fn assert_rejected(&self, expected: &str) {
        assert_one(&self.problems(&[]), &format!("authmesh.toml:{expected}"));
    }

    /// Like `assert_rejected`, for the whole text of the problem.
    #[track_caller]
    fn assert_rejected_exactly(&self, expected: &str) {
        assert_eq!(self.problems(&[]), [format!("authmesh.toml:{expected}")]);
    }

    /// Checks that there is exactly one problem with these variables, and that it contains `part`.
    #[track_caller]
    fn assert_rejected_with(&self, env: &[(&str, &str)], part: &str) {
        assert_one(&self.problems(env), part);
    }

    /// Checks that there is exactly one warning, which begins with this line number and text.
    #[track_caller]
    fn assert_warning(&self, expected: &str) {
        assert_one(&self.warnings(&[]), &format!("authmesh.toml:{expected}"));
    }
}

fn vars(env: &[(&str, &str)]) -> impl Iterator<Item = (String, String)> {
    env.iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
}

/// The minimal file, which has 3 lines, with `more` appended.
fn file(more: &str) -> Setup {
    Setup::new(format!("{MINIMAL}{more}"))
}

/// The minimal file with a key ring, which nodes with Redis or gossip need, and `more` from line 6.
fn clustered(more: &str) -> Setup {
    file(&format!("[cluster]\nkey_ring_file = \"ring\"\n{more}")).with("ring", "")
}

/// Loads the minimal file with `more` appended.
fn load(more: &str) -> LoadedConfig {
    file(more).loaded(&[])
}

/// A configuration from variables: one issuer, and `more`. The names lack the prefix `AUTHMESH_`.
pub(crate) fn config_with(more: &[(&str, &str)]) -> Config {
    let issuer = [
        ("ISSUERS_0_URL", "https://login.example.com"),
        ("ISSUERS_0_AUDIENCE", "orders-api"),
    ];
    let all = issuer.iter().chain(more);
    let all = all.map(|(name, value)| (format!("AUTHMESH_{name}"), (*value).to_owned()));
    Config::load(None, all).unwrap().config
}

/// Like `config_with`, with the setting of a key ring, which Redis and gossip need. Its file is gone afterwards.
pub(crate) fn clustered_config_with(more: &[(&str, &str)]) -> Config {
    let ring = tempfile::NamedTempFile::new().unwrap();
    let mut all = vec![("CLUSTER_KEY_RING_FILE", ring.path().to_str().unwrap())];
    all.extend_from_slice(more);
    config_with(&all)
}

/// Checks that the printed configuration loads to the same values.
#[track_caller]
fn assert_print_loads_the_same(loaded: &LoadedConfig) {
    let again = Setup::new(loaded.print()).loaded(&[]);
    assert_eq!(format!("{:?}", loaded.config), format!("{:?}", again.config));
}

/// Checks that there is one problem for each of `parts`, in the same order, and that each contains its part.
#[track_caller]
fn assert_each(found: &[String], parts: &[&str]) {
    let all_match = found.iter().zip(parts).all(|(line, part)| line.contains(part));
    assert_eq!(found.len(), parts.len(), "{found:#?}\nexpected: {parts:#?}");
    assert!(all_match, "{found:#?}\nexpected: {parts:#?}");
}

/// Checks that there is exactly one problem or warning, and that it contains `part`.
#[track_caller]
fn assert_one(found: &[String], part: &str) {
    assert_each(found, &[part]);
}

/// Asserts that a rule accepts `good`, and rejects each of `bad` with an error that contains the given string.
pub(crate) fn assert_rule(rule: fn(&str) -> Result<(), String>, good: &[&str], bad: &[(&str, &str)]) {
    for text in good {
        assert_eq!(rule(text), Ok(()), "{text:?}");
    }
    for (text, part) in bad {
        let error = rule(text).expect_err(text);
        assert!(error.contains(part), "{text:?}: {error}");
    }
}
