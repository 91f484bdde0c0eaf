//! The Rust code of the manual, and further snippets that it links to, so that they compile. A test compares this code
//! with the pages.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use authmesh::axum::{Auth, AuthRejection};
use authmesh::oidc::{ClientAuth, HttpClient, presets};
use authmesh::ports::{TokenSource as Source, UpstreamError, UpstreamFault};
use authmesh::prelude::*;
use authmesh::redis::RedisConfig;
use authmesh::testkit::{Op, Port, TestMesh};
use authmesh::tokens::{NewToken, Table};
use authmesh::tower::{Rejection, RequestHead, RoutePolicy, TokenSource};
use authmesh::{
    AuthMesh, Cache, CacheValue, Fault, GossipConfig, IssuerTemplate, KeyPolicy, Namespace, OwnTokens, Rules, Subject,
    UpstreamRules,
};
use authmesh_examples::Error;
use axum::body::Body;
use axum::extract::{Extension, FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, header::CONTENT_TYPE};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tower::ServiceExt as _;

#[derive(Deserialize)]
struct Claims {
    email: String,
}

async fn mine(auth: Auth<Claims>) -> String {
    format!("orders of {}", auth.claims().email)
}

#[derive(Clone, Serialize, Deserialize)]
struct Profile {
    name: String,
}

/// All callers that wait for a load get its error, so it must be `Clone`.
type DatabaseError = std::fmt::Error;

async fn read_profile(name: &str) -> Result<Profile, DatabaseError> {
    Ok(Profile { name: name.to_owned() })
}

async fn save_profile(_user: &str, name: &str) -> Result<(), DatabaseError> {
    if name.is_empty() { Err(std::fmt::Error) } else { Ok(()) }
}

async fn refund() -> &'static str {
    "refunded"
}

async fn orders(auth: Auth) -> String {
    auth.subject().unwrap_or_default().to_owned()
}

/// The login server of the development mode.
async fn development() -> Result<AuthMesh, Error> {
    let http = HttpClient::builder().danger_allow_http(true).build()?;
    let mesh = AuthMesh::builder()
        .oidc_through(&http, "http://127.0.0.1:8600", Rules::for_audiences(["dev-api"]))
        .start()
        .await?;
    Ok(mesh)
}

async fn serve_until_stopped(mesh: AuthMesh, listener: TcpListener, app: Router) -> Result<(), Error> {
    let mut terminated = signal(SignalKind::terminate())?;
    let stopping = mesh.clone();
    let stop = async move {
        tokio::select! { _ = terminated.recv() => {}, _ = tokio::signal::ctrl_c() => {} }
        stopping.begin_shutdown(); // open streams and sockets end
    };
    tokio::select! {
        served = axum::serve(listener, app).with_graceful_shutdown(stop) => served?,
        () = mesh.shutdown_overdue(Duration::from_secs(20)) => {} // a client that reads nothing cannot delay the end
    }
    mesh.shutdown().await; // leaves the cluster
    Ok(())
}

fn own_tokens(builder: authmesh::Builder) -> authmesh::Builder {
    let tokens = OwnTokens::secret_files(["jwt-secret"])
        .omits_issuer()
        .omits_audience()
        .refresh_rule("/token_type=refresh");
    let rules = Rules::for_audiences(["orders-api"])
        .named_claim("subject", "/user_id")
        .claim_rule("/token_type=access");
    builder.own_tokens("orders", tokens, rules)
}

fn own_key(builder: authmesh::Builder) -> authmesh::Builder {
    let rules = Rules::for_audiences(["orders-api"]);
    builder.public_key_file("https://orders.example.com", "/etc/orders/public.pem", rules)
}

fn rotated_secret(mesh: &AuthMesh, introspection: Arc<authmesh::oidc::Introspection>) -> Result<(), Error> {
    mesh.watch_file("/run/secrets/client-secret", move |secret| {
        introspection.set_client_auth(ClientAuth::client_secret_basic("orders", secret)?);
        Ok(())
    })?;
    Ok(())
}

fn demands(mesh: &AuthMesh) -> Result<Router, Error> {
    let staff = RoutePolicy::authenticated()
        .roles_at_claim("/realm_access/roles")
        .roles_any(["clerk", "manager"]);
    let refunds = staff.and(RoutePolicy::authenticated().scopes_all(["orders:refund"]).sensitive());
    let app: Router = Router::new()
        .route("/refunds", post(refund).layer(mesh.layer().policy(refunds)?))
        .layer(mesh.layer());
    Ok(app)
}

fn sources(mesh: &AuthMesh) -> Router {
    let layer = mesh
        .layer()
        .token_source(TokenSource::header().or_cookie("session").or_websocket());
    Router::new().layer(layer)
}

fn refusals(mesh: &AuthMesh) -> Router {
    let layer = mesh
        .layer()
        .map_rejection(|rejection: &Rejection, _: &RequestHead<'_>| {
            // Keeps the headers that clients need: WWW-Authenticate, Retry-After, DPoP-Nonce.
            let mut response = rejection.clone().into_response();
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            response.map(|_| format!("{{\"error\":\"{}\"}}", rejection.problem()).into())
        });
    Router::new().layer(layer)
}

fn origins(mesh: &AuthMesh) -> Result<Router, Error> {
    let app: Router = Router::new()
        .route("/orders", get(orders))
        .layer(mesh.layer().origins(["https://api.example.com"])?);
    Ok(app)
}

async fn several() -> Result<AuthMesh, Error> {
    let mesh = AuthMesh::builder()
        .swim("0.0.0.0:7946", ["orders.prod.svc:7946"])
        .gossip_config(GossipConfig {
            expect: 3,
            ..Default::default()
        })
        .key_ring_file("/run/secrets/authmesh-keyring")
        .start()
        .await?;
    Ok(mesh)
}

async fn with_redis() -> Result<AuthMesh, Error> {
    let settings = RedisConfig::new("rediss://10.0.0.1:6379")?
        .seeds(["rediss://10.0.0.2:6379"])?
        .ca_file("/etc/authmesh/redis-ca.pem")
        .password_file("/run/secrets/redis");
    let mesh = AuthMesh::builder()
        .cluster("orders")
        .key_ring_file("/etc/authmesh/ring.toml")
        .redis_with(settings)
        .start()
        .await?;
    Ok(mesh)
}

async fn preset() -> Result<AuthMesh, Error> {
    let http = HttpClient::new()?;
    let login = presets::auth0("acme.eu.auth0.com")?
        .audience("https://orders.example.com")
        .build()?;
    let keys = Arc::new(login.key_source(&http)?);
    let mesh = AuthMesh::builder()
        .issuer(login.issuer, keys, login.rules)
        .start()
        .await?;
    Ok(mesh)
}

async fn tenants(client_id: &'static str, tenant: &'static str, http: HttpClient) -> Result<AuthMesh, Error> {
    let unknown = || UpstreamError::new(UpstreamFault::Configuration, "no such tenant");
    let entra = presets::entra_any_tenant()?.audience(client_id).template()?;
    let pattern = entra.pattern().to_owned();
    // What the preset requires of a token: its version, its tenant, `azp` and RS256.
    let rules = entra
        .provider(&pattern.replace("{tenant}", tenant))
        .ok_or_else(unknown)?
        .rules;
    let mesh = AuthMesh::builder()
        .issuer_template(
            IssuerTemplate::new(pattern).allow("tenant", [tenant]),
            move |iss| Ok(Arc::new(entra.provider(iss).ok_or_else(unknown)?.key_source(&http)?)),
            KeyPolicy::default(),
            rules,
        )
        .start()
        .await?;
    Ok(mesh)
}

#[tokio::test]
async fn tenants_of_the_manual_are_accepted_at_the_start() {
    let client_id = "11112222-bbbb-3333-cccc-4444dddd5555";
    let tenant = "8eaef023-2b34-4da1-9baa-8bc8c9d6a490";
    let mesh = tenants(client_id, tenant, HttpClient::new().unwrap()).await.unwrap();
    mesh.shutdown().await;
}

async fn opaque(source: Arc<dyn Source>) -> Result<AuthMesh, Error> {
    let mesh = AuthMesh::builder()
        .upstream(
            "https://login.example.com",
            source,
            UpstreamRules::for_audiences(["orders-api"]),
        )
        .start()
        .await?;
    Ok(mesh)
}

fn recheck(builder: authmesh::Builder, source: Arc<dyn Source>) -> authmesh::Builder {
    let rules = UpstreamRules::recheck_every(Duration::from_secs(30));
    let builder = builder.recheck("https://login.example.com", source, rules);
    builder.name("a")
}

async fn records() -> Result<(), Error> {
    let table = Table::open("postgres://auth@db.internal/auth", "/etc/auth/tokens-ring.toml").await?;
    let mesh = AuthMesh::builder()
        .tokens(&table, "https://auth.example.com", "orders-api")
        .start()
        .await?;
    let tokens = table.tokens(&mesh).await?;

    let key = tokens.create(NewToken::api_key("alice").scopes(["read"])).await?; // key.value is shown once
    let verdict = mesh.verifier().verify(&key.value).await?;
    tokens.revoke(key.id).await?; // rejected by every node
    drop(verdict);
    Ok(())
}

async fn own_data(mesh: &AuthMesh) -> Result<Json<Profile>, Error> {
    let profiles: Cache<Profile> = mesh.cache(Namespace::new("profiles").lifetime(Duration::from_secs(600)))?;
    let profile = profiles
        .get_or_load("acme/alice", || async {
            Ok::<_, DatabaseError>(CacheValue::new(read_profile("alice").await?).tag("tenant:acme"))
        })
        .await?;
    let written = profiles
        .write(["acme/alice"], || save_profile("alice", "Alice L."))
        .await?;
    written.into_result()?;
    Ok(Json((*profile).clone()))
}

async fn definite_error(names: Cache<String>, pool: sqlx::PgPool) -> Result<(), Error> {
    use authmesh::ChangeResult;

    let query = sqlx::query("INSERT INTO example_names VALUES ('alice', 'Alice')");
    let is_duplicate = |error: &sqlx::Error| {
        error
            .as_database_error()
            .is_some_and(|error| error.is_unique_violation())
    };
    let change = move || async move { ChangeResult::new(query.execute(&pool).await).definite_if(is_duplicate) };
    names.write(["alice"], change).await?.into_result()?;
    Ok(())
}

/// What the service had before authmesh.
#[derive(Clone)]
struct User {
    email: String,
}

impl From<&Auth<Claims>> for User {
    fn from(auth: &Auth<Claims>) -> Self {
        Self {
            email: auth.claims().email.clone(),
        }
    }
}

// Unchanged.
async fn list(Extension(user): Extension<User>) -> String {
    format!("orders of {}", user.email)
}

// New: it takes the caller from authmesh.
async fn store_user(auth: Auth<Claims>, mut request: Request, next: Next) -> Response {
    request.extensions_mut().insert(User::from(&auth));
    next.run(request).await
}

struct Caller(User);

impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = AuthRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, AuthRejection> {
        let auth = Auth::<Claims>::from_request_parts(parts, state).await?;
        Ok(Self(User::from(&auth)))
    }
}

async fn with_extractor(Caller(user): Caller) -> String {
    format!("profile of {}", user.email)
}

fn router(mesh: AuthMesh) -> Router {
    Router::new().route("/orders", get(orders)).layer(mesh.layer())
}

fn moved(mesh: &AuthMesh) -> Router {
    let app: Router = Router::new()
        .route("/orders", get(list))
        .layer(from_fn(store_user))
        .layer(mesh.layer());
    app.merge(Router::new().route("/profile", get(with_extractor)).layer(mesh.layer()))
}

async fn old_verify(_token: &str) -> Result<(), Error> {
    Ok(())
}

async fn compare(mesh: &AuthMesh, token: String) {
    let accepted = old_verify(&token).await.is_ok();
    let shadow = mesh.verifier();
    let token = token.clone();
    tokio::spawn(async move {
        match shadow.verify(&token).await {
            Err(error) if error.fault() == Fault::Service => {} // not a verdict
            ours if ours.is_ok() != accepted => tracing::warn!(accepted, "verdicts differ"),
            _ => {}
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_revoked_user_is_refused_everywhere() {
    let mesh = TestMesh::of(3).await;
    let token = mesh.issuer().token("alice");
    assert!(mesh.verify(2, &token).await.is_ok());

    mesh[0]
        .revoke(Subject::new(mesh.issuer().url(), "alice"))
        .await
        .unwrap();
    mesh.wait_until_revoked(2, &token).await;
}

#[tokio::test]
async fn moved_handlers_get_their_user() {
    let mesh = TestMesh::of(1).await;
    let token = mesh.issuer().mint().claim("email", "alice@example.com").sign();
    for (path, body) in [
        ("/orders", "orders of alice@example.com"),
        ("/profile", "profile of alice@example.com"),
    ] {
        let request = Request::get(path).header("authorization", format!("Bearer {token}"));
        let response = moved(&mesh[0]).oneshot(request.body(Body::empty()).unwrap()).await;
        let answer = axum::body::to_bytes(response.unwrap().into_body(), 1024).await.unwrap();
        assert_eq!(answer, body);
        let response = moved(&mesh[0])
            .oneshot(Request::get(path).body(Body::empty()).unwrap())
            .await;
        assert_eq!(response.unwrap().status(), 401);
    }
}

#[tokio::test(start_paused = true)]
async fn orders_need_a_token() {
    let mesh = TestMesh::of(1).await;
    let token = mesh.issuer().token("alice");
    let request = Request::get("/orders").header("authorization", format!("Bearer {token}"));
    let response = router(mesh[0].clone())
        .oneshot(request.body(Body::empty()).unwrap())
        .await;
    assert_eq!(response.unwrap().status(), 200);
}

async fn faults(mesh: &TestMesh) {
    let faults = mesh.node(1).redis_faults();
    faults.on(Op::Commit).times(2).fail();
    faults.on(Port::Store).delay(Duration::from_millis(50));
    let hang = faults.on(Op::ReadValue).once().hang();
    hang.lift();
}

/// Code without comments, whitespace, and the commas that depend on line breaks.
fn normal(code: &str) -> String {
    let lines = code.lines().map(|line| match line.trim_start() {
        comment if comment.starts_with("//") => "",
        _ => line.split(" // ").next().unwrap_or_default(),
    });
    let mut code: String = lines
        .flat_map(str::chars)
        .filter(|letter| !letter.is_whitespace())
        .collect();
    for end in [")", "]", "}"] {
        code = code.replace(&format!(",{end}"), end);
    }
    code
}

/// The files with this extension in a folder and its subfolders.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// All Rust code in a folder.
fn compiled(folder: &Path) -> String {
    let sources = files(folder, "rs").into_iter();
    sources.map(|path| normal(&fs::read_to_string(path).unwrap())).collect()
}

#[test]
fn rust_code_of_the_manual_is_compiled() {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR"));
    // `tests/e2e/fixtures/services` has what needs other libraries.
    let root = examples.ancestors().nth(2).unwrap();
    let compiled = compiled(examples) + &compiled(&root.join("tests/e2e/fixtures/services"));
    let mut checked = 0;
    for page in files(&root.join("docs"), "md") {
        let text = fs::read_to_string(&page).unwrap();
        for block in text.split("```rust,ignore\n").skip(1) {
            let block = block.split("```").next().unwrap();
            // These whole programs are compiled and run as printed.
            if block.contains("fn main()") && page.ends_with("rust/sdk.md") {
                continue;
            }
            assert!(
                compiled.contains(&normal(block)),
                "{}: no example has this code:\n{block}",
                page.display()
            );
            checked += 1;
        }
    }
    assert!(checked > 15, "only {checked} blocks were found");
}
