//! Runs `service.rs` as in production: in its own processes, configured by variables, with a real Redis.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh::jose::{Algorithm, pair::KeyPair};
use authmesh::keyring::RingFile;
use authmesh_test_support::client::{Answer, http, send, try_send};
use authmesh_test_support::mock_provider::{MockProvider, json, status};
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::{eventually, now};
use serde_json::json;

const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// From `openssl pkey -pubout`.
const PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----
MCowBQYDK2VwAyEA6kpsY+KcUgq+9VB7Ey7F+ZVHdq6+vnuSQh7qaRRG0iw=
-----END PUBLIC KEY-----
";
const DEADLINE: Duration = Duration::from_secs(60);
/// Makes the test run the example, which saves linking a second program.
const IS_SERVICE: &str = "RUN_EXAMPLE_SERVICE";

struct Instance {
    process: Process,
    port: Port,
}

impl Instance {
    async fn start(name: &str, folder: &Path, redis: &RedisServer, provider: &MockProvider) -> Self {
        let port = Port::reserve();
        let mut command = command(std::env::current_exe().unwrap());
        command
            .args(["production::", "--ignored", "--nocapture"])
            .envs([(IS_SERVICE, "1"), ("AUDIENCE", "users"), ("ALLOW_HTTP", "1")])
            .env("ISSUER", provider.issuer())
            .env(
                "SIGN_OUT_REQUEST",
                format!("POST {}/users/{{subject}}/logout", provider.issuer()),
            )
            .envs([("CLIENT_ID", "users"), ("CLIENT_SECRET", "secret")])
            .envs([("AUTHMESH_CLUSTER_NAME", "shop"), ("AUTHMESH_CLUSTER_NODE", name)])
            .env("AUTHMESH_CLUSTER_KEY_RING_FILE", folder.join("ring"))
            .env("AUTHMESH_REDIS_URL", redis.url())
            .env("PUBLIC_KEY_FILE", folder.join("public.pem"))
            .env("XDG_STATE_HOME", folder)
            .env_remove("STATE_DIRECTORY")
            .env("LISTEN", port.address().to_string());
        let process = Process::spawn(name, command);
        eventually("the service listens", async || {
            try_send(http().get(port.url("/ready"))).await.is_ok()
        })
        .await;
        Self { process, port }
    }

    async fn get(&self, path: &str, token: &str) -> Answer {
        send(http().get(self.port.url(path)).bearer_auth(token)).await
    }
}

#[test]
#[ignore = "needs Redis"]
fn instances_of_the_service_form_a_cluster() {
    if std::env::var_os(IS_SERVICE).is_some() {
        return crate::service::main().unwrap();
    }
    tokio::runtime::Runtime::new().unwrap().block_on(sign_out_and_restart());
}

/// Fails the first sign-out.
async fn unreliable_provider() -> MockProvider {
    let has_failed = AtomicBool::new(false);
    MockProvider::scripted(move |request| match request.path.as_str() {
        "/token" => json(r#"{"access_token":"access","token_type":"Bearer","expires_in":3600}"#),
        "/users/alice/logout" if has_failed.swap(true, Ordering::SeqCst) => json("{}"),
        "/users/alice/logout" => status("409 Conflict", ""),
        _ => json(r#"{"issuer":"{base}","jwks_uri":"{base}/jwks","token_endpoint":"{base}/token"}"#),
    })
    .await
}

async fn sign_out_and_restart() {
    let provider = unreliable_provider().await;
    let temp = tempfile::tempdir().unwrap();
    let folder = temp.path();
    RingFile::generate().unwrap().create(&folder.join("ring")).unwrap();
    let key = KeyPair::from_pkcs8(Algorithm::EdDSA, &[PKCS8_PREFIX, &[7; 32]].concat()).unwrap();
    std::fs::write(folder.join("public.pem"), PUBLIC_KEY).unwrap();
    let [alice, admin] = ["alice", "admin"].map(|user| {
        let claims = json!({
            "iss": provider.issuer(), "aud": "users", "sub": user, "email": user, "roles": [user],
            "iat": now(), "exp": now() + 600,
        });
        key.access_token("k1", claims.to_string().as_bytes()).unwrap()
    });
    let redis = RedisServer::start(&[]).await;
    let a = Instance::start("a", folder, &redis, &provider).await;
    let b = Instance::start("b", folder, &redis, &provider).await;
    for instance in [&a, &b] {
        eventually("the service is ready", async || {
            instance.get("/ready", "").await.status == 200
        })
        .await;
        assert_eq!(instance.get("/me", &alice).await.body, "alice");
    }
    a.get("/admin", &alice).await.expect(403, "no role");
    a.get("/admin", &admin).await.expect(200, "the role");
    assert!(a.get("/metrics", "").await.body.contains("authmesh_"));
    assert!(redis.cli(&["KEYS", "*"]).contains("authmesh:1:shop:"));

    let events = http()
        .get(b.port.url("/events"))
        .bearer_auth(&alice)
        .send()
        .await
        .unwrap();
    assert_eq!(events.status(), 200);
    send(http().post(a.port.url("/logout")).bearer_auth(&alice))
        .await
        .expect(204, "the handler retries the sign-out");
    let requests = provider.requests();
    assert_eq!(
        requests
            .iter()
            .filter(|request| request.path == "/users/alice/logout")
            .count(),
        2
    );
    assert!(
        !events.text().await.is_err_and(|error| error.is_timeout()),
        "the stream ends"
    );
    b.get("/me", &alice).await.expect(401, "signed out everywhere");

    eventually("the note about Redis is written", async || {
        folder.join("authmesh").exists()
    })
    .await;
    for mut instance in [a, b] {
        instance.process.signal("TERM");
        assert!(instance.process.ended(DEADLINE).await.success());
    }
    redis.cli(&["FLUSHALL"]);
    let restarted = Instance::start("a", folder, &redis, &provider).await;
    restarted
        .get("/ready", "")
        .await
        .expect(503, "Redis has lost the revocation");
}
