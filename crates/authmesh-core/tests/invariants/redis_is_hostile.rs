//! Invariant 8: no one who can read or write Redis can read claims, or forge, alter, move or restore anything.

use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::ports::{Log as _, Store, StoredRevocation};
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::proto::ident::{ChannelId, Digest, EntryName};
use authmesh_core::{CacheValue, Client, JwtId, KeyRing, Member, Outcome, Session, Subject, Token, VerifyError};
use authmesh_testkit::{Call, Op};
use serde_json::json;

use crate::support::{
    SPACE, TestIssuer, builder, cache, entry, eventually, faulty_wire, join, load, manual_clock_cluster, node,
    node_through, one_node, refused, subject, until,
};

async fn raw(cluster: &Cluster, name: EntryName) -> Vec<u8> {
    eventually("L2 has the record", || async {
        // A fill lock has 42 bytes, and a record more.
        Store::read(cluster, name)
            .await
            .unwrap()
            .value
            .is_some_and(|bytes| bytes.len() > 42)
    })
    .await;
    Store::read(cluster, name).await.unwrap().value.unwrap()
}

/// Replaces the value under `key` by `bytes`. `reader`, which has nothing in memory, must see a miss.
async fn assert_miss(cluster: &Cluster, issuer: &TestIssuer, key: &str, bytes: Vec<u8>, counted: bool) {
    cluster.tamper(entry(SPACE, key), bytes);
    let reader = node("reader", cluster, issuer).await;
    let before = reader.stats().counts.decryption_failures();
    assert_eq!(cache(&reader).get(key).await, None);
    assert_eq!(reader.stats().counts.decryption_failures() - before, u64::from(counted));
    assert_eq!(load(&reader, key, "truth").await, "truth");
    reader.shutdown().await;
}

/// The seal covers the expiry too.
#[tokio::test]
async fn an_altered_or_truncated_value_is_a_miss_and_counted() {
    let (cluster, issuer, a) = one_node().await;
    load(&a, "key", "value").await;
    let good = raw(&cluster, entry(SPACE, "key")).await;
    // The clear part up to the generation shows whether a value is outdated, which is an ordinary miss.
    const CLEAR: usize = 2 + 16 + 8;
    for at in (0..good.len()).step_by(3).chain([good.len() - 1]) {
        let mut bad = good.clone();
        bad[at] ^= 1;
        assert_miss(&cluster, &issuer, "key", bad, !(2..CLEAR).contains(&at)).await;
    }
    for length in [0, 1, CLEAR, CLEAR + 8, good.len() - 1] {
        assert_miss(&cluster, &issuer, "key", good[..length].to_vec(), true).await;
    }
    let mut longer = good.clone();
    longer.push(0);
    assert_miss(&cluster, &issuer, "key", longer, true).await;

    cluster.tamper(entry(SPACE, "key"), good);
    let reader = node("reader", &cluster, &issuer).await;
    // The original value still opens.
    assert_eq!(*cache(&reader).get("key").await.unwrap(), "value");
}

/// The seal covers the name, so a value opens only where it was stored.
#[tokio::test]
async fn a_moved_value_is_a_miss_and_counted() {
    let (cluster, issuer, a) = one_node().await;
    let home = entry(SPACE, "key").slot().channel;
    // In the same channel only the seal tells them apart.
    let key_in = |same: bool| {
        let mut keys = (0..).map(|n| format!("key-{n}"));
        keys.find(|key| (entry(SPACE, key).slot().channel == home) == same)
            .unwrap()
    };
    let neighbour = key_in(true);
    let stranger = key_in(false);
    load(&a, "key", "admin").await;
    let good = raw(&cluster, entry(SPACE, "key")).await;
    assert_miss(&cluster, &issuer, &neighbour, good.clone(), true).await;
    assert_miss(&cluster, &issuer, &stranger, good, false).await;
}

/// An attacker puts a value from before a loss back afterwards. It belongs to an older epoch of the log.
#[tokio::test]
async fn a_replayed_value_of_an_earlier_epoch_is_a_miss() {
    let (cluster, issuer, a) = one_node().await;
    load(&a, "key", "old").await;
    let old = raw(&cluster, entry(SPACE, "key")).await;
    cache(&a).remove("key").await.unwrap();
    cluster.wipe();
    until("a follows the new log", || a.stats().counts.epoch_changes() >= 64).await;
    assert_miss(&cluster, &issuer, "key", old, false).await;
}

/// An attacker puts an invalidated value back. The record holds the log position at which it was filled, which is older
/// than the invalidation of the tag.
#[tokio::test]
async fn a_replayed_value_with_an_invalidated_tag_is_a_miss() {
    let (cluster, issuer, a) = one_node().await;
    let load = || async { Ok::<_, ()>(CacheValue::new("old".to_owned()).tag("team")) };
    cache(&a).get_or_load("key", load).await.unwrap();
    let old = raw(&cluster, entry(SPACE, "key")).await;
    cache(&a).invalidate_tag("team").await.unwrap();
    assert_miss(&cluster, &issuer, "key", old, false).await;
}

/// Once with other names and other seals, once with the same names under other seals.
#[tokio::test]
async fn a_node_with_another_key_ring_reads_nothing() {
    for naming in [[1; 32], [8; 32]] {
        let (cluster, issuer, a) = one_node().await;
        load(&a, "key", "value").await;
        let name = entry(SPACE, "key");
        raw(&cluster, name).await;

        let other = KeyRing::new(naming, [[9; 32]]).unwrap();
        let foreign = join(builder("foreign", &issuer).key_ring(other), &cluster).await;
        assert_eq!(cache(&foreign).get("key").await, None);
        if naming == [1; 32] {
            eventually("the value was read and did not open", || async {
                cache(&foreign).get("key").await;
                foreign.stats().counts.decryption_failures() > 0
            })
            .await;
        }
        assert_eq!(load(&foreign, "key", "its own").await, "its own");
        // It cannot read the members either, only see that there are some.
        let members = foreign.members().await.unwrap();
        let is_unread = |member: &Member| member.node == "(unreadable record)" && member.version.is_empty();
        assert!(
            members.iter().all(|member| member.is_this_node() || is_unread(member)),
            "{members:?}"
        );
        assert_eq!(*cache(&a).get("key").await.unwrap(), "value");
    }
}

/// A statement that does not open may have been a real one, so it cannot be skipped; and one forgery must not blind a
/// cluster for good. So its channel is invalidated everywhere, and works again once a complete table shows that no
/// revocation is missing.
#[tokio::test]
async fn a_forged_statement_costs_only_its_channel() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    wire.faults().record();
    let a = node_through("a", &wire, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    let alice = issuer.token_with(json!({}));
    let bob = issuer.token("bob");
    a.verifier().verify(&alice).await.unwrap();
    a.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    let calls = wire.faults().recorded();
    let genuine = calls.into_iter().find_map(|call| match call {
        Call::Commit(commit) => Some(commit.statement),
        _ => None,
    });
    let genuine = genuine.unwrap();
    let channel = entry(SPACE, "key").slot().channel;
    load(&b, "key", "old").await;
    raw(&cluster, entry(SPACE, "key")).await;
    let mut altered = genuine.clone();
    *altered.last_mut().unwrap() ^= 1;

    // Random bytes, an altered statement, a genuine one in a foreign channel, and a single byte.
    assert_ne!(channel, subject(&issuer, "bob").slot().channel);
    for (n, forged) in [vec![0xa5; 120], altered, genuine, vec![0]].into_iter().enumerate() {
        let head = async || cluster.heads().await.unwrap().heads[channel.index()].unwrap();
        let before = head().await;
        // Either node may see it first.
        let counted = || a.stats().counts.decryption_failures() + b.stats().counts.decryption_failures();
        let counted_before = counted();
        match n % 2 {
            0 => cluster.forge(channel, forged),
            _ => cluster.forge_log_only(channel, forged),
        }
        until("the forgery is counted", || counted() > counted_before).await;
        eventually("a new epoch invalidates what it may have been about", || async {
            head().await.incarnation != before.incarnation
        })
        .await;
        eventually("the channel is shared again", || async {
            load(&b, "key", "new").await;
            cache(&a).get("key").await.is_some()
        })
        .await;
    }
    assert_eq!(*cache(&a).get("key").await.unwrap(), "new");
    let late = node("late", &cluster, &issuer).await;
    until("a new node can join", || late.health().coherent).await;
    for mesh in [&a, &b, &late] {
        assert!(mesh.health().coherent);
        assert!(mesh.is_ready());
        let deny = mesh.verifier().sensitive();
        deny.verify(&alice).await.unwrap();
        let revoked = deny.verify(&bob).await.unwrap_err();
        assert_eq!(revoked, VerifyError::Revoked(ScopeKind::Subject));
    }
}

/// A statement under a key that this node lacks may be a revocation. The table does not open either, so the node stays
/// blind. After an invalidation under such a key a new epoch is enough.
#[tokio::test]
async fn a_revocation_under_an_unknown_key_ends_the_lease() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let wire = faulty_wire(&cluster);
    let a = node_through("a", &wire, &issuer).await;
    // The same names under another seal: `b` can open what `a` writes, but not the other way round.
    let newer = KeyRing::new([1; 32], [[9; 32], [2; 32]]).unwrap();
    let b = join(builder("b", &issuer).key_ring(newer), &cluster).await;
    let alice = issuer.token_with(json!({}));
    let deny = a.verifier().sensitive();
    deny.verify(&alice).await.unwrap();

    // A node starts an epoch of a channel at most once in a while, and this node has just started the log.
    clock.advance(Duration::from_secs(1));
    cache(&b).remove("key").await.unwrap();
    until("a has recovered from the drop", || {
        a.stats().counts.epoch_changes() > 0 && a.health().coherent
    })
    .await;
    let past_lease = async || {
        for _ in 0..8 {
            clock.advance(Duration::from_millis(500));
            wire.faults().next_completion(Op::Heads).await;
        }
    };
    past_lease().await;
    deny.verify(&alice).await.unwrap();

    b.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    until("a has seen the revocation", || {
        a.stats().counts.decryption_failures() > 1
    })
    .await;
    // The heads are still read, but that does not renew the lease.
    past_lease().await;
    let blind = deny.verify(&alice).await;
    assert!(matches!(blind, Err(VerifyError::Blind { blind_for: Some(_) })));
    assert_eq!(
        a.verifier().verify_detailed(&alice).await.unwrap().outcome,
        Outcome::Blind
    );
    assert!(a.is_ready());
}

/// An attacker removes revocations from the table, alters one and adds garbage. No new node takes such a table for
/// complete, and a node that knows better repairs it.
#[tokio::test]
async fn a_damaged_table_is_repaired_before_a_node_can_join() {
    let (cluster, issuer, a) = one_node().await;
    let bob = issuer.token("bob");
    for n in 0..100 {
        a.revoke(Subject::new(issuer.url(), format!("user {n}"))).await.unwrap();
    }
    a.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    let table = async |channel| cluster.load(channel, None).await.unwrap().marks;
    for channel in ChannelId::all() {
        let revocations = table(channel).await;
        cluster.remove_revocations(channel, &revocations);
        if let Some(first) = revocations.first() {
            let mut altered = first.clone();
            *altered.sealed.last_mut().unwrap() ^= 1;
            cluster.insert_revocation(channel, altered);
        }
        cluster.insert_revocation(
            channel,
            StoredRevocation {
                hour: 500_000,
                field: [7; 33],
                rank: u64::MAX,
                digest: Digest([9; 16]),
                sealed: vec![1; 90],
            },
        );
    }
    let b = node("b", &cluster, &issuer).await;
    // Bob is revoked, or the node is still blind.
    refused(&b, &bob).await;
    // One channel is repaired after another.
    until("the table is complete again and the new node is ready", || b.is_ready()).await;
    eventually("the garbage is gone", || async {
        for channel in ChannelId::all() {
            if table(channel)
                .await
                .iter()
                .any(|revocation| revocation.rank == u64::MAX)
            {
                return false;
            }
        }
        true
    })
    .await;
    until("nothing is lost", || {
        b.health().coherent && b.stats().revocations() == a.stats().revocations()
    })
    .await;
    assert_eq!(refused(&b, &bob).await, VerifyError::Revoked(ScopeKind::Subject));
}

#[tokio::test]
async fn no_secret_leaves_the_process_in_the_clear() {
    const SECRETS: [&str; 9] = [
        "alice-the-subject",
        "session-of-alice",
        "jti-of-alice",
        "client-of-alice",
        "secret-cache-key",
        "secret-cache-value",
        "secret-cache-tag",
        "secret-reason",
        "node-of-secrets",
    ];
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&cluster);
    wire.faults().record();
    let a = node_through("node-of-secrets", &wire, &issuer).await;
    let claims = json!({"sub": SECRETS[0], "sid": SECRETS[1], "jti": SECRETS[2], "client_id": SECRETS[3]});
    let token = issuer.token_with(claims);
    a.verifier().verify(&token).await.unwrap();
    let revocation = a.revoke(Subject::new(issuer.url(), SECRETS[0]));
    let revocation = revocation.except_session(SECRETS[1]).why(SECRETS[7]);
    revocation.await.unwrap();
    a.revoke(Session::new(issuer.url(), SECRETS[1])).await.unwrap();
    a.revoke(JwtId::new(issuer.url(), SECRETS[2])).await.unwrap();
    a.revoke(Client::new(issuer.url(), SECRETS[3])).await.unwrap();
    a.revoke(Token::new(&*token)).await.unwrap();
    a.verifier().invalidate(&token).await.unwrap();
    let load = || async { Ok::<_, ()>(CacheValue::new(SECRETS[5].to_owned()).tag(SECRETS[6])) };
    cache(&a).get_or_load(SECRETS[4], load).await.unwrap();
    raw(&cluster, entry(SPACE, SECRETS[4])).await;
    let value = SECRETS[5].to_owned();
    cache(&a).insert_if_absent("another", value).await.unwrap();
    cache(&a).invalidate_tag(SECRETS[6]).await.unwrap();
    cache(&a).remove(SECRETS[4]).await.unwrap();
    a.members().await.unwrap();

    let calls = wire.faults().recorded();
    let mut held: Vec<Vec<u8>> = calls.iter().flat_map(Call::bytes).map(<[u8]>::to_vec).collect();
    for channel in ChannelId::all() {
        let table = cluster.load(channel, None).await.unwrap();
        held.extend(table.marks.into_iter().map(|revocation| revocation.sealed));
    }
    assert!(held.len() > 20, "the test recorded what was sent");
    for needle in SECRETS.into_iter().chain(token.split('.')).chain([issuer.url(), SPACE]) {
        let holds = |bytes: &Vec<u8>| bytes.windows(needle.len()).any(|window| window == needle.as_bytes());
        assert!(!held.iter().any(holds), "{needle} is readable");
    }
}

/// An attacker who controls one node can let it accept an issuer of their own. The others must not follow, although
/// they share everything else.
#[tokio::test]
async fn an_issuer_of_one_node_is_trusted_by_no_other() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let stranger = issuer.other();
    let taken = join(stranger.add_to(builder("taken", &issuer)), &cluster).await;
    let sound = node("sound", &cluster, &issuer).await;
    let token = stranger.token("alice");
    taken.verifier().verify(&token).await.unwrap();
    assert!(matches!(refused(&sound, &token).await, VerifyError::WrongIssuer));
    sound.verifier().verify(&issuer.token("alice")).await.unwrap();
}
