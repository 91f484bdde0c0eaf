//! Server nonces for DPoP proofs (RFC 9449 section 9). Each is derived from the key ring and a period of time, so it
//! needs no storage and is valid on all nodes.

use std::time::Duration;

use authmesh_proto::crypto::ServerNonces;
use authmesh_proto::time::Unix;

use crate::jose::base64url;
use crate::verify::policy::DpopRules;

/// The nonce of the current period.
pub(super) fn make(nonces: &ServerNonces, rules: &DpopRules, now: Unix) -> Box<str> {
    base64url::encode(&nonces.make(period(rules, now))).into()
}

/// Accepts a nonce of the current or previous period, or from a node whose clock is up to `max_skew` ahead.
pub(super) fn is_valid(nonces: &ServerNonces, rules: &DpopRules, nonce: &str, now: Unix, max_skew: Duration) -> bool {
    let nonce_period = base64url::decode(nonce.as_bytes()).and_then(|nonce| nonces.period_of(&nonce));
    let oldest = period(rules, now).saturating_sub(1);
    let newest = period(rules, now.saturating_add(max_skew.as_secs()));
    nonce_period.is_some_and(|nonce_period| (oldest..=newest).contains(&nonce_period))
}

fn period(rules: &DpopRules, at: Unix) -> u64 {
    at / rules.nonce_lifetime.as_secs().max(1)
}
