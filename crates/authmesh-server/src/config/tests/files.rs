//! The configuration file, and files that it refers to.

use super::*;

#[test]
fn missing_and_special_files_are_explained() {
    let folder = tempfile::tempdir().unwrap();
    let load = |path: &std::path::Path| Config::load(Some(path), vars(&[])).unwrap_err().to_string();

    let absent = load(&folder.path().join("absent.toml"));
    let expected = "absent.toml: the configuration file does not exist. Use another";
    assert!(absent.contains(expected), "{absent}");
    let below = load(&folder.path().join("absent/authmesh.toml"));
    assert!(below.contains("does not exist"), "{below}");
    let found = load(folder.path());
    assert!(found.ends_with("the configuration file is a directory."), "{found}");
    let device = load(std::path::Path::new("/dev/null"));
    assert!(device.ends_with("is not a regular file."), "{device}");
}

#[test]
fn invalid_utf8_is_reported_with_its_line() {
    Setup::new(b"[server]\n# caf\xe9\n")
        .assert_rejected_exactly("2: the configuration file is not text in UTF-8 or UTF-16: save it as UTF-8.");
}

#[test]
fn large_files_are_rejected() {
    Setup::new("#".repeat((1 << 20) + 1))
        .assert_rejected_exactly(" the configuration file is larger than 1048576 bytes.");
}

#[test]
fn syntax_errors_have_a_position_but_no_content() {
    let found = Setup::new("[server]\nlisten = \"127.0.0.1:1\"\n[admin]\ntoken_file = hunter2hunter2\n").problems(&[]);
    assert_one(&found, "authmesh.toml:4:14: is not valid TOML: ");
    assert!(!found[0].contains("hunter2"), "{found:?}");
    // Syntax errors are reported together and in order, without any other problems.
    let found = Setup::new("a = \nb = 1\nb = 2\n[x\n").problems(&[]);
    assert!(found.len() >= 3, "{found:?}");
    assert!(found.iter().all(|line| line.contains("is not valid TOML")), "{found:?}");
    assert!(found[0].starts_with("authmesh.toml:1:"), "{found:?}");
    assert!(found[1].starts_with("authmesh.toml:3:1: "), "{found:?}");
}

#[test]
fn admin_credential_is_read_from_its_file() {
    let setup = file("[admin]\ntoken_file = \"token\"").with("token", "\n a-long-admin-credential \n");
    let loaded = setup.loaded(&[]);
    let token = loaded.config.admin.token.as_ref().unwrap();
    assert_eq!(token.expose(), "a-long-admin-credential");
    assert!(!format!("{loaded:?}{}", loaded.print()).contains("a-long-admin"));

    // The variable takes precedence, with a warning.
    let env = [("AUTHMESH_ADMIN_TOKEN", "another-admin-credential")];
    let loaded = setup.loaded(&env);
    assert_eq!(loaded.config.admin.token.unwrap().expose(), "another-admin-credential");
    assert!(setup.warnings(&env)[0].starts_with("authmesh.toml:5: admin.token_file is ignored"));
}

#[test]
fn rejected_credential_files_are_not_shown() {
    for (content, part) in [
        (&b"hunter2"[..], "whose content is shorter than 16 bytes"),
        (b"  \n", "whose content is empty"),
        (b"hunter2hunter2 hunter2hunter2", "whose content contains a space"),
        (b"hunter2hunter2hunter2\xff", "that is not text"),
        (&[b'h'; 5000], "larger than 4160 bytes"),
        (&[b'h'; 4100], "longer than 4096 bytes"),
    ] {
        let setup = file("[admin]\ntoken_file = \"token\"").with("token", content);
        let found = setup.problems(&[]);
        assert_one(&found, "authmesh.toml:5: admin.token_file names a file ");
        assert_one(&found, part);
        assert!(!found[0].contains("hunter2"), "{found:?}");
    }
}

#[test]
fn files_are_relative_to_the_configuration() {
    let text = format!("[cluster]\nkey_ring_file = \"ring\"\n{MINIMAL}http.ca_file = \".\"\n");
    let found = Setup::new(&text).problems(&[]);
    assert_eq!(
        found,
        [
            "authmesh.toml:2: cluster.key_ring_file names a file that does not exist.",
            "authmesh.toml:6: issuers[0].http.ca_file names a file that is a directory.",
        ]
    );
    let setup = Setup::new(format!("[cluster]\nkey_ring_file = \"ring\"\n{MINIMAL}")).with("ring", "");
    let path = setup.loaded(&[]).config.cluster.key_ring_file.unwrap();
    assert_eq!(
        path,
        setup.folder.path().join("ring"),
        "relative to the file, not to the working directory"
    );
}

#[test]
fn special_files_do_not_block_the_start() {
    // The standard library cannot create named pipes, so this uses a socket, which is no regular file either.
    let setup = Setup::new(format!("[admin]\ntoken_file = \"socket\"\n{MINIMAL}"));
    let _socket = std::os::unix::net::UnixListener::bind(setup.folder.path().join("socket")).unwrap();
    setup.assert_rejected_exactly("2: admin.token_file names a file that is not a regular file.");
}

#[test]
fn files_that_the_node_writes_are_relative_to_the_configuration_file() {
    let setup = Setup::new(format!("{MINIMAL}[revocations]\nsnapshot = \"state/snapshot\"\n"));
    let config = setup.loaded(&[("AUTHMESH_AUDIT_FILE", "audit.jsonl")]).config;
    assert_eq!(config.revocations.snapshot, Some(setup.path("state/snapshot").into()));
    assert_eq!(
        config.audit.file,
        std::env::current_dir().ok().map(|folder| folder.join("audit.jsonl"))
    );
    setup.assert_rejected_with(
        &[("AUTHMESH_AUDIT_FILE", "~/audit.jsonl")],
        "AUTHMESH_AUDIT_FILE: audit.file begins with \"~\"",
    );
}
