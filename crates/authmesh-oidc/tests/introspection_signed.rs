//! Signed introspection responses (RFC 9701).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::fixture::{NOW, OPENID, assert_error, basic, clock, local};
use crate::signer::{self, changed};
use authmesh_core::clock::ManualClock;
use authmesh_core::jose::pair::KeyPair;
use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::memory::FixedKeys;
use authmesh_core::ports::{TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_oidc::{ClientAuth, HttpKeySource, Introspection, SignedResponses};
use authmesh_test_support::mock_provider::{MockProvider, Request, answer, json, status};
use serde_json::{Value, json};

const ISSUER: &str = "https://login.example.com";
const TYPE: &str = "application/token-introspection+jwt";

/// A provider with a variable response, and a client that accepts only signed ones.
struct SignedIntrospection {
    provider: MockProvider,
    response: Arc<Mutex<String>>,
    keys: Arc<FixedKeys>,
    clock: Arc<ManualClock>,
    source: Introspection,
}

impl SignedIntrospection {
    async fn new() -> Self {
        let response = Arc::new(Mutex::new(String::new()));
        let current = Arc::clone(&response);
        let provider = MockProvider::scripted(move |request: &Request| {
            assert_eq!(request.header("accept"), Some(TYPE));
            answer("200 OK", TYPE, "", &current.lock().unwrap())
        })
        .await;
        let keys = Arc::new(FixedKeys::new(signer::PUBLIC));
        let clock = clock();
        let source = source(&provider.issuer(), SignedResponses::new(ISSUER, Arc::clone(&keys) as _))
            .unwrap()
            .clock(Arc::clone(&clock) as _);
        Self {
            provider,
            response,
            keys,
            clock,
            source,
        }
    }

    /// Asks about a token while the provider responds with `jws`.
    async fn introspect(&self, jws: impl Into<String>) -> Result<TokenState, UpstreamError> {
        *self.response.lock().unwrap() = jws.into();
        self.source.ask("opaque").await
    }
}

fn source(url: &str, answers: SignedResponses) -> Result<Introspection, UpstreamError> {
    Introspection::at(&format!("{url}/introspect"), basic(), &local().build().unwrap())
        .unwrap()
        .signed(answers)
}

/// A valid response with changed members. `null` removes one.
fn response(header: Value, claims: Value) -> String {
    let good_header = json!({"alg": "ES256", "kid": "p256", "typ": "token-introspection+jwt"});
    let good = json!({
        "iss": ISSUER, "aud": "orders", "iat": NOW,
        "token_introspection": {"active": true, "sub": "alice", "exp": NOW + 60},
    });
    signer::sign(&changed(good_header, &header), &changed(good, &claims))
}

#[tokio::test]
async fn a_signed_response_is_accepted() {
    let setup = SignedIntrospection::new().await;
    let good = response(json!({}), json!({}));
    let TokenState::Active(token) = setup.introspect(good.as_str()).await.unwrap() else {
        panic!("inactive");
    };
    assert_eq!(token.subject.as_deref(), Some("alice"));
    let claims: Value = serde_json::from_slice(&token.claims).unwrap();
    assert_eq!(claims, json!({"active": true, "sub": "alice", "exp": NOW + 60}));

    let listed = json!({"aud": ["other", "orders"], "token_introspection": {"active": false}});
    let state = setup.introspect(response(json!({}), listed)).await.unwrap();
    assert_eq!(state, TokenState::Inactive);
    let rs256 = json!({"alg": "RS256", "kid": "rsa", "typ": "application/token-introspection+jwt"});
    setup.introspect(response(rs256, json!({}))).await.unwrap();
    setup.introspect(format!("{good}\n")).await.unwrap();
    assert_eq!(setup.keys.fetches(), 1);
}

#[tokio::test]
async fn type_issuer_audience_and_time_must_match() {
    let setup = SignedIntrospection::new().await;
    let none = || json!({});
    for (header, claims, word) in [
        (json!({"typ": "at+jwt"}), none(), "typ"),
        (json!({"typ": null}), none(), "typ"),
        (none(), json!({"iss": "https://other.example.com"}), "iss"),
        (none(), json!({"iss": null}), "iss"),
        (none(), json!({"iss": [ISSUER]}), "iss"),
        (none(), json!({"aud": "billing"}), "aud"),
        (none(), json!({"aud": ["billing"]}), "aud"),
        (none(), json!({"aud": null}), "aud"),
        (none(), json!({"iat": NOW - 61}), "60 s"),
        (none(), json!({"iat": NOW + 61}), "60 s"),
        (none(), json!({"iat": null}), "no iat"),
        (none(), json!({"iat": NOW.to_string()}), "no iat"),
        (none(), json!({"token_introspection": null}), "token_introspection"),
        (
            none(),
            json!({"token_introspection": "x", "active": true}),
            "token_introspection",
        ),
        (
            none(),
            json!({"token_introspection": {"sub": "alice"}}),
            "no member \"active\"",
        ),
    ] {
        let error = setup.introspect(response(header, claims.clone())).await.unwrap_err();
        assert_eq!(error.fault, UpstreamFault::InvalidResponse, "{claims}: {}", error.what);
        assert!(error.what.contains(word), "{word}: {}", error.what);
    }
}

#[tokio::test]
async fn a_response_with_an_invalid_signature_is_refused() {
    let setup = SignedIntrospection::new().await;
    let good = response(json!({}), json!({}));
    let (input, signature) = good.rsplit_once('.').unwrap();
    let other = response(json!({}), json!({"token_introspection": {"active": false}}));
    let (other_input, _) = other.rsplit_once('.').unwrap();
    for (jws, word) in [
        (format!("{other_input}.{signature}"), "signature"),
        (format!("{input}."), "rejected"),
        ("eyJhbGciOiJub25lIn0.e30.".to_owned(), "rejected"),
        (String::new(), "rejected"),
        ("a.b.c.d.e".to_owned(), "encrypted"),
        (r#"{"active":true}"#.to_owned(), "rejected"),
    ] {
        let error = setup.introspect(jws.as_str()).await.unwrap_err();
        assert_eq!(error.fault, UpstreamFault::InvalidResponse, "{jws}");
        assert!(error.what.contains(word), "{jws}: {}", error.what);
    }
    let strict =
        SignedResponses::new(ISSUER, Arc::clone(&setup.keys) as _).algorithms(AlgorithmSet::of(&[Algorithm::RS256]));
    let strict = source(&setup.provider.issuer(), strict)
        .unwrap()
        .clock(Arc::clone(&setup.clock) as _);
    *setup.response.lock().unwrap() = good;
    assert!(strict.ask("opaque").await.unwrap_err().what.contains("ES256"));
}

#[tokio::test]
async fn a_plain_response_is_refused_if_signed_ones_are_required() {
    let provider = MockProvider::scripted(|_| json(r#"{"active":true}"#)).await;
    let keys = Arc::new(FixedKeys::new(signer::PUBLIC));
    let source = source(&provider.issuer(), SignedResponses::new(ISSUER, keys)).unwrap();
    let error = source.ask("opaque").await.unwrap_err();
    assert_error(&error, UpstreamFault::InvalidResponse, &["unsigned JSON"]);
}

#[tokio::test]
async fn key_fetches_are_limited_and_keys_trusted_for_a_day() {
    let setup = SignedIntrospection::new().await;
    let jws = |now: u64| response(json!({}), json!({"iat": now, "token_introspection": {"active": true}}));
    setup.introspect(jws(NOW)).await.unwrap();
    assert_eq!(setup.keys.fetches(), 1);

    // Signed with an unknown key.
    let unknown = response(json!({"kid": "other"}), json!({}));
    for _ in 0..5 {
        assert!(setup.introspect(unknown.as_str()).await.is_err());
    }
    assert_eq!(setup.keys.fetches(), 1, "the set was fetched a moment ago");
    setup.clock.advance(Duration::from_secs(10));
    for _ in 0..5 {
        assert!(setup.introspect(unknown.as_str()).await.is_err());
    }
    assert_eq!(setup.keys.fetches(), 2);

    setup.keys.take_down();
    setup.clock.advance(Duration::from_secs(23 * 3_600));
    let later = NOW + 10 + 23 * 3_600;
    setup.introspect(jws(later)).await.unwrap();
    assert_eq!(setup.keys.fetches(), 3, "there was an attempt");
    setup.clock.advance(Duration::from_secs(3_601));
    let error = setup.introspect(jws(later + 3_601)).await.unwrap_err();
    assert_eq!(error.fault, UpstreamFault::Unreachable, "{}", error.what);
    setup.keys.set(signer::PUBLIC);
    setup.clock.advance(Duration::from_secs(10));
    setup.introspect(jws(later + 3_611)).await.unwrap();
}

#[tokio::test]
async fn a_key_that_is_replaced_under_its_kid_is_fetched() {
    for algorithm in [Algorithm::ES256, Algorithm::EdDSA] {
        let setup = SignedIntrospection::new().await;
        let former = KeyPair::generate(algorithm).unwrap().jwk("p256");
        setup.keys.set(json!({"keys": [former]}).to_string());
        let jws = response(json!({}), json!({}));
        setup.introspect(jws.as_str()).await.unwrap_err();
        setup.keys.set(signer::PUBLIC);
        setup.clock.advance(Duration::from_secs(10));
        setup.introspect(jws).await.unwrap();
    }
}

#[tokio::test]
async fn the_keys_must_belong_to_the_discovered_issuer() {
    let provider = MockProvider::scripted(|request| match request.path.as_str() {
        OPENID => json(
            r#"{"issuer":"{base}","jwks_uri":"{base}/jwks","introspection_endpoint":"{base}/introspect",
                "introspection_signing_alg_values_supported":["ES256"]}"#,
        ),
        "/jwks" => json(signer::PUBLIC),
        "/introspect" => {
            let issuer = format!("http://{}", request.header("host").unwrap());
            answer("200 OK", TYPE, "", &response(json!({}), json!({"iss": issuer})))
        }
        _ => status("404 Not Found", ""),
    })
    .await;
    let http = local().build().unwrap();
    let keys = || Arc::new(HttpKeySource::discover(&provider.issuer(), &http).unwrap());
    let source = || Introspection::discover(&provider.issuer(), basic(), &http).unwrap();
    let signed = source()
        .clock(clock())
        .signed(SignedResponses::new(&*provider.issuer(), keys()))
        .unwrap();
    assert!(matches!(signed.ask("opaque").await.unwrap(), TokenState::Active(_)));
    assert_ne!(
        signed.identity(),
        source().identity(),
        "signed and plain responses must not share a cache"
    );

    let other = source().signed(SignedResponses::new(ISSUER, keys())).unwrap_err();
    assert_eq!(other.fault, UpstreamFault::Configuration);

    let bearer = ClientAuth::bearer("orders", "token").unwrap();
    let without_id = Introspection::discover(&provider.issuer(), bearer, &http).unwrap();
    let refused = without_id
        .signed(SignedResponses::new(&*provider.issuer(), keys()))
        .unwrap_err();
    assert!(refused.what.contains("audience"), "{}", refused.what);
}
