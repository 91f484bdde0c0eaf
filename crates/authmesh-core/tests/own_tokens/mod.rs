//! Tokens that an application signs itself. The default application has the tokens of Simple JWT.

mod claims;
mod keys;
mod problems;
mod sign_outs;

use std::sync::Arc;

use authmesh_core::jose::base64url::encode;
use authmesh_core::{AuthMesh, Builder, OwnTokens, Rules};
use authmesh_testkit::TestClock;
use aws_lc_rs::hmac;
use serde_json::{Value, json};

use crate::support::{START, rare_polling};

const NAME: &str = "orders";
const SECRET: &str = "0123456789abcdef0123456789abcdef";

fn own_tokens(keys: OwnTokens) -> OwnTokens {
    keys.omits_issuer().omits_audience().refresh_rule("/token_type=refresh")
}

fn rules() -> Rules {
    Rules::for_audiences(["orders-api"])
        .named_claim("subject", "/user_id")
        .claim_rule("/token_type=access")
}

fn builder() -> Builder {
    let clock = Arc::new(TestClock::at(START));
    AuthMesh::builder().clock(clock).log_reader(rare_polling())
}

async fn start(tokens: OwnTokens, rules: Rules) -> AuthMesh {
    builder().own_tokens(NAME, tokens, rules).start().await.unwrap()
}

async fn start_default() -> AuthMesh {
    start(own_tokens(OwnTokens::secret(SECRET)), rules()).await
}

/// The claims of an access token of user 41, with some replaced. `null` counts as absent.
fn claims_with(changes: Value) -> Value {
    let mut claims = json!({"token_type": "access", "user_id": 41, "iat": START, "exp": START + 3600});
    claims
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    claims
}

fn sign(header: &Value, claims: &Value, secret: &[u8]) -> String {
    let algorithm = match header["alg"].as_str() {
        Some("HS384") => hmac::HMAC_SHA384,
        Some("HS512") => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    };
    let input = [header, claims]
        .map(|part| encode(part.to_string().as_bytes()))
        .join(".");
    let signature = hmac::sign(&hmac::Key::new(algorithm, secret), input.as_bytes());
    format!("{input}.{}", encode(signature.as_ref()))
}

fn token_by(secret: &str, changes: Value) -> String {
    sign(
        &json!({"alg": "HS256", "typ": "JWT"}),
        &claims_with(changes),
        secret.as_bytes(),
    )
}

fn token(changes: Value) -> String {
    token_by(SECRET, changes)
}

fn refresh_token() -> String {
    token(json!({"token_type": "refresh"}))
}

/// `refreshed`, or the code of the error.
async fn refresh(mesh: &AuthMesh, token: &str) -> &'static str {
    let result = mesh.verifier().verify_refresh_token(token).await;
    result.map_or_else(|error| error.code(), |_| "refreshed")
}
