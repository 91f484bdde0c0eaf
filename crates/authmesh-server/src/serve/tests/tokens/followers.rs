//! Tests the calls of a follower at a node that has both a provider and token records.

use authmesh_core::{OwnTokens, Rules, UpstreamRules};
use authmesh_oidc::{HttpClient, SignOut};
use authmesh_testkit::TestIssuer;

use super::*;
use crate::config::Client;
use crate::serve::base::peer::PeerAddr;
use crate::serve::tests::logs::CapturedLog;

const NAME: &str = "orders-api";
const OWN_SECRET: &str = "0123456789abcdef0123456789abcdef";

struct FollowerFixture {
    apis: Fixture,
    forward: Router,
    provider: TestIssuer,
}

impl FollowerFixture {
    async fn new() -> Self {
        Self::with(|builder, provider| provider.add_to(builder)).await
    }

    async fn with_opaque_tokens(rules: Rules) -> Self {
        let rules = UpstreamRules::new(rules.opaque(true));
        Self::with(|builder, provider| builder.upstream(provider.url(), provider.introspection(), rules)).await
    }

    /// The provider can terminate all sessions of a user, but not a single one.
    async fn with_sign_out() -> Self {
        let url = serve(Router::new().fallback(StatusCode::NO_CONTENT)).await;
        let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
        let client = SignOut::new(&http)
            .subject([format!("POST {url}/{{subject}}")])
            .unwrap();
        Self::with(|builder, provider| provider.add_to(builder).sign_out(provider.url(), Arc::new(client))).await
    }

    /// An application whose tokens have neither `iss` nor `aud`.
    async fn with_own_tokens(audience: &str) -> Self {
        let tokens = OwnTokens::secret(OWN_SECRET)
            .omits_issuer()
            .omits_audience()
            .refresh_rule("/kind=refresh");
        let rules = Rules::for_audiences([audience]).claim_rule("/kind=access");
        Self::with(|builder, _| builder.own_tokens("shop", tokens, rules)).await
    }

    async fn with(add_provider: impl FnOnce(Builder, &TestIssuer) -> Builder) -> Self {
        let provider = TestIssuer::builder().audience(NAME).build();
        let apis = Fixture::with_builder(|builder| add_provider(builder, &provider)).await;
        let client = Client {
            name: NAME.to_owned(),
            audience: NAME.to_owned(),
        };
        let settings = ForwardSettings::for_dev(&apis.mesh, &[client]).unwrap();
        let service = SignOutService::new(apis.mesh.clone(), Some(apis.tokens.clone()));
        let forward =
            crate::serve::api::forward::service(service, settings, Metrics::new().unwrap(), Limits::default());
        Self {
            apis,
            forward: forward.router,
            provider,
        }
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        let basic = basic(NAME, &self.apis.mesh.follower_secret(NAME));
        let path = format!("/follow/{path}");
        let response = call(
            &self.forward,
            "POST",
            &path,
            &[("Authorization", &basic)],
            &body.to_string(),
        )
        .await;
        (response.status().as_u16(), json_body(response).await)
    }

    /// Calls `/introspect` or `/revoke`.
    async fn post_form(&self, path: &str, form: &str) -> (u16, Value) {
        let basic = basic(NAME, &self.apis.mesh.client_secret(NAME));
        let headers = [
            ("Authorization", &*basic),
            ("Content-Type", "application/x-www-form-urlencoded"),
        ];
        let response = call(&self.forward, "POST", path, &headers, form).await;
        (response.status().as_u16(), json_body(response).await)
    }

    async fn verify(&self, token: &Value) -> Value {
        self.post("verify", json!({ "token": token })).await.1
    }

    async fn accepts<const N: usize>(&self, tokens: [&Value; N]) -> Vec<bool> {
        let mut results = Vec::new();
        for token in tokens {
            results.push(self.verify(token).await["active"] == true);
        }
        results
    }

    /// Returns the response to a sign-out that must succeed.
    async fn sign_out(&self, path: &str, body: Value) -> Value {
        let (status, response) = self.post(&format!("sign-out{path}"), body).await;
        assert_eq!(status, 200, "{status} {response}");
        assert_ne!(response["receipt"]["succeeded"], false, "{status} {response}");
        response
    }

    async fn sign_out_caller(&self, path: &str, token: &Value) {
        let claims = self.verify(token).await["claims"].take();
        let response = self.sign_out(path, json!({ "claims": claims })).await;
        assert_eq!(response["receipt"]["succeeded"], true);
    }

    fn token(&self, claims: Value) -> Value {
        self.provider.token_with(claims).into()
    }
}

#[tokio::test]
async fn a_caller_is_signed_out_at_the_issuer_of_their_token() {
    let node = FollowerFixture::new().await;
    let sessions = [node.apis.session("ann").await, node.apis.session("ann").await];
    let key = node.apis.create(json!({ "kind": "api-key", "owner": "ann" })).await;
    let jwt = node.token(json!({ "sub": "ann" }));
    let tokens = [
        &sessions[0]["access_token"],
        &sessions[1]["access_token"],
        &key["value"],
        &jwt,
    ];
    node.sign_out_caller("/session", tokens[0]).await;
    assert_eq!(node.accepts(tokens).await, [false, true, true, true]);
    node.sign_out_caller("/user", &key["value"]).await;
    assert_eq!(node.accepts(tokens).await, [false, false, true, true]);
    node.sign_out_caller("/user", &jwt).await;
    assert_eq!(node.accepts(tokens).await, [false, false, true, false]);
    for session in sessions {
        node.apis
            .tokens
            .refresh(session["value"].as_str().unwrap())
            .await
            .unwrap_err();
    }
}

#[tokio::test]
async fn a_caller_is_identified_by_the_rules_of_the_issuer() {
    let node = FollowerFixture::with(|builder, provider| {
        let rules = provider.rules().also_subject("/oid").named_claim("session", "/ext/sid");
        builder.issuer(provider.url(), provider.source(), rules)
    })
    .await;
    let tokens = [
        &node.token(json!({ "sub": "a", "oid": "ann", "sid": "s", "ext": { "sid": "1" } })),
        &node.token(json!({ "sub": "a", "oid": "ann", "sid": "s", "ext": { "sid": "2" } })),
        &node.token(json!({ "sub": "b", "oid": "ann" })),
        &node.token(json!({ "sub": "a" })),
        &node.token(json!({ "sub": "42" })),
    ];
    node.sign_out_caller("/session", tokens[0]).await;
    assert_eq!(node.accepts(tokens).await, [false, true, true, true, true]);
    node.sign_out_caller("/user", tokens[1]).await;
    assert_eq!(node.accepts(tokens).await, [false, false, false, false, true]);
    let issuer = node.provider.url();
    for (path, claims, expected) in [
        ("user", json!({ "sub": "42" }), 400),
        ("user", json!({ "iss": issuer }), 400),
        ("user", json!({ "iss": issuer, "sub": ["42"] }), 400),
        ("session", json!({ "iss": issuer, "sub": "42" }), 400),
        ("user?except_session=1", json!({ "iss": issuer, "sub": "42" }), 400),
        ("user", json!({ "iss": "https://other.test", "sub": "42" }), 403),
        ("user", json!({ "iss": issuer, "sub": 42, "exp": 1 }), 200),
    ] {
        let (status, response) = node
            .post(&format!("sign-out/{path}"), json!({ "claims": claims }))
            .await;
        assert_eq!(status, expected, "{claims}: {response}");
        assert_eq!(node.accepts([tokens[4]]).await, [expected != 200], "{claims}");
    }
}

/// Another node has verified the token, so this one does not know that the issuer's clock is ahead.
#[tokio::test]
async fn a_sign_out_covers_the_callers_token_or_fails() {
    let node = FollowerFixture::new().await;
    let claims = |lead: u64| json!({ "iss": node.provider.url(), "sub": "ann", "iat": now() + lead });
    let early = claims(25);
    node.sign_out("/user", json!({ "claims": early })).await;
    assert_eq!(node.verify(&node.token(early)).await["reason"], "revoked");
    let (_, response) = node.post("sign-out/user", json!({ "claims": claims(200) })).await;
    assert_eq!(response["receipt"]["succeeded"], false);
    assert!(response["receipt"]["not_before"].as_u64().unwrap() <= now() + 30);
}

#[tokio::test]
async fn an_id_without_an_issuer_covers_the_provider_and_the_sessions() {
    let node = FollowerFixture::new().await;
    let session = node.apis.session("ann").await;
    let key = node.apis.create(json!({ "kind": "api-key", "owner": "ann" })).await;
    let tokens = [
        &node.token(json!({ "sub": "ann" })),
        &session["access_token"],
        &key["value"],
    ];
    let response = node.sign_out("", json!({ "subject": "ann" })).await;
    assert_eq!(node.accepts(tokens).await, [false, false, true]);
    assert_eq!(response["receipt"]["issuers"], json!([node.provider.url(), ISSUER]));
    assert_eq!(response["receipt"]["records"], "ended");
    assert_eq!(response["marks"].as_array().unwrap().len(), 2);
    assert_eq!(
        node.accepts([&node.apis.session("ann").await["access_token"]]).await,
        [true]
    );
}

#[tokio::test]
async fn an_id_from_a_follower_is_exact() {
    let node = FollowerFixture::new().await;
    let [ann, encoded, quoted] = ["ann", "%61nn", "\"ann\""].map(|id| node.token(json!({ "sub": id })));
    node.sign_out("", json!({ "subject": "%61nn" })).await;
    assert_eq!(node.accepts([&ann, &encoded, &quoted]).await, [true, false, true]);
    node.sign_out_caller("/user", &quoted).await;
    assert_eq!(node.accepts([&ann, &quoted]).await, [true, false]);
    for mistake in [
        json!({ "subject": ann }),
        json!({ "subject": "ann", "except_session": "" }),
    ] {
        assert_eq!(node.post("sign-out", mistake).await.0, 400);
    }
}

#[tokio::test]
async fn an_expired_token_counts_as_signed_out() {
    let node = FollowerFixture::new().await;
    let expired = node.token(json!({ "iat": now() - 7200, "exp": now() - 3600 }));
    node.sign_out("", json!({ "token": expired })).await;
    assert_eq!(node.accepts([&node.token(json!({}))]).await, [true]);
    assert_eq!(node.post("sign-out", json!({ "token": "no-token" })).await.0, 400);
}

/// Services and other nodes may have cached the token, and the provider may enable it again.
#[tokio::test]
async fn a_token_that_its_provider_calls_inactive_is_revoked() {
    let node = FollowerFixture::with_opaque_tokens(Rules::for_audiences([NAME])).await;
    let token = node.provider.mint().opaque();
    let names = node.verify(&json!(token)).await["names"].take();
    node.provider.opaque_tokens().revoke(&token);
    node.apis.mesh.clear().await.unwrap();
    let response = node.sign_out("", json!({ "token": token })).await;
    assert!(names.as_array().unwrap().contains(&response["marks"][0][0]));
    assert!(
        response["receipt"]["warning"]
            .as_str()
            .unwrap()
            .contains("refresh token")
    );
}

#[tokio::test]
async fn an_issuer_beside_a_token_must_match() {
    let node = FollowerFixture::new().await;
    let token = node.token(json!({}));
    for (issuer, expected) in [(ISSUER, 400), (node.provider.url(), 200)] {
        assert_eq!(
            node.post("sign-out", json!({ "token": token, "issuer": issuer }))
                .await
                .0,
            expected
        );
        assert_eq!(node.accepts([&token]).await, [expected != 200]);
    }
}

#[tokio::test]
async fn a_named_subject_replaces_the_callers_sub() {
    let node = FollowerFixture::with(|builder, provider| {
        builder.issuer(
            provider.url(),
            provider.source(),
            provider.rules().named_claim("subject", "/uid"),
        )
    })
    .await;
    let [caller, other] = [["17", "42"], ["5", "17"]].map(|[sub, uid]| node.token(json!({ "sub": sub, "uid": uid })));
    node.sign_out_caller("/user", &caller).await;
    assert_eq!(node.accepts([&caller, &other]).await, [false, true]);
}

#[tokio::test]
async fn a_receipt_warns_of_tokens_without_a_user() {
    let plain = Rules::for_audiences([NAME]);
    for (rules, sub, warns) in [
        (plain.clone(), Some("ben"), false),
        (plain.clone(), None, true),
        (plain.clone().named_claim("subject", "/uid"), Some("app"), true),
        (plain.named_by_preset("subject", "/uid"), Some("ben"), false),
    ] {
        let (log, _guard) = CapturedLog::begin();
        let node =
            FollowerFixture::with(|builder, provider| builder.issuer(provider.url(), provider.source(), rules)).await;
        let first = node.token(json!({ "sub": "ann", "uid": "ann" }));
        assert_eq!(
            node.accepts([&first, &node.token(json!({ "sub": sub }))]).await,
            [true; 2]
        );
        let claims = node.verify(&first).await["claims"].take();
        let receipt = node.sign_out("/user", json!({ "claims": claims })).await["receipt"].take();
        assert_eq!(receipt["tokens_without_user"] == true, warns, "{receipt}");
        assert_eq!(receipt["effects"].to_string().contains("lack `sub`"), warns);
        assert_eq!(log.with("accepted a token without").len(), usize::from(warns));
    }
}

#[tokio::test]
async fn an_outage_does_not_confirm_the_revocation_of_a_refresh_token() {
    let node = FollowerFixture::with_opaque_tokens(Rules::for_audiences([NAME])).await;
    node.provider.introspection_faults().all().fail();
    assert_eq!(
        node.post_form("/revoke", "token=a&token_type_hint=refresh_token")
            .await
            .0,
        503
    );
    let response = node.sign_out("", json!({ "token": "b" })).await;
    assert!(
        response["receipt"]["warning"]
            .as_str()
            .unwrap()
            .contains("refresh token")
    );
}

#[tokio::test]
async fn services_follow_the_issuers_rule_for_tokens_without_an_audience() {
    for (rules, is_accepted) in [
        (Rules::for_audiences([NAME]), false),
        (
            Rules::for_audiences([NAME, "stock-api"]).danger_without_audience(),
            true,
        ),
        (Rules::danger_any_audience(), true),
    ] {
        let node = FollowerFixture::with_opaque_tokens(rules).await;
        for (token, expected) in [
            (node.provider.mint().without("aud").opaque(), is_accepted),
            (node.provider.mint().audience("stock-api").opaque(), false),
        ] {
            assert_eq!(node.accepts([&json!(token)]).await, [expected]);
            assert_eq!(
                node.post_form("/introspect", &format!("token={token}")).await.1["active"],
                expected
            );
        }
    }
}

#[tokio::test]
async fn a_follower_cannot_revoke_the_key_of_a_service() {
    let node = FollowerFixture::new().await;
    let service_key = json!(node.apis.key(&["tokens:issue"]).await);
    let keys_of = |owner| json!({ "subject": owner, "issuer": node.apis.tokens.issuer_of_api_keys() });
    assert_eq!(node.post("sign-out", keys_of("a-service")).await.0, 403);
    assert_eq!(node.post("sign-out", json!({ "token": service_key })).await.0, 403);
    for owner in ["a-service", "ann"] {
        let key = node.apis.create(json!({ "kind": "api-key", "owner": owner })).await;
        // The second call is a retry.
        for _ in 0..2 {
            assert_eq!(node.sign_out("", keys_of(owner)).await["receipt"]["records"], "ended");
            assert_eq!(node.accepts([&key["value"], &service_key]).await, [false, true]);
        }
    }
}

#[tokio::test]
async fn services_leave_room_in_the_table_for_operators() {
    let node = FollowerFixture::with(|builder, provider| provider.add_to(builder).max_revocations(40)).await;
    let session = |number: u32| json!({ "session": format!("session-{number}"), "issuer": node.provider.url() });
    let mut statuses = Vec::new();
    for number in 0..41 {
        statuses.push(node.post("sign-out", session(number)).await.0);
    }
    statuses.dedup();
    assert_eq!(statuses, [200, 503]);
    let form = format!("token={}", node.provider.token("ann"));
    assert_eq!(node.post_form("/revoke", &form).await.0, 503);
    let (status, receipt) = send(&node.apis.operators, "POST", "/v1/revocations", session(40).to_string()).await;
    assert_eq!(status, 200, "{receipt}");
}

#[tokio::test]
async fn a_scope_with_a_space_does_not_become_two_scopes() {
    let node = FollowerFixture::new().await;
    let token = node.token(json!({ "scope": ["read refunds", "write"] }));
    assert_eq!(node.verify(&token).await["claims"]["scope"], "read%20refunds write");
}

#[tokio::test]
async fn a_call_that_waits_for_the_provider_is_deferred_and_ends_by_its_deadline() {
    let fixture = FollowerFixture::with_opaque_tokens(Rules::for_audiences([NAME])).await;
    let token = fixture.provider.mint().opaque();
    let pending = (202, json!({ "pending": true, "waits_for": fixture.provider.url() }));
    let uncached = json!({ "token": token, "timeout_ms": 10_000, "max_age_ms": 0 });
    assert_eq!(fixture.post("verify", uncached.clone()).await, pending);
    assert_eq!(fixture.post("verify/slow", uncached).await.1["active"], true);

    let _hanging = fixture.provider.hang();
    let request = json!({ "token": fixture.provider.mint().opaque(), "timeout_ms": 20 });
    assert_eq!(fixture.post("verify", request.clone()).await, pending);
    let (status, body) = fixture.post("verify/slow", request).await;
    assert_eq!((status, &body["reason"]), (503, &json!("could_not_ask")));
}

#[tokio::test]
async fn a_claim_of_the_token_does_not_pass_for_a_named_claim() {
    let fixture = FollowerFixture::with(|builder, provider| {
        builder.issuer(
            provider.url(),
            provider.source(),
            provider.rules().named_claim("roles", "/groups"),
        )
    })
    .await;
    for (claims, named) in [
        (json!({ "groups": ["user"] }), Value::Null),
        (
            json!({ "groups": ["user"], "roles": ["admin"] }),
            json!({ "roles": ["user"] }),
        ),
        (json!({ "roles": ["admin"] }), json!({ "roles": null })),
    ] {
        let request = json!({ "token": fixture.provider.token_with(claims) });
        let (_, body) = fixture.post("verify", request).await;
        assert_eq!((&body["active"], &body["named"]), (&json!(true), &named));
    }
}

#[tokio::test]
async fn a_session_that_the_provider_cannot_terminate_needs_tokens_only() {
    let node = FollowerFixture::with_sign_out().await;
    let claims = json!({ "iss": node.provider.url(), "sid": "s1" });
    for (path, mut body) in [
        ("/session", json!({ "claims": claims })),
        ("", json!({ "session": "s1" })),
    ] {
        let (_, response) = node.post(&format!("sign-out{path}"), body.clone()).await;
        let failure = response["receipt"]["failure"].as_str().unwrap();
        assert!(failure.contains("`tokens_only`"), "{failure}");
        body["tokens_only"] = true.into();
        assert_eq!(node.sign_out(path, body).await["receipt"].get("provider"), None);
    }
}

#[tokio::test]
async fn each_step_of_a_sign_out_is_audited_with_the_address_of_its_service() {
    let (log, _guard) = CapturedLog::begin();
    let mut node = FollowerFixture::with_sign_out().await;
    node.forward = node
        .forward
        .layer(axum::Extension(PeerAddr("10.0.0.9:51234".parse().unwrap())));
    node.sign_out_caller("/user", &node.token(json!({ "sub": "ann" })))
        .await;
    node.sign_out("", json!({ "subject": "ann", "issuer": node.provider.url() }))
        .await;
    // Each has a revocation, a call of the provider, and a second revocation.
    assert_eq!(log.with("from=\"10.0.0.9:51234\"").len(), 6, "{}", log.text());
}

#[tokio::test]
async fn the_sdk_signs_a_caller_out_of_the_token_records() {
    let node = FollowerFixture::new().await;
    let session = node.apis.session("ann").await;
    let mesh = &node.apis.mesh;
    let caller = mesh
        .verifier()
        .verify(session["access_token"].as_str().unwrap())
        .await
        .unwrap();
    let receipt = json!(mesh.sign_out_user(&caller).await.unwrap());
    assert_eq!((&receipt["records"], receipt.get("provider")), (&json!("ended"), None));
}

fn own_token(kind: &str) -> String {
    let claims = json!({ "sub": "ann", "kind": kind, "iat": now(), "exp": now() + 600 });
    let key = jsonwebtoken::EncodingKey::from_secret(OWN_SECRET.as_bytes()).unwrap();
    jsonwebtoken::encode(&jsonwebtoken::Header::default(), &claims, &key).unwrap()
}

/// The token records are the second issuer. The packages test a node with only the application.
#[tokio::test]
async fn claims_need_iss_if_several_issuers_accept_the_follower() {
    for (issuer, status) in [(Some("shop"), 200), (None, 400)] {
        let node = FollowerFixture::with_own_tokens(NAME).await;
        let token = own_token("access");
        let response = node
            .post("sign-out/user", json!({ "claims": { "iss": issuer, "sub": "ann" } }))
            .await;
        assert_eq!(response.0, status, "{response:?}");
        assert_eq!(node.apis.mesh.verifier().verify(token).await.is_err(), status == 200);
    }
}

#[tokio::test]
async fn a_client_revokes_only_its_own_applications_tokens() {
    for (audience, status) in [(NAME, 200), ("billing-api", 400)] {
        let node = FollowerFixture::with_own_tokens(audience).await;
        let [access, refresh] = ["access", "refresh"].map(own_token);
        for token in [&access, &refresh] {
            assert_eq!(node.post_form("/revoke", &format!("token={token}")).await.0, status);
        }

        let verifier = node.apis.mesh.verifier();
        assert_eq!(verifier.verify(access).await.is_err(), status == 200);
        assert_eq!(verifier.verify_refresh_token(refresh).await.is_err(), status == 200);
    }
}
