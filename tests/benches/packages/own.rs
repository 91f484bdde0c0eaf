//! An application that signs its own tokens with a secret.

use std::path::Path;

use authmesh_test_support::now;
use authmesh_test_support::redis_server::RedisServer;
use jsonwebtoken::{EncodingKey, Header};
use serde_json::json;

pub(crate) const SECRET: &str = "8f1c5e0b7a9d4c32b6e8f0a1d3c57b94";

/// Writes the secret into the folder, and returns the issuer's settings.
pub(crate) fn settings(folder: &Path) -> String {
    let file = folder.join("jwt-secret");
    std::fs::write(&file, SECRET).unwrap();
    let own = format!("secret_files = [{file:?}]\nomits = [\"iss\", \"aud\"]");
    format!("claim_rules = [\"/token_type=access\"]\nmax_token_lifetime = \"3h\"\n[issuers.own]\n{own}")
}

/// Creates a token of about 240 bytes. Such tokens have few claims, which favors a library that parses them each time.
pub(crate) fn token(user: usize) -> String {
    let claims = json!({
        "sub": format!("user-{user:08}"), "jti": format!("{user:032x}"), "token_type": "access",
        "iat": now() - 10, "exp": now() + 7_200,
    });
    let key = EncodingKey::from_secret(SECRET.as_bytes()).unwrap();
    jsonwebtoken::encode(&Header::default(), &claims, &key).unwrap()
}

/// Adds one user's token and all tokens of another user to the denylist.
pub(crate) fn deny(redis: &RedisServer, token_of: usize, user: usize) {
    redis.cli(&["set", &format!("denied:token:{token_of:032x}"), "1"]);
    redis.cli(&["set", &format!("denied:user:user-{user:08}"), &now().to_string()]);
}
