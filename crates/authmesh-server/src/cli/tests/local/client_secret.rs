//! `authmesh client-secret`.

use std::os::unix::fs::PermissionsExt as _;

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::forge::{ISSUER, file};

#[test]
fn secrets_depend_on_the_client_and_the_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let ring = folder.path().join("ring").to_str().unwrap().to_owned();
    authmesh(&["keyring", "generate", &ring]).run();
    let config = |cluster: &str| {
        file(
            "authmesh.toml",
            format!(
                "[cluster]\nname = \"{cluster}\"\nkey_ring_file = \"{ring}\"\n[server]\nclients = [\"billing=a\", \
                 \"a\"]\nfollowers = [\"billing\", \"f\"]\n[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"a\"\n"
            ),
        )
    };
    let secret = |cluster: &str, name: &str| {
        let (_folder, config) = config(cluster);
        let output = authmesh(&["client-secret", name, "--config", &config]).run();
        output.assert_exit(Exit::Success);
        assert_eq!(
            output.stderr.contains("not in server.clients"),
            name == "new",
            "{output:?}"
        );
        assert_eq!(output.stdout.trim().len(), 64, "{output:?}");
        output.stdout
    };
    let first = secret("one", "billing");
    assert_eq!(secret("one", "billing"), first);
    for (cluster, name) in [("two", "billing"), ("one", "a"), ("one", "new")] {
        assert_ne!(secret(cluster, name), first);
    }
    // The same name in both lists has two secrets.
    let (_followed, file) = config("one");
    for (name, is_known) in [("billing", true), ("a", false)] {
        let output = authmesh(&["client-secret", name, "--follower", "--config", &file]).run();
        assert_eq!(
            (output.exit, output.stdout == first),
            (Exit::Success, false),
            "{output:?}"
        );
        assert_eq!(output.stderr.contains("without --follower"), !is_known, "{output:?}");
    }
    let output = authmesh(&["client-secret", "f", "--config", &file]).run();
    assert!(output.stderr.contains("with --follower"), "{output:?}");
    // A new encryption key changes no secret.
    authmesh(&["keyring", "generate", "--add", &ring]).run();
    assert_eq!(secret("one", "billing"), first);

    // Without a configuration, and into files that only their owner can read.
    let both = ["client-secret", "billing", "a", "--key-ring", &ring, "--cluster", "one"];
    authmesh(&both).run().assert_error("need --output-dir");
    let write_to = |directory: &str| authmesh(&[&both[..], &["--output-dir", directory]].concat()).run();
    write_to(&ring).assert_error("cannot write");
    std::fs::write(folder.path().join("a.secret"), "earlier").unwrap();
    assert_eq!(write_to(folder.path().to_str().unwrap()).stdout, "");
    for name in ["billing", "a"] {
        let path = folder.path().join(format!("{name}.secret"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), secret("one", name));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    let (_folder, config) = config("one");
    authmesh(&["client-secret", "billing=a", "--config", &config])
        .run()
        .assert_error("without an audience");
}
