//! A *tag* is a hash of what a follower's cached result rests on: the follower's rules, the signing key and the
//! operator's cache controls. The stream lists the current tags. Nothing in a tag is specific to a node or its start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::Digest;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::controls::{CacheControls, ControlScopes};
use crate::cluster::node::Node;
use crate::jose::{VerificationKey, base64url};
use crate::verify::verifier::Verifier;

const MAX_TAGS: usize = 1024;
/// Most services get tokens from one or two keys. Searching many more would cost as much as computing the tag.
const MAX_RECENT_TAGS: usize = 16;
/// The streams of a service share one list for this long.
const LIST_LIFETIME: Duration = Duration::from_millis(100);
/// For how long a new node lists no tags while it lacks a JWKS. A list without those keys would empty the caches.
const MAX_STARTUP_WAIT: Duration = Duration::from_secs(10);
/// If the node's time jumps further ahead, the lifetimes that it has given to followers were too long.
const MAX_CLOCK_JUMP_SECS: u64 = 30;
const NO_TAGS: &str = r#"{"tags":[]}"#;

/// The rules by which a node verifies tokens for the workers of one service.
#[derive(Debug)]
pub struct FollowerRules {
    pub(super) verifier: Verifier,
    /// Whether the policy's `max_verdict_age` also limits results whose tag is current.
    pub(super) limits_age: bool,
    pub(super) control_scopes: ControlScopes,
    fingerprint: Digest,
    last_list: Mutex<Option<(Instant, CacheControls, Arc<str>)>>,
    recent_tags: Mutex<Vec<(CacheControls, Arc<VerificationKey>, String)>>,
}

impl FollowerRules {
    /// With `limits_age`, the verifier's `max_verdict_age` also applies in the follower.
    #[must_use]
    pub fn new(verifier: Verifier, limits_age: bool) -> Self {
        let shared = &verifier.shared;
        let policy = verifier.policy();

        // The policy's own fingerprint omits what cannot differ within one node.
        let issuers = policy.issuers.iter().map(|(issuer, rules)| {
            let named_claims: Vec<_> = rules
                .claims
                .iter()
                .map(|(name, _)| (name, rules.claims.pointers(name).collect::<Vec<_>>()))
                .collect();
            (named_claims, shared.rechecks.contains_key(&**issuer))
        });
        let max_age = limits_age.then_some(policy.max_verdict_age.as_secs());
        let details = json!([max_age, issuers.collect::<Vec<_>>()]).to_string();

        let parts: [&[u8]; 3] = [b"follower rules 1", &verifier.policy.fingerprint, details.as_bytes()];
        Self {
            fingerprint: shared.node.codec.namer.digest(&parts),
            control_scopes: ControlScopes::new(&shared.node),
            last_list: Mutex::default(),
            recent_tags: Mutex::default(),
            limits_age,
            verifier,
        }
    }

    /// Accepts only tokens for the service.
    #[must_use]
    pub const fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    /// `signer` is the issuer and its key, or `None` for a token that a provider has validated.
    pub(super) fn tag(&self, controls: CacheControls, signer: Option<(&str, &VerificationKey)>) -> String {
        let last_clear = controls.last_clear.to_be_bytes();
        let max_age = controls.max_age.map_or(u64::MAX, |age| age.as_secs()).to_be_bytes();
        let thumbprint = signer.map(|(_, key)| key.thumbprint()).unwrap_or_default();
        let mut parts: Vec<&[u8]> = vec![self.fingerprint.as_bytes(), &last_clear, &max_age];
        if let Some((issuer, key)) = signer {
            let kid = key.kid().map_or("", |kid| kid);
            parts.extend([issuer.as_bytes(), &thumbprint, kid.as_bytes()]);
            parts.extend(key.algorithms().iter().map(|algorithm| algorithm.name().as_bytes()));
        }
        base64url::encode(self.verifier.shared.node.codec.namer.digest(&parts).as_bytes())
    }

    /// Like [`FollowerRules::tag`], without hashing again for each result. `key` belongs to no other issuer.
    pub(super) fn tag_for_key(&self, controls: CacheControls, issuer: &str, key: &Arc<VerificationKey>) -> String {
        let mut recent = self.recent_tags.lock();
        let mut tags = recent.iter();
        if let Some((.., tag)) = tags.find(|(known, known_key, _)| *known == controls && Arc::ptr_eq(known_key, key)) {
            return tag.clone();
        }
        if recent.len() == MAX_RECENT_TAGS {
            recent.remove(0);
        }
        let tag = self.tag(controls, Some((issuer, key)));
        recent.push((controls, Arc::clone(key), tag.clone()));
        tag
    }

    /// The message that lists the current tags.
    fn list(&self, controls: CacheControls) -> Arc<str> {
        let mut last = self.last_list.lock();
        if let Some((listed_at, listed_controls, list)) = &*last
            && *listed_controls == controls
            && listed_at.elapsed() < LIST_LIFETIME
        {
            return Arc::clone(list);
        }
        let list: Arc<str> = json!({ "tags": self.current_tags(controls) }).to_string().into();
        *last = Some((Instant::now(), controls, Arc::clone(&list)));
        list
    }

    fn current_tags(&self, controls: CacheControls) -> BTreeSet<String> {
        let shared = &self.verifier.shared;
        let mut tags = BTreeSet::from([self.tag(controls, None)]);
        // Anyone can make a node try out an issuer, and each tag that leaves the list costs the followers entries.
        let learned = shared.templates.iter().flat_map(|template| template.all());
        let issuers = shared
            .issuers
            .values()
            .cloned()
            .chain(learned.filter(|issuer| !issuer.on_trial()));
        for issuer in issuers.filter(|issuer| self.verifier.accepts_issuer(&issuer.url)) {
            let jwks = issuer.trusted_keys(shared.now());
            for key in jwks.iter().flat_map(|keys| keys.jwks.iter()) {
                if tags.len() == MAX_TAGS {
                    return tags;
                }
                tags.insert(self.tag(controls, Some((&issuer.url, key))));
            }
        }
        tags
    }

    fn is_starting(&self, node: &Node) -> bool {
        let now = node.monotonic_now();
        let mut issuers = self.verifier.shared.issuers.values();
        // A JWKS is installed a moment before it is trusted, and only trusted keys are listed.
        now.since(node.feed.started_at.boot) < MAX_STARTUP_WAIT
            && issuers.any(|issuer| issuer.trusted_keys(now).is_none() && self.verifier.accepts_issuer(&issuer.url))
    }
}

/// Tells one follower about changes of its tags.
pub(super) struct TagUpdates {
    pub(super) rules: Option<Arc<FollowerRules>>,
    sent: Option<Arc<str>>,
    clears: u64,
    boot_time: Option<u64>,
}

impl TagUpdates {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            rules: None,
            sent: None,
            clears: node.validity.invalidations.clears(),
            boot_time: None,
        }
    }

    pub(super) fn next(&mut self, node: &Node) -> Option<String> {
        let must_flush = self.take_flush(node);
        let list = match &self.rules {
            Some(rules) if !must_flush => match rules.control_scopes.read(node) {
                controls if controls.max_age == Some(Duration::ZERO) => NO_TAGS.into(),
                _ if self.sent.is_none() && rules.is_starting(node) => return None,
                controls => rules.list(controls),
            },
            _ => NO_TAGS.into(),
        };
        let previous = self.sent.replace(Arc::clone(&list));
        (previous != self.sent).then(|| list.to_string())
    }

    /// Whether all results are outdated, although their tags may be the same: the announcement of a clear can arrive
    /// before this node has cleared its own cache. Each clear or clock jump is reported once.
    fn take_flush(&mut self, node: &Node) -> bool {
        let previous_clears = std::mem::replace(&mut self.clears, node.validity.invalidations.clears());
        let previous_boot_time = std::mem::replace(&mut self.boot_time, self.rules.as_deref().map(boot_time));
        let jump = self
            .boot_time
            .zip(previous_boot_time)
            .map_or(0, |(new, old)| new.saturating_sub(old));
        self.clears != previous_clears || jump > MAX_CLOCK_JUMP_SECS
    }
}

/// The Unix time at which the monotonic clock was zero, by the latest time that the node checks tokens against. It
/// changes when that time jumps.
fn boot_time(rules: &FollowerRules) -> u64 {
    let shared = &rules.verifier.shared;
    let now = shared.node.now();
    let issuer_times = shared.issuers.keys().map(|issuer| shared.node.issuer_now(issuer).wall);
    let uptime = Duration::from_nanos(now.boot.as_nanos());
    issuer_times.fold(now.wall, u64::max).saturating_sub(uptime.as_secs())
}
