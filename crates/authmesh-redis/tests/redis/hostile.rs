//! A Redis that is full, restricted, or written to by other programs.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::ports::{Effect, LeaseOutcome, Log, Members, PortError, Store};
use authmesh_proto::log::Payload;
use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig, Secret};
use redis::aio::MultiplexedConnection;

use crate::fixture::{
    LOG, LONG_TTL, channel, commit_ok, entry, eventually, head, invalidation, nonce, revocation, revocation_commit,
    start_epoch, subscribe, table, wait_until_notified,
};
use crate::server::{Server, listed_permissions};

/// The keys of channel 0 of the cluster `authmesh`, spelled out because they are part of the wire format.
const BUCKET: &str = "authmesh:1:authmesh:{14}:marks:8";
const ENTRY: &str = "authmesh:1:authmesh:{14}:e:";

fn assert_refused<T: std::fmt::Debug>(result: &Result<T, PortError>) {
    assert!(matches!(result, Err(PortError::Refused(_))), "{result:?}");
}

/// Appends to the log, as anyone with write access to Redis could.
async fn forge(raw: &mut MultiplexedConnection, field: &str, content: &[u8]) {
    let mut append = redis::cmd("XADD");
    append.arg(LOG).arg("*").arg(field).arg(content);
    append.exec_async(raw).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_log_of_another_type_is_refused_until_it_is_deleted() {
    let (server, adapter) = Server::connected().await;
    let kept = revocation(1);
    commit_ok(&adapter, revocation_commit(&kept)).await;
    server.cli(&["SET", LOG, "foreign"]);
    assert_refused(&adapter.commit(invalidation(1)).await);
    assert_refused(&adapter.commit(revocation_commit(&revocation(2))).await);
    assert_refused(&start_epoch(&adapter, None).await);
    assert_refused(&adapter.heads().await);
    assert_refused(&adapter.load(channel(), None).await);
    server.cli(&["DEL", LOG]);
    commit_ok(&adapter, invalidation(1)).await;
    assert_eq!(table(&adapter).await, [kept], "the refused revocation was not merged");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_bucket_of_another_type_only_refuses_its_revocations() {
    let (server, adapter) = Server::connected().await;
    let before = commit_ok(&adapter, invalidation(1)).await;
    server.cli(&["SET", BUCKET, "foreign"]);
    assert_refused(&adapter.commit(revocation_commit(&revocation(1))).await);
    assert_eq!(head(&adapter).await, Some(before.head), "nothing was appended");
    assert_refused(&adapter.load(channel(), None).await);
    commit_ok(&adapter, invalidation(1)).await;
    server.cli(&["DEL", BUCKET]);
    let revocation = revocation(1);
    commit_ok(&adapter, revocation_commit(&revocation)).await;
    assert_eq!(table(&adapter).await, [revocation]);
}

/// An entry that is invalid, or belongs to another channel or ID, is not a head. The next commit then starts a new log.
#[tokio::test]
#[ignore = "needs Redis"]
async fn garbage_at_the_end_of_a_log_never_blocks_the_channel() {
    let (server, adapter) = Server::connected().await;
    let mut raw = server.raw().await;
    let kept = revocation(1);
    let genuine = commit_ok(&adapter, revocation_commit(&kept)).await.encode();
    let mut other_channel = genuine.clone();
    other_channel[1] = 1;
    let mut no_kind = genuine.clone();
    no_kind[2] = 9;
    let mut unlinked = genuine.clone();
    unlinked[60] = 1;
    let longer = [&genuine[..], b"more"].concat();
    let forged = [
        &b"garbage"[..],
        b"",
        &genuine,
        &other_channel,
        &no_kind,
        &unlinked,
        &longer,
    ];
    for garbage in forged {
        let epoch = head(&adapter).await.unwrap().incarnation;
        forge(&mut raw, "e", garbage).await;
        assert_eq!(head(&adapter).await, None);
        assert_eq!(
            adapter.lease(entry(1), nonce(), None, LONG_TTL).await.unwrap(),
            LeaseOutcome::NoLog
        );
        let late = start_epoch(&adapter, Some(epoch)).await;
        assert_eq!(late, Ok(false), "the scripts agree with the nodes");
        let first_commit = commit_ok(&adapter, invalidation(1)).await;
        assert_eq!(first_commit.head.previous, None);
        assert_ne!(first_commit.head.epoch(), epoch, "nodes notice the new log");
        assert_eq!(table(&adapter).await, std::slice::from_ref(&kept));
    }
    forge(&mut raw, "x", b"another field").await;
    assert_eq!(start_epoch(&adapter, None).await, Ok(true));
    assert_eq!(table(&adapter).await, [kept]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn after_a_log_is_deleted_the_new_one_has_the_tables_digest() {
    let (server, adapter) = Server::connected().await;
    let revocations = [revocation(1), revocation(2), revocation(3)];
    for revocation in &revocations[..2] {
        commit_ok(&adapter, revocation_commit(revocation)).await;
    }
    server.cli(&["DEL", LOG]);
    server.cli(&["HSET", BUCKET, "garbage", "garbage"]);
    commit_ok(&adapter, revocation_commit(&revocations[2])).await;
    assert_eq!(table(&adapter).await, revocations);
    // A revocation that is committed again into a new log counts once.
    server.cli(&["DEL", LOG]);
    commit_ok(&adapter, revocation_commit(&revocations[0])).await;
    assert_eq!(table(&adapter).await.len(), 3);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn entry_ids_never_go_back() {
    let (server, adapter) = Server::connected().await;
    let first = commit_ok(&adapter, invalidation(1)).await.head.position.id;
    let ahead = first.millis + 3_600_000;
    server.cli(&["XSETID", LOG, &format!("{ahead}-5")]);
    for sequence in 6..9 {
        let id = commit_ok(&adapter, invalidation(1)).await.head.position.id;
        assert_eq!((id.millis, id.sequence), (ahead, sequence));
    }
    assert_eq!(server.cli(&["XDEL", LOG, &format!("{ahead}-8")]), "1");
    let next = commit_ok(&adapter, invalidation(1)).await.head;
    assert_eq!((next.position.id.millis, next.position.id.sequence), (ahead, 9));
    assert_eq!(
        next.previous.unwrap().id.sequence,
        7,
        "it follows the last existing entry"
    );
    // The largest stream ID.
    server.cli(&["XSETID", LOG, &format!("{}-0", u64::MAX)]);
    assert_refused(&adapter.commit(invalidation(1)).await);
    assert_refused(&start_epoch(&adapter, Some(next.incarnation)).await);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_foreign_key_in_place_of_an_entry_is_overwritten() {
    let (server, adapter) = Server::connected().await;
    commit_ok(&adapter, invalidation(1)).await;
    let name = entry(2);
    let hex = hex::encode(name.as_bytes());
    server.cli(&["LPUSH", &format!("{ENTRY}{hex}"), "foreign"]);
    assert_eq!(Store::read(&*adapter, name).await.unwrap().value, None);
    assert!(!adapter.store(name, nonce(), b"v".to_vec(), LONG_TTL).await.unwrap());
    let taken = adapter.lease(name, nonce(), None, LONG_TTL).await.unwrap();
    assert!(matches!(taken, LeaseOutcome::Taken(..)), "{taken:?}");
}

/// Cache entries must not crowd out revocations: above `maxmemory` Redis still takes commits and new epochs.
#[tokio::test]
#[ignore = "needs Redis"]
async fn full_server_rejects_values_but_accepts_revocations() {
    let (server, adapter) = Server::connected().await;
    let first_commit = commit_ok(&adapter, invalidation(1)).await.head;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_full = |result: Result<(), PortError>| assert!(matches!(result, Err(PortError::Full(_))), "{result:?}");
    is_full(adapter.lease(entry(1), nonce(), None, LONG_TTL).await.map(drop));
    is_full(
        adapter
            .insert_if_absent(entry(1), b"v".to_vec(), None, LONG_TTL)
            .await
            .map(drop),
    );
    is_full(adapter.increment(entry(1).into(), 1, LONG_TTL).await.map(drop));
    // Without its registration a node would be blind.
    adapter.announce(b"m".to_vec(), b"r".to_vec()).await.unwrap();
    let revocation = revocation(1);
    commit_ok(&adapter, revocation_commit(&revocation)).await;
    assert_eq!(start_epoch(&adapter, Some(first_commit.incarnation)).await, Ok(true));
    assert_eq!(table(&adapter).await, [revocation], "reads still succeed");
    assert_eq!(Store::read(&*adapter, entry(1)).await.unwrap().value, None);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_clear_adds_no_key_and_those_of_counters_expire() {
    let (server, adapter) = Server::connected().await;
    let (name, group) = (entry(1), authmesh_proto::ident::ScopeId([1; 16]));
    let clear = || adapter.clear_counters(name.slot().channel, group, nonce());
    let has_keys = || server.cli(&["KEYS", "*}:c:*"]).contains(":c:");
    clear().await.unwrap();
    assert!(!has_keys());

    let group = Some(group);
    let key = authmesh_core::ports::CounterKey { name, group };
    adapter
        .increment(key, 1, std::time::Duration::from_millis(300))
        .await
        .unwrap();
    clear().await.unwrap();
    crate::fixture::eventually("the keys have expired", async || !has_keys()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_that_forgot_the_scripts_gets_them_again() {
    let (server, adapter) = Server::connected().await;
    for _ in 0..3 {
        commit_ok(&adapter, invalidation(1)).await;
        server.cli(&["SCRIPT", "FLUSH"]);
    }
    let from = commit_ok(&adapter, invalidation(1)).await.head.previous.unwrap();
    assert_eq!(
        Log::read(&*adapter, channel(), from, 10).await.unwrap().entries.len(),
        2
    );
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn an_eviction_policy_that_removes_revocations_is_refused() {
    let server = Server::with(&["--maxmemory-policy", "allkeys-lru"]).await;
    let refused = RedisAdapter::connect(server.config()).await.unwrap_err();
    let ConnectError::Refused(text) = &refused else {
        panic!("{refused:?}")
    };
    assert!(text.contains("allkeys-lru"), "{text}");
    assert!(text.contains("volatile-lru"), "{text}");
    let lazy = RedisAdapter::lazy(server.config()).unwrap();
    assert_refused(&lazy.commit(invalidation(1)).await);
    let danger = server.adapter(server.config().danger_any_eviction_policy(true)).await;
    commit_ok(&danger, invalidation(1)).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn credentials_are_checked_and_never_shown() {
    let server = Server::with(&["--requirepass", "right-s3cret"]).await;
    let refused = RedisAdapter::connect(server.config()).await.unwrap_err();
    assert!(
        matches!(&refused, ConnectError::Refused(text) if text.contains("redis.password")),
        "{refused}"
    );
    let wrong = server.config().password(Secret::new("wrong-s3cret"));
    let refused = RedisAdapter::connect(wrong).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Refused(_)), "{refused:?}");
    assert!(!format!("{refused} {refused:?}").contains("s3cret"));
    let adapter = server
        .adapter(server.config().password(Secret::new("right-s3cret")))
        .await;
    assert!(!format!("{adapter:?}").contains("s3cret"));
    commit_ok(&adapter, invalidation(1)).await;
    wait_until_notified(&adapter, &mut subscribe(&adapter).await).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_rotated_password_is_read_again_from_its_file() {
    let server = Server::with(&["--requirepass", "first-s3cret"]).await;
    let folder = tempfile::TempDir::new().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "first-s3cret\n").unwrap();
    // The file takes precedence.
    let config = server.config().password(Secret::new("wrong")).password_file(&file);
    let adapter = server.adapter(config).await;
    commit_ok(&adapter, invalidation(1)).await;
    let first = server.config().password(Secret::new("first-s3cret"));
    server.cli(&["-a", "first-s3cret", "CONFIG", "SET", "requirepass", "second-s3cret"]);
    let refused = RedisAdapter::connect(first).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Refused(_)), "{refused:?}");
    std::fs::write(&file, "second-s3cret").unwrap();
    server.cli(&["-a", "second-s3cret", "CLIENT", "KILL", "TYPE", "normal"]);
    eventually("the new password is used", async || {
        adapter.commit(invalidation(2)).await.is_ok()
    })
    .await;
    wait_until_notified(&adapter, &mut subscribe(&adapter).await).await;
}

/// Redis does not undo the writes of a script that fails halfway, so the script must undo them itself.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_missing_permission_is_named_and_half_a_commit_undone() {
    let (server, full) = Server::connected().await;
    let settings = |name: &str, rules: &[&str]| {
        let user = format!("ACL SETUSER {name} on >s3cret ~authmesh:* &authmesh:* +@all");
        let words: Vec<&str> = user.split(' ').chain(rules.iter().copied()).collect();
        assert_eq!(server.cli(&words), "OK");
        server.config().username(name).password(Secret::new("s3cret"))
    };
    let user = async |name: &str, rules: &[&str]| server.adapter(settings(name, rules)).await;
    let old = revocation(1);
    let new = revocation(2);
    let before = commit_ok(&full, revocation_commit(&old)).await;

    let no_append = user("no-append", &["-xadd"]).await;
    let mut higher = old.clone();
    higher.rank = 7;
    for revocation in [&new, &higher] {
        let result = no_append.commit(revocation_commit(revocation)).await;
        assert!(
            matches!(&result, Err(PortError::Unknown(text)) if text.contains("permission")),
            "{result:?}"
        );
    }
    assert_eq!(head(&full).await, Some(before.head));
    assert_eq!(table(&full).await, std::slice::from_ref(&old));

    let no_revocations = user("no-marks", &["-hset"]).await;
    let result = no_revocations.commit(revocation_commit(&new)).await;
    assert!(
        matches!(&result, Err(PortError::Refused(text)) if text.contains("permission")),
        "{result:?}"
    );
    assert_eq!(head(&full).await, Some(before.head));

    let mut notifications = subscribe(&full).await;
    let no_notification = user("no-notification", &["-spublish"]).await;
    let silent = commit_ok(&no_notification, revocation_commit(&new)).await;
    assert_eq!(silent.payload, Payload::Statement(b"a sealed statement".to_vec()));
    assert_eq!(
        head(&full).await,
        Some(silent.head),
        "a commit without a notification counts"
    );
    wait_until_notified(&full, &mut notifications).await;

    for command in ["eval", "evalsha"] {
        let no_scripts = settings("no-scripts", &["+@all", &format!("-{command}")]);
        let refused = RedisAdapter::connect(no_scripts).await.unwrap_err();
        assert!(
            matches!(&refused, ConnectError::Refused(text) if text.contains(&format!("'{command}'"))),
            "{refused:?}"
        );
        assert!(!format!("{refused:?}").contains("s3cret"));
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_permissions_that_are_listed_are_enough() {
    let server = Server::start().await;
    let user = ["ACL", "SETUSER", "least", "on", ">s3cret", "-@all"];
    assert_eq!(server.cli(&[&user, &listed_permissions()[..]].concat()), "OK");
    let config = server.config().username("least").password(Secret::new("s3cret"));
    let adapter = server.adapter(config).await;
    let kept = revocation(1);
    commit_ok(&adapter, revocation_commit(&kept)).await;
    let mut notifications = subscribe(&adapter).await;
    wait_until_notified(&adapter, &mut notifications).await;
    assert_eq!(table(&adapter).await, [kept]);
    let holder = nonce();
    let taken = adapter.lease(entry(1), holder, None, LONG_TTL).await.unwrap();
    assert!(matches!(taken, LeaseOutcome::Taken(..)));
    assert!(adapter.renew(entry(1), holder, LONG_TTL).await.unwrap());
    assert!(adapter.store(entry(1), holder, b"v".to_vec(), LONG_TTL).await.unwrap());
    adapter.release(entry(1), holder).await.unwrap();
    assert!(Store::read(&*adapter, entry(1)).await.unwrap().value.is_some());
    adapter
        .insert_if_absent(entry(2), b"v".to_vec(), None, LONG_TTL)
        .await
        .unwrap();
    for _ in 0..2 {
        adapter.increment(entry(1).into(), 1, LONG_TTL).await.unwrap();
    }
    adapter.announce(b"m".to_vec(), b"r".to_vec()).await.unwrap();
    assert_eq!(adapter.list().await.unwrap().len(), 1);
    adapter.forget(b"m".to_vec()).await.unwrap();
    let head = head(&adapter).await.unwrap();
    Log::read(&*adapter, channel(), head.position, 10).await.unwrap();
    assert_eq!(start_epoch(&adapter, Some(head.epoch())).await, Ok(true));
    assert!(adapter.load(channel(), None).await.is_ok(), "with a raised generation");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_without_tls_is_never_used_in_plain_text() {
    let server = Server::start().await;
    let url = server.url().replace("redis://", "rediss://");
    let config = RedisConfig::new(&url).unwrap().connect_timeout(Duration::from_secs(20));
    let refused = RedisAdapter::connect(config).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Refused(_)), "{refused:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn oversized_and_misplaced_values_are_never_sent() {
    let (_server, adapter) = Server::connected().await;
    let before = commit_ok(&adapter, invalidation(1)).await;
    let mut elsewhere = invalidation(1);
    let mut name = *entry(1).as_bytes();
    name[0] = 0xff;
    elsewhere.effect = Effect::Drop(authmesh_proto::ident::EntryName(name));
    assert_refused(&adapter.commit(elsewhere).await);
    let mut long = revocation(1);
    long.sealed = vec![0; 5000];
    assert_refused(&adapter.commit(revocation_commit(&long)).await);
    assert_refused(
        &adapter
            .insert_if_absent(entry(1), vec![0; (1 << 20) + 1], None, LONG_TTL)
            .await,
    );
    assert_refused(&adapter.announce(b"m".to_vec(), vec![0; 16 * 1024 + 1]).await);
    assert_eq!(head(&adapter).await, Some(before.head));
}

/// Names are encrypted. Still, a table has a field for each revocation, and the log the time of each.
#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_shows_how_many_revocations_there_are_and_when() {
    let (server, adapter) = Server::connected().await;
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let before = now();
    for field in 1..=3 {
        let entry = commit_ok(&adapter, revocation_commit(&revocation(field))).await;
        assert!((before..=now()).contains(&u128::from(entry.head.position.id.millis)));
    }
    let fields = server.cli(&["HLEN", BUCKET]);
    assert_eq!(fields, "4", "the three, and the digest of the bucket");
}
