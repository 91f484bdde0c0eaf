//! Parses the form of `POST /token`.

use std::time::Duration;

use super::{DevAlg, DevClaims};

const MAX_TTL_SECONDS: u64 = 86_400;

/// Reads the fields. Errors name the field but do not repeat its value.
pub(super) fn read(fields: Vec<(String, String)>) -> Result<(DevClaims, DevAlg), String> {
    let mut claims = DevClaims::default();
    let mut alg = DevAlg::default();
    let mut seen_names: Vec<String> = Vec::new();
    for (name, value) in fields {
        if value.is_empty() {
            return Err(format!("{} is empty: set a value or remove it", escape_name(&name)));
        }
        if seen_names.contains(&name) {
            return Err(format!("{} appears twice", escape_name(&name)));
        }

        match name.as_str() {
            "sub" => claims.sub = value,
            "aud" => claims.aud = value,
            "alg" => alg = read_alg(&value)?,
            "ttl" => claims.ttl = read_ttl(&value)?,
            "scope" => claims.scope = value,
            "sid" => claims.sid = Some(value),
            "jti" => claims.jti = Some(value),
            "client_id" => claims.client_id = value,
            "email" => claims.email = Some(value),
            "roles" => {
                let roles: Vec<&str> = value.split(' ').filter(|role| !role.is_empty()).collect();
                claims.more.insert(name.clone(), roles.into());
            }
            "tenant" => {
                claims.more.insert(name.clone(), value.into());
            }
            _ => {
                return Err(format!(
                    "{} is not a field of this form: use sub, aud, alg, ttl, scope, sid, jti, client_id, \
                     email, roles, tenant",
                    escape_name(&name)
                ));
            }
        }

        // Only known names get here, so the linear search of `seen_names` stays short.
        seen_names.push(name);
    }
    Ok((claims, alg))
}

fn read_alg(value: &str) -> Result<DevAlg, String> {
    DevAlg::ALL
        .into_iter()
        .find(|alg| alg.name() == value)
        .ok_or_else(|| "alg must be RS256, ES256 or EdDSA".to_owned())
}

fn read_ttl(value: &str) -> Result<Duration, String> {
    // `u64::from_str` would also accept a plus sign.
    let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
    is_number
        .then(|| value.parse().ok())
        .flatten()
        .filter(|seconds| (1..=MAX_TTL_SECONDS).contains(seconds))
        .map(Duration::from_secs)
        .ok_or_else(|| format!("ttl must be a whole number of seconds from 1 to {MAX_TTL_SECONDS}"))
}

fn escape_name(name: &str) -> String {
    name.chars().take(40).flat_map(char::escape_default).collect()
}
