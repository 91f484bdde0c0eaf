//! The service for the behavior tests that the packages share, as an embedded node. Its argument names the framework.

mod actix_app;
mod axum_app;
mod routes;

use std::env::var;
use std::sync::Arc;
use std::time::Duration;

use authmesh::oidc::{ClientAuth, HttpClient, Introspection, SignOut};
use authmesh::prelude::*;
use authmesh::tokens::Table;
use authmesh::{AuthMesh, Rules, UpstreamRules};

type Error = Box<dyn std::error::Error + Send + Sync>;

const AUDIENCE: &str = "orders-api";
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let http = HttpClient::builder().danger_allow_http(true).build()?;
    let issuer = var("ISSUER")?;
    let mut rules = Rules::for_audiences([AUDIENCE])
        .named_claim("tenant", "/client_id")
        .named_claim("username", "/sub");
    rules.leeway = Duration::ZERO;
    let mut builder = AuthMesh::builder().join_from_env()?.oidc_through(&http, &issuer, rules);
    if let Ok(issuer) = var("OPAQUE_ISSUER") {
        let client = ClientAuth::client_secret_basic("authmesh", "a-secret-at-the-provider")?;
        let mut rules = UpstreamRules::for_audiences([AUDIENCE]);
        rules.lifetime = var("LIFETIME")?.parse::<jiff::SignedDuration>()?.try_into()?;
        builder = builder.upstream(
            &issuer,
            Arc::new(Introspection::discover(&issuer, client, &http)?),
            rules,
        );
    }
    if let Ok(url) = var("ADMIN_API") {
        let provider = SignOut::new(&http)
            .token_file(var("ADMIN_TOKEN_FILE")?, "Bearer {token}")
            .subject([format!("POST {url}/users/{{subject}}")])?
            .session([format!("POST {url}/sessions/{{session}}")])?;
        builder = builder.sign_out(&issuer, Arc::new(provider));
    }
    let (mesh, _records) = if let Ok(database) = var("RECORDS_DATABASE") {
        let table = Table::open(&database, var("RECORDS_KEY_RING")?).await?;
        let mesh = builder.tokens(&table, var("RECORDS_ISSUER")?, AUDIENCE).start().await?;
        let records = table.tokens(&mesh).await?;
        (mesh, Some(records))
    } else {
        (builder.start().await?, None)
    };
    mesh.wait_for_revocations(READY_TIMEOUT).await;

    let address = format!("127.0.0.1:{}", var("PORT")?);
    match std::env::args().nth(1).as_deref() {
        Some("axum") => axum_app::serve(mesh, &address).await,
        Some("actix-web") => actix_app::serve(mesh, &address).await,
        _ => Err("the argument must be axum or actix-web".into()),
    }
}
