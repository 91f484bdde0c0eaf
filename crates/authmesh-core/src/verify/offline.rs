//! Verifies a token without a node, given a JWKS, rules and a time.
//!
//! For tools, and for questions such as "was this token valid at noon?". It does no I/O, and does not know revocations.

use std::fmt;
use std::sync::Arc;

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use crate::base::error::VerifyError;
use crate::jose::{self, Algorithm, CompactJws, JwsError, KeySet};
use crate::verify::claims::{self, Binding};
use crate::verify::policy::Rules;

/// The claims of a token that [`check`] accepted.
///
/// `Debug` shows the key and the times, but no claims about the holder.
#[derive(Clone, PartialEq)]
#[non_exhaustive]
pub struct VerifiedClaims {
    /// `iss` (RFC 7519 section 4.1.1). `None` only if no issuer was required.
    pub issuer: Option<String>,
    /// `sub` (RFC 7519 section 4.1.2).
    pub subject: Option<String>,
    /// `aud` (RFC 7519 section 4.1.3); a single string is a list of one.
    pub audiences: Vec<String>,
    /// `client_id` (RFC 8693 section 4.3), else `azp`.
    pub client: Option<String>,
    /// `sid`: the session at the issuer.
    pub session: Option<String>,
    /// `jti` (RFC 7519 section 4.1.7).
    pub jwt_id: Option<String>,
    /// `iat`, in seconds since the Unix epoch.
    pub issued_at: Option<Unix>,
    /// `exp`, in seconds since the Unix epoch.
    pub expires_at: Unix,
    /// What the token is bound to (`cnf`, RFC 7800). Its sender must prove possession on every call.
    pub binding: Option<Binding>,
    /// Every claim.
    pub claims: Map<String, Value>,
    /// The algorithm of the signature.
    pub algorithm: Algorithm,
    /// `kid` of the signing key.
    pub kid: Option<Arc<str>>,
}

/// Verifies a token as a node with these keys would at the time `now`. Does not check revocations, the size of the
/// token, or the proof for a bound token.
///
/// `issuers` lists the accepted values of `iss`, which are compared byte by byte. With `None`, `iss` may have any value
/// or be absent. `now` is in seconds since the Unix epoch. A policy's limits for `leeway` (5 min) and
/// `max_token_lifetime` (1 min to 7 days) do not apply.
///
/// # Errors
/// The same [`VerifyError`] as from a node, always with [`Fault::Token`](crate::Fault::Token).
pub fn check(
    token: &[u8],
    keys: &KeySet,
    issuers: Option<&[String]>,
    rules: &Rules,
    now: Unix,
) -> Result<VerifiedClaims, VerifyError> {
    let jws = CompactJws::parse(token)?;
    let payload = claims::parse(&jws)?;
    let issuer = match (issuers, claims::claim(&payload, "iss").is_some()) {
        (None, false) => None,
        _ => Some(claims::issuer(&payload)?.to_owned()),
    };
    if let (Some(accepted), Some(issuer)) = (issuers, &issuer)
        && !accepted.contains(issuer)
    {
        return Err(VerifyError::WrongIssuer);
    }
    let algorithm = jws.header().algorithm();
    if !rules.algorithms.contains(algorithm) {
        return Err(JwsError::AlgorithmNotAllowed(algorithm).into());
    }

    let verified_jws = jose::verify_jws(token, keys, rules.algorithms)?;
    let valid_claims = claims::check(rules, verified_jws.header().typ(), now, &payload)?;

    let to_string = |text: Option<Box<str>>| text.map(String::from);
    Ok(VerifiedClaims {
        issuer,
        subject: to_string(valid_claims.subject),
        audiences: valid_claims.audiences.into_iter().map(String::from).collect(),
        client: to_string(valid_claims.client),
        session: to_string(valid_claims.session),
        jwt_id: to_string(valid_claims.jwt_id),
        issued_at: valid_claims.issued_at,
        expires_at: valid_claims.expires_at,
        binding: valid_claims.binding,
        claims: payload,
        algorithm,
        kid: verified_jws.key_identity().kid.clone(),
    })
}

impl fmt::Debug for VerifiedClaims {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedClaims")
            .field("issued_at", &self.issued_at)
            .field("expires_at", &self.expires_at)
            .field("algorithm", &self.algorithm)
            .field("kid", &self.kid)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::json;

    use super::*;
    use crate::Fault;
    use crate::jose::{AlgorithmSet, KeySetLimits};

    const NOW: Unix = 1_800_000_000;
    const ISSUER: &str = "https://login.example.com";

    fn key() -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
    }

    fn keys() -> KeySet {
        let x = URL_SAFE_NO_PAD.encode(key().public_key().as_ref());
        let jwks = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k1", "x": x }] });
        KeySet::parse(jwks.to_string().as_bytes(), &KeySetLimits::default()).unwrap()
    }

    fn token(kid: &str, claims: &Value) -> String {
        let header = URL_SAFE_NO_PAD.encode(json!({ "alg": "EdDSA", "kid": kid }).to_string());
        let input = format!("{header}.{}", URL_SAFE_NO_PAD.encode(claims.to_string()));
        format!("{input}.{}", URL_SAFE_NO_PAD.encode(key().sign(input.as_bytes())))
    }

    fn claims() -> Value {
        json!({ "iss": ISSUER, "aud": ["a", "b"], "sub": "alice", "azp": "c1", "sid": "s1", "jti": "j1",
                "iat": NOW - 10, "exp": NOW + 10, "own": [1, { "x": null }] })
    }

    fn check_at(token: &str, issuers: Option<&[&str]>, now: Unix) -> Result<VerifiedClaims, VerifyError> {
        let issuers: Option<Vec<String>> = issuers.map(|list| list.iter().map(ToString::to_string).collect());
        let rules = Rules::for_audiences(["b"]);
        check(token.as_bytes(), &keys(), issuers.as_deref(), &rules, now)
    }

    #[test]
    fn an_accepted_token_is_returned_with_all_claims() {
        let parsed = check_at(&token("k1", &claims()), Some(&["https://x", ISSUER]), NOW).unwrap();
        assert_eq!(Value::Object(parsed.claims.clone()), claims());
        assert_eq!(parsed.issuer.as_deref(), Some(ISSUER));
        assert_eq!(parsed.subject.as_deref(), Some("alice"));
        assert_eq!(parsed.audiences, ["a", "b"]);
        let names = [
            parsed.client.as_deref(),
            parsed.session.as_deref(),
            parsed.jwt_id.as_deref(),
        ];
        assert_eq!(names, [Some("c1"), Some("s1"), Some("j1")]);
        assert_eq!((parsed.issued_at, parsed.expires_at), (Some(NOW - 10), NOW + 10));
        assert_eq!(
            (parsed.algorithm, parsed.kid.as_deref()),
            (Algorithm::EdDSA, Some("k1"))
        );
        let shown = format!("{parsed:?}");
        assert!(!shown.contains("alice"), "{shown}");
        assert!(shown.contains("k1"), "{shown}");
    }

    #[test]
    fn the_issuer_must_be_accepted_if_one_is_required() {
        let good = token("k1", &claims());
        for near in ["https://login.example.com/", "https://LOGIN.example.com", ""] {
            assert_eq!(check_at(&good, Some(&[near]), NOW), Err(VerifyError::WrongIssuer));
        }
        assert_eq!(check_at(&good, Some(&[]), NOW), Err(VerifyError::WrongIssuer));
        assert!(check_at(&good, None, NOW).is_ok());

        let mut without = claims();
        without.as_object_mut().unwrap().remove("iss");
        let without = token("k1", &without);
        let refused = check_at(&without, Some(&[ISSUER]), NOW);
        assert_eq!(refused, Err(VerifyError::MissingClaim("iss".into())));
        assert_eq!(check_at(&without, None, NOW).unwrap().issuer, None);

        let mut odd = claims();
        odd["iss"] = json!([ISSUER]);
        for issuers in [None, Some([ISSUER].as_slice())] {
            let refused = check_at(&token("k1", &odd), issuers, NOW);
            assert_eq!(refused, Err(VerifyError::InvalidClaim("iss")));
        }
    }

    #[test]
    fn time_is_an_argument() {
        let good = token("k1", &claims());
        let at = |now| check_at(&good, None, now).map(drop);
        assert_eq!([at(NOW + 39), at(NOW - 40)], [Ok(()), Ok(())]);
        assert_eq!(at(NOW + 40), Err(VerifyError::expired(NOW + 40, NOW + 10)));
        assert!(matches!(
            at(NOW - 41),
            Err(VerifyError::NotYetValid { claim: "iat", .. })
        ));
    }

    #[test]
    fn every_refusal_is_the_fault_of_the_token() {
        let good = token("k1", &claims());
        let mut forged: Vec<&str> = good.split('.').collect();
        let other = URL_SAFE_NO_PAD.encode(json!({ "iss": ISSUER, "sub": "root" }).to_string());
        forged[1] = &other;
        let mut elsewhere = claims();
        elsewhere["aud"] = json!("c");
        let not_claims = VerifyError::Malformed("its payload is not a JSON object");
        let not_a_jws = VerifyError::Malformed("it does not have three dot-separated parts");
        for (token, refusal) in [
            (forged.join("."), VerifyError::BadSignature),
            (token("k2", &claims()), VerifyError::UnknownKey),
            (token("k1", &elsewhere), VerifyError::WrongAudience),
            (token("k1", &json!("text")), not_claims),
            (String::new(), not_a_jws),
        ] {
            let refused = check_at(&token, Some(&[ISSUER]), NOW).unwrap_err();
            assert_eq!((refused.fault(), &refused), (Fault::Token, &refusal));
        }
        // The algorithm is checked before the key is looked up.
        let mut rules = Rules::danger_any_audience();
        rules.algorithms = AlgorithmSet::of(&[Algorithm::RS256]);
        let refused = check(token("k2", &claims()).as_bytes(), &keys(), None, &rules, NOW).unwrap_err();
        assert_eq!(refused.code(), "unsupported");
    }
}
