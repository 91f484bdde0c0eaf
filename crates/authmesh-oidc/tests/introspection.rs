//! Token introspection: requests, and valid and invalid responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::fixture::{NOW, OPENID, assert_error, basic, clock, local};
use authmesh_core::jose::{Algorithm, AlgorithmSet, KeySet, KeySetLimits, verify_jws};
use authmesh_core::ports::UpstreamFault::{
    Configuration, InvalidResponse, Timeout, TokenSpecific, Unavailable, Unreachable,
};
use authmesh_core::ports::{ActiveToken, TokenSource, TokenState, UpstreamError};
use authmesh_oidc::{
    AssertionAudience, ClientAuth, HttpClient, HttpClientBuilder, Introspection, PrivateKeyJwt, SigningKey,
};
use authmesh_test_support::mock_provider::{Flood, MockProvider, Reply, Request, answer, json, json_with, status};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

const TOKEN: &str = "opaque-token.secret+part";

fn at(provider: &MockProvider, auth: ClientAuth, http: HttpClientBuilder) -> Introspection {
    let url = format!("{}/introspect?key=hidden", provider.issuer());
    Introspection::at(&url, auth, &http.build().unwrap())
        .unwrap()
        .clock(clock())
}

fn discovered(provider: &MockProvider) -> Introspection {
    Introspection::discover(&provider.issuer(), basic(), &local().build().unwrap()).unwrap()
}

/// Asks about the token, and checks that an error contains no secret.
async fn introspect(source: &Introspection) -> Result<TokenState, UpstreamError> {
    let answer = source.ask(TOKEN).await;
    if let Err(error) = &answer {
        for hidden in ["hidden", "hunter2", TOKEN, "secret"] {
            let text = error
                .what
                .replace("client_secret_", "")
                .replace("its secret or key", "");
            assert!(!text.contains(hidden), "{}", error.what);
        }
    }
    answer
}

async fn active(source: &Introspection) -> ActiveToken {
    match introspect(source).await.unwrap() {
        TokenState::Active(token) => *token,
        TokenState::Inactive => panic!("inactive"),
    }
}

/// Asks about the token in so many concurrent tasks.
async fn introspect_concurrently(source: &Arc<Introspection>, tasks: usize) -> Vec<Result<TokenState, UpstreamError>> {
    let mut all = tokio::task::JoinSet::new();
    for _ in 0..tasks {
        let source = Arc::clone(source);
        all.spawn(async move { introspect(&source).await });
    }
    all.join_all().await
}

fn is_active(answer: &Result<TokenState, UpstreamError>) -> bool {
    matches!(answer, Ok(TokenState::Active(_)))
}

/// The error for a provider that always sends this reply.
async fn error(reply: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> UpstreamError {
    let provider = MockProvider::scripted(reply).await;
    introspect(&at(&provider, basic(), local())).await.unwrap_err()
}

#[tokio::test]
async fn the_request_is_a_form_with_basic_authentication() {
    let provider =
        MockProvider::scripted(|_| json_with("Cache-Control: max-age=20\r\n", r#"{"active":true,"sub":"alice"}"#))
            .await;
    let token = active(&at(&provider, basic(), local())).await;
    assert_eq!(token.subject.as_deref(), Some("alice"));
    assert_eq!(token.max_age, Some(Duration::from_secs(20)));
    assert_eq!(token.claims, br#"{"active":true,"sub":"alice"}"#);

    let request = provider.requests().remove(0);
    assert_eq!(request.method, "POST");
    assert_eq!(request.path, "/introspect?key=hidden");
    assert_eq!(request.field("token").as_deref(), Some(TOKEN));
    assert_eq!(request.field("token_type_hint").as_deref(), Some("access_token"));
    assert_eq!(
        request.header("content-type"),
        Some("application/x-www-form-urlencoded")
    );
    assert_eq!(request.header("accept"), Some("application/json"));
    let expected = format!("Basic {}", STANDARD.encode("orders:hunter2"));
    assert_eq!(request.header("authorization"), Some(expected.as_str()));
    assert!(!request.body.contains("hunter2"));
}

#[tokio::test]
async fn a_null_member_counts_as_absent() {
    let body = r#"{"active":true,"exp":null,"sub":null,"aud":null,"scope":null,"ext":{"a":null}}"#;
    let provider = MockProvider::scripted(move |_| json(body)).await;
    let token = active(&at(&provider, basic(), local())).await;
    let expected = ActiveToken {
        claims: br#"{"active":true,"ext":{"a":null}}"#.to_vec(),
        ..ActiveToken::default()
    };
    assert!(token == expected, "{}", String::from_utf8_lossy(&token.claims));
    let refused = error(|_| json(r#"{"active":null}"#)).await;
    assert_error(&refused, InvalidResponse, &["no member \"active\""]);
}

#[tokio::test]
async fn other_methods_send_the_credentials_in_body_or_header() {
    let provider = MockProvider::scripted(|_| json(r#"{"active":false}"#)).await;
    let post = ClientAuth::client_secret_post("orders", "h&nter=2").unwrap();
    assert_eq!(
        introspect(&at(&provider, post, local())).await.unwrap(),
        TokenState::Inactive
    );
    let bearer = ClientAuth::bearer("orders", "our-token").unwrap();
    introspect(&at(&provider, bearer, local())).await.unwrap();

    let requests = provider.requests();
    assert_eq!(requests[0].field("client_id").as_deref(), Some("orders"));
    assert_eq!(requests[0].field("client_secret").as_deref(), Some("h&nter=2"));
    assert_eq!(requests[0].header("authorization"), None);
    assert_eq!(requests[1].header("authorization"), Some("Bearer our-token"));
    assert_eq!(requests[1].field("client_id"), None);
}

/// Verifies the client assertion with the key `p256`, and returns its claims.
fn assertion(request: &Request) -> Value {
    assert_eq!(
        request.field("client_assertion_type").as_deref(),
        Some("urn:ietf:params:oauth:client-assertion-type:jwt-bearer")
    );
    assert_eq!(request.field("client_id").as_deref(), Some("orders"));
    assert_eq!(request.header("authorization"), None);
    let keys = KeySet::parse(include_bytes!("keys/public.json"), &KeySetLimits::default()).unwrap();
    let jws = request.field("client_assertion").unwrap();
    let verified = verify_jws(jws.as_bytes(), &keys, AlgorithmSet::of(&[Algorithm::ES256])).unwrap();
    serde_json::from_slice(verified.payload()).unwrap()
}

#[tokio::test]
async fn each_request_has_a_new_client_assertion() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        OPENID => json(
            r#"{"issuer":"{base}","introspection_endpoint":"{base}/introspect","token_endpoint":"https://sso.example/token"}"#,
        ),
        _ => json(r#"{"active":true}"#),
    })
    .await;
    let key = || SigningKey::from_jwk(include_bytes!("keys/p256.jwk.json")).unwrap();
    let source = |audience| {
        let client = PrivateKeyJwt::new("orders", key()).unwrap().audience(audience);
        let auth = ClientAuth::private_key_jwt(client);
        Introspection::discover(&provider.issuer(), auth, &local().build().unwrap())
            .unwrap()
            .clock(clock())
    };
    let by_issuer = source(AssertionAudience::Issuer);
    introspect(&by_issuer).await.unwrap();
    introspect(&by_issuer).await.unwrap();
    introspect(&source(AssertionAudience::TokenEndpoint)).await.unwrap();
    introspect(&source(AssertionAudience::Exactly("https://other.example".to_owned())))
        .await
        .unwrap();

    let requests: Vec<_> = provider
        .requests()
        .into_iter()
        .filter(|request| request.path == "/introspect")
        .collect();
    let claims: Vec<_> = requests.iter().map(assertion).collect();
    for claims in &claims {
        assert_eq!((&claims["iss"], &claims["sub"]), (&"orders".into(), &"orders".into()));
        assert_eq!((&claims["iat"], &claims["exp"]), (&NOW.into(), &(NOW + 60).into()));
        assert!(claims["jti"].as_str().unwrap().len() >= 22);
    }
    assert_ne!(claims[0]["jti"], claims[1]["jti"], "each assertion is unique");
    let audiences: Vec<_> = claims.iter().map(|claims| claims["aud"].as_str().unwrap()).collect();
    assert_eq!(
        audiences,
        [
            provider.issuer().as_str(),
            &provider.issuer(),
            "https://sso.example/token",
            "https://other.example"
        ]
    );
}

#[tokio::test]
async fn an_assertion_without_an_audience_is_refused() {
    let key = SigningKey::from_pem(include_bytes!("keys/p256.pem")).unwrap();
    let auth = ClientAuth::private_key_jwt(PrivateKeyJwt::new("orders", key).unwrap());
    let error = Introspection::at("https://a.example/introspect", auth, &HttpClient::new().unwrap()).unwrap_err();
    assert_error(&error, Configuration, &["audience"]);
}

#[tokio::test]
async fn text_that_cannot_be_a_token_is_inactive_and_not_sent() {
    let provider = MockProvider::scripted(|_| json(r#"{"active":true}"#)).await;
    let source = at(&provider, basic(), local());
    for text in ["", "two words", "line\nbreak", "t\u{f6}ken", "\u{0}"] {
        assert_eq!(source.ask(text).await.unwrap(), TokenState::Inactive, "{text:?}");
    }
    assert_eq!(provider.connections(), 0);
}

#[tokio::test]
async fn an_invalid_response_is_an_error_and_not_inactive() {
    for (body, word) in [
        ("", "not JSON"),
        ("[]", "not a JSON object"),
        ("true", "not a JSON object"),
        ("{}", "no member \"active\""),
        (r#"{"active":"false"}"#, "active is not a boolean"),
        (r#"{"active":true,"active":false}"#, "a duplicate member"),
        (r#"{"active":true,"ext":{"a":1,"a":2}}"#, "a duplicate member"),
        (r#"{"active":true,"client_id":["secret"]}"#, "client_id is not a string"),
        (r#"{"active":true,"iss":{"secret":1}}"#, "iss is not a string"),
        (r#"{"active":true,"aud":[1]}"#, "aud is a list"),
        (r#"{"active":true,"exp":"soon"}"#, "exp is not a time"),
        (r#"{"active":true} {}"#, "not JSON"),
    ] {
        assert_error(&error(move |_| json(body)).await, InvalidResponse, &[word]);
    }
    let html = error(|_| answer("200 OK", "text/html", "", "<form>")).await;
    assert_error(&html, InvalidResponse, &["HTML page"]);
    let jwt = error(|_| answer("200 OK", "application/token-introspection+jwt", "", "a.b.c")).await;
    assert_error(&jwt, InvalidResponse, &["signed response, which was not requested"]);
    let redirect = error(|_| status("307 Temporary Redirect", "Location: https://other.example/\r\n")).await;
    assert_error(&redirect, InvalidResponse, &["redirect", "https://other.example/"]);
    let down = error(|_| status("500 Internal Server Error", "")).await;
    assert_error(&down, InvalidResponse, &["500"]);
    for line in ["502 Bad Gateway", "504 Gateway Timeout"] {
        assert_error(&error(move |_| status(line, "")).await, Unavailable, &[&line[..3]]);
    }
}

#[tokio::test]
async fn a_token_expires_by_this_nodes_clock() {
    let provider = MockProvider::scripted(|_| json(&format!(r#"{{"active":true,"exp":{}}}"#, NOW + 10))).await;
    let clock = clock();
    let source = at(&provider, basic(), local()).clock(Arc::clone(&clock) as _);
    assert_eq!(active(&source).await.expires_at, Some(NOW + 10));
    clock.advance(Duration::from_secs(10));
    assert_eq!(introspect(&source).await.unwrap(), TokenState::Inactive);
}

#[tokio::test]
async fn refused_credentials_are_a_configuration_fault() {
    let other = "WWW-Authenticate: Basic realm=\"x\"\r\n";
    let bearer = "WWW-Authenticate: Bearer error=\"invalid_token\"\r\n";
    let invalid = r#"{"error":"invalid_client"}"#;
    for (line, headers, body, words) in [
        ("401 Unauthorized", other, "<h1>no</h1>", vec!["401"]),
        ("401 Unauthorized", "", invalid, vec!["401", "invalid_client"]),
        ("400 Bad Request", "", invalid, vec!["400", "invalid_client"]),
        ("403 Forbidden", "", "{}", vec!["403"]),
        ("401 Unauthorized", bearer, "{}", vec!["401", "invalid_token"]),
    ] {
        let is_html = body.starts_with('<');
        let content_type = if is_html { "text/html" } else { "application/json" };
        let error = error(move |_| answer(line, content_type, headers, body)).await;
        assert_error(&error, Configuration, &words);
        let advice = ["credentials of \"orders\"", "client_secret_basic"];
        assert_error(&error, Configuration, &advice);
    }
    let bad_request = |body: &str| {
        let body = body.to_owned();
        error(move |_| answer("400 Bad Request", "application/json", "", &body))
    };
    // An invalid request does not concern the credentials.
    let other = bad_request(r#"{"error":"invalid_request"}"#).await;
    assert_error(&other, TokenSpecific, &["invalid_request"]);
    // Text that is not an error code of the standards is not repeated.
    let foreign = bad_request(r#"{"error":"the secret is"}"#).await;
    assert_error(&foreign, TokenSpecific, &["400"]);
    let long = bad_request(&"x".repeat(100_000)).await;
    assert_error(&long, TokenSpecific, &["400"]);
}

#[tokio::test]
async fn client_secret_post_is_suggested_only_for_credentials_that_basic_encodes() {
    let provider = MockProvider::scripted(|_| status("401 Unauthorized", "")).await;
    for (auth, is_suggested) in [
        (ClientAuth::client_secret_basic("gateway@example.com", "0f3b"), true),
        (ClientAuth::client_secret_basic("gateway", "0f3b+8c/1d="), true),
        (ClientAuth::client_secret_basic("gateway", "0f3b"), false),
        (ClientAuth::client_secret_post("gateway@example.com", "0f3b"), false),
    ] {
        let error = introspect(&at(&provider, auth.unwrap(), local())).await.unwrap_err();
        let advice = "auth_method = \"client_secret_post\"";
        assert_eq!(error.what.contains(advice), is_suggested, "{error:?}");
    }
}

#[tokio::test]
async fn an_unsupported_auth_method_explains_the_refusal() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        OPENID => json(
            r#"{"issuer":"{base}","introspection_endpoint":"{base}/introspect",
                "introspection_endpoint_auth_methods_supported":["private_key_jwt"]}"#,
        ),
        _ => status("401 Unauthorized", ""),
    })
    .await;
    let source = discovered(&provider);
    let error = introspect(&source).await.unwrap_err();
    assert_error(&error, Configuration, &["does not list"]);
    assert_eq!(
        provider.paths(),
        [OPENID, "/introspect"],
        "a refusal does not cause another discovery"
    );
}

#[tokio::test]
async fn retry_after_is_passed_on() {
    for line in ["429 Too Many Requests", "503 Service Unavailable"] {
        let error = error(move |_| status(line, "Retry-After: 7\r\n")).await;
        assert_error(&error, Unavailable, &[&line[..3]]);
        assert_eq!(error.retry_after, Some(Duration::from_secs(7)));
    }
}

#[tokio::test]
async fn an_endless_response_is_abandoned() {
    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
    let provider = MockProvider::scripted(move |_| Reply::ThenFlood(head.to_owned())).await;
    let error = introspect(&at(&provider, basic(), local())).await.unwrap_err();
    assert_error(&error, TokenSpecific, &["HttpClientBuilder::token_response_limit"]);
    assert!(matches!(provider.flood().await, Flood::Stopped(_)));

    let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 9999\r\n\r\n";
    let drip = MockProvider::scripted(move |_| Reply::dripping(head)).await;
    let short_timeout = local().request_timeout(Duration::from_millis(300));
    let error = introspect(&at(&drip, basic(), short_timeout)).await.unwrap_err();
    assert_error(&error, Timeout, &["no complete response"]);
}

#[tokio::test]
async fn no_store_counts_only_if_configured() {
    let provider = MockProvider::scripted(|_| json_with("Cache-Control: no-store\r\n", r#"{"active":true}"#)).await;
    let source = at(&provider, basic(), local());
    assert_eq!(active(&source).await.max_age, None);
    let honouring = source.honour_no_store(true);
    assert_eq!(active(&honouring).await.max_age, Some(Duration::ZERO));
}

#[tokio::test]
async fn many_requests_share_one_discovery() {
    let moved = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&moved);
    let provider = MockProvider::scripted(move |request| {
        let moved = seen.load(Ordering::SeqCst) > 0;
        match (request.path.as_str(), moved) {
            (OPENID, false) => json(r#"{"issuer":"{base}","introspection_endpoint":"{base}/old"}"#),
            (OPENID, true) => json(r#"{"issuer":"{base}","introspection_endpoint":"{base}/new"}"#),
            ("/old", false) | ("/new", true) => json(r#"{"active":true}"#),
            _ => status("404 Not Found", ""),
        }
    })
    .await;
    let source = Arc::new(discovered(&provider));
    assert!(introspect_concurrently(&source, 16).await.iter().all(is_active));
    let count = |path: &str| provider.paths().iter().filter(|requested| *requested == path).count();
    assert_eq!((count(OPENID), count("/old")), (1, 16));

    moved.store(1, Ordering::SeqCst);
    active(&source).await;
    assert_eq!((count(OPENID), count("/old"), count("/new")), (2, 17, 1));
    active(&source).await;
    assert_eq!((count(OPENID), count("/new")), (2, 2));
}

#[tokio::test]
async fn many_requests_share_a_failed_discovery() {
    let provider = MockProvider::scripted(|_| status("500 Internal Server Error", "")).await;
    let source = Arc::new(discovered(&provider));
    assert!(introspect_concurrently(&source, 16).await.iter().all(Result::is_err));
    assert_eq!(provider.paths(), [OPENID]);
    introspect(&source).await.unwrap_err();
    assert_eq!(provider.paths().len(), 2, "a later request tries again");
}

#[tokio::test]
async fn while_discovery_fails_the_known_endpoint_is_used() {
    let calls = AtomicUsize::new(0);
    let provider = MockProvider::scripted(move |request| match request.path.as_str() {
        OPENID if calls.fetch_add(1, Ordering::SeqCst) == 0 => {
            json(r#"{"issuer":"{base}","introspection_endpoint":"{base}/introspect"}"#)
        }
        OPENID => Reply::ThenClose(String::new()),
        _ => json(r#"{"active":true}"#),
    })
    .await;
    let source = || discovered(&provider).rediscover_after(Duration::ZERO);
    let first = source();
    for _ in 0..3 {
        active(&first).await;
    }
    assert_eq!(
        provider.paths(),
        [OPENID, "/introspect", OPENID, OPENID, "/introspect", "/introspect"],
        "after its second connection, a failed discovery is not repeated at once"
    );
    // A source without an earlier discovery has no endpoint to use.
    assert_eq!(introspect(&source()).await.unwrap_err().fault, Unreachable);
}

#[tokio::test]
async fn a_request_whose_connection_closes_is_repeated_on_a_new_one() {
    let provider = MockProvider::scripted(|request| match request.is_on_used_connection {
        true => Reply::ThenClose(String::new()),
        false => json(r#"{"active":true}"#),
    })
    .await;
    let source = Arc::new(at(&provider, basic(), local()));
    // Concurrent requests fill the pool, so that a repetition from the pool would meet another used connection.
    assert!(introspect_concurrently(&source, 4).await.iter().all(is_active));
    for _ in 0..4 {
        active(&source).await;
    }
    assert!(provider.requests().iter().any(|request| request.is_on_used_connection));

    let provider = MockProvider::scripted(|_| Reply::ThenClose(String::new())).await;
    let error = introspect(&at(&provider, basic(), local())).await.unwrap_err();
    assert_eq!((error.fault, provider.requests().len()), (Unreachable, 2));
}

#[test]
fn an_identity_contains_endpoint_and_client_but_no_secret() {
    let http = HttpClient::new().unwrap();
    let url = "https://a.example/i";
    let at = |url: &str, auth| Introspection::at(url, auth, &http).unwrap();
    let all = [
        at(url, basic()),
        at("https://a.example/i?key=secret", basic()),
        at("https://a.example/i?key=other", basic()),
        at(url, ClientAuth::client_secret_post("orders", "hunter2").unwrap()),
        at(url, ClientAuth::client_secret_basic("billing", "hunter2").unwrap()),
        Introspection::discover(url, basic(), &http).unwrap(),
    ];
    let names: std::collections::BTreeSet<_> = all.iter().map(TokenSource::identity).collect();
    assert_eq!(names.len(), all.len(), "{names:?}");
    for source in &all {
        let shown = format!("{source:?} {}", source.identity()).replace("client_secret_", "");
        assert!(!shown.contains("secret"), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
        assert!(!shown.contains("other"), "{shown}");
    }
    let again = at(url, ClientAuth::client_secret_basic("orders", "rotated").unwrap());
    assert_eq!(
        again.identity(),
        all[0].identity(),
        "the identity does not depend on the secret"
    );
}
