//! Tests of the command line and its error messages.

use std::io::ErrorKind;

use super::forge::{claims, key_file, token};
use super::{FailingStream, FakeTimer, authmesh};
use crate::cli::common::io::{Exit, Io};

#[test]
fn command_definitions_are_valid() {
    use clap::CommandFactory as _;
    crate::cli::Cli::command().debug_assert();
}

#[test]
fn help_and_version_succeed() {
    let help = authmesh(&["--help"]).run();
    assert_eq!(help.exit, Exit::Success);
    for word in [
        "serve",
        "token",
        "revoke",
        "revocations",
        "status",
        "config",
        "Examples:",
    ] {
        assert!(help.stdout.contains(word), "{word}: {help:?}");
    }
    for command in [
        &["token", "verify"][..],
        &["token", "explain"],
        &["revoke"],
        &["revocations", "list"],
        &["revocations", "explain"],
        &["status"],
        &["warm"],
        &["presets"],
        &["config", "check"],
        &["config", "print"],
        &["config", "default"],
        &["health"],
        &["completions"],
        &["man"],
    ] {
        let help = authmesh(&[command, &["--help"]].concat()).run();
        assert_eq!(help.exit, Exit::Success, "{command:?}");
        for word in ["Exit codes:", "Examples:"] {
            assert!(help.stdout.contains(word), "{command:?}: {help:?}");
        }
    }
    let version = authmesh(&["--version"]).run();
    let commit = env!("AUTHMESH_COMMIT");
    let expected = format!("authmesh {}{commit}\n", env!("CARGO_PKG_VERSION"));
    version.assert_output(Exit::Success, &expected);
    // A build outside a Git repository has no commit.
    let shape: String = commit
        .chars()
        .map(|letter| if letter.is_ascii_hexdigit() { '0' } else { letter })
        .collect();
    assert!(["", " (0000000000, 0000-00-00)"].contains(&&*shape), "{commit}");
}

#[test]
fn help_lists_every_command_under_one_task() {
    use clap::CommandFactory as _;
    let short = authmesh(&["-h"]).run().stdout;
    let long = authmesh(&["--help"]).run().stdout;
    assert!(short.lines().count() <= 24, "{short}");
    assert!(short.lines().all(|line| line.len() <= 80), "{short}");
    let tasks: Vec<_> = long.lines().filter_map(|line| line.strip_suffix(':')).collect();
    assert_eq!(tasks, ["Run", "Sign out", "Diagnose", "More", "Options", "Examples"]);
    for command in crate::cli::Cli::command().get_subcommands() {
        let name = command.get_name();
        assert_eq!(long.matches(&format!("\n  {name} ")).count(), 1, "{name}: {long}");
        assert!(
            short.split([' ', ',', '\n']).any(|word| word == name),
            "{name}: {short}"
        );
    }
}

#[test]
fn wrong_usage_gives_exit_code_2() {
    for args in [
        &[][..],
        &["frobnicate"],
        &["token"],
        &["token", "verify", "-"],
        &["token", "verify", "--jwks", "f", "--no-such-option", "-"],
        &["token", "verify", "--jwks", "f", "--leeway", "6m", "-"],
        &["token", "verify", "--jwks", "f", "--algorithms", "HS256", "-"],
        &["token", "verify", "--jwks", "f", "--algorithms", "", "-"],
        &["token", "verify", "--jwks", "f", "--audience", "", "-"],
        &["token", "verify", "--jwks", "f", "--now", "noon", "-"],
        &["token", "verify", "--jwks", "f", "--jws-only", "--audience", "a", "-"],
        &["token", "verify", "--jwks", "f", "--jws-only", "--leeway", "30s", "-"],
        &["token", "explain", "--issuer", "https://a"],
        &["token", "explain", "--leeway", "30s"],
        &["token", "explain", "--jwks", "f", "--admin-url", "http://127.0.0.1:1"],
        &["token", "explain", "--config", "f", "--admin-url", "http://127.0.0.1:1"],
        &["revoke"],
        &["revoke", "--subject", "a", "--jti", "b"],
        &["revoke", "--subject", "a", "--client", "b", "--session", "c"],
        &["revoke", "--subject", "a", "--subject", "b", "--client", "c"],
        &["revoke", "--whole-issuer", "--client", "c"],
        &["revoke", "--token", "-", "--client", "c"],
        &["revoke", "--from", "f", "--claim", "/a=b"],
        &["revoke", "--subject", ""],
        &["revoke", "--kid", "a", "--thumbprint", "b"],
        &["revoke", "--from", "f", "--subject", "a"],
        &["revoke", "--from", "f", "--as", "kid"],
        &["revoke", "--from", "f", "--rate", "0"],
        &["revoke", "--from", "f", "--except-session", "s"],
        &["revoke", "--subject", "a", "--column", "sub"],
        &["revocations"],
        &["revocations", "list", "--kind", "user"],
        &["revocations", "list", "--limit", "0"],
        &["revocations", "list", "--limit", "100001"],
        &["revocations", "explain"],
        &["revocations", "explain", "--subject", "a", "--kid", "b"],
        &["revoke", "--token", "-", "--issuer", "https://a"],
        &["revoke", "--jti", "a", "--except-session", "b"],
        &["config"],
        &["config", "check", "a", "b"],
    ] {
        let output = authmesh(args).run();
        assert_eq!((output.exit, output.stdout.as_str()), (Exit::Error, ""), "{args:?}");
        assert!(!output.stderr.is_empty(), "{args:?}");
    }
}

#[test]
fn tokens_in_arguments_are_rejected_and_hidden() {
    let (_folder, keys) = key_file();
    let token = token(&claims());
    let with_value = format!("--token={token}");
    for args in [
        &["token", "verify", "--jwks", &keys, &token][..],
        &["token", "verify", "--jwks", &keys, "-", &token],
        &["token", "verify", "--jwks", &keys, &token, "-"],
        &["token", "verify", "--jwks", &keys, "--leeway", &token, "-"],
        &["token", "verify", "--jwks", &keys, "--typ", "jwt", &with_value],
        &["token", "verify", "--jwks", &token, "-"],
        &["token", "explain", &token],
        &["token", "explain", "--jwks", &keys, &token],
        &["token", "explain", "--token-file", &token],
        &["token", &token],
        &["revoke", "--token", &token],
        &["revoke", &with_value],
        &["revocations", "explain", "--token", &token],
        &["revoke", &token],
        &["status", &token],
        &["warm", &token],
        &["warm", "--tokens", &token],
        &["config", "check", "a", &token],
        &[&token],
    ] {
        let output = authmesh(args).stdin(token.as_str()).at("http://127.0.0.1:1").run();
        output.assert_exit(Exit::Error);
        for part in token.split('.') {
            output.assert_hidden(part);
        }
    }
    for args in [
        &["token", "verify", "--jwks", &keys, &token][..],
        &["token", "explain", &token],
        &["revoke", "--token", &token],
    ] {
        authmesh(args)
            .run()
            .assert_error("never from an argument: it would be visible in the process list");
    }
}

#[test]
fn errors_suggest_the_intended_command() {
    let output = authmesh(&["tokn"]).run();
    output.assert_stderr_has("tokn").assert_stderr_has("token");
}

#[test]
fn verify_requires_the_dash() {
    let (_folder, keys) = key_file();
    authmesh(&["token", "verify", "--jwks", &keys])
        .stdin(token(&claims()))
        .run()
        .assert_error("add `-` as the last argument");
}

#[test]
fn failed_output_gives_exit_code_2() {
    for (kind, noted) in [(ErrorKind::BrokenPipe, false), (ErrorKind::StorageFull, true)] {
        let Ok(crate::cli::Command::Tool(tool)) =
            crate::cli::common::usage::parse(["authmesh", "config", "default"].map(Into::into))
        else {
            panic!("does not parse");
        };
        let mut stderr = Vec::new();
        let exit = crate::cli::run(
            tool,
            &mut Io {
                stdin: &mut [].as_slice(),
                stdout: &mut FailingStream(kind),
                stderr: &mut stderr,
                is_stdin_terminal: false,
                is_stderr_terminal: false,
                timer: &mut FakeTimer::default(),
                env: Vec::new(),
                now: 0,
            },
        );
        assert_eq!((exit, !stderr.is_empty()), (Exit::Error, noted), "{kind:?}");
    }
}
