//! Writes leave the rest of L1 alone, however many there are.

use std::future::ready;

use authmesh_core::{Cache, CacheValue, Namespace};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::Slot;

use crate::support::{
    SPACE, all_accepted, assert_all_hit, cache, entry, held_load, load, namer, one_node, two_nodes, user_tokens,
};

/// A key of [`cache`] that hashes to this slot.
fn key_in(slot: Slot) -> String {
    let namer = namer();
    let mut keys = (0..).map(|n| format!("neighbor-{n}"));
    keys.find(|key| namer.entry(SPACE, key.as_bytes()).slot() == slot)
        .unwrap()
}

fn namespace_slot(namespace: &str) -> Slot {
    namer().scope(ScopeKind::Tag, namespace, b"").slot()
}

fn tagged(text: &str, tags: impl Iterator<Item = usize>) -> CacheValue<String> {
    tags.map(|n| format!("group-{n}"))
        .fold(CacheValue::new(text.to_owned()), CacheValue::tag)
}

async fn read(cache: &Cache<String>, key: &str, value: CacheValue<String>) -> String {
    cache
        .get_or_load(key, || ready(Ok::<_, ()>(value)))
        .await
        .unwrap()
        .to_string()
}

#[tokio::test]
async fn other_entries_stay_in_l1() {
    const KEYS: usize = 1_000;
    const CHANGED: usize = 200;
    let (_, _, mesh) = one_node().await;
    let cache = mesh.cache(Namespace::new(SPACE).l2(false)).unwrap();
    for n in 0..KEYS {
        read(&cache, &n.to_string(), tagged("old", n..=n)).await;
    }

    for n in (0..CHANGED).step_by(2) {
        assert!(cache.remove(n.to_string()).await.unwrap().is_committed());
        assert!(
            cache
                .invalidate_tag(&format!("group-{}", n + 1))
                .await
                .unwrap()
                .is_committed()
        );
    }

    let evicted: Vec<usize> = (0..KEYS).filter(|n| cache.try_hit(n.to_string()).is_none()).collect();
    assert_eq!(evicted, Vec::from_iter(0..CHANGED));
}

#[tokio::test]
async fn a_key_takes_neither_its_namespace_nor_the_verdicts_with_it() {
    let (_, issuer, mesh) = one_node().await;
    let tokens = user_tokens(&issuer, 3);
    all_accepted(&mesh, &tokens).await;
    load(&mesh, "alice", "Alice").await;

    for namespace in [SPACE, "authmesh/verdict"] {
        let key = key_in(namespace_slot(namespace));
        // More often than a slot remembers names.
        for _ in 0..40 {
            assert!(cache(&mesh).remove(&key).await.unwrap().is_committed());
        }
    }

    assert_all_hit(&mesh, &tokens).await;
    assert!(cache(&mesh).try_hit("alice").is_some());
}

#[tokio::test]
async fn a_load_is_cached_although_another_key_changed_meanwhile() {
    let (_, _, mesh) = one_node().await;
    let neighbor = key_in(entry(SPACE, "alice").slot());
    let (loader, mut held) = held_load("Alice".to_owned().into());
    let users = cache(&mesh);

    let (loaded, ()) = tokio::join!(users.get_or_load("alice", loader), async {
        held.started().await;
        assert!(users.remove(neighbor).await.unwrap().is_committed());
        held.release();
    });

    assert_eq!(users.try_hit("alice"), Some(loaded.unwrap()));
}

#[tokio::test]
async fn a_value_with_too_many_tags_is_not_cached() {
    let (_, _, a, b) = two_nodes().await;
    let users = cache(&a);
    assert_eq!(read(&users, "alice", tagged("old", 0..17)).await, "old");
    assert_eq!(users.get("alice").await, None);
    assert_eq!(read(&cache(&b), "alice", tagged("new", 0..17)).await, "new");

    read(&users, "bob", tagged("old", (0..16).chain(0..16))).await;
    assert!(users.try_hit("bob").is_some(), "a repeated tag counts once");

    users.insert("bob", tagged("new", 0..17)).await.unwrap();
    assert_eq!(users.get("bob").await, None);
    let error = users.insert_if_absent("bob", tagged("new", 0..17)).await.unwrap_err();
    assert!(format!("{error:?}").contains("at most 16 tags"), "{error:?}");
    assert_eq!(a.stats().namespaces[0].uncacheable, 3);
}
