//! The *revocation table*: all revocations that a node knows, in memory. It also stores tag invalidations, JWKS
//! announcements and [lifetime guarantees](crate::lifetimes).
//!
//! Two revocations of the same scope merge by taking the later of their times, so any transport, any order and any
//! number of copies give the same table. A token is revoked if **any** revocation in its scopes matches it. A
//! revocation is never evicted. It is removed an hour after the wall clock and the monotonic clock agree that all
//! tokens it covers have expired. To compare two tables cheaply, each channel's revocations are grouped into *buckets*
//! by expiry hour. A bucket's digest is the XOR of the digests of its revocations (*elements*), and a channel's *root
//! digest* is the XOR over its buckets. A Merkle tree would make each commit write more data.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::time::Duration;

use crate::announced::LONGEST_HOURS;
use crate::crypto::{Namer, ScopeKind};
use crate::ident::{CHANNELS, ChannelId, Digest, Epoch, Position, ScopeId};
use crate::lifetimes;
use crate::statement::{Condition, Note, Revocation, RevocationKey, to_full_hour};
use crate::time::{Moment, Now, Unix};

mod extensions;
mod scopes;
mod table;
pub(crate) mod tags;

use table::{RevocationStore, RevocationValue, saturate};
use tags::TagInvalidation;

pub use scopes::TokenScopes;

/// The room beyond the cap for the revocations that an incident needs. It is generous, because nodes that revoke at the
/// same time can overshoot the cap together.
pub const RESERVE: usize = 50_000;

#[cfg(test)]
mod tests;

/// How long a revocation is kept after its `expires`, in case clocks disagree.
pub const GRACE: Duration = Duration::from_secs(3600);

/// The longest that a revocation can be needed: the maximum token lifetime of seven days, plus a margin.
const MAX_LIFETIME: Duration = Duration::from_secs(8 * 86_400);

/// How many seconds the clock of the node that made a revocation may be ahead of this node's clock.
const MAX_CLOCK_AHEAD: Unix = 300;

/// Number of buckets per channel. A revocation's bucket is its expiry hour modulo this number.
pub const BUCKETS: usize = 32;

/// The digests of a channel's buckets.
pub type Digests = [Digest; BUCKETS];

/// A set of buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Buckets(u32);

impl Buckets {
    /// The empty set.
    pub const NONE: Self = Self(0);

    /// Adds a bucket. A number that is too large adds nothing.
    pub const fn add(&mut self, bucket: usize) {
        if bucket < BUCKETS {
            self.0 |= 1 << bucket;
        }
    }

    /// Whether a bucket is in the set.
    #[must_use]
    pub const fn contains(self, bucket: usize) -> bool {
        bucket < BUCKETS && self.0 & 1 << bucket != 0
    }
}

/// The bucket of a revocation.
#[must_use]
pub const fn bucket_of(expires: Unix) -> usize {
    bucket_of_hour(expires.div_ceil(3600))
}

/// The bucket of the revocations that expire in this hour, counted from the Unix epoch.
#[must_use]
pub const fn bucket_of_hour(hour: u64) -> usize {
    (hour % BUCKETS as u64) as usize
}

/// A revocation as it is stored in Redis. Redis cannot decrypt it, but rank and digest are enough to merge it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StoredRevocation {
    /// The expiry in hours since the Unix epoch. The bucket is this number modulo [`BUCKETS`].
    pub hour: u64,
    /// Its field in the bucket's Redis hash: the encoded scope and condition ([`RevocationKey::field`]).
    pub field: [u8; 33],
    /// Its `not_before`. Of two revocations with the same field and hour, the one with the higher rank stays.
    pub rank: u64,
    /// The revocation's contribution to the channel's root digest.
    pub digest: Digest,
    /// The encrypted revocation.
    pub sealed: Vec<u8>,
}

impl StoredRevocation {
    /// The revocation's `not_before`, which the field `rank` holds.
    #[must_use]
    pub const fn not_before(&self) -> Unix {
        self.rank
    }
}

/// The revocations that a node knows.
#[derive(Debug)]
pub struct RevocationTable {
    table: RevocationStore,
    channels: Vec<ChannelSummary>,
    cap: usize,
    revision: u64,
    /// Number of lifetime guarantees in the table. They do not count as revocations, nor towards the cap.
    guarantee_count: usize,
    /// For each lifetime in hours (the index), the Unix time of the newest token revocation with that lifetime.
    newest_by_lifetime: Vec<u32>,
}

#[derive(Debug)]
struct ChannelSummary {
    tags: BTreeMap<ScopeId, TagInvalidation>,
    digests: Digests,
    /// No revocation of the channel expires earlier. Exact after each removal of expired revocations.
    earliest_expiry: Unix,
}

impl ChannelSummary {
    /// XORs a revocation's digest into its bucket's digest, which adds or removes it.
    fn toggle(&mut self, expires: Unix, element: Digest) {
        let digest = &mut self.digests[bucket_of(expires)];
        *digest = digest.toggled(element);
    }
}

/// The revocation table is full. `revoke` fails with this error, because revocations are never dropped for new ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Full {
    /// The cap.
    pub cap: usize,
}

/// One page of the revocations, from [`RevocationTable::page`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The revocations.
    pub revocations: Vec<Revocation>,
    /// Where the next page begins; `None` if nothing follows.
    pub next: Option<RevocationKey>,
}

/// Identifies a revocation, so that a node can check later whether a table has it. The key is a keyed hash, which stays
/// the same when the encryption keys rotate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// What is revoked.
    pub key: RevocationKey,
    /// When the revocation expires.
    pub expires: Unix,
}

/// The revocation that matches a token: why the token is no longer valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevocationMatch {
    /// The kind of the scope that was revoked.
    pub kind: ScopeKind,
    /// Tokens issued up to this second are invalid.
    pub not_before: Unix,
    /// Who revoked it, why, and when.
    pub note: Note,
}

impl RevocationTable {
    /// An empty table for at most `cap` revocations.
    #[must_use]
    pub fn new(cap: usize) -> Self {
        Self {
            table: RevocationStore::new(),
            channels: (0..CHANNELS)
                .map(|_| ChannelSummary {
                    tags: BTreeMap::new(),
                    digests: [Digest::EMPTY; BUCKETS],
                    earliest_expiry: Unix::MAX,
                })
                .collect(),
            cap,
            revision: 0,
            guarantee_count: 0,
            newest_by_lifetime: vec![0; usize::from(LONGEST_HOURS) + 1],
        }
    }

    /// A number that changes whenever a revocation other than a tag invalidation is added or extended, or any is
    /// removed.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// The number of revocations and invalidated tags, not counting lifetime guarantees.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.table.len().saturating_sub(self.guarantee_count)
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of revocations, which [`RevocationTable::cap`] limits.
    #[must_use]
    pub fn revocation_count(&self) -> usize {
        self.len().saturating_sub(self.tag_count())
    }

    /// The number of invalidated tags, including those of whole namespaces.
    #[must_use]
    pub fn tag_count(&self) -> usize {
        self.channels.iter().map(|channel| channel.tags.len()).sum()
    }

    /// The time of the newest token revocation that was made with a lifetime of less than `hours`; 0 if there was none.
    /// A guarantee that revocations live for `hours` can only begin after that time (see [`lifetimes::due`]). A
    /// lifetime that is only one hour shorter does not count, because revocations are kept for another [`GRACE`].
    #[must_use]
    pub fn revoked_for_less(&self, hours: u16) -> Unix {
        let too_short = usize::from(hours.saturating_sub(1));
        let made_at = self.newest_by_lifetime.iter().take(too_short);
        made_at.max().copied().unwrap_or_default().into()
    }

    /// The number of revocations at which this node stops making new ones.
    #[must_use]
    pub const fn cap(&self) -> usize {
        self.cap
    }

    /// Whether the table has as many invalidated tags as it may have revocations. Tags are counted apart, so that they
    /// never take the room of a revocation.
    #[must_use]
    pub fn is_at_tag_limit(&self) -> bool {
        self.tag_count() >= self.cap
    }

    /// Whether a tag may be invalidated. If not, the caller clears the tag's namespace, which always fits.
    #[must_use]
    pub fn has_room_for_tag(&self, tag: ScopeId) -> bool {
        !self.is_at_tag_limit() || self.has_tag_invalidation(tag)
    }

    /// Checks that new revocations fit, all or none. Call it before they get their sequence numbers. If a number is
    /// skipped, other nodes assume that they have lost a message. Tags always pass, because they have
    /// [their own limit](Self::has_room_for_tag).
    ///
    /// # Errors
    /// [`Full`] if they would exceed the cap. Those of clients, signing keys and issuers may exceed it by [`RESERVE`].
    pub fn admit_all<'a>(&self, revocations: impl IntoIterator<Item = &'a Revocation>) -> Result<(), Full> {
        use ScopeKind::{Client, Issuer, KeySet, SigningKey};

        let mut new_keys = BTreeSet::new();
        let mut limit = self.cap.saturating_add(RESERVE);
        for revocation in revocations
            .into_iter()
            .filter(|new| new.kind != ScopeKind::Tag && self.table.find(&new.key).is_none())
        {
            new_keys.insert(revocation.key);
            if !matches!(revocation.kind, Client | SigningKey | KeySet | Issuer) {
                limit = self.cap;
            }
        }
        // A revocation that merges needs no space, even if other nodes' revocations have exceeded the cap.
        let fits = new_keys.is_empty() || self.revocation_count().saturating_add(new_keys.len()) <= limit;
        if fits { Ok(()) } else { Err(Full { cap: self.cap }) }
    }

    /// Applies a revocation. It is never rejected, because only the node that makes a revocation checks the cap.
    /// `position` is its entry in the channel's log; `None` if it arrived in another way. Returns whether the table
    /// changed. A tag invalidation always counts as a change.
    ///
    /// **Afterwards** the caller raises the [`RevocationCounter`](crate::freshness::RevocationCounter), and for a tag
    /// its [invalidation version](crate::freshness), so that cached entries are checked again.
    pub fn apply(
        &mut self,
        now: Now,
        revocation: Revocation,
        position: Option<(Epoch, Position)>,
        namer: &Namer,
    ) -> bool {
        self.apply_inner(now, revocation, None, position, false, namer)
    }

    /// [`RevocationTable::apply`] with a precomputed [`element_digest`], because computing it is the most expensive
    /// step.
    pub fn apply_digested(
        &mut self,
        now: Now,
        (revocation, digest): (Revocation, Digest),
        position: Option<(Epoch, Position)>,
        namer: &Namer,
    ) -> bool {
        self.apply_inner(now, revocation, Some(digest), position, false, namer)
    }

    /// [`RevocationTable::apply`] for a revocation from this node's snapshot. An expired revocation stays in effect for
    /// [`GRACE`], in case the clock is wrong, but is not written back to Redis.
    pub fn apply_from_snapshot(&mut self, now: Now, revocation: Revocation, namer: &Namer) -> bool {
        self.apply_inner(now, revocation, None, None, true, namer)
    }

    fn apply_inner(
        &mut self,
        now: Now,
        revocation: Revocation,
        digest: Option<Digest>,
        position: Option<(Epoch, Position)>,
        from_snapshot: bool,
        namer: &Namer,
    ) -> bool {
        if revocation.kind.is_about_tokens() {
            self.record_lifetime(now, &revocation);
        }

        let is_tag = revocation.kind == ScopeKind::Tag;
        let channel = &mut self.channels[revocation.key.scope.slot().channel.index()];
        if is_tag {
            channel.tags.entry(revocation.key.scope).or_default().record(position);
        }

        let keep_until = Self::keep_until(now, &revocation, from_snapshot);

        let new = RevocationValue {
            kind: revocation.kind,
            not_before: revocation.not_before,
            expires: to_full_hour(revocation.expires),
            keep_until,
            note: revocation.note,
            extension: revocation.extension,
        };

        let changed = match self.table.seek(&revocation.key) {
            Err(index) => {
                let digest = digest.unwrap_or_else(|| value_digest(namer, &revocation.key, &new));
                channel.toggle(new.expires, digest);
                channel.earliest_expiry = channel.earliest_expiry.min(new.expires);
                self.guarantee_count += usize::from(lifetimes::is_guarantee(new.kind, &revocation.key.condition));
                self.table.insert(index, &revocation.key, &new);
                true
            }
            Ok(index) => {
                let current = self.table.value(index);
                let merged = merge(&current, &new);
                // Only these two fields affect which tokens are revoked, and until when. A different note is no change.
                let changed = (merged.not_before, merged.expires) != (current.not_before, current.expires);
                if changed {
                    channel.toggle(current.expires, value_digest(namer, &revocation.key, &current));
                    channel.toggle(merged.expires, value_digest(namer, &revocation.key, &merged));
                }
                if merged != current {
                    self.table.replace(index, &merged);
                }
                changed
            }
        };

        self.revision += u64::from(changed && !is_tag);
        changed || is_tag
    }

    /// Until when the table keeps `revocation`, by the monotonic clock.
    fn keep_until(now: Now, revocation: &Revocation, from_snapshot: bool) -> Moment {
        // Counts the lifetime from now or from when the revocation was made (`note.at`), whichever is earlier. So if
        // this node's clock is days ahead, it does not shorten the lifetime. An expired revocation from a snapshot is
        // kept only for `GRACE`.
        let is_stale = from_snapshot && revocation.expires <= now.wall;
        let from = if is_stale {
            now.wall
        } else {
            now.wall.min(revocation.note.at)
        };
        let lifetime = Duration::from_secs(revocation.expires.saturating_sub(from));
        now.boot.plus(lifetime.min(MAX_LIFETIME)).plus(GRACE)
    }

    /// Records a token revocation for [`RevocationTable::revoked_for_less`], before it is applied.
    fn record_lifetime(&mut self, now: Now, revocation: &Revocation) {
        let (hours, starts_at) = lifetimes::hours_of(revocation);
        let latest_start = now.wall.saturating_add(MAX_CLOCK_AHEAD);
        // A revocation from a clock that is ahead was made before it first arrived. Counting it again on each arrival
        // would keep moving the start of the guarantee.
        if starts_at <= latest_start || !self.covers(revocation) {
            let newest = &mut self.newest_by_lifetime[usize::from(hours.min(LONGEST_HOURS))];
            *newest = saturate(starts_at.min(latest_start)).max(*newest);
        }
    }

    /// The first revocation that matches a token, ignoring the token's claims.
    #[must_use]
    pub fn check(&self, token: &TokenScopes) -> Option<RevocationMatch> {
        self.check_claims(token, |_| Vec::new())
    }

    /// The first revocation that matches a token. `read` returns the scopes of the token's claims at the given JSON
    /// pointers. It is called at most once, and only if a stored revocation needs a claim of this issuer.
    #[must_use]
    pub fn check_claims(&self, token: &TokenScopes, read: impl Fn(&[&str]) -> Vec<ScopeId>) -> Option<RevocationMatch> {
        let claim_scopes = OnceCell::new();
        let claims = || {
            claim_scopes
                .get_or_init(|| {
                    let pointers: Vec<_> = token.issuers().flat_map(|issuer| self.claims_of(issuer)).collect();
                    read(&pointers)
                })
                .as_slice()
        };
        let find_in = |kind, scope| self.find_in_scope(token, kind, scope, &claims);

        token.iter().find_map(|(kind, scope)| find_in(kind, scope)).or_else(|| {
            let mut extensions = token
                .issuers()
                .flat_map(|issuer| self.table.extensions.for_issuer(issuer));
            // Read the claims here only if some revocation has a claim as its scope.
            let has_claim_scope = extensions.any(|extension| extension.of_scope().is_some());
            let scopes = if has_claim_scope { claims() } else { &[] };
            scopes.iter().find_map(|scope| find_in(ScopeKind::Claim, *scope))
        })
    }

    fn find_in_scope<'a>(
        &self,
        token: &TokenScopes,
        kind: ScopeKind,
        scope: ScopeId,
        claims: &impl Fn() -> &'a [ScopeId],
    ) -> Option<RevocationMatch> {
        let (revocation, _) = self.table.in_scope(scope).find(|(revocation, condition)| {
            // A token without `iat` cannot prove that it is newer.
            let is_covered =
                !kind.compares_time() || token.issued_at().is_none_or(|iat| iat <= revocation.not_before());
            is_covered
                && match condition {
                    Condition::None => true,
                    Condition::Except(except) => !token.contains(*except),
                    Condition::Only(only) => {
                        let extension = self.table.extension(revocation);
                        let is_claim = extension.is_some_and(|extension| extension.condition == Some(ScopeKind::Claim));
                        token.contains(*only) || (is_claim && claims().contains(only))
                    }
                }
        })?;
        Some(RevocationMatch {
            kind,
            not_before: revocation.not_before(),
            note: self.table.note(revocation),
        })
    }

    /// The distinct JSON pointers of an issuer's claims that stored revocations refer to.
    #[must_use]
    pub fn claims_of(&self, issuer: ScopeId) -> Vec<&str> {
        let pointers: BTreeSet<&str> = self
            .table
            .extensions
            .for_issuer(issuer)
            .flat_map(|extension| &extension.claims)
            .map(|claim| &*claim.pointer)
            .collect();
        pointers.into_iter().collect()
    }

    /// The root digest of a channel's revocations.
    #[must_use]
    pub fn root(&self, channel: ChannelId) -> Digest {
        self.digests(channel).into_iter().fold(Digest::EMPTY, Digest::toggled)
    }

    /// The digests of a channel's buckets.
    #[must_use]
    pub fn digests(&self, channel: ChannelId) -> Digests {
        self.channels[channel.index()].digests
    }

    /// The revocations of one scope: at most one without a condition, and one for each condition.
    pub fn of_scope(&self, scope: ScopeId) -> impl Iterator<Item = Revocation> + '_ {
        self.table
            .in_scope(scope)
            .map(move |(element, condition)| self.table.revocation(RevocationKey { scope, condition }, element))
    }

    /// The revocations after `after`, in storage order, of the kinds that pass `filter`. Returns at most `limit`
    /// revocations and looks at no more than `max_scanned`, so that the lock of the table is never held for long. A
    /// page may therefore be short although more revocations follow.
    #[must_use]
    pub fn page(
        &self,
        after: Option<RevocationKey>,
        limit: usize,
        max_scanned: usize,
        filter: impl Fn(ScopeKind) -> bool,
    ) -> Page {
        let mut rest = self.table.iter_after(after).peekable();
        let mut revocations = Vec::new();
        let mut last = after;
        for _ in 0..max_scanned {
            if revocations.len() == limit {
                break;
            }
            let Some((key, element)) = rest.next() else { break };
            last = Some(key);
            if filter(element.kind) {
                revocations.push(self.table.revocation(key, element));
            }
        }
        Page {
            revocations,
            next: rest.peek().and(last),
        }
    }

    /// How many revocations a channel has.
    #[must_use]
    pub fn count_of(&self, channel: ChannelId) -> usize {
        self.table.channel_len(channel)
    }

    /// When each revocation of a channel was made, with its kind and its key. Cheaper than
    /// [`RevocationTable::of_channel`].
    pub fn ages(&self, channel: ChannelId) -> impl Iterator<Item = (Unix, ScopeKind, RevocationKey)> + '_ {
        self.table
            .in_channel(channel)
            .map(|(key, element)| (element.made_at(), element.kind, key))
    }

    /// The token revocation of a channel that expires last. Among equals, the newest one.
    #[must_use]
    pub fn longest_lived(&self, channel: ChannelId) -> Option<Sample> {
        let (key, element) = self
            .table
            .in_channel(channel)
            .filter(|(_, element)| element.kind.is_about_tokens())
            .max_by_key(|(_, element)| (element.expires(), element.made_at()))?;
        let expires = element.expires();
        Some(Sample { key, expires })
    }

    /// Whether the table has this revocation, or one with the same key that expires later.
    #[must_use]
    pub fn has_sample(&self, sample: &Sample) -> bool {
        let index = self.table.find(&sample.key);
        index.is_some_and(|index| self.table.value(index).expires >= sample.expires)
    }

    /// All revocations of a channel, in storage order.
    pub fn of_channel(&self, channel: ChannelId) -> impl Iterator<Item = Revocation> + '_ {
        self.table
            .in_channel(channel)
            .map(|(key, element)| self.table.revocation(key, element))
    }

    /// The revocations of one bucket after `after`, in the order of [`RevocationTable::of_channel`].
    pub fn of_bucket(
        &self,
        channel: ChannelId,
        bucket: usize,
        after: Option<RevocationKey>,
    ) -> impl Iterator<Item = Revocation> + '_ {
        let (rest, all) = match after {
            Some(after) => {
                let rest = self
                    .table
                    .iter_after(Some(after))
                    .take_while(move |(key, _)| key.scope.slot().channel == channel);
                (Some(rest), None)
            }
            None => (None, Some(self.table.in_channel(channel))),
        };
        rest.into_iter()
            .flatten()
            .chain(all.into_iter().flatten())
            .filter(move |(_, element)| bucket_of(element.expires()) == bucket)
            .map(|(key, element)| self.table.revocation(key, element))
    }

    /// Whether the table already has this revocation or a stronger one.
    #[must_use]
    pub fn covers(&self, revocation: &Revocation) -> bool {
        self.table.find(&revocation.key).is_some_and(|index| {
            let current = self.table.value(index);
            current.not_before >= revocation.not_before && current.expires >= revocation.expires
        })
    }

    /// The revocations of a channel that `other_table` lacks, or has in a weaker form. Skips `equal_buckets`, the
    /// buckets whose digests are equal in both tables. Also skips revocations that have expired by this node's wall and
    /// monotonic clocks, or by `expired_by`, a time that a second machine's clock confirms (0: none).
    #[must_use]
    pub fn missing_from<'a>(
        &self,
        channel: ChannelId,
        other_table: impl IntoIterator<Item = &'a Revocation>,
        equal_buckets: Buckets,
        now: Now,
        expired_by: Unix,
    ) -> Vec<Revocation> {
        let own_revocations = || {
            self.table
                .in_channel(channel)
                .filter(|(_, revocation)| revocation.expires() > expired_by)
                .filter(|(_, revocation)| !equal_buckets.contains(bucket_of(revocation.expires())))
                .filter(|(_, revocation)| {
                    now.wall < revocation.expires() || now.boot.plus(GRACE) < revocation.keep_until()
                })
        };
        // Fast path for a new node, which has no revocations and loads many.
        if own_revocations().next().is_none() {
            return Vec::new();
        }

        let mut other_times: BTreeMap<RevocationKey, (Unix, Unix)> = BTreeMap::new();
        for revocation in other_table {
            // A table in Redis can have the same key once for each expiry hour.
            let (not_before, expires) = other_times.entry(revocation.key).or_default();
            *not_before = revocation.not_before.max(*not_before);
            *expires = revocation.expires.max(*expires);
        }

        own_revocations()
            .filter(|(key, revocation)| {
                let is_covered = other_times.get(key).is_some_and(|(not_before, expires)| {
                    *not_before >= revocation.not_before() && *expires >= revocation.expires()
                });
                !is_covered
            })
            .map(|(key, revocation)| self.table.revocation(key, revocation))
            .collect()
    }

    /// Garbage collection: removes the revocations that expired over [`GRACE`] ago by both the wall clock and the
    /// monotonic clock. Returns their number.
    pub fn remove_expired(&mut self, now: Now, namer: &Namer) -> usize {
        ChannelId::all()
            .map(|channel| self.remove_expired_in(channel, now, 0, namer))
            .sum()
    }

    /// [`RevocationTable::remove_expired`] for one channel, for callers that must not hold the lock for long.
    ///
    /// It also removes every revocation whose `expires` is below `cutoff`, because the monotonic clock underestimates
    /// the age of a revocation that was loaded late. `cutoff` is a wall-clock time that a second clock, such as that of
    /// Redis, confirms to be at least [`GRACE`] ago. Pass 0 if there is no such time.
    pub fn remove_expired_in(&mut self, channel: ChannelId, now: Now, cutoff: Unix, namer: &Namer) -> usize {
        let old_len = self.table.len();
        let summary = &mut self.channels[channel.index()];
        let guarantee_count = &mut self.guarantee_count;
        summary.earliest_expiry = Unix::MAX;
        self.table.remove_if(channel, |key, revocation| {
            let is_past_grace =
                now.boot >= revocation.keep_until() && now.wall >= revocation.expires().saturating_add(GRACE.as_secs());
            let is_expired = is_past_grace || revocation.expires() < cutoff;
            if is_expired {
                let digest = compute_digest(
                    namer,
                    key,
                    revocation.kind,
                    revocation.not_before(),
                    revocation.expires(),
                );
                summary.toggle(revocation.expires(), digest);
                summary.tags.remove(&key.scope);
                let was_guarantee = usize::from(lifetimes::is_guarantee(revocation.kind, &key.condition));
                *guarantee_count = guarantee_count.saturating_sub(was_guarantee);
            } else {
                summary.earliest_expiry = summary.earliest_expiry.min(revocation.expires());
            }
            is_expired
        });
        let removed_count = old_len - self.table.len();
        self.revision += removed_count as u64;
        removed_count
    }

    /// No revocation in the table expires before this time.
    #[must_use]
    pub fn earliest_expiry(&self) -> Unix {
        self.channels
            .iter()
            .map(|channel| channel.earliest_expiry)
            .fold(Unix::MAX, Unix::min)
    }

    fn channel(&self, scope: ScopeId) -> &ChannelSummary {
        &self.channels[scope.slot().channel.index()]
    }
}

/// Merges two revocations with the same key, which therefore have the same kind and extension. It takes the maximum of
/// each time, so merging is commutative, associative and idempotent.
fn merge(a: &RevocationValue, b: &RevocationValue) -> RevocationValue {
    let is_b_newer = (b.not_before, &b.note) > (a.not_before, &a.note);
    let newer = if is_b_newer { b } else { a };
    RevocationValue {
        kind: a.kind,
        not_before: a.not_before.max(b.not_before),
        expires: a.expires.max(b.expires),
        keep_until: a.keep_until.max(b.keep_until),
        note: newer.note.clone(),
        extension: a.extension.clone(),
    }
}

/// The digest of one revocation, which is XORed into its channel's root digest, both here and in Redis.
#[must_use]
pub fn element_digest(namer: &Namer, revocation: &Revocation) -> Digest {
    compute_digest(
        namer,
        &revocation.key,
        revocation.kind,
        revocation.not_before,
        revocation.expires,
    )
}

fn value_digest(namer: &Namer, key: &RevocationKey, value: &RevocationValue) -> Digest {
    compute_digest(namer, key, value.kind, value.not_before, value.expires)
}

fn compute_digest(namer: &Namer, key: &RevocationKey, kind: ScopeKind, not_before: Unix, expires: Unix) -> Digest {
    let (condition_variant, condition_scope) = key.condition.parts();
    namer.digest(&[
        key.scope.as_bytes(),
        &[condition_variant],
        &condition_scope,
        &[kind as u8],
        &not_before.to_be_bytes(),
        &expires.to_be_bytes(),
    ])
}
