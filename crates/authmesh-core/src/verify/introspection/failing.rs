//! The tokens whose last call has failed, possibly because of the token itself. Each of them backs off alone.

use std::collections::HashMap;
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::time::Moment;

use super::breaker::{Breaker, BreakerConfig, Failure};
use crate::cluster::l1::FirstWordHasher;

/// The token with the oldest failure makes room for a new one.
const MAX_TOKENS: usize = 1024;
/// Longer than any backoff.
const LIFETIME: Duration = Duration::from_secs(900);

#[derive(Debug)]
pub(super) struct FailingTokens {
    config: BreakerConfig,
    /// By the token's keyed hash.
    tokens: HashMap<EntryName, FailingToken, FirstWordHasher>,
}

#[derive(Debug)]
struct FailingToken {
    backoff: Breaker,
    failed_at: Moment,
    error: String,
}

/// A token must wait before its next call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    pub(super) retry_after: Duration,
    pub(super) last_error: String,
}

impl FailingTokens {
    pub(super) fn new(config: BreakerConfig) -> Self {
        Self {
            config,
            tokens: HashMap::default(),
        }
    }

    fn get(&self, name: &EntryName, now: Moment) -> Option<&FailingToken> {
        let token = self.tokens.get(name)?;
        (now.since(token.failed_at) < LIFETIME).then_some(token)
    }

    /// Returns whether the token has failed before.
    pub(super) fn check(&self, name: &EntryName, now: Moment) -> Result<bool, Backoff> {
        let Some(token) = self.get(name, now) else {
            return Ok(false);
        };
        match token.backoff.check(now, false) {
            Ok(_) => Ok(true),
            Err(retry_after) => Err(Backoff {
                retry_after,
                last_error: token.error.clone(),
            }),
        }
    }

    /// Records a failure, and returns whether the token has failed before.
    pub(super) fn add(&mut self, name: EntryName, now: Moment, error: &str) -> bool {
        let has_failed = self.get(&name, now).is_some();
        if !has_failed {
            self.remove(&name);
            self.make_room();
        }
        let token = self.tokens.entry(name).or_insert_with(|| FailingToken {
            backoff: Breaker::new(self.config),
            failed_at: now,
            error: String::new(),
        });
        token.failed_at = now;
        error.clone_into(&mut token.error);
        has_failed
    }

    /// Counts the failure that was just added toward the token's own backoff.
    pub(super) fn back_off(&mut self, name: &EntryName, now: Moment, jitter: u32) {
        if let Some(FailingToken { backoff, .. }) = self.tokens.get_mut(name) {
            let is_probe = backoff.check(now, false) == Ok(true);
            let failure = Failure {
                jitter,
                ..Failure::default()
            };
            backoff.failed(now, failure, is_probe);
        }
    }

    fn make_room(&mut self) {
        if self.tokens.len() >= MAX_TOKENS
            && let Some((&oldest, _)) = self.tokens.iter().min_by_key(|(_, token)| token.failed_at)
        {
            self.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, name: &EntryName) {
        self.tokens.remove(name);
    }

    pub(super) fn clear(&mut self) {
        self.tokens.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_forgotten_when_it_is_old_or_the_oldest_of_too_many() {
        let at = |millis: usize| Moment::ORIGIN.plus(Duration::from_millis(millis as u64));
        let name = |number: usize| {
            let mut bytes = [0; 32];
            bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
            EntryName(bytes)
        };
        let mut failing = FailingTokens::new(BreakerConfig {
            failures: 5,
            floor: Duration::from_millis(500),
            ceiling: Duration::from_secs(30),
        });
        for number in 0..=MAX_TOKENS {
            assert!(!failing.add(name(number), at(number), "500"));
        }

        assert_eq!(failing.tokens.len(), MAX_TOKENS);
        assert_eq!(failing.check(&name(0), at(MAX_TOKENS)), Ok(false));
        assert_eq!(failing.check(&name(1), at(MAX_TOKENS)), Ok(true));
        assert!(!failing.add(name(1), at(1).plus(LIFETIME), "500"));
    }
}
