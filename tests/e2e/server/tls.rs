//! Tests the proxies and the CLI with a node that uses TLS and a private CA.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::certificates::Authority;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::eventually;
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::repository;
use authmesh_test_support::upstream::Upstream;

use super::steps::{Load, assert_has, run_cli};

const MANUAL: &str = "docs/run/tls.md";
/// The node's name in the snippets.
const NAME: &str = "authmesh.example.com";
/// A name that only the renewed certificate has.
const ADDED_NAME: &str = "renewed.example.com";

/// A string in a snippet, and its replacement.
type Edit<'a> = (&'a str, &'a str);

/// `patience` raises the timeout for a handshake, for a busy machine. `no_keep_alive` makes the proxy open a connection
/// for each request.
async fn assert_renewal_fails_no_request(kind: Kind, snippet: &str, patience: Edit<'_>, no_keep_alive: Edit<'_>) {
    let idp = MockProvider::start().await;
    let upstream = Upstream::start().await;
    let authority = Authority::new();
    let mut node = Authmesh::start_quiet(&idp.issuer()).await;
    let token = idp.token("alice");
    node.enable_tls(&authority, &authority.sign_for("first", &["127.0.0.1", NAME]))
        .await;
    node.verify(&token).await.expect(200, "the node has the JWKS");
    assert_has(
        &repository::read(&format!("docs/snippets/{snippet}")),
        &[patience.0, no_keep_alive.0],
    );
    let start_proxy = async |name: &str, more: Option<Edit<'_>>| {
        let documented = [
            ("#tls ", ""),
            (NAME, name),
            ("/etc/authmesh/ca.crt", authority.certificate().to_str().unwrap()),
            ("proxy_pass http://authmesh/", "proxy_pass https://authmesh/"),
        ];
        for (old, _) in documented {
            assert_has(&repository::read(MANUAL), &[&format!("`{old}")]);
        }
        let edits = documented.into_iter().chain(more).chain([patience]);
        Gateway::start_edited(kind, node.address(), upstream.address(), edits).await
    };
    let (keeping, reconnecting, expecting_renewal) = tokio::join!(
        start_proxy(NAME, None),
        start_proxy(NAME, Some(no_keep_alive)),
        start_proxy(ADDED_NAME, None),
    );
    let request = |proxy: &Gateway| http().get(proxy.url("/orders")).bearer_auth(&token);
    let loads = [Load::start(request(&keeping)), Load::start(request(&reconnecting))];
    for load in &loads {
        load.advance().await;
    }
    send(request(&expecting_renewal))
        .await
        .expect(503, "the proxy verifies the name");

    node.install_certificate(&authority.sign_for("renewed", &["127.0.0.1", NAME, ADDED_NAME]));
    node.reload();
    eventually("the node presents the renewed certificate", async || {
        send(request(&expecting_renewal)).await.status == 200
    })
    .await;
    for load in loads {
        load.finish().await;
    }
    send(http().get(keeping.url("/orders"))).await.expect(401, "no token");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_through_nginx_fails_while_the_certificate_is_renewed() {
    let patience = ("proxy_connect_timeout     300ms;", "proxy_connect_timeout 10s;");
    assert_renewal_fails_no_request(Kind::Nginx, "nginx.conf", patience, ("keepalive 32;", "")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_through_envoy_fails_while_the_certificate_is_renewed() {
    let patience = ("connect_timeout: 1s", "connect_timeout: 10s");
    let no_keep_alive = (
        "type: STRICT_DNS",
        "type: STRICT_DNS\n      max_requests_per_connection: 1",
    );
    for (kind, snippet) in [(Kind::EnvoyGrpc, "envoy-grpc.yaml"), (Kind::Envoy, "envoy.yaml")] {
        assert_renewal_fails_no_request(kind, snippet, patience, no_keep_alive).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_verify_the_certificate_unless_they_are_local() {
    let idp = MockProvider::start().await;
    let authority = Authority::new();
    let other_authority = Authority::new();
    let mut node = Authmesh::start_quiet(&idp.issuer()).await;
    let token = idp.token("alice");
    node.enable_tls(&authority, &authority.sign_for("first", &["127.0.0.1"]))
        .await;
    node.verify(&token).await.expect(200, "a valid token");
    let config_file = node.config_file();
    let folder = config_file.parent().unwrap();
    std::fs::copy(authority.certificate(), folder.join("ca.crt")).unwrap();
    std::fs::copy(other_authority.certificate(), folder.join("other.crt")).unwrap();
    let run = |code, arguments: &str| run_cli(folder, code, arguments);
    let server = node.address();
    let admin = node.admin_address();
    let remote = format!("--admin-url https://{admin} --token-file admin-token");

    for (command, failure, success) in [
        (format!("health --url https://{server}"), 1, "ready"),
        (format!("status {remote}"), 2, "coherent, ready"),
        (format!("revoke --subject alice {remote}"), 2, "revoked: subject alice"),
    ] {
        for options in ["", "--ca-file other.crt"] {
            assert_has(&run(failure, &format!("{command} {options}")), &["certificate"]);
        }
        let by_other_name = command.replace("127.0.0.1", "localhost");
        let output = run(failure, &format!("{by_other_name} --ca-file ca.crt"));
        assert_has(&output, &["not valid for name \"localhost\""]);
        node.verify(&token).await.expect(200, "nothing is revoked yet");
        assert_has(&run(0, &format!("{command} --ca-file ca.crt")), &[success]);
    }
    node.verify(&token).await.expect(401, "revoked over TLS");
    assert_has(&run(1, &format!("health --url http://{server}")), &["https://"]);

    // A node's certificate is rarely valid for its loopback address.
    node.install_certificate(&authority.sign_for("renewed", &[NAME]));
    node.reload();
    eventually("the node presents the renewed certificate", async || {
        node.command(&["status"]).2.contains("not valid for name")
    })
    .await;
    for (command, failure) in [("health", 1), ("status", 2), ("revoke --subject bob", 2)] {
        run(0, &format!("{command} --config authmesh.toml"));
        run(0, &format!("{command} --config authmesh.toml --ca-file ca.crt"));
        run(
            failure,
            &format!("{command} --config authmesh.toml --ca-file other.crt"),
        );
    }

    // The PEM block is intact, and its content is not a key.
    let key = "-----BEGIN PRIVATE KEY-----\nMAMCAQA=\n-----END PRIVATE KEY-----\n";
    std::fs::write(folder.join("tls.key"), key).unwrap();
    let output = run(1, "config check authmesh.toml");
    assert_has(&output, &["tls.key_file names a key that is damaged or not supported"]);
}
