//! Accepts tokens of several issuers: some configured by name, others learned from a template, such as a provider's
//! tenants.
//!
//! `cargo run -p authmesh-examples --example many_issuers`. The guide is `docs/rust/sdk.md`.

use authmesh::axum::Auth;
use authmesh::ports::{UpstreamError, UpstreamFault};
use authmesh::prelude::*;
use authmesh::testkit::TestIssuer;
use authmesh::{AuthMesh, IssuerTemplate, KeyPolicy, Rules};
use authmesh_examples::{Error, listen, stop, try_this};
use axum::Router;
use axum::routing::get;
use tokio::net::TcpListener;

/// The form of `iss` for the tenants of a provider.
const TENANTS: &str = "https://login.example.com/{tenant}";

/// The issuers of this example.
#[derive(Debug, Clone)]
pub struct Issuers {
    /// For employees.
    pub staff: TestIssuer,
    /// For customers of the shop. Its tokens have another audience.
    pub shop: TestIssuer,
    /// A tenant that is not configured.
    pub acme: TestIssuer,
}

impl Issuers {
    /// Creates three issuers in this process. A real service only names their URLs.
    pub fn embedded() -> Self {
        let named = |url: &str| TestIssuer::builder().url(url);
        Self {
            staff: named("https://staff.example.com").build(),
            shop: named("https://shop.example.com").audience("shop-api").build(),
            acme: named("https://login.example.com/acme").build(),
        }
    }
}

/// Names the subject and the issuer: the same subject of two issuers is two people.
async fn who(auth: Auth) -> String {
    format!("{} of {}", auth.subject().unwrap_or("anonymous"), auth.issuer())
}

/// Serves until the process receives a stop signal.
pub async fn run(issuers: Issuers, listener: TcpListener) -> Result<(), Error> {
    let Issuers { staff, shop, acme } = issuers;
    // Returns the key source of a learned issuer. `iss` comes from an unverified token, so real code must contact only
    // public addresses (see the guide).
    let tenants = move |iss: &str| {
        if iss == acme.url() {
            return Ok(acme.source());
        }
        Err(UpstreamError::new(UpstreamFault::Configuration, "no such tenant"))
    };
    // The exact `iss` selects the issuer, and each issuer has its own rules. With real providers, use
    // `.oidc("https://staff.example.com", rules)`.
    let mesh = AuthMesh::builder()
        .issuer(staff.url(), staff.source(), Rules::for_audiences(["api"]))
        .issuer(shop.url(), shop.source(), Rules::for_audiences(["shop-api"]))
        // List the tenants if you can. Then forged tokens cannot cause requests to unknown tenants.
        .issuer_template(
            IssuerTemplate::new(TENANTS).allow("tenant", ["acme", "globex"]),
            tenants,
            KeyPolicy::default(),
            Rules::for_audiences(["api"]),
        )
        .start()
        .await?;
    // Some routes accept only one issuer. They have their own policy and their own cached verdicts.
    let mut staff_only = mesh.verifier().policy().clone();
    staff_only.issuers.retain(|issuer, _| issuer == staff.url());
    let staff_only = mesh.verifier_for(staff_only)?;
    let app = Router::new()
        .route("/", get(who))
        .layer(mesh.layer())
        .merge(Router::new().route("/staff", get(who)).layer(staff_only.layer()));
    axum::serve(listener, app).with_graceful_shutdown(stop()).await?;
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let issuers = Issuers::embedded();
    let listener = listen().await?;
    let [staff, shop, acme] = [&issuers.staff, &issuers.shop, &issuers.acme].map(|issuer| issuer.token("alice"));
    try_this(&listener, "200: alice, an employee", "", &staff, "/");
    try_this(&listener, "200: another alice, a customer of the shop", "", &shop, "/");
    try_this(
        &listener,
        "200: a tenant that is learned from this token",
        "",
        &acme,
        "/",
    );
    try_this(&listener, "200: only employees are allowed here", "", &staff, "/staff");
    try_this(&listener, "401: not an employee", "", &shop, "/staff");
    run(issuers, listener).await
}
