//! Invariant 5 when no node is left: revocations come back from the nodes' disks. A file restores revocations and
//! proves nothing else.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::with_former_snapshot;
use authmesh_core::keyring::RingFile;
use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::proto::ident::ChannelId;
use authmesh_core::{AuthMesh, CommitState, KeyRing, LogReaderConfig, Session, Subject, VerifyError};
use authmesh_testkit::Op;
use serde_json::json;
use tempfile::TempDir;

use crate::support::{
    TestIssuer, assert_all_revoked, builder, eventually, faulty_wire, is_revoked, join, manual_clock, node, until,
};

/// A temporary folder, removed at the end.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.0.path()).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| !name.ends_with(".lock"))
            .collect();
        names.sort();
        names
    }
}

/// A folder, the path of the file `marks` in it, and an issuer.
fn folder_and_issuer() -> (Folder, PathBuf, TestIssuer) {
    let folder = Folder::new();
    let path = folder.file("marks");
    (folder, path, TestIssuer::new())
}

/// A node that keeps its revocations in a file.
async fn keeping(name: &str, path: &Path, cluster: &Cluster, issuer: &TestIssuer) -> AuthMesh {
    join(builder(name, issuer).snapshot(path), cluster).await
}

/// The same alone in a new cluster, with these keys in its ring.
async fn with_keys(keys: &[u8], path: &Path, issuer: &TestIssuer) -> AuthMesh {
    let builder = builder("a", issuer).key_ring(key_ring(keys));
    join(builder.snapshot(path), &Cluster::new()).await
}

fn key_ring(keys: &[u8]) -> KeyRing {
    KeyRing::new([1; 32], keys.iter().map(|key| [*key; 32])).unwrap()
}

/// How many revocations a node has, and how many files and statements it could not open.
fn revocations_and_unopened(mesh: &AuthMesh) -> (usize, u64) {
    (mesh.stats().revocations(), mesh.stats().counts.decryption_failures())
}

/// Writes a file with the revocations of some users, and returns their tokens.
async fn kept(path: &Path, issuer: &TestIssuer, count: usize) -> Vec<String> {
    let a = keeping("a", path, &Cluster::new(), issuer).await;
    let mut tokens = Vec::new();
    for n in 0..count {
        let user = format!("user-{n}");
        tokens.push(issuer.token(&user));
        let revocation = a.revoke(Subject::new(issuer.url(), user));
        revocation.why("x".repeat(256)).await.unwrap();
    }
    a.shutdown().await;
    tokens
}

#[tokio::test]
async fn files_restore_revocations_after_all_nodes_are_gone() {
    let folder = Folder::new();
    let issuer = TestIssuer::new();
    let cluster = Cluster::new();
    let names = ["a", "b", "c"];
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(keeping(name, &folder.file(name), &cluster, &issuer).await);
    }
    let spared = issuer.token_with(json!({"sub": "alice", "sid": "s1"}));
    let covered = [
        issuer.token_with(json!({"sub": "alice", "sid": "s2"})),
        issuer.token_with(json!({"sub": "bob", "sid": "s3"})),
    ];
    let revocation = nodes[0].revoke(Subject::new(issuer.url(), "alice")).why("left");
    revocation.except_session("s1").await.unwrap();
    nodes[1].revoke(Session::new(issuer.url(), "s3")).await.unwrap();
    for node in &nodes {
        for token in &covered {
            eventually("every node has the revocation", || is_revoked(node, token)).await;
        }
        node.shutdown().await;
    }
    cluster.wipe();
    assert_eq!(folder.names(), names, "one file each, and no others");

    // One node comes back with its file, and another one never had a file.
    let a = keeping("a", &folder.file("a"), &cluster, &issuer).await;
    let new = node("new", &cluster, &issuer).await;
    for node in [&a, &new] {
        for token in &covered {
            eventually("the revocation is back", || is_revoked(node, token)).await;
        }
        node.verifier().verify(&spared).await.unwrap();
    }
    // The table has the revocations again, so the node with the file is no longer needed.
    a.shutdown().await;
    new.shutdown().await;
    let successor = node("heir", &cluster, &issuer).await;
    assert_all_revoked(&successor, &covered).await;
    let revocations = successor
        .revocations_for(Subject::new(issuer.url(), "alice"))
        .await
        .unwrap();
    assert_eq!(revocations[0].why, "left", "the note is restored too");
}

/// The log is not empty, but lacks revocations that the joiner has in its file.
#[tokio::test]
async fn a_joiner_commits_what_the_table_lacks() {
    let (_folder, path, issuer) = folder_and_issuer();
    let tokens = kept(&path, &issuer, 40).await;
    // Another cluster, which runs and has never heard of them.
    let cluster = Cluster::new();
    let b = node("b", &cluster, &issuer).await;
    b.verifier().verify(&tokens[0]).await.unwrap();
    let a = keeping("a", &path, &cluster, &issuer).await;
    for token in &tokens {
        assert!(is_revoked(&a, token).await, "before any other node knows");
        eventually("b has the revocation", || is_revoked(&b, token)).await;
    }
}

#[tokio::test]
async fn a_file_does_not_make_a_node_coherent() {
    let (_folder, path, issuer) = folder_and_issuer();
    let tokens = kept(&path, &issuer, 1).await;
    let wire = faulty_wire(&Cluster::new());
    wire.faults().cut();
    let a = builder("a", &issuer).join(Arc::clone(&wire)).snapshot(&path);
    let a = a.start().await.unwrap();
    assert!(!a.is_ready());
    assert!(!a.health().coherent);
    assert_eq!(a.stats().revocations(), 1);
    for token in [&tokens[0], &issuer.token_with(json!({}))] {
        let answer = a.verifier().verify(token).await;
        let refused = matches!(answer, Err(VerifyError::Blind { .. } | VerifyError::Revoked(_)));
        assert!(refused, "{answer:?}");
    }
    let other = a.verifier().verify(issuer.token("bob")).await;
    assert!(matches!(other, Err(VerifyError::Blind { .. })), "{other:?}");
    wire.faults().clear();
    until("a is coherent", || a.health().coherent).await;
    assert!(is_revoked(&a, &tokens[0]).await);
}

/// Writing very many takes a while. What was revoked is known all the same.
#[tokio::test]
async fn a_node_serves_while_it_writes_its_file_into_an_empty_redis() {
    let (_folder, path, issuer) = folder_and_issuer();
    let tokens = kept(&path, &issuer, 3).await;
    let wire = faulty_wire(&Cluster::new());
    wire.faults().on(Op::Commit).hang();
    let a = builder("a", &issuer).join(Arc::clone(&wire)).snapshot(&path);
    let a = a.start().await.unwrap();
    assert!(a.is_ready(), "others may have revoked more");
    assert!(!a.health().coherent, "others may have revoked more");
    assert!(is_revoked(&a, &tokens[0]).await);
    a.verifier().verify(issuer.token("bob")).await.unwrap();
    wire.faults().clear();
    until("all is written", || a.health().coherent).await;
}

/// Nothing in a Redis says that it holds only a part.
#[tokio::test]
async fn a_joiner_waits_for_what_another_node_still_writes() {
    let folder = Folder::new();
    let issuer = TestIssuer::new();
    let cluster = Cluster::new();
    let path = folder.file("marks");
    let tokens = kept(&path, &issuer, 3).await;
    let wire = faulty_wire(&cluster);
    wire.faults().on(Op::Commit).hang();
    let log_reader = LogReaderConfig {
        mint_period: Duration::from_secs(1),
        ..LogReaderConfig::default()
    };
    let a = builder("a", &issuer).log_reader(log_reader).join(Arc::clone(&wire));
    let _a = a.snapshot(&path).start().await.unwrap();
    let b = join(builder("b", &issuer), &cluster).await;
    assert!(!b.is_ready());
    assert!(!b.health().coherent);
    let answer = b.verifier().verify(&tokens[0]).await;
    assert!(matches!(answer, Err(VerifyError::Blind { .. })), "{answer:?}");
    wire.faults().clear();
    until("b is coherent", || b.health().coherent).await;
    assert_all_revoked(&b, &tokens).await;
}

/// Each case names the damage, and how many revocations can still be read.
#[tokio::test]
async fn a_damaged_file_is_set_aside_and_its_good_parts_count() {
    let (folder, path, issuer) = folder_and_issuer();
    // At least two parts, and the one that ends the file.
    let count = 600;
    kept(&path, &issuer, count).await;
    let good = std::fs::read(&path).unwrap();
    let changed = |at: usize| {
        let mut bytes = good.clone();
        bytes[at] ^= 1;
        bytes
    };
    let mut trailing = good.clone();
    trailing.extend([0; 64]);
    let foreign = {
        let path = folder.file("foreign");
        let other = builder("f", &issuer).cluster("another").snapshot(&path);
        let other = other.start().await.unwrap();
        other.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
        other.shutdown().await;
        let bytes = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        bytes
    };
    let end = good.len();
    let bad = [
        ("empty", Vec::new(), 0),
        ("garbage", b"not a snapshot, and longer than its header is".to_vec(), 0),
        ("another version", changed(14), 0),
        ("another name", changed(20), 0),
        ("a length", changed(31), 0),
        ("the first part", changed(40), 0),
        ("the last part", changed(end - 1), count),
        ("cut in the header", good[..20].to_vec(), 0),
        ("cut in the first part", good[..100].to_vec(), 0),
        ("cut before the end", good[..end - 1].to_vec(), count),
        ("something behind it", trailing, count),
        ("of another cluster", foreign, 0),
    ];
    for (what, bytes, revocations) in bad {
        std::fs::write(&path, &bytes).unwrap();
        // Only a running cluster lets the node start.
        let cluster = Cluster::new();
        let b = node("b", &cluster, &issuer).await;
        let a = keeping("a", &path, &cluster, &issuer).await;
        // Until then, the node leaves the file alone.
        until("a is coherent", || a.health().coherent).await;
        assert_eq!(revocations_and_unopened(&a), (revocations, 1), "{what}");
        b.shutdown().await;
        a.shutdown().await;
        let names = folder.names();
        let aside: Vec<_> = names.iter().filter(|name| name.starts_with("marks.refused-")).collect();
        assert_eq!(aside.len(), 1, "{what}: {names:?}");
        let aside = folder.file(aside[0]);
        // The damaged file is kept as it was.
        assert_eq!(std::fs::read(&aside).unwrap(), bytes, "{what}");
        std::fs::remove_file(&aside).unwrap();
        // The file that took its place is good.
        let a = keeping("a", &path, &Cluster::new(), &issuer).await;
        assert_eq!(revocations_and_unopened(&a), (revocations, 0), "{what}");
        a.shutdown().await;
    }
}

#[tokio::test]
async fn a_file_opens_with_any_key_of_the_ring_and_no_other() {
    let (_folder, path, issuer) = folder_and_issuer();
    kept(&path, &issuer, 3).await;
    // Key 2 sealed the file. Then key 3 takes over, and key 2 leaves the ring. Key 4 is not in use.
    for (keys, found) in [(&[3, 2][..], (3, 0)), (&[3], (3, 0)), (&[4], (0, 1))] {
        let a = with_keys(keys, &path, &issuer).await;
        assert_eq!(revocations_and_unopened(&a), found, "{keys:?}");
        a.shutdown().await;
    }
}

#[tokio::test]
async fn a_running_node_reseals_its_file_for_a_new_key_ring() {
    let (folder, path, issuer) = folder_and_issuer();
    kept(&path, &issuer, 3).await;
    let a = keeping("a", &path, &Cluster::new(), &issuer).await;
    until("it was written", || folder.names() == ["marks"]).await;
    a.set_key_ring(&key_ring(&[3])).unwrap();
    a.shutdown().await;
    let a = with_keys(&[3], &path, &issuer).await;
    assert_eq!(revocations_and_unopened(&a), (3, 0));
    a.shutdown().await;
}

#[tokio::test]
async fn expired_revocations_in_a_file_are_not_committed() {
    let folder = Folder::new();
    let clock = manual_clock();
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let path = folder.file("marks");
    kept(&path, &issuer, 5).await;
    clock.advance(Duration::from_secs(3 * 86_400));
    let cluster = Cluster::with(Limits::default(), clock);
    let a = keeping("a", &path, &cluster, &issuer).await;
    // The clock may be wrong, so they apply for another hour.
    assert_eq!(a.stats().revocations(), 5);
    // The node has committed what it knows and the table lacks by the time it is ready.
    assert!(a.is_ready());
    for channel in ChannelId::all() {
        let table = authmesh_core::ports::Log::load(&cluster, channel, None).await.unwrap();
        // The table may have lifetime guarantees, which are shorter than a revocation with its reason.
        assert!(
            table.marks.iter().all(|mark| mark.sealed.len() < 256),
            "no node needs them"
        );
    }
}

#[tokio::test]
async fn a_snapshot_of_a_former_key_ring_keeps_a_node_unready_until_its_revocations_expire() {
    let folder = Folder::new();
    let clock = manual_clock();
    let issuer = TestIssuer::at(Arc::clone(&clock) as _);
    let (path, ring) = (folder.file("marks"), folder.file("ring"));
    RingFile::generate().unwrap().create(&ring).unwrap();
    let former = builder("a", &issuer).key_ring_file(&ring).snapshot(&path);
    let former = former.start().await.unwrap();
    former.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();

    let start = || with_former_snapshot(builder("a", &issuer), path.clone(), ring.clone()).start_without_waiting();
    let waiting = start().await.unwrap();
    assert!(waiting.verifier().verify(&issuer.token("bob")).await.is_err());
    clock.advance(Duration::from_secs(3 * 86_400));
    start()
        .await
        .unwrap()
        .verifier()
        .verify(&issuer.token("bob"))
        .await
        .unwrap();
}

/// As in a rolling restart on one volume.
#[tokio::test]
async fn one_node_writes_a_file_and_its_successor_takes_it_over() {
    let (_folder, path, issuer) = folder_and_issuer();
    let tokens = ["alice", "bob", "carol"].map(|user| issuer.token(user));
    let alone = || builder("a", &issuer).snapshot(&path).start();
    let old = alone().await.unwrap();
    old.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    let new = alone().await.unwrap();
    new.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    assert!(!old.loses_revocations_on_restart());
    assert!(new.loses_revocations_on_restart());
    old.revoke(Subject::new(issuer.url(), "carol")).await.unwrap();
    old.shutdown().await;
    until("the heir owns the file", || !new.loses_revocations_on_restart()).await;
    new.shutdown().await;
    let last = alone().await.unwrap();
    assert_all_revoked(&last, &tokens).await;
}

/// The node that starts from a copy of the file sees what it would see after a crash at this instant.
async fn after_a_crash(path: &Path, issuer: &TestIssuer, lost_bytes: usize) -> AuthMesh {
    let bytes = std::fs::read(path).unwrap();
    let copy = path.with_extension("copy");
    std::fs::write(&copy, &bytes[..bytes.len() - lost_bytes]).unwrap();
    builder("a", issuer).snapshot(copy).start().await.unwrap()
}

#[tokio::test]
async fn a_single_node_writes_a_revocation_before_it_reports_the_commit() {
    let (_folder, path, issuer) = folder_and_issuer();
    let a = builder("a", &issuer).snapshot(&path).start().await.unwrap();
    let subject = |user: &str| Subject::new(issuer.url(), user);
    let before_the_revocations = issuer.now();
    let survives = async |user: &str| {
        let again = after_a_crash(&path, &issuer, 0).await;
        let token = issuer.mint().subject(user).issued_at(before_the_revocations).sign();
        assert!(is_revoked(&again, &token).await, "{user}");
        again.shutdown().await;
    };
    for user in ["ann", "ben"] {
        assert_eq!(a.revoke(subject(user)).await.unwrap().state, CommitState::Committed);
        survives(user).await;
    }
    a.revoke_all([subject("cem"), subject("dan")]).await.unwrap();
    survives("dan").await;
    assert_eq!(a.revoke_bulk([subject("eve")]).await.unwrap().committed, 1);
    survives("eve").await;
}

/// Rewriting the file for each receipt would make a list of revocations take quadratic time.
#[tokio::test(start_paused = true)]
async fn revocations_are_appended_and_the_file_is_compacted_later() {
    let (_folder, path, issuer) = folder_and_issuer();
    let a = builder("a", &issuer).snapshot(&path).start().await.unwrap();
    let revoke = async |user: &str| {
        a.revoke(Subject::new(issuer.url(), user)).await.unwrap();
        std::fs::read(&path).unwrap()
    };
    let first = revoke("ann").await;
    let second = revoke("ben").await;
    assert!(second.len() > first.len());
    assert!(second.starts_with(&first));

    // A crash in the middle of an append loses only the revocation that has no receipt yet.
    let again = after_a_crash(&path, &issuer, second.len() - first.len() - 40).await;
    assert!(again.is_ready());
    assert!(is_revoked(&again, &issuer.token("ann")).await);
    assert_eq!(revocations_and_unopened(&again), (1, 0));

    eventually("the file is one snapshot again", || async {
        let bytes = std::fs::read(&path).unwrap();
        bytes.windows(14).filter(|window| window == b"authmesh marks").count() == 1
    })
    .await;
}

#[tokio::test]
async fn a_node_that_cannot_write_its_file_says_so_with_the_receipt() {
    let folder = Folder::new();
    let issuer = TestIssuer::new();
    let a = builder("a", &issuer).snapshot(folder.file("marks"));
    let a = a.start().await.unwrap();
    a.revoke(Subject::new(issuer.url(), "ann")).await.unwrap();
    assert!(!a.loses_revocations_on_restart());
    drop(folder);
    a.revoke(Subject::new(issuer.url(), "ben")).await.unwrap();
    assert!(a.loses_revocations_on_restart());
}

#[tokio::test]
async fn a_node_without_a_cluster_and_a_file_forgets() {
    let folder = Folder::new();
    let issuer = TestIssuer::new();
    let alone = builder("a", &issuer).start().await.unwrap();
    assert!(alone.loses_revocations_on_restart());
    assert!(!node("b", &Cluster::new(), &issuer).await.loses_revocations_on_restart());
    let path = folder.file("marks");
    let keeps = builder("c", &issuer).snapshot(&path).start().await.unwrap();
    assert!(!keeps.loses_revocations_on_restart());
}

#[tokio::test]
async fn a_snapshot_needs_a_usable_path_and_a_key_ring() {
    let folder = Folder::new();
    let issuer = TestIssuer::new();
    let the_folder = folder.0.path().to_owned();
    for bad_path in [the_folder, folder.file("nowhere/marks"), PathBuf::from("/")] {
        let refused = builder("a", &issuer).snapshot(&bad_path).start().await.unwrap_err();
        assert_eq!(refused.setting, "snapshot", "{refused}");
    }
    let alone = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules());
    let refused = alone.snapshot(folder.file("marks")).start().await.unwrap_err();
    assert_eq!(refused.setting, "key_ring", "{refused}");
}

#[tokio::test]
async fn a_file_is_encrypted_and_only_its_owner_can_read_it() {
    let (folder, path, issuer) = folder_and_issuer();
    let lock = folder.file("marks.lock");
    std::fs::write(&lock, "").unwrap();
    kept(&path, &issuer, 2).await;
    let bytes = std::fs::read(&path).unwrap();
    for word in [&b"user-0"[..], b"xxxxxxxx", issuer.url().as_bytes()] {
        assert!(!bytes.windows(word.len()).any(|window| window == word));
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        for file in [path, lock] {
            let mode = std::fs::metadata(&file).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file:?}");
        }
    }
}

/// The manual tells operators how much room the file needs.
#[tokio::test]
async fn a_file_has_about_100_bytes_for_each_revocation() {
    let (_folder, path, issuer) = folder_and_issuer();
    let a = keeping("a", &path, &Cluster::new(), &issuer).await;
    for n in 0..500 {
        let revocation = a.revoke(Subject::new(issuer.url(), format!("user-{n}")));
        revocation.by("jane").why("signed out everywhere").await.unwrap();
    }
    a.shutdown().await;
    let bytes = std::fs::metadata(&path).unwrap().len() / 500;
    assert!((60..=140).contains(&bytes), "{bytes} bytes");
}
