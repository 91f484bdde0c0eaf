//! Examples that need no other program.

use std::future::pending;

use authmesh::testkit::{TestIssuer, forge};
use authmesh_examples::Login;
use authmesh_test_support::client::{http, send};
use axum::http::Method;
use serde_json::json;

use crate::{Example, actix_example, axum_example, custom_data, logout, many_issuers};

fn embedded() -> (TestIssuer, Login) {
    let issuer = TestIssuer::new();
    (issuer.clone(), Login::Embedded(issuer))
}

/// The examples for axum and actix-web behave alike.
async fn check_protected_service(app: &Example, login: &Login) {
    let reader = login.token("alice", "orders:read", "s1");
    let deleter = login.token("alice", "orders:delete", "s1");
    let hello = app.get("/", &reader).await;
    assert_eq!((hello.status, &*hello.body), (200, "hello, alice"));
    app.get("/orders", &reader).await.expect(200, "it has the scope");
    app.get("/orders", &deleter).await.expect(403, "it lacks the scope");
    let order = app.ask(Method::DELETE, "/orders/7", &deleter, "").await;
    order.expect(200, "it has the scope");
    let forged = forge::with_claim(&reader, "sub", "root");
    app.get("/", &forged).await.expect(401, "the signature is wrong");
    let health = send(http().get(format!("{}/health", app.base))).await;
    health.expect(200, "it is public");
}

#[tokio::test]
async fn axum() {
    let (_, login) = embedded();
    let app = Example::start(|listener| axum_example::run(login.clone(), listener, pending())).await;
    check_protected_service(&app, &login).await;
}

#[tokio::test]
async fn actix() {
    let (_, login) = embedded();
    let app = Example::start(|listener| actix_example::run(login.clone(), listener, pending())).await;
    check_protected_service(&app, &login).await;
}

#[tokio::test]
async fn many_issuers() {
    let issuers = many_issuers::Issuers::embedded();
    let app = Example::start(|listener| many_issuers::run(issuers.clone(), listener)).await;
    for issuer in [&issuers.staff, &issuers.shop, &issuers.acme] {
        let answer = app.get("/", &issuer.token("alice")).await;
        assert_eq!(
            (answer.status, answer.body),
            (200, format!("alice of {}", issuer.url()))
        );
    }
    let staff = app.get("/staff", &issuers.staff.token("alice")).await;
    staff.expect(200, "staff tokens are accepted");
    for issuer in [&issuers.shop, &issuers.acme] {
        let stranger = app.get("/staff", &issuer.token("alice")).await;
        stranger.expect(401, "other issuers are refused");
    }
    // Signed by the shop in the name of the staff's issuer: each issuer is checked with its own keys.
    let forged = issuers
        .shop
        .token_with(json!({"iss": issuers.staff.url(), "aud": "api"}));
    app.get("/", &forged).await.expect(401, "signed with a key of the shop");
    let stranger = TestIssuer::builder().url("https://login.example.com/strangers").build();
    app.get("/", &stranger.token("alice"))
        .await
        .expect(401, "the tenant is not on the list");
    assert_eq!(stranger.requests(), 0);
}

#[tokio::test]
async fn signing_out() {
    let (issuer, login) = embedded();
    let app = Example::start(|listener| logout::run(login.clone(), listener)).await;
    let [laptop, phone, tablet] = ["laptop", "phone", "tablet"].map(|session| login.token("alice", "", session));
    let bob = login.token("bob", "", "bobs");
    for token in [&laptop, &phone, &tablet, &bob] {
        app.get("/", token).await.expect(200, "valid before the sign-out");
    }
    app.post("/sign-out", &phone).await.expect(204, "sign out the phone");
    app.get("/", &phone).await.expect(401, "the phone is signed out");
    app.get("/", &tablet).await.expect(200, "the tablet is still signed in");
    app.post("/sign-out/others", &laptop)
        .await
        .expect(204, "sign out the others");
    app.get("/", &tablet).await.expect(401, "the tablet is signed out");
    app.get("/", &laptop).await.expect(200, "the current session remains");
    app.get("/", &bob).await.expect(200, "bob is not affected");

    // The provider ends bob's session.
    let now = issuer.now();
    let claims = json!({
        "iss": issuer.url(), "aud": logout::CLIENT_ID, "iat": now, "exp": now + 120, "jti": "l1", "sid": "bobs",
        "events": {"http://schemas.openid.net/event/backchannel-logout": {}},
    });
    let logout_token = issuer.sign(json!({"typ": "logout+jwt"}), &claims);
    let post = |token: &str| {
        let request = http().post(format!("{}/back-channel-logout", app.base));
        send(
            request
                .header("content-type", "application/x-www-form-urlencoded")
                .body(format!("logout_token={token}")),
        )
    };
    post(&forge::with_claim(&logout_token, "sid", "laptop"))
        .await
        .expect(400, "the signature is wrong");
    post(&bob).await.expect(400, "an access token is not a logout token");
    app.get("/", &laptop)
        .await
        .expect(200, "refused logout tokens change nothing");
    post(&logout_token).await.expect(200, "the logout token is valid");
    app.get("/", &bob).await.expect(401, "the session of bob has ended");
    app.get("/", &logout_token)
        .await
        .expect(401, "a logout token is not an access token");
}

#[tokio::test]
async fn custom_claims_and_custom_data() {
    let (issuer, login) = embedded();
    let app = Example::start(|listener| custom_data::run(login.clone(), listener)).await;
    let of = |subject: &str, tenant: &str| issuer.mint().subject(subject).claim("tenant", tenant).sign();
    let alice = of("alice", "acme");
    let other = of("alice", "globex");
    let profile = async |token: &str| {
        let answer = app.get("/me", token).await;
        answer.expect(200, "the profile");
        answer.json()
    };
    for _ in 0..3 {
        let read_once = json!({"name": "acme/alice", "reads": 1});
        assert_eq!(profile(&alice).await, read_once);
    }
    // Each tenant has its own profile.
    let of_globex = json!({"name": "globex/alice", "reads": 2});
    assert_eq!(profile(&other).await, of_globex);
    app.ask(Method::PUT, "/me", &alice, "Alice L.")
        .await
        .expect(204, "the name is changed");
    assert_eq!(profile(&alice).await, json!({"name": "Alice L.", "reads": 3}));
    let refused = app.ask(Method::PUT, "/me", &alice, "").await;
    refused.expect(422, "the database refuses an empty name");
    assert_eq!(profile(&alice).await, json!({"name": "Alice L.", "reads": 4}));
    app.post("/tenant/forget", &alice)
        .await
        .expect(204, "the tag is invalidated");
    assert_eq!(profile(&alice).await, json!({"name": "Alice L.", "reads": 5}));
    assert_eq!(profile(&other).await, of_globex, "other tags are not affected");
    let unfit = issuer.mint().claim("tenant", 7).sign();
    app.get("/me", &unfit).await.expect(401, "the tenant must be a string");
}
