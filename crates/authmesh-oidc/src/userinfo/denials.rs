//! Decides whether a 401 or 403 without a known error code is about the token, or comes from a firewall or an outage.
//!
//! It is about the token if the endpoint denies the token, then confirms another one, and then denies the first again.
//! An outage denies new tokens all the time, so each newly denied token requires a new confirmation.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::time::{Duration, Instant};

const MAX_TOKENS: usize = 10_000;
/// After this time, a denial no longer counts as evidence.
const DENIAL_LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Denial {
    First,
    /// The token was denied before, and nothing shows that the endpoint works.
    Repeated,
    AboutTheToken,
}

#[derive(Default)]
pub(super) struct Denials {
    /// When each token was last denied, by a keyed hash of the token.
    denied_at: HashMap<u64, Instant>,
    newest_first_denial: Option<Instant>,
    /// When the endpoint first confirmed a token in a call that began after `newest_first_denial`.
    confirmed_at: Option<Instant>,
}

impl Denials {
    pub(super) fn record_confirmation(&mut self, token: &str, sent_at: Instant, now: Instant) {
        // If a denied token works again, the denials came from an outage.
        if self.denied_at.contains_key(&self.denied_at.hasher().hash_one(token)) {
            *self = Self::default();
        } else if self.newest_first_denial.is_some_and(|denied_at| denied_at < sent_at) {
            self.confirmed_at.get_or_insert(now);
        }
    }

    pub(super) fn record_denial(&mut self, token: &str, sent_at: Instant, now: Instant) -> Denial {
        if self.denied_at.len() >= MAX_TOKENS {
            *self = Self::default();
        }
        let previous = self.denied_at.insert(self.denied_at.hasher().hash_one(token), now);
        if previous.is_none_or(|denied_at| now.duration_since(denied_at) >= DENIAL_LIFETIME) {
            self.newest_first_denial = Some(now);
            self.confirmed_at = None;
            return Denial::First;
        }
        match self.confirmed_at.is_some_and(|confirmed_at| confirmed_at < sent_at) {
            true => Denial::AboutTheToken,
            false => Denial::Repeated,
        }
    }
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
                ("+", token) => denials.record_confirmation(token, sent_at, now),
                (_, token) => last = Some(denials.record_denial(token, sent_at, now)),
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
            // Calls overlap at the start and at the end of an outage.
            (&[("-a", 0), ("+b", 1), ("-a", 6)], Repeated),
            (&[("-a", 0), ("+b", 3), ("-a", 4)], Repeated),
            // A second outage.
            (&[("-a", 0), ("+b", 3), ("-b", 6), ("-a", 9)], Repeated),
            (&[("-a", 0), ("-b", 0), ("+b", 3), ("-a", 6)], First),
            (&[("-a", 0), ("+b", 3), ("-a", 3600)], First),
        ] {
            assert_eq!(last_denial(calls), Some(expected), "{calls:?}");
        }
    }

    #[test]
    fn made_up_tokens_take_bounded_memory() {
        let mut denials = Denials::default();
        let now = Instant::now();
        for number in 0..=MAX_TOKENS {
            denials.record_denial(&number.to_string(), now, now);
        }
        assert!(denials.denied_at.len() <= MAX_TOKENS);
    }
}
