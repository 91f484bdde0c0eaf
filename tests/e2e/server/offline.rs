//! Tests `authmesh token verify`, which uses a saved key set and has exit codes for scripts.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use authmesh_test_support::forge;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::process::command;
use authmesh_test_support::tools;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

const EXIT_VALID: i32 = 0;
const EXIT_REJECTED: i32 = 1;
const EXIT_USAGE: i32 = 2;

#[derive(Debug)]
struct Run {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

/// Runs `authmesh token verify ARGUMENTS` with the token on standard input, so that it is not in the list of processes.
async fn verify(arguments: &[&str], token: &str) -> Run {
    let mut child = Command::from(command(tools::authmesh_binary()))
        .args(["token", "verify"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("the binary starts");
    let mut stdin = child.stdin.take().unwrap();
    // Ignore errors, because a command with invalid arguments ends without reading.
    let _ = stdin.write_all(token.as_bytes()).await;
    drop(stdin);
    let output = tokio::time::timeout(EXIT_TIMEOUT, child.wait_with_output())
        .await
        .unwrap_or_else(|_| panic!("`token verify {arguments:?}` did not finish in time"))
        .unwrap();
    let run = Run {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    };
    if let [_, _, signature] = token.split('.').collect::<Vec<_>>()[..]
        && signature.len() > 16
    {
        let shown = run.stdout.contains(signature) || run.stderr.contains(signature);
        assert!(!shown, "the output of `token verify {arguments:?}` contains the token");
    }
    run
}

fn save(folder: &Path, name: &str, text: &str) -> String {
    let file = folder.join(name);
    std::fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

/// A provider and its saved key set.
struct SavedKeys {
    idp: Idp,
    folder: TempDir,
    jwks: String,
    good: String,
}

impl SavedKeys {
    async fn start() -> Self {
        let idp = Idp::start().await;
        let folder = tempfile::tempdir().unwrap();
        Self {
            jwks: save(folder.path(), "jwks.json", &idp.jwks().await),
            good: idp.token(Order::default()).await,
            idp,
            folder,
        }
    }

    /// The arguments that verify a token completely.
    fn strict<'a>(&'a self, issuer: &'a str, more: &[&'a str]) -> Vec<&'a str> {
        let rules = ["--jwks", &self.jwks, "--issuer", issuer, "--audience", "orders-api"];
        [&rules[..], more, &["-"]].concat()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_distinguish_refusals_and_usage_errors() {
    let saved = SavedKeys::start().await;
    let idp = &saved.idp;
    let good = &saved.good;
    let jwks = &*saved.jwks;
    let issuer = idp.issuer();
    let strict = saved.strict(&issuer, &[]);
    let allows = |algorithm| saved.strict(&issuer, &["--algorithms", algorithm]);

    let expect = async |code: i32, arguments: &[&str], token: &str, why: &str| {
        let run = verify(arguments, token).await;
        assert_eq!(run.code, Some(code), "{why}: {run:?}");
        run
    };
    for alg in ["RS256", "ES256", "EdDSA"] {
        let order = Order {
            alg,
            ..Order::default()
        };
        expect(EXIT_VALID, &strict, &idp.token(order).await, alg).await;
    }
    expect(EXIT_VALID, &strict, &format!("{good}\n"), "a line break at the end").await;
    let signature = ["--jwks", jwks, "--jws-only", "-"];
    expect(EXIT_VALID, &signature, good, "only the signature").await;
    expect(EXIT_VALID, &allows("RS256"), good, "RS256 allowed").await;

    for (token, why) in [
        (idp.token(Order::audience("billing-api")).await, "another audience"),
        (forge::with_broken_signature(good), "a broken signature"),
        (forge::with_claim(good, "sub", "root"), "another subject"),
        (forge::unsigned(good, "none"), "alg none"),
        (
            forge::hs256(good, idp.first_rsa_pem().as_bytes()),
            "HS256 with the public key",
        ),
        (forge::with_kid(good, "unknown"), "an unknown key"),
        ("not a token".to_owned(), "garbage"),
    ] {
        expect(EXIT_REJECTED, &strict, &token, why).await;
    }
    let another = saved.strict("https://elsewhere.example", &[]);
    expect(EXIT_REJECTED, &another, good, "another issuer").await;
    expect(EXIT_REJECTED, &allows("ES256"), good, "RS256 not allowed").await;

    let missing = saved.folder.path().join("missing.json");
    let broken = save(saved.folder.path(), "broken.json", "{\"keys\":");
    for (file, name) in [(missing.to_str().unwrap(), "missing.json"), (&broken, "broken.json")] {
        let run = expect(EXIT_USAGE, &["--jwks", file, "-"], good, name).await;
        assert!(
            run.stderr.contains(name),
            "the error does not contain the file: {run:?}"
        );
    }
    expect(EXIT_USAGE, &["--no-such-option", "-"], good, "an unknown option").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_output_is_one_object() {
    let saved = SavedKeys::start().await;
    let issuer = saved.idp.issuer();
    let arguments = saved.strict(&issuer, &["--json"]);
    let broken = forge::with_broken_signature(&saved.good);
    for (token, code) in [(&saved.good, EXIT_VALID), (&broken, EXIT_REJECTED)] {
        let run = verify(&arguments, token).await;
        assert_eq!(run.code, Some(code), "{run:?}");
        let verdict: serde_json::Value = serde_json::from_str(&run.stdout)
            .unwrap_or_else(|error| panic!("--json did not print JSON ({error}): {run:?}"));
        assert!(verdict.is_object(), "{run:?}");
    }
}
