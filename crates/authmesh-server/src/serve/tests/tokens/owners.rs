//! Tests which of an owner's tokens a request revokes.

use super::*;

const ALL_SCOPES: [&str; 4] = ["tokens:issue", "tokens:end", "tokens:read", "tokens:sign"];

impl Fixture {
    /// Creates a link that revokes the owner's tokens of a kind, and consumes it.
    async fn consume_link(&self, key: &str, owner: &str, ends: &str) -> u16 {
        let link = self
            .create(json!({ "kind": "link", "purpose": "reset", "owner": owner, "ends": ends }))
            .await;
        let body = json!({ "purpose": "reset", "token": link["value"] });
        self.call(key, "POST", "/v1/tokens/consume", &body).await.0
    }

    async fn delete(&self, key: &str, path: &str) -> (u16, Value) {
        self.call(key, "DELETE", &format!("/v1/tokens{path}"), &Value::Null)
            .await
    }

    async fn is_live(&self, record: &Value) -> bool {
        let id = record["id"].as_str().unwrap().parse().unwrap();
        self.tokens
            .get(id)
            .await
            .unwrap()
            .is_some_and(|record| record.is_live(now()))
    }
}

#[tokio::test]
async fn signed_tokens_end_with_their_owners_sessions_and_a_new_sign_in_works() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    let sign = async |subject: &str| {
        let body = json!({ "subject": subject, "audience": "orders-api" });
        apis.call(&key, "POST", "/v1/sign", &body).await.1["access_token"].take()
    };
    let bystander = sign("ben").await;
    for query in [Some("?owner=ann"), Some("?owner=ann&kind=session"), None] {
        let signed = sign("ann").await;
        assert!(apis.accepts(&signed).await, "{query:?}");
        let status = match query {
            Some(query) => apis.delete(&key, query).await.0,
            None => apis.consume_link(&key, "ann", "session").await,
        };
        assert_eq!(status, 200);
        assert!(!apis.accepts(&signed).await, "{query:?}");
        let session = apis.session("ann").await;
        assert!(apis.accepts(&session["access_token"]).await, "{query:?}");
        apis.tokens.refresh(session["value"].as_str().unwrap()).await.unwrap();
    }
    assert!(apis.accepts(&bystander).await);
}

#[tokio::test]
async fn an_owner_beside_an_id_must_match() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    let record = apis.create(json!({ "kind": "api-key", "owner": "ann+work" })).await;
    for (query, expected) in [
        ("owner=ben", 404),
        ("owner=", 404),
        ("user=ben", 400),
        ("owner=ann+work", 404),
        ("owner=ann%2Bwork", 200),
    ] {
        let path = format!("/v1/tokens/{}?{query}", record["id"].as_str().unwrap());
        for method in ["GET", "DELETE"] {
            assert_eq!(
                apis.call(&key, method, &path, &Value::Null).await.0,
                expected,
                "{method} {query}"
            );
        }
        assert_eq!(apis.accepts(&record["value"]).await, expected != 200, "{query}");
    }
}

#[tokio::test]
async fn no_endpoint_ignores_a_query_or_a_body() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    for (router, credential) in [(&apis.services, &*key), (&apis.operators, CREDENTIAL)] {
        let bearer = format!("Bearer {credential}");
        let send = async |method: &str, path: &str, body: &str| {
            json_body(
                call(
                    router,
                    &method.to_uppercase(),
                    path,
                    &[("Authorization", &bearer)],
                    body,
                )
                .await,
            )
            .await
        };
        let document = send("get", "/openapi.json", "").await;
        for (path, operations) in document["paths"].as_object().unwrap() {
            let path = path.replace("{id}", "0197c5e1-2a00-8f3c-9d1e-52b0a4c6e7f8");
            let path = path.replace("{incarnation}", &"0".repeat(32));
            for method in names(operations) {
                for (query, body, expected) in [("?unknown=1", "", "/query"), ("", r#"{"unknown":1}"#, "/body")] {
                    let problem = send(method, &format!("{path}{query}"), body).await;
                    let kind = problem["type"].as_str().unwrap_or_default();
                    assert!(kind.ends_with(expected), "{method} {path}{query} {body}: {kind}");
                }
            }
        }
    }
}

#[tokio::test]
async fn the_kinds_link_and_code_select_every_purpose() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    let api_key = apis.create(json!({ "kind": "api-key", "owner": "ann" })).await;
    let create = async |kind, purpose| {
        apis.create(json!({ "kind": kind, "purpose": purpose, "owner": "ann" }))
            .await
    };
    let links = [create("link", "invite").await, create("link", "confirm").await];
    let code = create("code", "confirm").await;
    let (_, listed) = apis
        .call(&key, "GET", "/v1/tokens?owner=ann&kind=link", &Value::Null)
        .await;
    assert_eq!(listed["tokens"].as_array().unwrap().len(), 2);
    assert_eq!(apis.delete(&key, "?owner=ann&kind=link").await.1["rows"], 2);
    assert!(!apis.is_live(&links[0]).await);
    assert!(!apis.is_live(&links[1]).await);
    assert!(apis.is_live(&code).await);
    assert_eq!(apis.consume_link(&key, "ann", "code").await, 200);
    assert!(!apis.is_live(&code).await);
    assert!(apis.is_live(&api_key).await);
}

/// A user may have registered under the name of a service.
#[tokio::test]
async fn only_an_operator_revokes_the_keys_of_a_service_by_their_owner() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    let session = apis.session("a-service").await;
    for query in [Some("?owner=a-service&kind=api-key"), None, Some("?owner=a-service")] {
        let ordinary = apis.create(json!({ "kind": "api-key", "owner": "a-service" })).await;
        assert!(apis.accepts(&ordinary["value"]).await);
        assert!(apis.is_live(&session).await);
        match query {
            Some(query) => assert_eq!(apis.delete(&key, query).await.1["spared"], 1),
            None => assert_eq!(apis.consume_link(&key, "a-service", "api-key").await, 200),
        }
        assert!(!apis.accepts(&ordinary["value"]).await, "{query:?}");
        assert!(!apis.is_live(&ordinary).await, "{query:?}");
        assert!(apis.accepts(&json!(key)).await, "{query:?}");
    }
    assert!(!apis.accepts(&session["access_token"]).await);
    assert!(!apis.is_live(&session).await);
    send(&apis.operators, "DELETE", "/v1/tokens?owner=a-service", String::new()).await;
    assert!(!apis.accepts(&json!(key)).await);
}

#[tokio::test]
async fn a_plus_sign_selects_only_one_owner() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    let sign = |owner| {
        json!(
            apis.tokens
                .sign(authmesh_tokens::Claims::new(owner, "orders-api"))
                .unwrap()
        )
    };
    let [with_space, with_plus] = ["a b", "a+b"].map(sign);
    apis.delete(&key, "?owner=a+b&kind=session").await;
    assert!(!apis.accepts(&with_space).await);
    assert!(apis.accepts(&with_plus).await);
}

#[tokio::test]
async fn a_list_omits_ended_records_on_request() {
    let apis = Fixture::open().await;
    let key = apis.key(&ALL_SCOPES).await;
    apis.session("ann+work").await;
    assert_eq!(apis.consume_link(&key, "ann+work", "code").await, 200);
    for (query, count) in [
        ("", 2),
        ("&live=false", 2),
        ("&live=true", 1),
        ("&live=true&kind=link", 0),
    ] {
        let path = format!("/v1/tokens?owner=ann+work{query}");
        let (_, listed) = apis.call(&key, "GET", &path, &Value::Null).await;
        assert_eq!(listed["tokens"].as_array().unwrap().len(), count, "{query}");
        assert_eq!(send(&apis.operators, "GET", &path, String::new()).await.1, listed);
    }
    assert_eq!(apis.delete(&key, "?owner=ann&live=true").await.0, 400);
}
