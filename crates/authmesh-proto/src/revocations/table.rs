//! Compact storage for revocations: 48 bytes each. A lookup that finds nothing reads one or two cache lines.
//!
//! Eight stripes of a channel form a sorted block. Scopes are evenly distributed, so interpolation search finds one in
//! its block. A four-byte prefix of each scope is stored separately, so that a search reads little else. With 512
//! blocks, insertions stay cheap, and a burst does not fragment the heap.
//!
//! A hash map would need more than 100 bytes per revocation.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use crate::crypto::ScopeKind;
use crate::ident::{CHANNELS, ChannelId, STRIPES, ScopeId};
use crate::statement::{Condition, Extension, Note, Revocation, RevocationKey};
use crate::time::{Moment, Unix};

use super::extensions::Extensions;

const SECS_PER_HOUR: u64 = 3600;
const NANOS_PER_SEC: u64 = 1_000_000_000;
const STRIPES_PER_BLOCK: usize = 8;

/// A revocation whose times are cut to 32 bits, and whose larger parts are indexes into the [`RevocationStore`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PackedRevocation {
    scope: ScopeId,
    /// Tokens issued up to this Unix time are revoked.
    not_before: u32,
    /// 0: no condition; otherwise the index in [`RevocationStore::conditions`], plus one.
    condition: u32,
    /// When all covered tokens have expired, in hours since the Unix epoch.
    expiry_hour: u32,
    /// When the revocation may be removed, in seconds of the monotonic clock, rounded up.
    keep_until: u32,
    /// The time in the note, in seconds since the Unix epoch.
    made_at: u32,
    note_index: u32,
    pub(super) kind: ScopeKind,
    /// The index of its [`Extension`] (which JWT claims it refers to) plus one, or 0 for none. Little-endian.
    extension: [u8; 3],
}

// With its four-byte prefix, a revocation takes 48 bytes.
const _: () = assert!(size_of::<PackedRevocation>() == 44);

/// The content of a revocation without its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RevocationValue {
    pub(super) kind: ScopeKind,
    pub(super) not_before: Unix,
    /// When all covered tokens have expired, by the wall clock.
    pub(super) expires: Unix,
    /// When the revocation may be removed, by the monotonic clock.
    pub(super) keep_until: Moment,
    pub(super) note: Note,
    pub(super) extension: Option<Arc<Extension>>,
}

/// The location of an element. Any change to the store invalidates it.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoreIndex {
    block: usize,
    at: usize,
}

#[derive(Debug)]
pub(super) struct RevocationStore {
    blocks: Box<[Block]>,
    conditions: Slab<Condition>,
    notes: NoteInterner,
    pub(super) extensions: Extensions,
    count: usize,
}

/// Sorted by stripe, scope and condition.
#[derive(Debug, Default)]
struct Block {
    /// The [`sort_prefix`] of each element, in the same order.
    prefixes: Vec<u32>,
    elements: Vec<PackedRevocation>,
}

impl RevocationStore {
    pub(super) fn new() -> Self {
        let block_count = CHANNELS * STRIPES / STRIPES_PER_BLOCK;
        Self {
            blocks: (0..block_count).map(|_| Block::default()).collect(),
            conditions: Slab::default(),
            notes: NoteInterner::default(),
            extensions: Extensions::default(),
            count: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.count
    }

    pub(super) fn in_scope(&self, scope: ScopeId) -> impl Iterator<Item = (&PackedRevocation, Condition)> {
        let Block { prefixes, elements } = &self.blocks[block_index(scope)];
        let prefix = sort_prefix(scope);
        let first = lower_bound(prefixes, prefix);
        let equal_prefixes = prefixes[first..].iter().take_while(move |other| **other == prefix);
        equal_prefixes
            .zip(&elements[first..])
            .map(|(_, element)| element)
            .filter(move |element| element.scope == scope)
            .map(|element| (element, self.condition(element)))
    }

    pub(super) fn find(&self, key: &RevocationKey) -> Option<StoreIndex> {
        self.seek(key).ok()
    }

    /// The location of an element, or `Err` with the location at which it would be inserted.
    pub(super) fn seek(&self, key: &RevocationKey) -> Result<StoreIndex, StoreIndex> {
        let index = block_index(key.scope);
        let block = &self.blocks[index];
        let target = (key.scope.slot().stripe, key.scope, key.condition);
        let mut at = lower_bound(&block.prefixes, sort_prefix(key.scope));
        while let Some(element) = block.elements.get(at) {
            let location = StoreIndex { block: index, at };
            let candidate = (element.scope.slot().stripe, element.scope, self.condition(element));
            match candidate.cmp(&target) {
                Ordering::Less => at += 1,
                Ordering::Equal => return Ok(location),
                Ordering::Greater => return Err(location),
            }
        }
        Err(StoreIndex { block: index, at })
    }

    pub(super) fn value(&self, location: StoreIndex) -> RevocationValue {
        self.unpack_value(&self.blocks[location.block].elements[location.at])
    }

    pub(super) fn unpack_value(&self, element: &PackedRevocation) -> RevocationValue {
        RevocationValue {
            kind: element.kind,
            not_before: element.not_before(),
            expires: element.expires(),
            keep_until: element.keep_until(),
            note: self.note(element),
            extension: self.extension(element).cloned(),
        }
    }

    pub(super) fn extension(&self, element: &PackedRevocation) -> Option<&Arc<Extension>> {
        self.extensions.get(extension_index(element.extension)?)
    }

    pub(super) fn note(&self, element: &PackedRevocation) -> Note {
        let (by, why) = self.notes.get(element.note_index);
        Note {
            at: element.made_at.into(),
            by: by.into(),
            why: why.into(),
        }
    }

    fn condition(&self, element: &PackedRevocation) -> Condition {
        let at = element.condition.checked_sub(1);
        at.and_then(|at| self.conditions.get(at)).copied().unwrap_or_default()
    }

    /// Inserts a new revocation at the location that [`RevocationStore::seek`] returned.
    pub(super) fn insert(&mut self, location: StoreIndex, key: &RevocationKey, value: &RevocationValue) {
        let condition = match key.condition {
            Condition::None => 0,
            condition => self.conditions.insert(condition) + 1,
        };
        let element = self.pack(key.scope, condition, value);
        let block = &mut self.blocks[location.block];
        insert_compactly(&mut block.prefixes, location.at, sort_prefix(key.scope));
        insert_compactly(&mut block.elements, location.at, element);
        self.count += 1;
    }

    pub(super) fn replace(&mut self, location: StoreIndex, value: &RevocationValue) {
        let old = self.blocks[location.block].elements[location.at];
        // Acquires the new note and extension first, so that unchanged ones are not freed in between.
        let new = self.pack(old.scope, old.condition, value);
        self.notes.release(old.note_index);
        self.extensions.release(extension_index(old.extension));
        self.blocks[location.block].elements[location.at] = new;
    }

    /// Interns the note and the extension. `condition` is the value for [`PackedRevocation::condition`].
    fn pack(&mut self, scope: ScopeId, condition: u32, value: &RevocationValue) -> PackedRevocation {
        let extension = value
            .extension
            .as_ref()
            .map_or(0, |extension| self.extensions.acquire(extension) + 1);
        let [low, middle, high, _] = extension.to_le_bytes();
        PackedRevocation {
            scope,
            not_before: saturate(value.not_before),
            condition,
            expiry_hour: saturate(value.expires.div_ceil(SECS_PER_HOUR)),
            keep_until: saturate(value.keep_until.as_nanos().div_ceil(NANOS_PER_SEC)),
            made_at: saturate(value.note.at),
            note_index: self.notes.acquire(&value.note.by, &value.note.why),
            kind: value.kind,
            extension: [low, middle, high],
        }
    }

    pub(super) fn channel_len(&self, channel: ChannelId) -> usize {
        let blocks = &self.blocks[block_range(channel)];
        blocks.iter().map(|block| block.elements.len()).sum()
    }

    /// All revocations of a channel, sorted by stripe and key.
    pub(super) fn in_channel(&self, channel: ChannelId) -> impl Iterator<Item = (RevocationKey, &PackedRevocation)> {
        let blocks = &self.blocks[block_range(channel)];
        let revocations = blocks.iter().flat_map(|block| &block.elements);
        revocations.map(|element| (self.key(element), element))
    }

    /// All revocations after a key, sorted by stripe and key.
    pub(super) fn iter_after(
        &self,
        after: Option<RevocationKey>,
    ) -> impl Iterator<Item = (RevocationKey, &PackedRevocation)> {
        let (block, skipped) = after.map_or((0, 0), |key| match self.seek(&key) {
            Ok(location) => (location.block, location.at + 1),
            Err(location) => (location.block, location.at),
        });
        let blocks = &self.blocks[block..];
        let revocations = blocks.iter().flat_map(|block| &block.elements).skip(skipped);
        revocations.map(|element| (self.key(element), element))
    }

    fn key(&self, element: &PackedRevocation) -> RevocationKey {
        RevocationKey {
            scope: element.scope,
            condition: self.condition(element),
        }
    }

    pub(super) fn revocation(&self, key: RevocationKey, element: &PackedRevocation) -> Revocation {
        let value = self.unpack_value(element);
        Revocation {
            key,
            kind: value.kind,
            not_before: value.not_before,
            expires: value.expires,
            note: value.note,
            extension: value.extension,
        }
    }

    pub(super) fn remove_if(
        &mut self,
        channel: ChannelId,
        mut is_expired: impl FnMut(&RevocationKey, &PackedRevocation) -> bool,
    ) {
        for block in &mut self.blocks[block_range(channel)] {
            let old_len = block.elements.len();
            block.elements.retain(|element| {
                let at = element.condition.checked_sub(1);
                let condition = at.and_then(|at| self.conditions.get(at)).copied();
                let key = RevocationKey {
                    scope: element.scope,
                    condition: condition.unwrap_or_default(),
                };

                let is_removed = is_expired(&key, element);
                if is_removed {
                    self.notes.release(element.note_index);
                    self.extensions.release(extension_index(element.extension));
                    if let Some(at) = at {
                        self.conditions.remove(at);
                    }
                }
                !is_removed
            });

            let new_len = block.elements.len();
            if new_len < old_len {
                self.count -= old_len - new_len;
                block.elements.shrink_to(new_len + new_len / 8);
                let scopes = block.elements.iter().map(|element| element.scope);
                block.prefixes = scopes.map(sort_prefix).collect();
            }
        }
    }
}

fn insert_compactly<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        // Grows in small steps: doubling many blocks would leave a third of the memory unused.
        items.reserve_exact(items.len() / 32 + 1);
    }
    items.insert(at, item);
}

impl PackedRevocation {
    pub(super) const fn not_before(&self) -> Unix {
        self.not_before as u64
    }

    pub(super) const fn expires(&self) -> Unix {
        self.expiry_hour as u64 * SECS_PER_HOUR
    }

    pub(super) const fn made_at(&self) -> Unix {
        self.made_at as u64
    }

    pub(super) const fn keep_until(&self) -> Moment {
        Moment::from_nanos(self.keep_until as u64 * NANOS_PER_SEC)
    }
}

const fn block_index(scope: ScopeId) -> usize {
    scope.slot().index() / STRIPES_PER_BLOCK
}

const fn block_range(channel: ChannelId) -> core::ops::Range<usize> {
    let first = channel.index() * STRIPES / STRIPES_PER_BLOCK;
    first..first + STRIPES / STRIPES_PER_BLOCK
}

fn extension_index([low, middle, high]: [u8; 3]) -> Option<u32> {
    u32::from_le_bytes([low, middle, high, 0]).checked_sub(1)
}

/// Caps a number at `u32::MAX`. As a `not_before`, that is the year 2106, which in practice revokes all tokens.
pub(super) fn saturate(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// 32 bits that order a scope within its block: its stripe in the block, then the scope's first remaining bits. The
/// upper six bits of the first two bytes are left out, because they are the channel and the stripe.
fn sort_prefix(scope: ScopeId) -> u32 {
    let [a, b, c, d, e, f, ..] = scope.0;
    let stripe = u64::from(scope.slot().stripe) % STRIPES_PER_BLOCK as u64;
    let remaining_bits = u64::from(a & 3) << 34 | u64::from(b & 3) << 32 | u64::from(u32::from_be_bytes([c, d, e, f]));
    // The stripe's bits and the 36 remaining bits exceed 32 bits, so the lowest bits are dropped.
    ((stripe << 36 | remaining_bits) >> (4 + STRIPES_PER_BLOCK.ilog2())) as u32
}

/// The first index whose prefix is not smaller than `prefix`.
fn lower_bound(prefixes: &[u32], prefix: u32) -> usize {
    let len = prefixes.len();
    // Scopes are evenly distributed, so the prefix predicts the index.
    let guess = ((u64::from(prefix) * len as u64) >> 32) as usize;
    let mut low = guess;
    let mut high = guess;
    let mut step = 8;
    // Exponential search around the guess, then binary search within the range.
    while low > 0 && prefixes[low - 1] >= prefix {
        high = low - 1;
        low = low.saturating_sub(step);
        step *= 2;
    }
    step = 8;
    while high < len && prefixes[high] < prefix {
        low = high + 1;
        high = (high + step).min(len);
        step *= 2;
    }
    low + prefixes[low..high].partition_point(|other| *other < prefix)
}

/// Values that keep their index while others are added and removed.
#[derive(Debug)]
pub(super) struct Slab<T> {
    items: Vec<Option<T>>,
    free: Vec<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slab<T> {
    pub(super) fn insert(&mut self, item: T) -> u32 {
        if let Some(at) = self.free.pop() {
            self.items[at as usize] = Some(item);
            return at;
        }
        self.items.push(Some(item));
        saturate(self.items.len() as u64 - 1)
    }

    pub(super) fn get(&self, at: u32) -> Option<&T> {
        self.items.get(at as usize)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, at: u32) -> Option<&mut T> {
        self.items.get_mut(at as usize)?.as_mut()
    }

    pub(super) fn remove(&mut self, at: u32) -> Option<T> {
        let item = self.items.get_mut(at as usize)?.take()?;
        self.free.push(at);
        Some(item)
    }
}

/// Interns the `by` and `why` strings of notes, which most revocations share with many others.
#[derive(Debug, Default)]
struct NoteInterner {
    indexes: BTreeMap<Box<str>, u32>,
    texts: Slab<SharedNote>,
    last_acquired: u32,
}

#[derive(Debug)]
struct SharedNote {
    /// `by`, then `why`.
    text: Box<str>,
    by_len: u32,
    ref_count: u32,
}

impl NoteInterner {
    fn acquire(&mut self, by: &str, why: &str) -> u32 {
        self.last_acquired = self.intern(by, why);
        self.last_acquired
    }

    fn intern(&mut self, by: &str, why: &str) -> u32 {
        // Many revocations in a row have the same note.
        if self.get(self.last_acquired) == (by, why)
            && let Some(note) = self.texts.get_mut(self.last_acquired)
        {
            note.ref_count += 1;
            return self.last_acquired;
        }
        // The length distinguishes ("ab", "c") from ("a", "bc").
        let map_key = alloc::format!("{}:{by}{why}", by.len());
        if let Some(at) = self.indexes.get(&*map_key)
            && let Some(note) = self.texts.get_mut(*at)
        {
            note.ref_count += 1;
            return *at;
        }
        let at = self.texts.insert(SharedNote {
            text: alloc::format!("{by}{why}").into(),
            by_len: saturate(by.len() as u64),
            ref_count: 1,
        });
        self.indexes.insert(map_key.into(), at);
        at
    }

    fn get(&self, at: u32) -> (&str, &str) {
        self.texts
            .get(at)
            .and_then(|note| note.text.split_at_checked(note.by_len as usize))
            .unwrap_or_default()
    }

    fn release(&mut self, at: u32) {
        let Some(note) = self.texts.get_mut(at) else { return };
        note.ref_count -= 1;
        if note.ref_count == 0
            && let Some(note) = self.texts.remove(at)
        {
            let (by, why) = note.text.split_at(note.by_len as usize);
            self.indexes.remove(&*alloc::format!("{}:{by}{why}", by.len()));
        }
    }
}
