//! Drops each public call that changes something, at each point where it waits. The change must then happen completely
//! or not at all. Each test is named after its call, and returns whether each part of the change has happened.
//!
//! The core's calls are tested here too, because only this crate has a node with all parts. A bulk revocation reports
//! its remainder instead, which the server's tests of the audit trail check. `consume_in` is part of its caller's
//! transaction.

mod fixture;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use authmesh_core::{CacheValue, Subject, Token};
use authmesh_testkit::{Port, TestMesh};
use authmesh_tokens::{EarlierRevocation, NewToken, RevocationTarget, Store as _};
use serde_json::json;
use tokio::time::{sleep, timeout};

pub(crate) use self::fixture::Fixture;
use self::fixture::LATENCY;
use crate::setup::ISSUER;
use crate::signing::{kid, kids};

/// Enough virtual time for every change, and less than any cache's lifetime.
const SETTLE_TIME: Duration = Duration::from_secs(8);

struct Dropper {
    /// How many times the call may wait before it is dropped.
    waits: usize,
    has_finished: bool,
}

impl Dropper {
    async fn poll(&mut self, call: impl IntoFuture) {
        let mut call = pin!(call.into_future());
        let mut waits = 0..self.waits;
        self.has_finished = poll_fn(|context| match call.as_mut().poll(context) {
            Poll::Pending if waits.next().is_some() => Poll::Pending,
            result => Poll::Ready(result.is_ready()),
        })
        .await;
    }

    async fn run(&mut self, call: impl IntoFuture) {
        self.poll(call).await;
        sleep(SETTLE_TIME).await;
    }
}

async fn check_each_wait<const N: usize>(change: impl AsyncFn(&Fixture, &mut Dropper) -> [bool; N]) {
    for waits in 0.. {
        let fixture = Fixture::start().await;
        let mut dropper = Dropper {
            waits,
            has_finished: false,
        };
        let parts = change(&fixture, &mut dropper).await;
        fixture.cluster.shutdown().await;

        if dropper.has_finished {
            assert!(waits > 0, "the call never waits");
            assert_eq!(parts, [true; N], "the call has returned");
            return;
        }
        assert!(
            parts == [true; N] || parts == [false; N],
            "dropped at wait {waits}: {parts:?}"
        );
    }
}

async fn fill_caches(it: &Fixture) {
    it.cache(0).insert("key", CacheValue::new(1).tag("tag")).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(it.cache(1).exists("key").await);
}

#[tokio::test(start_paused = true)]
async fn sign_out_user() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.sign_out_user(&it.caller)).await;
        [it.rejects(&it.jwt).await, it.is_signed_out_at_provider().await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn sign_out_session() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.sign_out_session(&it.caller)).await;
        [it.rejects(&it.jwt).await, it.is_signed_out_at_provider().await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn sign_out_subject() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.sign_out_subject("alice")).await;
        [
            it.rejects(&it.jwt).await,
            it.is_signed_out_at_provider().await,
            it.rejects(&it.signed).await,
            it.has_ended(&it.session).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn sign_out_token() {
    check_each_wait(async |it, dropper| {
        let caller = it.cluster.verify(0, &it.key.value).await.unwrap();
        dropper.run(it.node.sign_out_token(&caller)).await;
        [it.rejects(&it.key.value).await, it.has_ended(&it.key).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn revoke() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.revoke(Token::new(&*it.key.value))).await;
        [it.rejects(&it.key.value).await, it.has_ended(&it.key).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn revoke_all() {
    check_each_wait(async |it, dropper| {
        let targets = [Token::new(&*it.jwt), Token::new(&*it.key.value)];
        dropper.run(it.node.revoke_all(targets)).await;
        [
            it.rejects(&it.jwt).await,
            it.rejects(&it.key.value).await,
            it.has_ended(&it.key).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn back_channel_logout() {
    check_each_wait(async |it, dropper| {
        let issuer = it.cluster.issuer();
        let events = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
        let claims = json!({"aud": "web", "sid": "s1", "jti": "j1", "exp": issuer.now() + 120, "events": events});
        let token = issuer.sign(json!({"typ": "logout+jwt"}), issuer.claims(claims));
        dropper.run(it.node.back_channel_logout(token)).await;
        [it.cluster.verify(0, &it.jwt).await.is_err(), it.rejects(&it.jwt).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn clear() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.clear()).await;
        [
            it.cluster[0].verifier().try_hit(&it.jwt).is_none(),
            it.cluster[1].verifier().try_hit(&it.jwt).is_none(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn invalidate() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.node.verifier().invalidate(&it.jwt)).await;
        [
            it.cluster[0].verifier().try_hit(&it.jwt).is_none(),
            it.cluster[1].verifier().try_hit(&it.jwt).is_none(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn refresh_keys() {
    check_each_wait(async |it, dropper| {
        let issuer = it.cluster.issuer();
        issuer.new_key();
        issuer.retire_old_keys();
        dropper.run(it.node.refresh_keys(issuer.url())).await;
        [it.cluster.verify(0, &it.jwt).await.is_err(), it.rejects(&it.jwt).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn forget_member() {
    check_each_wait(async |_, dropper| {
        let cluster = TestMesh::of(2).await;
        cluster.node(0).redis_faults().on(Port::Members).delay(LATENCY);
        let member = cluster[0].members().await.unwrap().remove(1);
        dropper.run(cluster[0].forget_member(&member.incarnation)).await;
        [cluster[0].members().await.unwrap().len() == 1, !cluster[1].is_ready()]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn leave() {
    check_each_wait(async |it, dropper| {
        timeout(LATENCY, it.node.sign_out_user(&it.caller)).await.unwrap_err();
        dropper.run(it.node.leave()).await;
        [
            it.is_signed_out_at_provider().await,
            it.cluster[1].members().await.unwrap().len() == 1,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_remove() {
    check_each_wait(async |it, dropper| {
        fill_caches(it).await;
        dropper.run(it.cache(0).remove("key")).await;
        [
            it.cache(0).get("key").await.is_none(),
            it.cache(1).get("key").await.is_none(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_invalidate_tag() {
    check_each_wait(async |it, dropper| {
        fill_caches(it).await;
        dropper.run(it.cache(0).invalidate_tag("tag")).await;
        [
            it.cache(0).get("key").await.is_none(),
            it.cache(1).get("key").await.is_none(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_clear() {
    check_each_wait(async |it, dropper| {
        fill_caches(it).await;
        dropper.run(it.cache(0).clear()).await;
        [
            it.cache(0).get("key").await.is_none(),
            it.cache(1).get("key").await.is_none(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_write() {
    check_each_wait(async |it, dropper| {
        fill_caches(it).await;
        let source = Arc::new(AtomicU32::new(1));
        let written = Arc::clone(&source);
        let write = async move || {
            sleep(LATENCY).await;
            written.store(2, Ordering::SeqCst);
            Ok::<_, ()>(())
        };
        dropper.run(it.cache(0).write(["key"], write)).await;
        [
            source.load(Ordering::SeqCst) == 2,
            it.cache(0).get("key").await.is_none(),
            it.cache(1).get("key").await.is_none(),
        ]
    })
    .await;
}

/// A cache may always lose the new value. It must not keep the old one, or leave the key locked.
#[tokio::test(start_paused = true)]
async fn cache_insert() {
    check_each_wait(async |it, dropper| {
        fill_caches(it).await;
        dropper.poll(it.cache(0).insert("key", 2)).await;
        sleep(10 * LATENCY).await;

        let cache = it.cache(1);
        let value = timeout(LATENCY, cache.get_or_load("key", async || Ok::<_, ()>(2))).await;
        [
            *value.expect("the key is not locked").unwrap() == 2,
            it.cache(0).get("key").await.as_deref() != Some(&1),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_insert_if_absent() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.cache(0).insert_if_absent("key", 1)).await;
        [
            it.cache(1).exists("key").await,
            !it.cache(1).insert_if_absent("key", 2).await.unwrap(),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_increment() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.cache(0).increment("key", 1, 2 * SETTLE_TIME)).await;
        [it.cache(1).counter("key").await.unwrap() == Some(1)]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn cache_reset() {
    check_each_wait(async |it, dropper| {
        it.cache(0).increment("key", 1, 2 * SETTLE_TIME).await.unwrap();
        dropper.run(it.cache(0).reset("key")).await;
        [it.cache(1).counter("key").await.unwrap().is_none()]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_create() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.create(NewToken::code("unlock", "alice"))).await;
        [
            it.other_tokens.list_kind("alice", "unlock").await.unwrap().len() == 2,
            it.has_ended(&it.code).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_import() {
    check_each_wait(async |it, dropper| {
        assert_eq!(it.other_tokens.list("bob").await.unwrap(), []);
        let key = json!({"sha256": "ab".repeat(32), "owner": "bob"});
        dropper
            .run(it.tokens.import(serde_json::from_value(key).unwrap()))
            .await;
        [
            !it.store.list("bob", None, 1).await.unwrap().is_empty(),
            !it.other_tokens.list("bob").await.unwrap().is_empty(),
        ]
    })
    .await;
}

/// The client has not received the successor, so its token must still work.
#[tokio::test(start_paused = true)]
async fn tokens_refresh() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.refresh(&it.session.value)).await;
        let next = it.tokens.refresh(&it.session.value).await.unwrap();
        [it.tokens.refresh(&next.value).await.is_ok()]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_consume() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.consume("reset", &it.link.value)).await;
        [
            it.has_ended(&it.link).await,
            it.rejects(&it.signed).await,
            it.has_ended(&it.session).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_consume_code() {
    check_each_wait(async |it, dropper| {
        dropper
            .run(it.tokens.consume_code("unlock", "alice", &it.code.value))
            .await;
        [
            it.has_ended(&it.code).await,
            it.rejects(&it.key.value).await,
            it.has_ended(&it.key).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_revoke() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.revoke(it.key.id)).await;
        [it.rejects(&it.key.value).await, it.has_ended(&it.key).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_revoke_all() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.revoke_all("alice", "session")).await;
        [it.rejects(&it.signed).await, it.has_ended(&it.session).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_delete_owner() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.delete_owner("alice")).await;
        [
            it.rejects(&it.key.value).await,
            it.has_ended(&it.key).await,
            it.rejects(&it.signed).await,
            it.has_ended(&it.session).await,
            it.has_ended(&it.link).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_end_for_service() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.end_for_service("alice", None)).await;
        [
            it.rejects(&it.key.value).await,
            it.has_ended(&it.key).await,
            it.rejects(&it.signed).await,
            it.has_ended(&it.session).await,
            it.has_ended(&it.link).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_apply_revocations() {
    check_each_wait(async |it, dropper| {
        it.node.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
        dropper
            .run(it.tokens.apply_revocations(RevocationTarget::Owner("alice")))
            .await;
        [it.rejects(&it.signed).await, it.has_ended(&it.session).await]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_rotate_key() {
    check_each_wait(async |it, dropper| {
        let kid = kid(&it.signed);
        dropper.run(it.tokens.rotate_key(Some(&kid))).await;
        [
            it.rejects(&it.signed).await,
            !kids(&it.tokens).contains(&kid),
            !kids(&it.other_tokens).contains(&kid),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_secure_after_restore() {
    check_each_wait(async |it, dropper| {
        dropper.run(it.tokens.secure_after_restore(None)).await;
        [
            it.rejects(&it.signed).await,
            it.has_ended(&it.session).await,
            it.has_ended(&it.link).await,
            it.has_ended(&it.code).await,
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn tokens_revoke_again() {
    check_each_wait(async |it, dropper| {
        dropper
            .run(it.tokens.revoke_again(&EarlierRevocation::Key(it.key.id)))
            .await;
        [it.rejects(&it.key.value).await, it.has_ended(&it.key).await]
    })
    .await;
}
