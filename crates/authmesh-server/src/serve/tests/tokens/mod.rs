//! Tests what services and operators can do with token records.

mod followers;
mod owners;

use authmesh_core::Builder;
use authmesh_tokens::{MemoryStore, Table, WithTokens as _};

use super::*;
use crate::serve::api::tokens::{for_services, public_router};

const ISSUER: &str = "https://auth.example.com";

struct Fixture {
    mesh: AuthMesh,
    services: Router,
    operators: Router,
    public: Router,
    tokens: authmesh_tokens::Tokens,
}

impl Fixture {
    async fn open() -> Self {
        Self::with_builder(|builder| builder).await
    }

    /// A node that has token records, and what `more` adds.
    async fn with_builder(more: impl FnOnce(Builder) -> Builder) -> Self {
        let table = Table::new(MemoryStore::default()).ring(KeyRing::new([1; 32], [[2; 32]]).unwrap());
        let mesh = AuthMesh::builder().tokens(&table, ISSUER, "orders-api");
        let mesh = more(mesh).start().await.unwrap();
        let tokens = table.tokens(&mesh).await.unwrap();
        let service = SignOutService::new(mesh.clone(), Some(tokens.clone()));
        Self {
            services: for_services(mesh.clone(), tokens.clone(), Limits::default()),
            operators: admin_router(service, admin_access(CREDENTIAL), WatchedFiles::default()),
            public: public_router(tokens.clone()),
            tokens,
            mesh,
        }
    }

    async fn key(&self, scopes: &[&str]) -> String {
        let order = json!({ "kind": "api-key", "owner": "a-service", "scopes": scopes });
        self.create(order).await["value"].as_str().unwrap().to_owned()
    }

    /// Creates a record as an operator.
    async fn create(&self, request: Value) -> Value {
        let (status, created) = send(&self.operators, "POST", "/v1/tokens", request.to_string()).await;
        assert_eq!(status, 201, "{created}");
        created
    }

    async fn session(&self, owner: &str) -> Value {
        let access = json!({ "audience": "orders-api" });
        self.create(json!({ "kind": "session", "owner": owner, "access": access }))
            .await
    }

    async fn accepts(&self, token: &Value) -> bool {
        self.mesh.verifier().verify(token.as_str().unwrap()).await.is_ok()
    }

    async fn call(&self, key: &str, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let bearer = format!("Bearer {key}");
        let headers = [("Authorization", bearer.as_str())];
        let response = call(&self.services, method, path, &headers, &body.to_string()).await;
        assert_eq!(header(&response, "Cache-Control"), "no-store");
        let status = response.status().as_u16();
        assert_eq!(!header(&response, "WWW-Authenticate").is_empty(), status == 401);
        let waits = header(&response, "Retry-After").to_owned();
        assert_eq!(!waits.is_empty(), [429, 503].contains(&status), "{status} {waits}");
        (status, json_body(response).await)
    }
}

/// What a schema of the document describes.
fn schema_fields(document: &Value, schema: &str) -> Value {
    document["components"]["schemas"][schema]["properties"].clone()
}

#[tokio::test]
async fn a_service_signs_users_in_and_out() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:issue", "tokens:end", "tokens:read"]).await;
    let call = async |method, path: &str, body| apis.call(&key, method, path, &body).await;
    let access = json!({ "audience": "orders-api", "claims": { "role": "admin" }, "lifetime_seconds": 60 });
    let order = json!({ "kind": "session", "owner": "alice", "scopes": ["read"], "access": access });
    let (status, session) = call("POST", "/v1/tokens", order).await;
    assert_eq!((status, &session["expires_in"]), (201, &json!(60)), "{session}");
    let order = json!({ "token": session["value"], "access": access });
    let (status, next) = call("POST", "/v1/tokens/refresh", order).await;
    assert_eq!(status, 200, "{next}");
    let token = next["access_token"].as_str().unwrap();
    let verdict = apis.mesh.verifier().verify(token).await.unwrap();
    assert_eq!(
        (verdict.subject(), verdict.session()),
        (Some("alice"), session["id"].as_str())
    );

    let (_, listed) = call("GET", "/v1/tokens?owner=alice&kind=session", Value::Null).await;
    assert_eq!(listed["tokens"][0]["id"], session["id"]);
    assert!(listed["tokens"][0].get("value").is_none());
    let path = format!("/v1/tokens/{}", session["id"].as_str().unwrap());
    let (_, ended) = call("DELETE", &path, Value::Null).await;
    assert_eq!(ended, json!({ "rows": 1, "confirmed": true }));
    apis.mesh.verifier().verify(token).await.unwrap_err();
    let (status, refused) = call("POST", "/v1/tokens/refresh", json!({ "token": next["value"] })).await;
    assert_eq!((status, &refused["reason"]), (422, &json!("ended")));
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn a_link_is_shown_and_then_used_once() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:issue"]).await;
    let call = async |path, body: &Value| apis.call(&key, "POST", path, body).await;
    let email = json!({ "email": "a@example.com" });
    let order = json!({ "kind": "link", "purpose": "confirm-email", "owner": "alice", "data": email });
    let (_, link) = call("/v1/tokens", &order).await;
    let link = json!({ "purpose": "confirm-email", "token": link["value"] });
    assert_eq!(call("/v1/tokens/peek", &link).await.0, 200);
    let (status, used) = call("/v1/tokens/consume", &link).await;
    assert_eq!((status, &used["data"]), (200, &email));
    assert_eq!(call("/v1/tokens/consume", &link).await.1["reason"], "ended");

    let order = json!({ "kind": "code", "purpose": "phone", "owner": "alice" });
    let (_, code) = call("/v1/tokens", &order).await;
    let typed = json!({ "purpose": "phone", "owner": "alice", "code": code["value"] });
    assert_eq!(call("/v1/tokens/consume", &typed).await.0, 200);
    for _ in 0..4 {
        assert_eq!(call("/v1/tokens", &order).await.0, 201);
    }
    let (status, many) = call("/v1/tokens", &order).await;
    assert_eq!(status, 429, "{many}");
    assert!(many["retry_after_seconds"].as_u64().unwrap() > 3500, "{many}");
    apis.mesh.shutdown().await;
}

/// Otherwise a service that makes keys for its users could make one that signs tokens for anyone.
#[tokio::test]
async fn only_operators_grant_token_scopes() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:issue"]).await;
    let call = async |key: &str, path, body: &Value| apis.call(key, "POST", path, body).await.0;
    let order = json!({ "kind": "api-key", "owner": "eve", "scopes": ["read", "tokens:sign"] });
    assert_eq!(call(&key, "/v1/tokens", &order).await, 403);
    let sign = json!({ "subject": "admin", "audience": "orders-api", "scopes": ["tokens:issue"] });
    assert_eq!(call(&key, "/v1/sign", &sign).await, 403);
    for path in ["/v1/tokens/import", "/v1/tokens/rotate"] {
        assert_eq!(call(&key, path, &json!({})).await, 405, "{path}");
    }
    // An access token of a user is no key of a service, whatever its scopes.
    let signer = apis.key(&["tokens:sign"]).await;
    let (_, signed) = apis.call(&signer, "POST", "/v1/sign", &sign).await;
    let order = json!({ "kind": "session", "owner": "eve" });
    for credential in [signed["access_token"].as_str().unwrap(), "", "unknown", CREDENTIAL] {
        assert_eq!(call(credential, "/v1/tokens", &order).await, 401);
    }
    // No one can end the keys that sign.
    let revoker = apis.key(&["tokens:end"]).await;
    for query in ["", "&kind=signing-key"] {
        let path = format!("/v1/tokens?owner={ISSUER}{query}");
        assert_eq!(apis.call(&revoker, "DELETE", &path, &json!({})).await.0, 400, "{path}");
    }
    apis.mesh.shutdown().await;
}

/// What a response calls `value` can be sent back under this name.
/// `+` is a space in a query, but few people know that when they type an address.
#[tokio::test]
async fn owners_with_a_plus_sign_need_no_encoding() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:issue", "tokens:read", "tokens:end"]).await;
    let call = async |method, path: &str, body: Value| apis.call(&key, method, path, &body).await;
    for (owner, query) in [
        ("ann+work@example.com", "ann+work@example.com"),
        ("ann+work@example.com", "ann%2Bwork%40example.com"),
        ("Ann Miller", "Ann+Miller"),
        ("Ann Miller", "Ann%20Miller"),
    ] {
        let order = json!({ "kind": "api-key", "owner": owner });
        assert_eq!(call("POST", "/v1/tokens", order).await.0, 201);
        let path = format!("/v1/tokens?owner={query}&kind=api-key");
        let (_, listed) = call("GET", &path, json!(null)).await;
        assert_eq!(listed["tokens"][0]["owner"], owner, "{query}: {listed}");
        let (_, ended) = call("DELETE", &path, json!(null)).await;
        assert_eq!(
            (&ended["rows"], &ended["confirmed"]),
            (&json!(1), &json!(true)),
            "{query}"
        );
        let everything = format!("/v1/tokens?owner={query}");
        assert_eq!(call("DELETE", &everything, json!(null)).await.1["rows"], 1, "{query}");
    }
    apis.mesh.shutdown().await;
}

/// A service that sends mail needs no power over sessions and API keys.
#[tokio::test]
async fn the_scope_for_links_is_enough_for_links_and_codes() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:link"]).await;
    let call = async |method, path, body: Value| apis.call(&key, method, path, &body).await;
    let link = json!({ "kind": "link", "purpose": "reset", "owner": "alice", "ends": "session" });
    let (status, link) = call("POST", "/v1/tokens", link).await;
    assert_eq!(status, 201, "{link}");
    let used = json!({ "purpose": "reset", "token": link["value"] });
    assert_eq!(call("POST", "/v1/tokens/peek", used.clone()).await.0, 200);
    assert_eq!(call("POST", "/v1/tokens/consume", used).await.0, 200);
    let code = json!({ "kind": "code", "purpose": "login", "owner": "alice" });
    let (_, code) = call("POST", "/v1/tokens", code).await;
    let typed = json!({ "purpose": "login", "owner": "alice", "code": code["value"] });
    assert_eq!(call("POST", "/v1/tokens/consume", typed).await.0, 200);
    for (method, path, body) in [
        ("POST", "/v1/tokens", json!({ "kind": "session", "owner": "alice" })),
        ("POST", "/v1/tokens", json!({ "kind": "api-key", "owner": "alice" })),
        ("POST", "/v1/tokens/refresh", json!({ "token": "x" })),
        (
            "POST",
            "/v1/sign",
            json!({ "subject": "alice", "audience": "orders-api" }),
        ),
        ("GET", "/v1/tokens?owner=alice", json!(null)),
        ("DELETE", "/v1/tokens?owner=alice", json!(null)),
    ] {
        assert_eq!(call(method, path, body.clone()).await.0, 403, "{method} {path} {body}");
    }
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn an_import_names_the_key_and_the_member_that_is_wrong() {
    let apis = Fixture::open().await;
    let key = |n: usize| json!({ "sha256": format!("{n:064}"), "owner": "alice" });
    let mut keys = [key(1), key(2), key(3), key(4)];
    keys[2]["owner"] = "ben     ".into();
    keys[1]["expires_at"] = "2027-01-01T00:00:00Z".into();
    let (status, problem) = send(&apis.operators, "POST", "/v1/tokens/import", json!(keys).to_string()).await;
    assert_eq!(
        (status, &problem["at"], &problem["imported"]),
        (400, &json!(1), &json!(2))
    );
    let rejected = problem["rejected"].as_array().unwrap().iter();
    assert_eq!(rejected.map(|key| &key["at"]).collect::<Vec<_>>(), [1, 2]);
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("`expires_at`"), "{detail}");
    assert!(!detail.contains("2027"), "{detail}");
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn invalid_requests_change_nothing_and_say_why() {
    let apis = Fixture::open().await;
    let key = apis
        .key(&["tokens:issue", "tokens:read", "tokens:sign", "tokens:end"])
        .await;
    let long = "x".repeat(1 << 20);
    let id = "0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8";
    let access = json!({ "audience": "a", "claims": { "sub": "root" } });
    let reset = |token: &str| json!({ "purpose": "reset", "token": token });
    let rejects = async |method: &str, path: &str, body: Value, (status, kind): (u16, &str), part: &str| {
        let (got, problem) = apis.call(&key, method, &format!("/v1/{path}"), &body).await;
        let name = format!("{}{kind}", authmesh_tower::rejection::PREFIX);
        let context = format!("{method} {path}: {problem}");
        assert_eq!((got, &problem["type"]), (status, &json!(name)), "{context}");
        assert!(problem["detail"].as_str().unwrap().contains(part), "{context}");
        assert!(problem.to_string().len() < 1000, "{method} {path}");
    };
    let bad_value = (400, "bad-value");
    let refused = (422, "token-refused");
    for (body, part) in [
        (json!({ "kind": "key", "owner": "a" }), "`kind`"),
        (json!({ "kind": "api-key", "owner": "a", "ends": "x" }), "`ends`"),
        (json!({ "kind": "link", "owner": "a" }), "purpose"),
        (json!({ "kind": "session", "owner": "a", "access": access }), "sub"),
        (json!({ "kind": "api-key", "owner": long }), "owner"),
    ] {
        rejects("POST", "tokens", body, bad_value, part).await;
    }
    let misspelled = json!({ "kind": "link", "ownr": "a" });
    let large = json!({ "data": [&long, &long] });
    let without_subject = json!({ "subject": "", "audience": "a" });
    for (path, body, problem, part) in [
        ("tokens", misspelled, (400, "body"), "ownr"),
        ("tokens", large, (413, "body-too-large"), "2 MiB"),
        ("tokens/consume", reset("ghp_16C7e42F292c69"), refused, "unknown"),
        ("tokens/consume", reset(&long), refused, "unknown"),
        ("tokens/consume", json!({ "purpose": "reset" }), bad_value, "`code`"),
        ("tokens/refresh", json!({ "token": "é" }), refused, "unknown"),
        ("sign", without_subject, bad_value, "1 to 256"),
    ] {
        rejects("POST", path, body, problem, part).await;
    }
    let absent = format!("tokens/{id}");
    for (method, path, problem, part) in [
        ("GET", "tokens", (400, "query"), "owner"),
        ("GET", "tokens/authmesh_key_1", bad_value, "not a token ID"),
        ("GET", absent.as_str(), (404, "token-not-found"), "ID"),
        ("DELETE", absent.as_str(), (404, "token-not-found"), "ID"),
        ("PUT", "tokens", (405, "method-not-allowed"), ""),
        ("GET", "token", (404, "not-found"), ""),
    ] {
        rejects(method, path, Value::Null, problem, part).await;
    }
    let (_, listed) = apis.call(&key, "GET", "/v1/tokens?owner=a", &json!(null)).await;
    assert_eq!(listed, json!({ "tokens": [] }));
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn the_document_describes_the_api() {
    let apis = Fixture::open().await;
    let key = apis
        .key(&["tokens:issue", "tokens:read", "tokens:end", "tokens:sign"])
        .await;
    let (status, document) = apis.call(&key, "GET", "/openapi.json", &json!(null)).await;
    assert_eq!(status, 200);
    let access = json!({ "audience": "orders-api" });
    let order = json!({ "kind": "session", "owner": "a", "scopes": ["x"], "label": "x", "data": 1, "access": access });
    let (_, session) = apis.call(&key, "POST", "/v1/tokens", &order).await;
    let record = schema_fields(&document, "Record");
    let issued = BTreeSet::from(["value", "access_token", "expires_in"]);
    assert_eq!(names(&session), &names(&record) | &issued);
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            for field in schema["properties"].as_object().into_iter().flatten() {
                let body = json!({ field.0: null });
                let (_, problem) = apis.call(&key, &method.to_uppercase(), path, &body).await;
                let detail = problem["detail"].as_str().unwrap();
                assert!(!detail.contains("unknown field"), "{method} {path}: {problem}");
            }
            let (status, response) = apis.call(&key, &method.to_uppercase(), path, &json!(1)).await;
            assert_ne!(status, 405, "{method} {path}");
            assert!(!response["type"].to_string().contains("/not-found"), "{method} {path}");
            assert!(
                operation["responses"].get(status.to_string()).is_some(),
                "{method} {path}: {status}"
            );
        }
    }
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn everyone_may_read_the_public_keys() {
    let apis = Fixture::open().await;
    let get = async |path: &str| json_body(call(&apis.public, "GET", path, &[], "").await).await;
    let found = get("/.well-known/openid-configuration").await;
    assert_eq!(found["issuer"], ISSUER);
    assert_eq!(found["jwks_uri"], format!("{ISSUER}/.well-known/jwks.json"));
    let keys = get("/.well-known/jwks.json").await;
    assert_eq!(keys["keys"][0]["alg"], "ES256");
    assert!(keys["keys"][0].get("d").is_none());
    apis.mesh.shutdown().await;
}

/// Scripts for the only identity provider keep their meaning when token records are added.
#[tokio::test]
async fn requests_without_an_issuer_are_for_the_identity_provider() {
    let concerned = async |operators: &Router| {
        let order = json!({ "subject": "alice" });
        assert_eq!(
            send(operators, "POST", "/v1/revocations", order.to_string()).await.0,
            200
        );
        let (status, keys) = send(operators, "GET", "/v1/keys", String::new()).await;
        assert_eq!(status, 200, "{keys}");
        let mut revoked = Vec::new();
        for issuer in [ISSUER, super::ISSUER] {
            let named = json!({ "subject": "alice", "issuer": issuer }).to_string();
            let (_, found) = send(operators, "POST", "/v1/marks/explain", named).await;
            let is_revoked = found["marks"]
                .as_array()
                .is_some_and(|revocations| !revocations.is_empty());
            let (_, own) = send(operators, "GET", &format!("/v1/keys?issuer={issuer}"), String::new()).await;
            assert_eq!(own == keys, is_revoked, "{issuer}: {own}");
            revoked.push(is_revoked);
        }
        revoked
    };
    let apis = Fixture::open().await;
    assert_eq!(concerned(&apis.operators).await, [true, false]);
    apis.mesh.shutdown().await;

    let provider = DevIssuer::with_shared_keys(super::ISSUER);
    let keys = Arc::new(FixedKeys::new(fetch_jwks(&provider).await));
    let apis = Fixture::with_builder(|builder| {
        builder.issuer(super::ISSUER, keys, authmesh_core::Rules::for_audiences(["dev-api"]))
    });
    let apis = apis.await;
    assert_eq!(concerned(&apis.operators).await, [false, true]);
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn operators_find_tokens_that_no_one_uses() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:read"]).await;
    let import = json!([{ "sha256": "0".repeat(64), "owner": "alice", "created_at": 1_500_000_000 }]);
    let (status, _) = send(&apis.operators, "POST", "/v1/tokens/import", import.to_string()).await;
    assert_eq!(status, 200);
    let path = "/v1/tokens?unused_seconds=86400";
    let (_, found) = send(&apis.operators, "GET", path, String::new()).await;
    assert_eq!(
        (&found["tokens"][0]["owner"], &found["next"]),
        (&json!("alice"), &json!(null))
    );
    assert_eq!(found["tokens"].as_array().unwrap().len(), 1, "{found}");
    for query in ["&after=x", "&owner=alice", "&kind=api-key"] {
        let (status, problem) = send(&apis.operators, "GET", &format!("{path}{query}"), String::new()).await;
        assert_eq!(status, 400, "{query}: {problem}");
    }
    assert_eq!(
        apis.call(&key, "GET", path, &json!(null)).await.0,
        400,
        "services name an owner"
    );
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn revocation_by_an_operator_also_revokes_token_records() {
    let apis = Fixture::open().await;
    let api_keys = format!("{ISSUER}/api-keys");
    let make = async |kind: &str, owner: &str| {
        let order = json!({ "kind": kind, "owner": owner });
        send(&apis.operators, "POST", "/v1/tokens", order.to_string()).await.1
    };
    let keys = [
        make("api-key", "alice").await,
        make("api-key", "alice").await,
        make("api-key", "bob").await,
    ];
    let sessions = [
        make("session", "alice").await,
        make("session", "alice").await,
        make("session", "bob").await,
    ];
    for (order, ended) in [
        (json!({ "token": keys[0]["value"] }), &keys[0]),
        (json!({ "jti": keys[1]["id"], "issuer": api_keys }), &keys[1]),
        (json!({ "subject": "bob", "issuer": api_keys }), &keys[2]),
        (json!({ "session": sessions[0]["id"], "issuer": ISSUER }), &sessions[0]),
        (json!({ "token": sessions[1]["value"] }), &sessions[1]),
        (json!({ "subject": "bob" }), &sessions[2]),
    ] {
        let path = format!("/v1/tokens/{}", ended["id"].as_str().unwrap());
        assert_eq!(
            send(&apis.operators, "GET", &path, String::new()).await.1["ended_at"],
            json!(null)
        );
        let (status, receipt) = send(&apis.operators, "POST", "/v1/revocations", order.to_string()).await;
        assert_eq!(
            (status, &receipt["records"]),
            (200, &json!("ended")),
            "{order}: {receipt}"
        );
        let record = send(&apis.operators, "GET", &path, String::new()).await.1;
        assert!(record["ended_at"].is_number(), "{order}: {record}");
    }
    apis.mesh.shutdown().await;
}

/// Without Redis, no other node can have the table.
#[tokio::test]
async fn node_without_the_table_names_the_command_that_revokes_records() {
    let keys = Arc::new(authmesh_core::memory::FixedKeys::new(r#"{"keys":[]}"#));
    let rules = authmesh_core::Rules::for_audiences(["orders-api"]);
    let mesh = AuthMesh::builder().issuer(ISSUER, keys, rules).start().await.unwrap();
    let operators = admin_api(mesh.clone(), CREDENTIAL);
    let apis = Fixture::open().await;
    let order = json!({ "kind": "session", "owner": "alice" });
    let (_, session) = send(&apis.operators, "POST", "/v1/tokens", order.to_string()).await;
    let revoke = async |order: Value| send(&operators, "POST", "/v1/revocations", order.to_string()).await.1;
    let receipt = revoke(json!({ "session": session["id"] })).await;
    assert_eq!(receipt["records"], "not ended", "{receipt}");
    let command = format!("authmesh tokens end {}", session["id"].as_str().unwrap());
    assert_eq!(receipt["records_command"], json!(command));
    let receipt = revoke(json!({ "session": "08a5019c-17e1-4977-8f42-65a12843ea02" })).await;
    assert_eq!(receipt.get("records"), None, "a session of any other issuer");
    apis.mesh.shutdown().await;
    mesh.shutdown().await;
}

/// RFC 9068 section 2.2: the client that asked for the token.
#[tokio::test]
async fn the_client_of_a_signed_token_is_the_service() {
    let apis = Fixture::open().await;
    let key = apis.key(&["tokens:issue", "tokens:sign"]).await;
    let access = json!({ "audience": "orders-api" });
    let session = json!({ "kind": "session", "owner": "alice", "access": access });
    let sign = json!({ "subject": "alice", "audience": "orders-api" });
    let own = json!({ "subject": "alice", "audience": "orders-api", "claims": { "client_id": "shop" } });
    for (path, order, client) in [
        ("/v1/tokens", session, "a-service"),
        ("/v1/sign", sign, "a-service"),
        ("/v1/sign", own, "shop"),
    ] {
        let (_, signed) = apis.call(&key, "POST", path, &order).await;
        let token = signed["access_token"].as_str().unwrap();
        let verdict = apis.mesh.verifier().verify(token).await.unwrap();
        assert_eq!(verdict.client(), Some(client), "{path} {order}");
    }
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn operators_secure_a_restored_table() {
    let apis = Fixture::open().await;
    let make = async |kind: &str| {
        let order = json!({ "kind": kind, "owner": "alice" });
        send(&apis.operators, "POST", "/v1/tokens", order.to_string()).await.1
    };
    let session = make("session").await;
    let key = make("api-key").await;
    let restored = async |order: Value| {
        let (status, done) = send(&apis.operators, "POST", "/v1/tokens/restored", order.to_string()).await;
        assert_eq!(status, 200, "{done}");
        done
    };
    assert_eq!(restored(json!({})).await, json!({ "links": 0, "next": null }));
    let service = apis.key(&["tokens:issue"]).await;
    let order = json!({ "token": session["value"] });
    let (status, refused) = apis.call(&service, "POST", "/v1/tokens/refresh", &order).await;
    assert_eq!((status, &refused["reason"]), (422, &json!("ended")));

    let verifier = apis.mesh.verifier();
    let value = key["value"].as_str().unwrap();
    verifier.verify(value).await.unwrap();
    let line = json!({ "action": "DELETE /v1/tokens/{id}", "about": key["id"] });
    assert_eq!(restored(json!({ "trail": [line, {}] })).await, json!({ "api_keys": 1 }));
    verifier.verify(value).await.unwrap_err();
    let both = json!({ "trail": [], "after": key["id"] }).to_string();
    assert_eq!(send(&apis.operators, "POST", "/v1/tokens/restored", both).await.0, 400);
    apis.mesh.shutdown().await;
}

#[tokio::test]
async fn link_that_revokes_more_than_sessions_needs_the_scope_to_revoke_tokens() {
    let apis = Fixture::open().await;
    for (scopes, ends, status) in [
        (&["tokens:link"][..], "session", 201),
        (&["tokens:link"], "api-key", 403),
        (&["tokens:link"], "invitation", 403),
        (&["tokens:issue"], "api-key", 403),
        (&["tokens:link", "tokens:end"], "api-key", 201),
    ] {
        let key = apis.key(scopes).await;
        for kind in ["link", "code"] {
            let order = json!({ "kind": kind, "purpose": "reset", "owner": "web", "ends": ends });
            let (found, body) = apis.call(&key, "POST", "/v1/tokens", &order).await;
            assert_eq!(found, status, "{scopes:?} {order}: {body}");
        }
    }
}

#[tokio::test]
async fn the_admin_credential_signs_in_as_any_user() {
    let apis = Fixture::open().await;
    let access = json!({ "audience": "orders-api", "claims": { "role": "admin" } });
    let order = json!({ "kind": "session", "owner": "alice", "access": access });
    let (_, session) = send(&apis.operators, "POST", "/v1/tokens", order.to_string()).await;
    let token = session["access_token"].as_str().unwrap();
    let verdict = apis.mesh.verifier().verify(token).await.unwrap();
    assert_eq!(verdict.subject(), Some("alice"));
}

#[tokio::test]
async fn revoking_the_issuer_of_api_keys_warns_that_they_are_lost() {
    let apis = Fixture::open().await;
    for (issuer, warns) in [(format!("{ISSUER}/api-keys"), true), (ISSUER.to_owned(), false)] {
        let mut order = json!({ "whole_issuer": true, "issuer": issuer });
        let (status, problem) = send(&apis.operators, "POST", "/v1/revocations", order.to_string()).await;
        let detail = problem["detail"].as_str().unwrap();
        assert_eq!((status, detail.contains("permanently")), (409, warns), "{detail}");
        order["confirm"] = issuer.into();
        let (_, receipt) = send(&apis.operators, "POST", "/v1/revocations", order.to_string()).await;
        assert_eq!(receipt["warning"].is_string(), warns, "{receipt}");
    }
}

#[tokio::test]
async fn a_receipt_says_that_sessions_with_unknown_claims_stay_valid() {
    let apis = Fixture::open().await;
    let session = apis
        .tokens
        .create(authmesh_tokens::NewToken::session("alice"))
        .await
        .unwrap();
    for (order, records, command) in [
        (
            json!({ "claims": ["/tenant=acme"], "confirm": "/tenant=acme" }),
            "not ended",
            None,
        ),
        (
            json!({ "subject": "alice", "client": "web" }),
            "not ended",
            Some("authmesh tokens end --owner alice --kind session"),
        ),
        (json!({ "subject": "bob", "client": "web" }), "ended", None),
    ] {
        let (_, receipt) = send(&apis.operators, "POST", "/v1/revocations", order.to_string()).await;
        assert_eq!(receipt["records"], records, "{receipt}");
        assert_eq!(receipt["records_command"].as_str(), command, "{receipt}");
        assert_eq!(receipt["records_reason"].is_string(), records != "ended", "{receipt}");
    }
    apis.tokens.refresh(&session.value).await.unwrap();
}

#[tokio::test]
async fn only_a_service_that_may_refresh_peeks_at_a_refresh_token() {
    let apis = Fixture::open().await;
    let body = json!({ "token": apis.session("alice").await["value"] });
    for (scope, status) in [("tokens:link", 403), ("tokens:issue", 200)] {
        let key = apis.key(&[scope]).await;
        assert_eq!(apis.call(&key, "POST", "/v1/tokens/peek", &body).await.0, status);
    }
}
