//! `authmesh revoke` for a user who has tokens from two issuers, against a real node in memory.

use std::sync::{Arc, mpsc};

use authmesh_core::memory::{Cluster, FixedKeys};
use authmesh_core::{AuthMesh, KeyRing, Rules};
use serde_json::json;

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{claims_with, key_set, token};
use crate::cli::tests::stub::TestServer;
use crate::cli::tests::{CREDENTIAL, Cmd, authmesh};
use crate::serve::admin_api;

const WEB: &str = "https://login.test/web";
const DESKTOP: &str = "https://login.test/desktop";

/// A node that has accepted tokens of `ann` and `ben` from both issuers, and of `eve@example.com` only from [`WEB`].
fn start() -> (TestServer, AuthMesh) {
    let (send, started) = mpsc::channel();
    let server = TestServer::start(async move {
        let mut builder = AuthMesh::builder().join(Arc::new(Cluster::new()));
        for issuer in [WEB, DESKTOP] {
            let keys = Arc::new(FixedKeys::new(key_set(&[]).to_string()));
            builder = builder.issuer(issuer, keys, Rules::for_audiences(["orders-api"]));
        }
        let mesh = builder
            .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
            .start()
            .await
            .unwrap();
        let now = mesh.cluster_time();
        for (subject, issuer) in [
            ("ann", WEB),
            ("ann", DESKTOP),
            ("ben", WEB),
            ("ben", DESKTOP),
            ("eve@example.com", WEB),
        ] {
            let claims = claims_with(json!({ "sub": subject, "iss": issuer, "iat": now - 5, "exp": now + 600 }));
            mesh.verifier().verify(&token(&claims)).await.unwrap();
        }
        send.send(mesh.clone()).unwrap();
        admin_api(mesh, CREDENTIAL)
    });
    (server, started.recv().unwrap())
}

fn revoke(server: &TestServer, args: &[&str]) -> Cmd {
    authmesh(&[&["revoke", "--strict", "--yes"], args].concat()).at(&server.url)
}

fn is_revoked(mesh: &AuthMesh, subject: &str) -> [bool; 2] {
    [WEB, DESKTOP].map(|issuer| mesh.is_session_revoked(issuer, subject, "s1", 0))
}

#[test]
fn a_receipt_names_the_other_issuer_until_the_user_is_revoked_there() {
    let (server, mesh) = start();
    let output = revoke(&server, &["--subject", "ann", "--issuer", WEB]).run();
    output.assert_exit(Exit::Warning).assert_stdout_has(DESKTOP);
    assert_eq!(is_revoked(&mesh, "ann"), [true, false]);
    for (subject, issuer) in [("ann", DESKTOP), ("eve@example.com", WEB)] {
        let output = revoke(&server, &["--subject", subject, "--issuer", issuer]).run();
        assert_eq!(output.exit, Exit::Success, "{output:?}");
        assert!(!output.stdout.contains("issuers"), "{output:?}");
    }
    let output = revoke(&server, &["--from", "-", "--issuer", WEB])
        .stdin("ann\nben\n")
        .run();
    output.assert_exit(Exit::Warning);
    output.assert_stdout_has("  issuers  1 subject, first in line 2: ");
}

#[test]
fn one_command_revokes_at_all_issuers() {
    let (server, mesh) = start();
    let output = revoke(&server, &["--subject", "ann", "--all-issuers"]).run();
    output.assert_exit(Exit::Success);
    output.assert_stdout_has(&format!("revoked: subject ann at {DESKTOP}\n"));
    assert_eq!(
        [is_revoked(&mesh, "ann"), is_revoked(&mesh, "ben")],
        [[true; 2], [false; 2]]
    );

    // An address is unusual only for one of the issuers.
    let output = revoke(
        &server,
        &["--subject", "ben", "--subject", "eve@example.com", "--all-issuers"],
    )
    .run();
    output.assert_exit(Exit::Success);
    for issuer in [WEB, DESKTOP] {
        output.assert_stdout_has(&format!("subject eve@example.com at {issuer}\n"));
    }

    // The node takes only 500 entries of each request.
    let list: String = (0..700).map(|n| format!("user-{n}\n")).collect();
    let output = revoke(&server, &["--from", "-", "--all-issuers", "--json"])
        .stdin(list)
        .run();
    let summary = output.json();
    assert_eq!(
        (output.exit, &summary["committed"], &summary["effects"][0]["count"]),
        (Exit::Success, &json!(700), &json!(700)),
        "{output:?}"
    );
    assert!((0..700).all(|n| is_revoked(&mesh, &format!("user-{n}")) == [true; 2]));

    let output = revoke(&server, &["--client", "shop", "--all-issuers"]).run();
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("requires `subject`");
}
