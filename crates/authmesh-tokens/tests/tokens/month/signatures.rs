//! Access tokens, and the keys that sign them.

use std::time::Duration;

use authmesh_tokens::Claims;
use tokio::time::sleep;

use super::Violation;
use super::plan::DAY;
use super::users::{Outcome, Signed, Users};
use crate::setup::AUDIENCE;
use crate::signing::kid;

/// By how much the clock of a node may be wrong, a second for rounding included: `leeway`.
const LEEWAY: u64 = 28;
/// A node whose clock is further behind, in seconds, withdraws no key.
const MAX_CLOCK_LAG: i64 = 65;
/// How long the longest access token is valid.
const LIFETIME: u64 = DAY;
/// How long other programs may keep the key set.
const JWKS_MAX_AGE: u64 = 300;

impl Users {
    pub(super) async fn exercise_signatures(&mut self) -> Result<(), Violation> {
        let (Some(node), Some(other)) = (self.some_node(), self.some_node()) else {
            return Ok(());
        };
        let now = self.cluster.now();
        if self.cached_jwks.0 + JWKS_MAX_AGE < now && !self.may_be_unavailable(other) {
            self.cached_jwks = (now, self.tokens(other).jwks().to_string());
        }
        let claims = Claims::new("robot", AUDIENCE).lifetime(Duration::from_secs(LIFETIME));
        let token = self.tokens(node).sign(claims);
        self.check_outcome(
            node,
            Outcome::from(&token),
            Some(true),
            &format!("a wish for a signature: {token:?}"),
        )?;
        if token.is_err() && !self.is_new[node] {
            return Err(Violation(format!("node {node} has no key to sign with: {token:?}")));
        }
        if let Ok(token) = token {
            let kid = kid(&token);
            if self.cached_jwks.0 + JWKS_MAX_AGE >= now && !self.cached_jwks.1.contains(&kid) {
                return Err(Violation(format!(
                    "node {node} signs with {kid}, which other programs do not know yet"
                )));
            }
            self.counters.signed += 1;
            self.signed.push(Signed { token, kid, at: now });
        }
        self.signed.retain(|signed| now < signed.at + LIFETIME - 60);
        for _ in 0..5 {
            let signed = self.rng.index(self.signed.len());
            self.verify(signed).await?;
        }
        Ok(())
    }

    /// Every node whose clock is right accepts what any node has signed.
    async fn verify(&mut self, signed: usize) -> Result<(), Violation> {
        let Some(node) = self.some_node() else { return Ok(()) };
        let Some(Signed { token, kid, .. }) = self.signed.get(signed) else {
            return Ok(());
        };
        if self.cluster.skew[node].unsigned_abs() > LEEWAY {
            return Ok(());
        }
        let result = self.cluster.node(node).0.verifier().verify(token).await;
        let what = format!("a token that {kid} signed: {:?}", result.as_ref().err());
        self.check_outcome(node, Outcome::from(&result), Some(true), &what)
    }

    /// An operator has another key sign.
    pub(super) async fn rotate(&mut self, is_stolen: bool) -> Result<(), Violation> {
        let Some(node) = self.some_node() else { return Ok(()) };
        let tokens = self.tokens(node);
        let stolen = match tokens.sign(Claims::new("robot", AUDIENCE)) {
            Ok(token) if is_stolen => Some(kid(&token)),
            _ => None,
        };
        let rotated = tokens.rotate_key(stolen.as_deref()).await;
        self.note(|| format!("node {node} rotates {stolen:?}: {rotated:?}"));
        if stolen.is_some() && self.cluster.skew[node] < -MAX_CLOCK_LAG {
            return match rotated {
                Ok(_) => Err(Violation(format!(
                    "node {node} withdraws a key by a clock that is behind"
                ))),
                Err(_) => Ok(()),
            };
        }
        self.check_outcome(
            node,
            Outcome::from(&rotated),
            Some(true),
            &format!("a rotation: {rotated:?}"),
        )?;
        let Some(stolen) = stolen else { return Ok(()) };
        self.cached_jwks.0 = 0;
        sleep(Duration::from_secs(5)).await;
        let (of_thief, others) = self.signed.drain(..).partition(|signed| signed.kid == stolen);
        self.signed = others;
        let of_thief: Vec<Signed> = of_thief;
        if let (Ok(_), Some(signed)) = (rotated, of_thief.last()) {
            for node in self.cluster.up() {
                let result = self.cluster.node(node).0.verifier().verify(&signed.token).await;
                let what = format!("a token of the stolen key {stolen}");
                self.check_outcome(node, Outcome::from(&result), Some(false), &what)?;
            }
        }
        Ok(())
    }
}
