//! Reads public keys from a PEM file.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::file::read_pem;
use crate::base::text;
use crate::jose::{KeySet, KeySetLimits, MAX_UNNAMED_CANDIDATES, jwk_from_der};

/// Returns a JWKS document. Every block must be a usable key, so that a rotation cannot lose one unnoticed. The error
/// continues a sentence that begins with the name of the setting.
pub fn read_public_keys(path: &Path) -> Result<String, String> {
    read_pem(path, |bytes| {
        let pem = text::public_keys(bytes)?;
        let blocks: Vec<&str> = pem.split("-----BEGIN ").skip(1).collect();
        if blocks.len() > MAX_UNNAMED_CANDIDATES {
            return Err(format!(
                "has more than {MAX_UNNAMED_CANDIDATES} keys: remove those that no longer sign"
            ));
        }
        let keys: Vec<Value> = blocks.into_iter().map(parse_block).collect::<Result<_, _>>()?;
        Ok(json!({ "keys": keys }).to_string())
    })
}

/// `block` begins with its label.
fn parse_block(block: &str) -> Result<Value, String> {
    let mut parts = block.split("-----");
    let (Some("PUBLIC KEY" | "RSA PUBLIC KEY"), Some(body)) = (parts.next(), parts.next()) else {
        return Err("also has a block that is not a public key, such as a private key: remove it".to_owned());
    };
    let der = STANDARD.decode(body.replace('\n', "")).ok();
    let jwk = der.as_deref().and_then(jwk_from_der);
    let jwk = jwk.ok_or("has a key that is damaged, or is not for RSA, P-256, P-384 or Ed25519")?;
    KeySet::parse(jwk.to_string().as_bytes(), &KeySetLimits::default())
        .map_err(|error| format!("has a key that cannot be used: {error}"))?;
    Ok(jwk)
}
