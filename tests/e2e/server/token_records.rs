//! Tests token records as a service in another language uses them: two nodes, a PostgreSQL and a Redis.

use std::path::PathBuf;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, Method, http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::node_builder::NodeBuilder;
use authmesh_test_support::ports::Port;
use authmesh_test_support::postgres::Postgres;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde_json::{Value, json};

use super::steps::authmesh;

const ISSUER: &str = "https://auth.example.com";

/// A node with the API for services.
struct Node {
    authmesh: Authmesh,
    api: Port,
}

impl Node {
    async fn start(node: NodeBuilder, tokens: &str) -> Self {
        let api = Port::reserve();
        let node = node.sections(&format!("{tokens}listen = \"{}\"\n", api.address()));
        let authmesh = node.start().await;
        Self { authmesh, api }
    }

    async fn call(&self, key: &str, method: Method, path: &str, body: &Value) -> Answer {
        let request = http().request(method, self.api.url(path)).bearer_auth(key);
        send(request.json(body)).await
    }

    async fn post(&self, key: &str, path: &str, body: Value) -> Answer {
        self.call(key, Method::POST, path, &body).await
    }

    async fn create(&self, key: &str, order: Value) -> Value {
        self.post(key, "/v1/tokens", order).await.expect(201, "a token").json()
    }
}

/// The section `[tokens]`, with a key ring of its own.
fn tokens_section(cluster: &Cluster, postgres: &Postgres) -> String {
    let own = cluster.folder().join("tokens");
    std::fs::create_dir_all(&own).unwrap();
    format!(
        "\n[tokens]\ndatabase = \"{}\"\nkey_ring_file = \"{}\"\nissuer = \"{ISSUER}\"\naudience = \"orders-api\"\n",
        postgres.url(),
        key_ring(&own).display()
    )
}

fn write_config(cluster: &Cluster, tokens: &str) -> PathBuf {
    cluster.write(
        "authmesh.toml",
        &format!("[server]\nlisten = \"127.0.0.1:0\"\n{tokens}"),
    )
}

/// Verifies a token as any program does, by the published key set.
async fn verified(node: &Authmesh, token: &str) -> Value {
    let keys: JwkSet = serde_json::from_value(node.get("/.well-known/jwks.json").await.json()).unwrap();
    let kid = decode_header(token).unwrap().kid.unwrap();
    let key = DecodingKey::from_jwk(keys.find(&kid).unwrap()).unwrap();
    let mut rules = Validation::new(Algorithm::ES256);
    rules.set_audience(&["orders-api"]);
    rules.set_issuer(&[ISSUER]);
    decode(token, &key, &rules).unwrap().claims
}

#[tokio::test(flavor = "multi_thread")]
async fn services_use_token_records_over_http() {
    let cluster = Cluster::start().await;
    let mut postgres = Postgres::start().await;
    let tokens = tokens_section(&cluster, &postgres);
    let config = write_config(&cluster, &tokens);
    let file = config.to_str().unwrap();
    let (code, refused) = authmesh(&["serve", "--config", file]);
    assert_eq!(code, 2, "{refused}");
    assert!(refused.contains("authmesh tokens migrate"), "{refused}");
    for _ in 0..2 {
        let (code, output) = authmesh(&["tokens", "migrate", "--config", file]);
        assert_eq!((code, &*output), (0, "the table for token records is ready\n"));
    }

    let start = async |name: &str| Node::start(cluster.node(name), &tokens).await;
    let a = start("a").await;
    let b = start("b").await;
    let scopes = ["issue", "read", "end", "sign"].map(|scope| format!("tokens:{scope}"));
    let mut create = vec!["tokens", "create", "--owner", "sign-up"];
    create.extend(scopes.iter().flat_map(|scope| ["--scope", scope]));
    let (code, service, errors) = a.authmesh.command(&create);
    assert_eq!(code, 0, "{errors}");
    let service = service.trim();

    // An API key works on every node, and on none after its end.
    let order = json!({ "kind": "api-key", "owner": "alice", "scopes": ["read"] });
    let made = a.create(service, order).await;
    let id = made["id"].as_str().unwrap();
    let key = made["value"].as_str().unwrap();
    for _ in 0..2 {
        let verified = b.authmesh.verify(key).await;
        assert_eq!(verified.expect(200, "a live key").header("x-auth-subject"), "alice");
    }
    let path = format!("/v1/tokens/{id}");
    let ended = a.call(service, Method::DELETE, &path, &Value::Null).await;
    assert_eq!(
        ended.expect(200, "the end").json(),
        json!({ "rows": 1, "confirmed": true })
    );
    b.authmesh.verify(key).await.expect(401, "the next request");

    // A link is used once.
    let order = json!({ "kind": "link", "purpose": "reset", "owner": "alice", "ends": "session" });
    let link = a.create(service, order).await;
    let link = json!({ "purpose": "reset", "token": link["value"] });
    b.post(service, "/v1/tokens/peek", link.clone())
        .await
        .expect(200, "a look");
    b.post(service, "/v1/tokens/consume", link.clone())
        .await
        .expect(200, "the first use");
    let again = a.post(service, "/v1/tokens/consume", link).await;
    assert_eq!(again.expect(422, "the second use").json()["reason"], "ended");

    // A session, whose access token everyone can verify.
    let access = json!({ "audience": "orders-api", "claims": { "role": "admin" } });
    let order = json!({ "kind": "session", "owner": "alice", "access": access });
    let session = a.create(service, order).await;
    let refresh = json!({ "token": session["value"], "access": access });
    let next = b.post(service, "/v1/tokens/refresh", refresh).await;
    let next = next.expect(200, "a refresh").json();
    let token = next["access_token"].as_str().unwrap();
    let claims = verified(&a.authmesh, token).await;
    assert_eq!((&claims["sub"], &claims["role"]), (&json!("alice"), &json!("admin")));
    assert_eq!(claims["sid"], session["id"]);
    a.authmesh.verify(token).await.expect(200, "an access token");
    let order = json!({ "subject": "robot", "audience": "orders-api" });
    let signed = b
        .post(service, "/v1/sign", order)
        .await
        .expect(200, "a signature")
        .json();
    let claims = verified(&a.authmesh, signed["access_token"].as_str().unwrap()).await;
    assert_eq!(claims["sub"], "robot");

    // What is not a key is refused without a word about users.
    let order = json!({ "kind": "api-key", "owner": "🧑\u{200d}🚀 '; --" });
    let made = a.create(service, order).await;
    let id = made["id"].as_str().unwrap();
    let other = made["value"].as_str().unwrap();
    let cut = &other[..other.len() - 1];
    let wrong = format!("{cut}{}", if other.ends_with('0') { '1' } else { '0' });
    for value in [cut, &wrong, "ghp_16C7e42F292c6912E7710c838347Ae178B4a"] {
        b.authmesh.verify(value).await.expect(401, value);
        a.post(value, "/v1/tokens", json!({})).await.expect(401, value);
    }
    b.authmesh.verify(other).await.expect(200, "before the outage");

    // Without the database, known keys work and can be ended.
    postgres.stop().await;
    b.authmesh.verify(other).await.expect(200, "during the outage");
    let refresh = json!({ "token": next["value"] });
    let failed = a.post(service, "/v1/tokens/refresh", refresh.clone()).await;
    assert!(failed.expect(503, "no database").has("retry-after"), "{failed:?}");
    let ended = a
        .call(service, Method::DELETE, &format!("/v1/tokens/{id}"), &Value::Null)
        .await;
    assert_eq!(ended.expect(503, "no database").json()["refused_already"], true);
    b.authmesh.verify(other).await.expect(401, "it is refused anyway");
    postgres.restart().await;
    eventually("the session goes on", async || {
        a.post(service, "/v1/tokens/refresh", refresh.clone()).await.status == 200
    })
    .await;
}

/// Records carry addresses and digests, and anyone who could replace them would decide what operators see.
#[tokio::test(flavor = "multi_thread")]
async fn the_cache_api_cannot_reach_token_records() {
    const CACHE: &str = "end-to-end-cache-credential";
    let cluster = Cluster::start().await;
    let postgres = Postgres::start().await;
    let tokens = tokens_section(&cluster, &postgres);
    let (code, output) = authmesh(&[
        "tokens",
        "migrate",
        "--config",
        write_config(&cluster, &tokens).to_str().unwrap(),
    ]);
    assert_eq!(code, 0, "{output}");
    let secret = cluster.write("cache-token", CACHE);
    let start = async |name: &str, more: &str| {
        let cache = format!("\n[cache_api]\ntoken_file = \"{}\"\n{more}", secret.display());
        Node::start(cluster.node(name), &cache).await
    };
    // The address of the API stands at the end of what a node is given.
    let cache = Port::reserve();
    let with = start("a", &format!("listen = \"{}\"\n{tokens}", cache.address())).await;
    let without = start("b", "").await;

    let order = json!({ "kind": "api-key", "owner": "carol", "data": { "email": "carol@example.com" } });
    let made = with.authmesh.admin(Method::POST, "/v1/tokens", Some(&order)).await;
    let id = made.expect(201, "a key").json()["id"].as_str().unwrap().to_owned();
    let listed = async || with.authmesh.admin_json("/v1/tokens?owner=carol").await;
    let before = listed().await;
    for (node, port) in [("with records", &cache), ("without records", &without.api)] {
        for (method, path) in [
            (Method::GET, "/owners/carol"),
            (Method::PUT, "/owners/carol"),
            (Method::DELETE, "/owners/carol"),
            (Method::DELETE, "/owners?tag=x"),
            (Method::DELETE, "/owners"),
            (Method::POST, "/owners/carol/increment"),
            (Method::GET, &format!("/ids/{id}")),
        ] {
            for slash in ["%2F", "%2f"] {
                let path = format!("/v1/cache/authmesh%2dtokens{slash}{}", &path[1..]);
                let request = http().request(method.clone(), port.url(&path)).bearer_auth(CACHE);
                let answer = send(request.json(&json!([]))).await;
                answer.expect(400, &format!("{method} {path} at the node {node}"));
            }
        }
        let own = http().put(port.url("/v1/cache/authmesh-orders/1")).bearer_auth(CACHE);
        send(own.json(&json!(1))).await.expect(204, "a name of the user's own");
    }
    assert_eq!(listed().await, before);
}
