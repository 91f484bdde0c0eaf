//! The rule for `doctor`: however an issuer is broken, either valid requests work, or `doctor` names the cause.

use std::sync::Arc;

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::forge;
use authmesh_test_support::mock_provider::{MockBehavior, Reply};
use authmesh_test_support::ports::Port;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Mode {
    Signature,
    Introspection,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Breakage {
    None,
    Down,
    /// The JWKS and the introspection endpoint respond in this way.
    Responds(MockBehavior),
    OtherIssuerInDiscovery,
    /// The issuer's URL has `https`, but the server speaks plain HTTP.
    NoTls,
    UnknownAuthority,
    WrongCaFile,
    /// The issuer rejects the token in `http.token_file`, and the client for introspection.
    RejectedCredentials,
    /// Introspection reports every token as inactive. Made-up tokens look the same, so `doctor` only warns.
    AllInactive,
    /// Not a fault of the issuer: clients send made-up tokens besides valid ones.
    Garbage,
}

const HTML: MockBehavior = MockBehavior::Body("<!DOCTYPE html><title>Sign in</title>");
const SHORT_KEY: MockBehavior = MockBehavior::Body(r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#);

/// Each breakage, with what `doctor` says in the modes `Signature` and `Introspection`. `None`: requests work.
const TABLE: [(Breakage, [Option<&str>; 2]); 16] = [
    (Breakage::None, [None, None]),
    (Breakage::Garbage, [None, None]),
    (Breakage::Down, [Some("no connection"); 2]),
    (Breakage::Responds(MockBehavior::Silent), [Some("timeout"); 2]),
    (
        Breakage::Responds(MockBehavior::Failing(500)),
        [Some("returned 500"); 2],
    ),
    (
        Breakage::Responds(MockBehavior::Failing(404)),
        [Some("returned 404"); 2],
    ),
    (
        Breakage::Responds(MockBehavior::Failing(401)),
        [Some("set http.token_file"), Some("upstream.client_id")],
    ),
    (Breakage::Responds(HTML), [Some("not JSON"); 2]),
    (
        Breakage::Responds(MockBehavior::Body(r#"{"keys":[]}"#)),
        [Some("0 keys"), Some("not an introspection response")],
    ),
    (
        Breakage::Responds(SHORT_KEY),
        [Some("RSA modulus"), Some("not an introspection response")],
    ),
    (Breakage::OtherIssuerInDiscovery, [Some("https://other.example.com"); 2]),
    (Breakage::NoTls, [Some("no connection"); 2]),
    (Breakage::UnknownAuthority, [Some("set http.ca_file"); 2]),
    (Breakage::WrongCaFile, [Some("authority in http.ca_file"); 2]),
    (
        Breakage::RejectedCredentials,
        [Some("Check that http.token_file"), Some("upstream.client_id")],
    ),
    (Breakage::AllInactive, [None, Some("every token as inactive")]),
];

/// Serves TLS with a certificate from an authority that no node trusts.
async fn untrusted_provider() -> MockProvider {
    let authority = Authority::new();
    let files = authority.sign("issuer");
    let [certificate, key] = [files.certificate, files.key].map(|file| std::fs::read(file).unwrap());
    MockProvider::scripted_with_tls(&certificate, &key, |_| Reply::Silence).await
}

/// Responds to a TLS handshake as a plain HTTP server does.
async fn serve_plain(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    }
}

/// Breaks an issuer, and describes how the node and `doctor` differ from the table, if they do.
async fn check(mode: Mode, breakage: Breakage, cause: Option<&str>) -> Option<String> {
    let idp = MockProvider::start().await;
    let tls_port = Port::reserve();
    let other_authority = Authority::new();
    let mut settings = match mode {
        Mode::Signature => String::new(),
        Mode::Introspection => INTROSPECTION.to_owned(),
    };
    let untrusted = untrusted_provider().await;
    let mut url = idp.issuer();
    let mut servers = JoinSet::new();
    match breakage {
        Breakage::None | Breakage::Garbage | Breakage::AllInactive => {}
        Breakage::Down => idp.down().await,
        Breakage::Responds(manner) => idp.behave(manner),
        Breakage::OtherIssuerInDiscovery => idp.set_discovery_issuer(Some("https://other.example.com")),
        Breakage::RejectedCredentials => {
            settings.push_str("http.token_file = \"admin-token\"\n");
            idp.behave(MockBehavior::Failing(403));
        }
        Breakage::NoTls => {
            url = format!("https://{}", tls_port.address());
            servers.spawn(serve_plain(TcpListener::bind(tls_port.address()).await.unwrap()));
        }
        Breakage::UnknownAuthority | Breakage::WrongCaFile => url = untrusted.issuer(),
    }
    if breakage == Breakage::WrongCaFile {
        settings.push_str(&format!("http.ca_file = {:?}\n", other_authority.certificate()));
    }
    if breakage == Breakage::Responds(MockBehavior::Silent) {
        settings.push_str("http.connect_timeout = \"1s\"\nhttp.total_timeout = \"1s\"\n");
    }
    let node = start_at(&url, &settings, "").await;
    let mut statuses = Vec::new();
    for user in 0..if breakage == Breakage::AllInactive { 10 } else { 1 } {
        let token = idp.token_with(serde_json::json!({ "iss": url, "sub": format!("user-{user}") }));
        if breakage != Breakage::AllInactive {
            idp.activate(&token, forge::claims(&token));
        }
        statuses.push(node.verify(&token).await.status);
    }
    for number in (0..30).filter(|_| breakage == Breakage::Garbage) {
        node.verify(&format!("made-up-{number}")).await.expect(401, "garbage");
    }
    let (code, report) = run(&node, &["doctor"], "");
    let do_requests_work = statuses.iter().all(|status| *status == 200);
    let (level, failure_code) = match breakage {
        Breakage::AllInactive => ("warn", 0),
        _ => ("FAIL", 1),
    };
    let names = |cause| {
        report
            .lines()
            .any(|line| line.starts_with(level) && line.contains(cause))
    };
    let is_right = match cause {
        None => do_requests_work && code == 0,
        Some(cause) => !do_requests_work && code == failure_code && names(cause),
    };
    (!is_right).then(|| format!("{mode:?}, {breakage:?}, expected {cause:?}: {statuses:?}, exit {code}\n{report}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn either_requests_work_or_doctor_names_the_cause() {
    let mut checks = JoinSet::new();
    let slots = Arc::new(Semaphore::new(4));
    for (breakage, causes) in TABLE {
        for (mode, cause) in [Mode::Signature, Mode::Introspection].into_iter().zip(causes) {
            let slot = Arc::clone(&slots).acquire_owned().await.unwrap();
            let runtime = tokio::runtime::Handle::current();
            checks.spawn_blocking(move || (runtime.block_on(check(mode, breakage, cause)), slot).0);
        }
    }
    let failures: Vec<String> = checks.join_all().await.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_checks_the_jwks_for_logout_tokens() {
    let idp = MockProvider::start().await;
    let port = Port::reserve();
    idp.publish_instead(br#"{"keys":[]}"#);
    let settings = format!("{INTROSPECTION}logout.client_ids = \"web\"\n");
    let node = start(&idp, &settings, &format!("[logout]\nlisten = \"{}\"\n", port.address())).await;
    let (code, report) = run(&node, &["doctor"], "");
    assert_eq!(code, 1, "{report}");
    assert_has(&report, &["introspection works", "503 for this issuer's logout tokens"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_warns_of_a_keycloak_client_that_is_no_audience() {
    let idp = MockProvider::start().await;
    for (client, is_warned) in [("gateway", true), ("orders-api", false)] {
        let section = format!(
            "{}validate = \"introspection\"\n[issuers.upstream]\nclient_id = \"{client}\"\n\
             client_secret_file = \"admin-token\"\nendpoint = \"{}/introspect\"\n",
            keycloak(&idp),
            idp.issuer()
        );
        let (code, report) = run(&start(&idp, "", &section).await, &["doctor"], "");
        let has_warning = report.contains("upstream.client_id is not one of the issuer's audiences");
        assert_eq!((code, has_warning), (0, is_warned), "{report}");
    }
}
