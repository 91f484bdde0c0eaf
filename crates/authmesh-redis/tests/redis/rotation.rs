//! What a sealing key has encrypted in Redis, after the key was replaced.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use authmesh_core::ports::Log as _;
use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, KeyRing, Subject};
use authmesh_proto::crypto::{Context, Kind, NONCE_BYTES, SealKeyId, Sealer, key_of};
use authmesh_proto::ident::{ChannelId, Digest, Epoch, Origin, Position, StatementId, StreamId};
use authmesh_proto::log::{Head, LogEntry, Payload};
use authmesh_proto::statement::{Statement, StatementBody};
use authmesh_redis::RedisAdapter;
use authmesh_testkit::TestIssuer;

use crate::fixture::{LOG, channel, entry, eventually, nonce, unique};
use crate::nodes::{accepts, refuses};
use crate::server::Server;

const OLD: [u8; 32] = [2; 32];
const NEW: [u8; 32] = [3; 32];

fn ring(keys: &[[u8; 32]]) -> KeyRing {
    KeyRing::new([1; 32], keys.iter().copied()).unwrap()
}

fn id(key: [u8; 32]) -> Option<SealKeyId> {
    ring(&[key]).key_ids().next()
}

async fn node(name: &str, server: &Server, issuer: &TestIssuer, keys: &[[u8; 32]]) -> AuthMesh {
    let log_reader = LogReaderConfig {
        watermark_period: Duration::from_millis(100),
        mint_period: Duration::from_millis(500),
        audit_period: Duration::from_millis(50),
        ..LogReaderConfig::default()
    };
    AuthMesh::builder()
        .name(name)
        .key_ring(ring(keys))
        .log_reader(log_reader)
        .issuer(issuer.url(), issuer.source(), issuer.rules())
        .join(server.adapter(server.config()).await)
        .start()
        .await
        .unwrap()
}

/// How many elements of tables a key has encrypted, after checking that the digests of all tables are right.
async fn encrypted_with(adapter: &RedisAdapter, key: [u8; 32]) -> usize {
    let mut count = 0;
    for channel in ChannelId::all() {
        let table = adapter.load(channel, None).await.unwrap();
        let digests = table.marks.iter().map(|revocation| revocation.digest);
        let root = digests.fold(Digest::EMPTY, Digest::toggled);
        assert_eq!(table.head.map_or(Digest::EMPTY, |head| head.root), root);
        let revocations = table.marks.iter();
        count += revocations
            .filter(|revocation| key_of(Kind::Revocation, &revocation.sealed).ok() == id(key))
            .count();
    }
    count
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn rotation_reencrypts_all_revocations() {
    let (server, adapter) = Server::connected().await;
    let issuer = TestIssuer::new();
    let a = node("a", &server, &issuer, &[OLD]).await;
    let b = node("b", &server, &issuer, &[OLD]).await;
    let users: Vec<String> = (0..100).map(|n| format!("user {n}")).collect();
    let tokens: Vec<String> = users.iter().map(|user| issuer.token(user)).collect();
    for user in &users {
        a.revoke(Subject::new(issuer.url(), user)).await.unwrap();
    }
    // Nodes also store how long revocations live.
    assert!(encrypted_with(&adapter, OLD).await >= users.len());
    for keys in [&[OLD, NEW][..], &[NEW, OLD]] {
        a.set_key_ring(&ring(keys)).unwrap();
        b.set_key_ring(&ring(keys)).unwrap();
    }
    eventually("the new key has encrypted everything", async || {
        encrypted_with(&adapter, NEW).await >= users.len() && encrypted_with(&adapter, OLD).await == 0
    })
    .await;
    a.shutdown().await;
    b.shutdown().await;

    let c = node("c", &server, &issuer, &[NEW]).await;
    let bystander = issuer.token("bystander");
    eventually("a new node is coherent", async || accepts(&c, &bystander).await).await;
    for token in &tokens {
        assert!(refuses(&c, token).await);
    }
}

/// Nodes that start read log-only entries from up to nine days ago, unless a newer epoch has made them obsolete.
#[tokio::test]
#[ignore = "needs Redis"]
async fn log_only_entries_do_not_keep_a_key_in_the_ring() {
    let (server, adapter) = Server::connected().await;
    let issuer = TestIssuer::new();
    let statement = Statement {
        id: StatementId {
            origin: Origin(unique()),
            channel: channel(),
            counter: 1,
        },
        body: StatementBody::KeyInvalidation(entry(1)),
    };
    let context = Context::new().channel(channel());
    let sealer = Sealer::new(&ring(&[OLD]), "authmesh");
    let sealed = sealer.seal(Kind::Statement, &context, [5; NONCE_BYTES], &statement.encode());
    let an_hour_ago = SystemTime::now() - Duration::from_secs(3600);
    let millis = an_hour_ago.duration_since(UNIX_EPOCH).unwrap().as_millis();
    let id = StreamId {
        millis: millis.try_into().unwrap(),
        sequence: 0,
    };
    let log_only = LogEntry {
        channel: channel(),
        head: Head {
            incarnation: Epoch(unique()),
            generation: 1,
            position: Position { id, nonce: nonce() },
            previous: None,
            root: Digest::EMPTY,
        },
        payload: Payload::Bare(sealed),
    };
    let mut append = redis::cmd("XADD");
    append.arg(LOG).arg(format!("{millis}-0"));
    append.arg("e").arg(log_only.encode());
    append.exec_async(&mut server.raw().await).await.unwrap();
    let log_only = async || adapter.load(channel(), None).await.unwrap().bare.len();
    assert_eq!(log_only().await, 1);

    let a = node("a", &server, &issuer, &[OLD]).await;
    let bystander = issuer.token("bystander");
    eventually("a is coherent", async || accepts(&a, &bystander).await).await;
    assert_eq!(log_only().await, 1);
    a.set_key_ring(&ring(&[NEW, OLD])).unwrap();
    eventually("no node has to read it", async || log_only().await == 0).await;
    let b = node("b", &server, &issuer, &[NEW]).await;
    eventually("b is coherent", async || accepts(&b, &bystander).await).await;
}
