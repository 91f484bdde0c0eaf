//! Decides whether a 401 or 403 without a known error code is about the token, or comes from a firewall or an outage.
//!
//! It is about the token if the endpoint denies the token, then confirms another one, and then denies the first again.
//! If a token that used to work is newly denied, an outage may have begun, so another confirmation is needed.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash};
use std::time::{Duration, Instant};

use super::grant::Grant;

const MAX_TOKENS: usize = 100_000;
/// After this time, a denial no longer counts as evidence.
const DENIAL_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Denial {
    First,
    /// The token was denied before, and nothing shows that the endpoint works.
    Repeated,
    AboutTheToken,
}

/// Knows tokens only by a keyed hash.
#[derive(Default)]
pub(super) struct Denials {
    /// For each token, the times of its first and its latest denial.
    denied: HashMap<u64, (Instant, Instant)>,
    confirmed: HashSet<u64>,
    confirmed_grants: HashSet<u64>,
    /// When the latest confirming call began.
    last_confirmation: Option<Instant>,
}

impl Denials {
    fn hash(&self, value: impl Hash) -> u64 {
        self.denied.hasher().hash_one(value)
    }

    /// Whether the endpoint has confirmed any token with this grant.
    pub(super) fn was_confirmed(&self, grant: &Grant) -> bool {
        self.confirmed_grants.contains(&self.hash(grant))
    }

    pub(super) fn record_confirmed_grant(&mut self, grant: &Grant) {
        let hash = self.hash(grant);
        insert_bounded(&mut self.confirmed_grants, hash);
    }

    pub(super) fn record_confirmation(&mut self, token: &str, sent_at: Instant) {
        let hash = self.hash(token);
        // If a denied token works again, the denials came from an outage.
        if self.denied.contains_key(&hash) {
            self.denied.clear();
        }
        insert_bounded(&mut self.confirmed, hash);
        self.last_confirmation = self.last_confirmation.max(Some(sent_at));
    }

    pub(super) fn record_denial(&mut self, token: &str, now: Instant) -> Denial {
        let hash = self.hash(token);
        if let Some((first, latest)) = self.denied.get_mut(&hash)
            && now.duration_since(std::mem::replace(latest, now)) < DENIAL_LIFETIME
        {
            return if self.last_confirmation > Some(*first) {
                Denial::AboutTheToken
            } else {
                Denial::Repeated
            };
        }

        if self.denied.len() >= MAX_TOKENS {
            self.denied.clear();
        }
        self.denied.insert(hash, (now, now));
        if self.confirmed.contains(&hash) {
            self.last_confirmation = None;
        }
        Denial::First
    }
}

fn insert_bounded(hashes: &mut HashSet<u64>, hash: u64) {
    if hashes.len() >= MAX_TOKENS {
        hashes.clear();
    }
    hashes.insert(hash);
}

#[cfg(test)]
mod tests {
    use super::Denial::{AboutTheToken, First, Repeated};
    use super::*;

    /// Each call is `+TOKEN` if confirmed or `-TOKEN` if denied, with the second at which it is sent. It takes 2 s.
    fn last_denial(calls: &[(&str, u64)]) -> Option<Denial> {
        let mut denials = Denials::default();
        let start = Instant::now();
        let mut last = None;
        for (call, second) in calls {
            let [sent_at, now] = [0, 2].map(|delay| start + Duration::from_secs(second + delay));
            match call.split_at(1) {
                ("+", token) => denials.record_confirmation(token, sent_at),
                (_, token) => last = Some(denials.record_denial(token, now)),
            }
        }
        last
    }

    #[test]
    fn only_a_confirmation_between_two_denials_decides() {
        for (calls, expected) in [
            (&[("-a", 0), ("+b", 3), ("-a", 6)][..], AboutTheToken),
            (&[("-a", 0), ("-c", 0), ("+b", 3), ("-c", 6), ("-a", 6)], AboutTheToken),
            (&[("+b", 0), ("-a", 3), ("-a", 6)], Repeated),
            // Calls overlap at the start of an outage.
            (&[("-a", 0), ("+b", 1), ("-a", 6)], Repeated),
            // A made-up token is no sign of an outage.
            (&[("-a", 0), ("+b", 3), ("-x", 6), ("-a", 9)], AboutTheToken),
            // A second outage.
            (&[("-a", 0), ("+b", 3), ("-b", 6), ("-a", 9)], Repeated),
            (&[("-a", 0), ("-b", 0), ("+b", 3), ("-a", 6)], First),
            (&[("-a", 0), ("+b", 3), ("-a", 600)], First),
        ] {
            assert_eq!(last_denial(calls), Some(expected), "{calls:?}");
        }
    }

    #[test]
    fn many_tokens_take_bounded_memory() {
        let mut denials = Denials::default();
        let now = Instant::now();
        for number in 0..=MAX_TOKENS {
            denials.record_confirmation(&number.to_string(), now);
            denials.record_denial(&number.to_string(), now);
            denials.record_confirmed_grant(&Grant {
                client: Some(number.to_string()),
                ..Grant::default()
            });
        }
        assert!(denials.denied.len() <= MAX_TOKENS);
        assert!(denials.confirmed.len() <= MAX_TOKENS);
        assert!(denials.confirmed_grants.len() <= MAX_TOKENS);
    }
}
