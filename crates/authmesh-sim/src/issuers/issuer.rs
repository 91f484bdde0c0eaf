//! A simulated issuer: its signing keys and its JWKS endpoint.

use core::time::Duration;
use std::collections::BTreeSet;

use super::rules::{KeyControl, KeyRules};
use crate::clock::{MS, Nanos, SECOND};
use crate::rng::Rng;

/// How long one of an issuer's servers may lag behind the others.
const MAX_LAG: Nanos = 600 * SECOND;

/// A key ID.
pub(super) type Kid = u16;

/// A key in a JWKS, or the key that signed a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) kid: Kid,
    /// Stands for the key material: the key's position in [`Issuer::keys`].
    pub(super) index: u16,
}

impl Key {
    /// An attacker's key, with any key ID.
    pub(super) const fn forged(kid: Kid) -> Self {
        Self { kid, index: u16::MAX }
    }
}

/// How an issuer responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behavior {
    /// With its JWKS.
    Healthy,
    /// Not at all: connections are refused.
    Down,
    /// With a status of 500.
    ServerError,
    /// With a web page.
    Html,
    /// With an empty JWKS.
    Empty,
    /// With one byte per second.
    Slow,
    /// With a status of 429, and a `Retry-After` of a minute.
    RateLimited,
    /// With a status of 304, even if its keys have changed or the request has no `ETag`.
    NotModified,
}

impl Behavior {
    /// The faults that a node can tell from a correct response.
    pub const FAULTS: [Self; 6] = [
        Self::Down,
        Self::ServerError,
        Self::Html,
        Self::Empty,
        Self::Slow,
        Self::RateLimited,
    ];
}

#[derive(Debug)]
pub(super) struct FetchRequest {
    /// Whether the request bypasses HTTP caches.
    pub(super) no_cache: bool,
    pub(super) etag: Option<String>,
}

/// The `ETag` of a JWKS.
pub(super) fn etag(keys: &BTreeSet<Key>) -> String {
    keys.iter().map(|key| key.index.to_string() + ".").collect()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FetchResult {
    Keys(BTreeSet<Key>),
    /// The keys that the request's `ETag` stands for are current.
    NotModified,
    Failed {
        /// Whether no complete response arrived. Only then does a node retry within the same refresh.
        transient: bool,
        retry_after: Option<Duration>,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SigningKey {
    pub(super) key: Key,
    pub(super) published: Nanos,
    pub(super) withdrawn: Option<Nanos>,
}

#[derive(Debug)]
pub(super) struct Issuer {
    /// All keys, including withdrawn ones.
    pub(super) keys: Vec<SigningKey>,
    /// The key that signs new tokens.
    pub(super) signing: Key,
    /// The `max-age` of its JWKS responses.
    pub(super) max_age: Option<Duration>,
    /// How the issuer responds, and until when.
    behavior: (Behavior, Nanos),
    /// A stale JWKS for the next responses, and until when it may be served.
    stale: Option<(BTreeSet<Key>, Nanos)>,
    stale_responses_left: u32,
    /// The JWKS that an HTTP cache serves in place of the issuer.
    http_cache: Option<BTreeSet<Key>>,
}

impl Issuer {
    pub(super) fn new(max_age: Option<Duration>) -> Self {
        let first_key = SigningKey {
            key: Key { kid: 0, index: 0 },
            published: 0,
            withdrawn: None,
        };
        Self {
            keys: vec![first_key],
            signing: first_key.key,
            max_age,
            behavior: (Behavior::Healthy, 0),
            stale: None,
            stale_responses_left: 0,
            http_cache: None,
        }
    }

    pub(super) fn published(&self) -> BTreeSet<Key> {
        let live_keys = self.keys.iter().filter(|key| key.withdrawn.is_none());
        live_keys.map(|key| key.key).collect()
    }

    /// Publishes a new key with a new key ID. It does not sign yet.
    pub(super) fn publish(&mut self, now: Nanos) {
        self.publish_as(self.keys.len() as Kid, now);
    }

    fn publish_as(&mut self, kid: Kid, now: Nanos) {
        let index = self.keys.len() as u16;
        self.keys.push(SigningKey {
            key: Key { kid, index },
            published: now,
            withdrawn: None,
        });
    }

    /// Replaces all keys by one that has the key ID of the signing key.
    pub(super) fn replace(&mut self, now: Nanos) {
        self.publish_as(self.signing.kid, now);
        self.sign_with_newest();
        self.withdraw_others(now);
    }

    pub(super) fn newest(&self) -> Key {
        self.keys[self.keys.len() - 1].key
    }

    pub(super) fn sign_with_newest(&mut self) {
        self.signing = self.newest();
    }

    pub(super) fn withdraw_others(&mut self, now: Nanos) {
        let signing = self.signing;
        for key in self.keys.iter_mut().filter(|key| key.key != signing) {
            key.withdrawn.get_or_insert(now);
        }
    }

    pub(super) const fn set_behavior(&mut self, behavior: Behavior, until: Nanos) {
        self.behavior = (behavior, until);
    }

    pub(super) fn freeze_http_cache(&mut self) {
        self.http_cache = Some(self.published());
    }

    /// Makes the next `responses` within `MAX_LAG` come from a server that lacks the last key change.
    pub(super) fn lag(&mut self, now: Nanos, responses: u32) {
        self.stale_responses_left = responses;
        let newest = self.newest();
        let was_published = |key: &&SigningKey| key.key != newest && key.withdrawn.is_none_or(|at| now < at + MAX_LAG);
        let stale_keys: BTreeSet<Key> = self.keys.iter().filter(was_published).map(|key| key.key).collect();
        self.stale = (!stale_keys.is_empty()).then_some((stale_keys, now + MAX_LAG));
    }

    /// The stale JWKS that the next response will have, if any.
    pub(super) fn stale_jwks(&self, now: Nanos) -> Option<&BTreeSet<Key>> {
        let stale = self.stale.as_ref().filter(|(_, until)| now < *until)?;
        (self.stale_responses_left > 0 && self.behavior(now) == Behavior::Healthy).then_some(&stale.0)
    }

    const fn behavior(&self, now: Nanos) -> Behavior {
        if now < self.behavior.1 {
            self.behavior.0
        } else {
            Behavior::Healthy
        }
    }

    /// Handles a request. Returns the latency and the result.
    pub(super) fn respond(
        &mut self,
        now: Nanos,
        request: &FetchRequest,
        rng: &mut Rng,
        rules: KeyRules,
    ) -> (Nanos, FetchResult) {
        let failure = |transient, retry_after| FetchResult::Failed { transient, retry_after };
        let latency = rng.between(20 * MS, 120 * MS);
        match self.behavior(now) {
            Behavior::Healthy => {
                let stale_keys = self.stale_jwks(now).cloned();
                self.stale_responses_left = self.stale_responses_left.saturating_sub(1);
                let cached_keys = self.http_cache.clone().filter(|_| !request.no_cache);
                let keys = stale_keys.or(cached_keys).unwrap_or_else(|| self.published());
                match request.etag.as_ref().is_some_and(|known| *known == etag(&keys)) {
                    true => (latency, FetchResult::NotModified),
                    false => (latency, FetchResult::Keys(keys)),
                }
            }
            Behavior::NotModified if request.etag.is_some() => (latency, FetchResult::NotModified),
            // A test may inject the bug that nodes accept an empty JWKS. Correct nodes treat it as a failed fetch.
            Behavior::Empty if rules.has_defect(KeyControl::EmptySetsCount) => {
                (latency, FetchResult::Keys(BTreeSet::new()))
            }
            Behavior::Down => (MS, failure(true, None)),
            Behavior::ServerError | Behavior::Html | Behavior::Empty | Behavior::NotModified => {
                (latency, failure(false, None))
            }
            Behavior::Slow => (3600 * SECOND, failure(true, None)),
            Behavior::RateLimited => (latency, failure(false, Some(Duration::from_secs(60)))),
        }
    }
}
