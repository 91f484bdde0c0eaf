//! Detects a provider that reports every token as inactive.
//!
//! A provider gives the same response for an invalid token and for a valid token that our client may not see (RFC 7662
//! section 2.2), so only a series of responses reveals a wrong setup. The diagnosis never changes a decision.

use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::time::{Moment, Unix};

use super::Upstream;
use crate::cluster::node::Node;
use crate::verify::claims;

/// The number of different tokens that must be inactive in a row.
const MIN_TOKENS: usize = 10;
/// After a response about an active token, the setup is assumed to work for at least this long.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(60);

/// The tokens that the provider has reported as inactive since the last active one.
#[derive(Debug, Default)]
pub(super) struct InactiveStreak {
    /// The hashes of the tokens. At most [`MIN_TOKENS`], without duplicates.
    tokens: Vec<EntryName>,
    /// When this node last got a response about an active token, from the provider or from L2.
    last_active: Option<Moment>,
    last_inactive: Option<Moment>,
    /// Whether the streak points to a wrong setup.
    is_suspect: bool,
}

impl InactiveStreak {
    fn reset(&mut self, now: Moment) {
        self.tokens.clear();
        (self.last_active, self.is_suspect) = (Some(now), false);
    }

    /// Ends the suspicion if no token was inactive within `memory`. The next inactive token renews it.
    pub(super) fn expire(&mut self, now: Moment, memory: Duration) {
        self.is_suspect &= self.last_inactive.is_some_and(|at| now.since(at) < memory);
    }

    /// Adds an inactive token.
    ///
    /// A streak is not suspect within `lifetime` after an active token. Valid tokens are cached for that long, so even
    /// with a correct setup, all calls in that time may be about invalid tokens.
    fn add(&mut self, token: EntryName, now: Moment, lifetime: Duration) {
        if self.tokens.len() < MIN_TOKENS && !self.tokens.contains(&token) {
            self.tokens.push(token);
        }
        self.last_inactive = Some(now);
        let was_active_recently = self
            .last_active
            .is_some_and(|at| now.since(at) < lifetime.max(MIN_GRACE_PERIOD));
        self.is_suspect |= !was_active_recently && self.tokens.len() == MIN_TOKENS;
    }
}

impl Upstream {
    pub(super) fn record_active(&self, node: &Node) {
        self.streak.lock().reset(node.monotonic_now());
    }

    /// Records that the provider has reported a token as inactive.
    pub(super) fn record_inactive(&self, node: &Node, token: &[u8]) {
        let now = node.issuer_now(self.issuer());
        // An expired JWT is rightly inactive, so it says nothing about the setup.
        if claims::unverified_expiry(token).is_some_and(|exp| exp <= now.wall) {
            return;
        }
        let name = self.entry_name(token);
        self.streak.lock().add(name, now.boot, self.rules.lifetime);
    }

    /// Advice for the operator, if the provider currently reports every token as inactive.
    pub(super) fn diagnosis(&self) -> Option<String> {
        let is_suspect = self.streak.lock().is_suspect;
        let advice = is_suspect.then(|| self.source.inactive_advice()).flatten()?;
        Some(format!(
            "the provider reports every token as inactive (at least {MIN_TOKENS} different tokens in a row). Unless \
             they were all invalid, {advice}"
        ))
    }

    /// Advice for the operator about an inactive token, if it is a JWT that has not expired.
    pub(crate) fn advise_on_inactive(&self, token: &[u8], now: Unix) -> Option<String> {
        claims::unverified_expiry(token).filter(|exp| *exp > now)?;
        let advice = self.source.inactive_advice()?;
        Some(format!(
            "the token has not expired. Unless it was revoked at the provider, {advice}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIFETIME: Duration = Duration::from_secs(300);

    /// The tokens that make the streak suspect.
    fn add_all(streak: &mut InactiveStreak, tokens: impl IntoIterator<Item = u8>, seconds: u64) -> Vec<u8> {
        let now = Moment::ORIGIN.plus(Duration::from_secs(seconds));
        let tokens = tokens.into_iter();
        tokens
            .filter(|token| {
                let was_suspect = streak.is_suspect;
                streak.add(EntryName([*token; 32]), now, LIFETIME);
                streak.is_suspect && !was_suspect
            })
            .collect()
    }

    #[test]
    fn only_different_tokens_count_and_few_are_kept() {
        let mut streak = InactiveStreak::default();
        assert!(add_all(&mut streak, [1; 50], 0).is_empty());
        assert_eq!(add_all(&mut streak, 2..=200, 0), [10]);
        assert!(streak.is_suspect);
        assert_eq!(streak.tokens.len(), MIN_TOKENS);
    }

    #[test]
    fn an_active_token_proves_the_setup_for_one_lifetime() {
        let mut streak = InactiveStreak::default();
        add_all(&mut streak, 1..=10, 0);
        streak.reset(Moment::ORIGIN);
        assert!(add_all(&mut streak, 1..=100, 299).is_empty());
        assert!(!streak.is_suspect);
        assert_eq!(add_all(&mut streak, 101..=110, 300), [101]);
    }
}
