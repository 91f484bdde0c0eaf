//! Explains a token offline: its claims, its key, and the check that fails.

use authmesh_core::jose::{CompactJws, JwsError, KeySet, json, verify_jws};
use authmesh_core::proto::time::Unix;
use serde_json::{Map, Value};

use super::rules::RuleArgs;
use super::{key_name, print_rejection};
use crate::cli::common::io::{Exit, Failure, Io, Token};
use crate::cli::common::text::{format_validity, row as print_row, sanitize};

pub(super) fn explain(rules: &RuleArgs, token: &Token, keys: &KeySet, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let rejection = rules.check(token, keys, io)?.err();
    let now = rules.now(io);
    match &rejection {
        None => writeln!(io.stdout, "accepted")?,
        Some(rejection) => print_rejection(io.stdout, rejection)?,
    }

    if let Ok(jws) = CompactJws::parse(token.as_bytes()) {
        let claims = json::parse_object(jws.payload()).unwrap_or_default();
        if let Some(issuer) = describe_issuer(rules, &claims) {
            print_row(io.stdout, "issuer", &issuer)?;
        }
        print_row(io.stdout, "key", &describe_key(&jws, keys))?;
        let time = format_validity(time_claim(&claims, "iat"), time_claim(&claims, "exp"), now);
        print_row(io.stdout, "time", &time)?;
        if verify_jws(token.as_bytes(), keys, rules.algorithms()).is_err() {
            let note = "the signature is invalid, so these claims are unverified";
            print_row(io.stdout, "note", note)?;
        }
    }

    print_row(
        io.stdout,
        "revoked",
        "not checked: revocations are not available offline",
    )?;
    Ok(if rejection.is_none() {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn describe_issuer(rules: &RuleArgs, claims: &Map<String, Value>) -> Option<String> {
    let issuer = claims.get("iss")?.as_str()?;
    let status = match rules.issuers() {
        None => "not checked",
        Some(issuers) if issuers.iter().any(|url| url == issuer) => "accepted",
        Some(_) => "not one of --issuer",
    };
    Some(format!("{} ({status})", sanitize(issuer)))
}

fn describe_key(jws: &CompactJws<'_>, keys: &KeySet) -> String {
    let header = jws.header();
    let name = key_name(header.kid().map(|kid| &**kid), header.algorithm().name());
    let status = match keys.candidates(header) {
        Ok(candidates) if header.kid().is_none() => match candidates.count() {
            1 => "1 key in the JWKS matches".to_owned(),
            count => format!("{count} keys in the JWKS match"),
        },
        Ok(_) => "in the JWKS".to_owned(),
        Err(JwsError::KeyMismatch) => "in the JWKS, but not for this algorithm".to_owned(),
        Err(JwsError::AmbiguousKey) => "too many keys in the JWKS match".to_owned(),
        Err(_) => "not in the JWKS".to_owned(),
    };
    format!("{name}, {status}")
}

/// Returns `None` for an invalid time, which the verification reports.
fn time_claim(claims: &Map<String, Value>, name: &str) -> Option<Unix> {
    // The cast saturates, so huge values appear as "beyond the year 9999".
    let seconds = claims.get(name)?.as_f64().filter(|seconds| *seconds >= 0.0)?;
    Some(seconds as Unix)
}
