//! Tests the contract of [`Log`](authmesh_core::ports::Log), the revocation log.

use authmesh_core::ports::{Commit, CommitResponse, Effect, LogSlice, PortError, StoredRevocation, StoredTable};
use authmesh_proto::ident::{CHANNELS, ChannelId, Digest, Nonce, Position, StreamId};
use authmesh_proto::log::{LogEntry, MAX_PAYLOAD, Payload};
use authmesh_proto::revocations::{BUCKETS, Digests};

use super::fixture::{channel, commit, entry_name, invalidation_commit, nonce, revocation, revocation_commit, root};
use super::{ClusterFactory, Peer, TestEnv, checks, epochs};

/// Runs all checks of the port.
pub async fn suite(factory: &dyn ClusterFactory) {
    checks!(
        TestEnv::new(factory).await,
        channels_without_a_log_are_empty,
        the_first_commit_creates_the_log,
        later_commits_continue_the_log,
        heads_are_sorted_by_channel,
        statements_are_returned_unchanged,
        empty_and_long_statements_are_refused,
        reads_include_their_start,
        reads_return_at_most_their_limit,
        reads_until_a_position_return_the_newest_entries,
        invalidations_only_delete_their_entry,
        invalidations_do_not_affect_counters,
        revocations_merge_by_rank_within_hour_and_field,
        hours_in_the_same_bucket_are_separate,
        the_root_is_the_digest_of_the_table,
        repeated_revocations_have_no_effect,
        concurrent_commits_form_one_chain,
        full_logs_only_lose_their_oldest_entries,
        loads_omit_known_revocations,
        resealing_changes_nothing_else,
        merges_delete_expired_revocations_of_the_bucket,
        one_fast_clock_cannot_delete_revocations,
    );
    epochs::suite(factory).await;
}

/// A position before all entries.
pub(super) const BEGINNING: Position = Position {
    id: StreamId { millis: 0, sequence: 0 },
    nonce: Nonce([0; 16]),
};

/// Reads the complete log of a channel in small parts.
pub(super) async fn read_all(peer: &Peer, channel: ChannelId) -> Vec<LogEntry> {
    let mut entries: Vec<LogEntry> = Vec::new();
    loop {
        let from = entries.last().map_or(BEGINNING, |entry| entry.head.position);
        let part = read(peer, channel, from, 100).await;
        // Reads include their start, so each part begins with the last entry of the previous one.
        let new: Vec<LogEntry> = part
            .entries
            .into_iter()
            .skip(usize::from(!entries.is_empty()))
            .collect();
        if new.is_empty() {
            return entries;
        }
        entries.extend(new);
    }
}

async fn read(peer: &Peer, channel: ChannelId, from: Position, limit: usize) -> LogSlice {
    peer.log.read(channel, from, limit).await.expect("could not read a log")
}

/// Loads the revocations of a channel, sorted by hour and field.
pub(super) async fn table(peer: &Peer, channel: ChannelId) -> StoredTable {
    load(peer, channel, None).await
}

#[track_caller]
pub(super) fn assert_chain(entries: &[LogEntry]) {
    for pair in entries.windows(2) {
        let before = &pair[0].head;
        let after = &pair[1].head;
        assert_eq!(
            after.previous,
            Some(before.position),
            "each entry contains the position of the previous one"
        );
        assert!(after.position.id > before.position.id, "stream IDs must increase");
    }
}

async fn channels_without_a_log_are_empty(env: TestEnv) {
    assert_eq!(env.a.heads().await, vec![None; CHANNELS]);
    for id in [channel(0), channel(63)] {
        let slice = read(&env.a, id, BEGINNING, 10).await;
        assert_eq!((slice.head, slice.first, slice.entries), (None, None, Vec::new()));
        let table = table(&env.a, id).await;
        assert_eq!((table.head, table.marks), (None, Vec::new()));
    }
}

async fn the_first_commit_creates_the_log(env: TestEnv) {
    let first = invalidation_commit(entry_name(channel(7), 1));
    let CommitResponse { entry, replicas } = env.a.commit(first.clone()).await;
    assert_eq!(entry.channel, channel(7));
    assert_eq!(
        entry.head.epoch(),
        first.birth,
        "the log must start with the epoch of the commit"
    );
    assert_eq!(entry.head.generation, 0);
    assert_eq!(entry.head.previous, None, "the first entry has no predecessor");
    assert_eq!(
        entry.head.position.nonce, first.nonce,
        "the nonce is part of the position"
    );
    assert_eq!(entry.payload, Payload::Statement(first.statement));
    assert!(replicas <= env.abilities.replicas, "there are not {replicas} replicas");

    let slice = read(&env.b, channel(7), BEGINNING, 10).await;
    assert_eq!(slice.head, Some(entry.head));
    assert_eq!(slice.first, Some(entry.head.position));
    assert_eq!(slice.entries, [entry]);
}

async fn later_commits_continue_the_log(env: TestEnv) {
    let c = channel(1);
    let mut entries = Vec::new();
    for n in 0..5 {
        let peer = if n % 2 == 0 { &env.a } else { &env.b };
        let request = invalidation_commit(entry_name(c, n));
        let done = peer.commit(request.clone()).await.entry;
        assert_eq!(done.head.position.nonce, request.nonce);
        entries.push(done);
    }
    assert_chain(&entries);
    assert!(
        entries
            .iter()
            .all(|entry| entry.head.epoch() == entries[0].head.epoch())
    );
    assert_eq!(read_all(&env.a, c).await, entries);
    let last = entries.last().map(|entry| entry.head);
    assert_eq!(
        env.b.heads().await[c.index()],
        last,
        "the head must be that of the last entry"
    );
    assert_eq!(table(&env.b, c).await.head, last);
}

async fn heads_are_sorted_by_channel(env: TestEnv) {
    let mut expected = vec![None; CHANNELS];
    // Create some logs in reverse order, so that neither order nor number match by accident.
    for id in ChannelId::all()
        .collect::<Vec<_>>()
        .into_iter()
        .rev()
        .filter(|id| id.number() % 3 != 1)
    {
        expected[id.index()] = Some(env.a.create_log(id).await);
        assert_eq!(
            env.b.heads().await,
            expected,
            "only the head of this channel may change"
        );
    }
}

async fn statements_are_returned_unchanged(env: TestEnv) {
    let c = channel(2);
    let every_byte: Vec<u8> = (0..=255).collect();
    let longest: Vec<u8> = every_byte.iter().copied().cycle().take(MAX_PAYLOAD).collect();
    let mut expected = Vec::new();
    for statement in [vec![0], every_byte, b"\r\n*1\r\n$-1".to_vec(), longest] {
        let done = env
            .a
            .commit(commit(c, Effect::Drop(entry_name(c, 1)), statement.clone()))
            .await;
        assert_eq!(done.entry.payload, Payload::Statement(statement.clone()));
        expected.push(Payload::Statement(statement));
    }
    let read: Vec<Payload> = read_all(&env.b, c)
        .await
        .into_iter()
        .map(|entry| entry.payload)
        .collect();
    assert_eq!(read, expected);
}

async fn empty_and_long_statements_are_refused(env: TestEnv) {
    let existing = channel(3);
    let missing = channel(4);
    env.a.create_log(existing).await;
    let name = entry_name(existing, 1);
    let value = env.a.fill(name, "remains").await;
    let before = env.a.heads().await;
    for statement in [vec![], vec![1; MAX_PAYLOAD + 1]] {
        let refused = [
            commit(existing, Effect::Drop(name), statement.clone()),
            commit(existing, Effect::Mark(revocation(1, 1, 1)), statement.clone()),
            commit(missing, Effect::Mark(revocation(1, 1, 1)), statement),
        ];
        for commit in refused {
            let result = env.a.log.commit(commit).await;
            assert!(matches!(result, Err(PortError::Refused(_))), "{result:?}");
        }
    }
    assert_eq!(env.a.heads().await, before);
    assert_eq!(
        env.a.value(name).await,
        Some(value),
        "refused invalidations must not delete the value"
    );
    assert_eq!(table(&env.a, existing).await.marks, []);
    assert_eq!(table(&env.a, missing).await.marks, []);
}

async fn reads_until_a_position_return_the_newest_entries(env: TestEnv) {
    let c = channel(47);
    assert_eq!(env.b.log.read_until(c, BEGINNING, 10).await, Ok(Vec::new()));
    for _ in 0..5 {
        let commit = invalidation_commit(entry_name(c, 1));
        env.a.log.commit(commit).await.expect("could not commit");
    }

    let entries = read_all(&env.a, c).await;
    let until = entries[3].head.position;
    assert_eq!(env.b.log.read_until(c, until, 2).await, Ok(entries[2..4].to_vec()));
    assert_eq!(env.b.log.read_until(c, until, 10).await, Ok(entries[..4].to_vec()));
}

async fn reads_include_their_start(env: TestEnv) {
    let c = channel(5);
    let mut entries = Vec::new();
    for n in 0..6 {
        entries.push(env.a.commit(invalidation_commit(entry_name(c, n))).await.entry);
    }
    let at = |n: usize| entries[n].head.position;
    for from in 0..6 {
        let slice = read(&env.b, c, at(from), 100).await;
        assert_eq!(slice.entries, entries[from..], "reads include their start");
        assert_eq!(slice.first, Some(at(0)), "`first` is the oldest entry of the log");
        assert_eq!(slice.head, Some(entries[5].head));
    }
    let same_stream_id = Position {
        id: at(3).id,
        nonce: nonce(),
    };
    let slice = read(&env.b, c, same_stream_id, 100).await;
    assert_eq!(slice.entries, entries[3..], "the start only depends on the stream ID");
    let beyond = Position {
        id: StreamId {
            millis: at(5).id.millis + 1,
            sequence: 0,
        },
        nonce: at(5).nonce,
    };
    let slice = read(&env.b, c, beyond, 100).await;
    assert_eq!(
        (slice.entries, slice.head),
        (Vec::new(), Some(entries[5].head)),
        "after the last entry"
    );
}

async fn reads_return_at_most_their_limit(env: TestEnv) {
    let c = channel(6);
    let mut entries = Vec::new();
    for n in 0..5 {
        entries.push(env.a.commit(invalidation_commit(entry_name(c, n))).await.entry);
    }
    for limit in [1, 2, 4, 5, 1_000] {
        let slice = read(&env.a, c, entries[0].head.position, limit).await;
        assert_eq!(
            slice.entries,
            entries[..limit.min(5)],
            "the oldest entries, with limit {limit}"
        );
        assert_eq!(slice.head, Some(entries[4].head), "`head` is the last entry of the log");
    }
}

async fn invalidations_only_delete_their_entry(env: TestEnv) {
    let c = channel(8);
    env.a.create_log(c).await;
    let invalidated = entry_name(c, 1);
    let kept = entry_name(c, 2);
    env.a.fill(invalidated, "old").await;
    let value = env.a.fill(kept, "kept").await;
    env.b.commit(invalidation_commit(invalidated)).await;
    assert_eq!(env.a.value(invalidated).await, None);
    assert_eq!(env.a.value(kept).await, Some(value));
    env.b.commit(revocation_commit(c, &revocation(1, 1, 1))).await;
    assert!(env.a.value(kept).await.is_some(), "revocations do not delete values");
    let refilled = env.a.fill(invalidated, "new").await;
    assert_eq!(
        env.b.value(invalidated).await,
        Some(refilled),
        "invalidated entries can be filled again"
    );
}

async fn invalidations_do_not_affect_counters(env: TestEnv) {
    let name = entry_name(channel(9), 1);
    let count = async |by| env.a.store.increment(name.into(), by, super::fixture::LONG_TTL).await;
    assert_eq!(count(3).await, Ok(3));
    env.a.commit(invalidation_commit(name)).await;
    assert_eq!(count(1).await, Ok(4));
}

/// Commits the revocations in `request`, and asserts that the table then contains exactly `expected`.
async fn assert_merged(env: &TestEnv, c: ChannelId, request: &[StoredRevocation], expected: &[&StoredRevocation]) {
    for revocation in request {
        let done = env.a.commit(revocation_commit(c, revocation)).await;
        let table = table(&env.b, c).await;
        assert_eq!(
            table.head,
            Some(done.entry.head),
            "the table must include the last commit"
        );
        assert_eq!(
            done.entry.head.root,
            root(&table.marks),
            "the root must include the commit"
        );
    }
    let table = table(&env.b, c).await;
    assert_eq!(table.marks.iter().collect::<Vec<_>>(), expected);
}

async fn revocations_merge_by_rank_within_hour_and_field(env: TestEnv) {
    let [low, high, equal, lower] = [
        revocation(10, 1, 5),
        revocation(10, 1, 9),
        revocation(10, 1, 9),
        revocation(10, 1, 8),
    ];
    assert_merged(&env, channel(10), std::slice::from_ref(&low), &[&low]).await;
    assert_merged(&env, channel(10), std::slice::from_ref(&high), &[&high]).await;
    // With equal ranks, the existing one remains, so repeated commits have no effect.
    assert_merged(&env, channel(10), &[equal, lower, low], &[&high]).await;
    let greatest = revocation(10, 1, u64::MAX);
    let not_exact_as_f64 = revocation(10, 1, (1 << 53) + 1);
    assert_merged(
        &env,
        channel(10),
        &[revocation(10, 1, 1 << 53), not_exact_as_f64.clone()],
        &[&not_exact_as_f64],
    )
    .await;
    assert_merged(&env, channel(10), std::slice::from_ref(&greatest), &[&greatest]).await;
    let zero = revocation(11, 1, 0);
    assert_merged(&env, channel(10), std::slice::from_ref(&zero), &[&greatest, &zero]).await;
}

async fn hours_in_the_same_bucket_are_separate(env: TestEnv) {
    let first = revocation(40, 1, 5);
    let later = revocation(40 + 32, 1, 3);
    let field = revocation(40, 2, 1);
    let request = [later.clone(), first.clone(), field.clone()];
    assert_merged(&env, channel(11), &request, &[&first, &field, &later]).await;
    assert_eq!(
        table(&env.a, channel(12)).await.marks,
        [],
        "channels have separate revocations"
    );
    let fields: Vec<StoredRevocation> = (0..=255).map(|n| revocation(41, n, 1)).collect();
    assert_merged(&env, channel(12), &fields, &fields.iter().collect::<Vec<_>>()).await;
}

async fn the_root_is_the_digest_of_the_table(env: TestEnv) {
    let c = channel(13);
    let revocations = [revocation(1, 1, 1), revocation(2, 1, 1), revocation(2, 2, 1)];
    for (n, revocation) in revocations.iter().enumerate() {
        let done = env.a.commit(revocation_commit(c, revocation)).await;
        assert_eq!(done.entry.head.root, root(&revocations[..=n]));
    }
    let invalidated = env.a.commit(invalidation_commit(entry_name(c, 1))).await;
    assert_eq!(
        invalidated.entry.head.root,
        root(&revocations),
        "invalidations do not change the root"
    );
    assert_eq!(env.b.head(c).await.root, root(&revocations));
}

async fn repeated_revocations_have_no_effect(env: TestEnv) {
    let c = channel(14);
    let revocation = revocation(3, 3, 3);
    let first = env.a.commit(revocation_commit(c, &revocation)).await.entry;
    let again = env.b.commit(revocation_commit(c, &revocation)).await.entry;
    assert_ne!(first.head.position, again.head.position, "each commit adds an entry");
    assert_eq!(first.head.root, again.head.root);
    assert_eq!(table(&env.a, c).await.marks, [revocation]);
    assert_eq!(read_all(&env.a, c).await, [first, again]);
}

async fn concurrent_commits_form_one_chain(env: TestEnv) {
    let c = channel(15);
    let revocations: Vec<StoredRevocation> = (0..40).map(|n| revocation(5, n, 1)).collect();
    let mut tasks = tokio::task::JoinSet::new();
    for (n, revocation) in revocations.iter().enumerate() {
        let peer = if n % 2 == 0 { env.a.clone() } else { env.b.clone() };
        let commit = revocation_commit(c, revocation);
        tasks.spawn(async move { peer.commit(commit).await.entry });
    }
    let mut done = env.before_timeout("40 commits", tasks.join_all()).await;
    done.sort_by_key(|entry| entry.head.position.id);
    assert_eq!(read_all(&env.a, c).await, done, "the log must contain each commit once");
    assert_chain(&done);
    assert_eq!(done[0].head.previous, None, "only one commit may create the log");
    assert!(done.iter().all(|entry| entry.head.epoch() == done[0].head.epoch()));
    assert_eq!(env.b.head(c).await.root, root(&revocations));
}

async fn full_logs_only_lose_their_oldest_entries(env: TestEnv) {
    let Some(cap) = env.abilities.log_cap else { return };
    let c = channel(16);
    let revocation = revocation(1, 1, 1);
    let first = env.a.commit(revocation_commit(c, &revocation)).await.entry;
    let mut last = first.clone();
    for _ in 0..cap {
        last = env.a.commit(invalidation_commit(entry_name(c, 1))).await.entry;
    }
    let entries = read_all(&env.a, c).await;
    assert!(!entries.is_empty());
    assert!(entries.len() <= cap);
    assert_chain(&entries);
    assert_eq!(entries.last(), Some(&last));
    let slice = read(&env.b, c, first.head.position, 1).await;
    assert_eq!(
        slice.first,
        Some(entries[0].head.position),
        "`first` is the oldest remaining entry"
    );
    assert_eq!(
        slice.entries[..],
        entries[..1],
        "reads start at the oldest remaining entry"
    );
    let table = table(&env.b, c).await;
    assert_eq!(table.marks, [revocation], "revocations must outlive their log entry");
    assert_eq!(last.head.root, root(&table.marks));
}

fn digests<'a>(revocations: impl IntoIterator<Item = &'a StoredRevocation>) -> Digests {
    let mut digests = [Digest::EMPTY; BUCKETS];
    for revocation in revocations {
        let digest = &mut digests[bucket(revocation.hour)];
        *digest = digest.toggled(revocation.digest);
    }
    digests
}

fn bucket(hour: u64) -> usize {
    usize::try_from(hour).expect("a small number") % BUCKETS
}

async fn load(peer: &Peer, channel: ChannelId, known: Option<Digests>) -> StoredTable {
    let mut table = peer
        .log
        .load(channel, known)
        .await
        .expect("could not load the revocations");
    table
        .marks
        .sort_by_key(|revocation| (revocation.hour, revocation.field));
    table
}

async fn loads_omit_known_revocations(env: TestEnv) {
    let c = channel(18);
    let revocations = [
        revocation(1, 1, 1),
        revocation(2, 1, 1),
        revocation(2, 2, 1),
        revocation(34, 1, 1),
    ];
    let mut head = None;
    for revocation in &revocations {
        head = Some(env.a.commit(revocation_commit(c, revocation)).await.entry.head);
    }
    let everything = load(&env.b, c, Some([Digest([0xee; 16]); BUCKETS])).await;
    assert_eq!((everything.head, &everything.marks[..]), (head, &revocations[..]));
    assert!((0..BUCKETS).all(|bucket| !everything.equal_buckets.contains(bucket)));

    let nothing = load(&env.b, c, Some(digests(&revocations))).await;
    assert_eq!((nothing.head, nothing.marks), (head, Vec::new()));
    assert!(
        (0..BUCKETS).all(|bucket| nothing.equal_buckets.contains(bucket)),
        "including empty buckets"
    );

    // If a revocation of bucket 2 is missing, the response contains the complete bucket.
    let part = load(&env.b, c, Some(digests(&revocations[..3]))).await;
    assert_eq!(part.marks, revocations[1..]);
    assert!((0..BUCKETS).all(|bucket| part.equal_buckets.contains(bucket) == (bucket != 2)));

    // A higher rank changes the digest.
    let greater = revocation(1, 1, 9);
    env.a.commit(revocation_commit(c, &greater)).await;
    let part = load(&env.b, c, Some(digests(&revocations))).await;
    assert_eq!(part.marks, [greater]);
}

const PAST_HOUR: u64 = 1000;
/// An hour in the far future, in the same bucket.
const FUTURE_HOUR: u64 = PAST_HOUR + 32 * 1_000_000;

/// A commit of a revocation by a client whose clock shows this hour.
fn revocation_commit_at(channel: ChannelId, revocation: &StoredRevocation, hour: u64) -> Commit {
    Commit {
        now: hour * 3600,
        ..revocation_commit(channel, revocation)
    }
}

/// Encrypting revocations with a new key must not change their digests, for nodes that still use the previous key.
async fn resealing_changes_nothing_else(env: TestEnv) {
    let c = channel(27);
    // The first two revocations are in one bucket, and the third is in another.
    let [first, second, third] = [
        revocation(500_000, 1, 1),
        revocation(500_032, 2, 1),
        revocation(500_001, 3, 1),
    ];
    for revocation in [&first, &second, &third] {
        env.a.commit(revocation_commit(c, revocation)).await;
    }
    let head = env.a.head(c).await;
    let newer = StoredRevocation {
        rank: 2,
        digest: Digest([7; 16]),
        sealed: b"newer".to_vec(),
        ..second.clone()
    };
    let absent = revocation(500_000, 4, 1);
    let changes = [&first, &newer, &third, &absent].map(|revocation| (revocation.clone(), b"sealed again".to_vec()));
    let resealed = env.b.log.reseal(c, changes.into()).await;
    resealed.expect("the log answers");

    let again = |revocation: &StoredRevocation| StoredRevocation {
        sealed: b"sealed again".to_vec(),
        ..revocation.clone()
    };
    let mut expected = [again(&first), second.clone(), again(&third)];
    expected.sort_by_key(|revocation| (revocation.hour, revocation.field));
    let read = table(&env.a, c).await;
    assert_eq!(
        read.marks, expected,
        "only elements that are still the same are replaced"
    );
    assert_eq!(env.a.head(c).await, head, "no entry is appended");

    let known = digests([&first, &second, &third]);
    let changed = load(&env.a, c, Some(known)).await.marks;
    assert_eq!(changed, [], "the digests of the buckets are the same");
    let merged = env.a.commit(revocation_commit(c, &newer)).await.entry.head;
    assert_eq!(merged.root, root([&first, &newer, &third]));
    assert_eq!(env.a.start_epoch(c).await.root, merged.root);
}

async fn merges_delete_expired_revocations_of_the_bucket(env: TestEnv) {
    let c = channel(19);
    let past = [revocation(PAST_HOUR, 1, 1), revocation(PAST_HOUR + 32, 2, 1)];
    let other_bucket = revocation(PAST_HOUR + 1, 3, 1);
    let ahead = revocation(FUTURE_HOUR, 1, 1);
    for revocation in [&past[0], &past[1], &other_bucket] {
        env.a.commit(revocation_commit(c, revocation)).await;
    }
    // Revocations are kept for another hour after they expire.
    let soon = revocation_commit_at(c, &ahead, PAST_HOUR + 1);
    env.a.commit(soon).await;
    assert_eq!(table(&env.b, c).await.marks.len(), 4);

    let again = revocation_commit_at(c, &ahead, PAST_HOUR + 2);
    let head = env.a.commit(again).await.entry.head;
    let remaining = [other_bucket.clone(), past[1].clone(), ahead.clone()];
    let now = table(&env.b, c).await;
    assert_eq!(
        now.marks, remaining,
        "the earlier clock decides, which is that of the client"
    );
    assert_eq!((head.root, now.head), (root(&remaining), Some(head)));

    env.a.commit(revocation_commit_at(c, &ahead, PAST_HOUR + 40)).await;
    let remaining = [other_bucket, ahead];
    let now = table(&env.b, c).await;
    assert_eq!(now.marks, remaining);
    assert_eq!(now.head.expect("a head").root, root(&remaining));
    let known = load(&env.b, c, Some(digests(&remaining))).await;
    assert_eq!(
        known.marks,
        Vec::new(),
        "the digests must match the remaining revocations"
    );
}

async fn one_fast_clock_cannot_delete_revocations(env: TestEnv) {
    let c = channel(20);
    let near = revocation(FUTURE_HOUR, 1, 1);
    let ahead = revocation(FUTURE_HOUR, 2, 1);
    env.a.commit(revocation_commit(c, &near)).await;
    // The clock of this client is far ahead.
    env.a.commit(revocation_commit_at(c, &ahead, FUTURE_HOUR + 1_000)).await;
    assert_eq!(table(&env.b, c).await.marks, [near, ahead]);
}
