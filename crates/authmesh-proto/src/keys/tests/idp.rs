//! A simulated issuer, with faults.

use std::collections::BTreeSet;
use std::string::String;
use std::vec::Vec;

use super::ms;
use super::world::Rng;
use core::time::Duration;

use crate::time::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    Healthy,
    /// No connection.
    Down,
    /// Down and up by turns, each for this long.
    Flapping(Duration),
    /// One byte per second: the response comes after every deadline.
    Slow,
    /// A web page.
    WrongType,
    /// "Not modified" to every request.
    NotModified,
    /// 429, with `Retry-After`.
    RateLimited(Duration),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum IdpResponse {
    Document(BTreeSet<String>, String),
    NotModified,
    Refused,
    WrongType,
    RateLimited(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct IdpRequest {
    pub(super) at: Moment,
    pub(super) node: usize,
    pub(super) no_cache: bool,
}

pub(super) struct Idp {
    pub(super) behavior: Behavior,
    pub(super) latency: (Duration, Duration),
    pub(super) max_age: Option<Duration>,
    pub(super) received: Vec<IdpRequest>,
    keys: BTreeSet<String>,
    version: u64,
    /// The old JWKS that an edge cache still serves to requests that do not bypass it, and until when.
    edge: Option<(BTreeSet<String>, u64, Moment)>,
    /// The next responses, this many, come from this old state, to all requests.
    stale_responses: Option<(BTreeSet<String>, u32)>,
}

impl Idp {
    pub(super) fn new() -> Self {
        Self {
            behavior: Behavior::Healthy,
            latency: (ms(20), ms(120)),
            max_age: None,
            received: Vec::new(),
            keys: ["k1".into()].into(),
            version: 1,
            edge: None,
            stale_responses: None,
        }
    }

    pub(super) fn publish(&mut self, kid: &str) {
        self.keys.insert(kid.into());
        self.version += 1;
    }

    pub(super) fn withdraw(&mut self, kid: &str) {
        self.keys.remove(kid);
        self.version += 1;
    }

    /// From now on an edge cache serves the current JWKS.
    pub(super) fn freeze_edge(&mut self, until: Moment) {
        self.edge = Some((self.keys.clone(), self.version, until));
    }

    /// This many responses come from a server that has only these keys, even to requests that bypass caches.
    pub(super) fn serve_stale(&mut self, kids: &[&str], responses: u32) {
        self.stale_responses = Some((kids.iter().map(|kid| (*kid).into()).collect(), responses));
    }

    pub(super) fn requests(&self) -> usize {
        self.received.len()
    }

    pub(super) fn requests_since(&self, since: Moment) -> usize {
        self.received.iter().filter(|request| request.at >= since).count()
    }

    fn is_up(&self, now: Moment) -> bool {
        match self.behavior {
            Behavior::Down => false,
            Behavior::Flapping(turn) => (now.as_nanos() / turn.as_nanos() as u64) % 2 == 1,
            _ => true,
        }
    }

    /// Takes a request. Returns the response, and how long it takes.
    pub(super) fn respond(
        &mut self,
        now: Moment,
        request: IdpRequest,
        etag: Option<&str>,
        rng: &mut Rng,
    ) -> (Duration, IdpResponse) {
        self.received.push(request);
        let wait = rng.between(self.latency.0, self.latency.1);
        if !self.is_up(now) {
            return (ms(1), IdpResponse::Refused);
        }
        match self.behavior {
            Behavior::Slow => return (Duration::from_secs(2_000), self.current(now, request.no_cache, etag)),
            Behavior::WrongType => return (wait, IdpResponse::WrongType),
            Behavior::NotModified => return (wait, IdpResponse::NotModified),
            Behavior::RateLimited(retry_after) => return (wait, IdpResponse::RateLimited(retry_after)),
            Behavior::Healthy | Behavior::Down | Behavior::Flapping(_) => {}
        }
        if let Some((kids, left)) = &mut self.stale_responses
            && *left > 0
        {
            *left -= 1;
            return (wait, IdpResponse::Document(kids.clone(), "confused".into()));
        }
        (wait, self.current(now, request.no_cache, etag))
    }

    fn current(&self, now: Moment, no_cache: bool, etag: Option<&str>) -> IdpResponse {
        let (keys, version) = match &self.edge {
            Some((keys, version, until)) if !no_cache && now < *until => (keys, version),
            _ => (&self.keys, &self.version),
        };
        let tag = std::format!("v{version}");
        match etag {
            Some(etag) if etag == tag => IdpResponse::NotModified,
            _ => IdpResponse::Document(keys.clone(), tag),
        }
    }
}
