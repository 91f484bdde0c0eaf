use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::KeyRing;
use authmesh_core::clock::ManualClock;
use authmesh_core::ports::{BoxFuture, Now};

use super::*;
use crate::store::{MemoryStore, StoreError, Sweep};

const ISSUER: &str = "https://auth.example.com";
const START: Unix = 1_800_000_000;
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);
/// `max-age` of the published key set.
const JWKS_MAX_AGE: Duration = Duration::from_secs(300);

fn kids(document: &str) -> Vec<String> {
    let jwks: Json = serde_json::from_str(document).unwrap();
    let keys = jwks["keys"].as_array().unwrap().iter();
    keys.map(|key| key["kid"].as_str().unwrap().to_owned()).collect()
}

fn clock(wall: Unix) -> Arc<ManualClock> {
    Arc::new(ManualClock::new(Now { wall, ..Now::default() }))
}

/// A ring with these sealing keys.
fn ring(keys: &[u8]) -> KeyRing {
    KeyRing::new([1; 32], keys.iter().map(|key| [*key; 32])).unwrap()
}

fn node(store: &Arc<dyn Store>, clock: &Arc<ManualClock>, keys: &[u8]) -> SigningKeys {
    let ring = (!keys.is_empty()).then(|| Arc::new(Ring::new(ring(keys))));
    SigningKeys::new(
        Arc::clone(store),
        ring,
        Arc::new(TableClock::new(Arc::clone(clock) as _)),
        ISSUER.to_owned(),
        SigningAlgorithm::Es256,
    )
}

/// The `kid` of a token that a node signs.
fn signer(node: &SigningKeys) -> String {
    let token = node.sign(&Claims::new("alice", "orders-api")).unwrap();
    let header = authmesh_core::jose::base64url::decode(token.split('.').next().unwrap().as_bytes()).unwrap();
    let header: Json = serde_json::from_slice(&header).unwrap();
    header["kid"].as_str().unwrap().to_owned()
}

/// Over three months, with a verifier that reads the key set once a day, and tokens that are valid for a day.
#[tokio::test]
async fn a_rotation_refuses_no_valid_token() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let clock = clock(START);
    // Two nodes sign, and a service without the ring publishes.
    let nodes = [(); 2].map(|()| node(&store, &clock, &[2]));
    let service = node(&store, &clock, &[]);
    nodes[0].load().await.unwrap();
    let mut known = Vec::new();
    let mut signers = BTreeSet::new();
    let mut signed = Vec::new();
    for hour in 0..24 * 95 {
        if hour % 24 == 0 {
            known = kids(&service.load().await.unwrap().0);
            assert!(known.len() <= 3, "old keys leave the set");
        }
        let node = &nodes[hour % 2];
        node.load().await.unwrap();
        let signer = signer(node);
        signers.insert(signer.clone());
        signed.push(signer);
        // Those of the last day are still valid.
        for kid in signed.iter().rev().take(24) {
            assert!(known.contains(kid), "hour {hour}: a verifier refuses a valid token");
        }
        clock.advance(HOUR);
    }
    assert_eq!(signers.len(), 4, "a key signs for a month");
}

/// A node started with a clock that was ahead, and an operator rotates.
#[tokio::test]
async fn a_key_from_a_future_clock_harms_nothing() {
    for is_first in [false, true] {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let right = clock(START);
        let present = node(&store, &right, &[2]);
        if !is_first {
            present.load().await.unwrap();
        }
        node(&store, &clock(START + 100 * DAY.as_secs()), &[2])
            .load()
            .await
            .unwrap();
        present.load().await.unwrap();
        if !is_first {
            present.rotate(None).await.unwrap().unwrap();
        }
        let mut signers = BTreeSet::new();
        for day in 0..200 {
            let public = kids(&present.document().unwrap());
            right.advance(DAY);
            // A node that starts on that day.
            let new = node(&store, &right, &[2]);
            new.load().await.unwrap();
            present.load().await.unwrap();
            assert!(public.contains(&signer(&new)), "day {day}: no verifier knows the key");
            assert_eq!(signer(&new), signer(&present), "day {day}");
            signers.insert(signer(&new));
        }
        assert!((6..=9).contains(&signers.len()), "{} keys in 200 days", signers.len());
    }
}

#[tokio::test]
async fn an_ordinary_rotation_waits_until_verifiers_know_the_key() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let clock = clock(START);
    let node = node(&store, &clock, &[2]);
    node.load().await.unwrap();
    let old = signer(&node);
    node.rotate(None).await.unwrap().unwrap();
    // Repeated, it changes nothing.
    node.rotate(None).await.unwrap().unwrap();
    assert_eq!(kids(&node.document().unwrap()).len(), 2, "the next key is published");
    clock.advance(JWKS_MAX_AGE);
    node.load().await.unwrap();
    assert_eq!(signer(&node), old, "a verifier may still have the former key set");
    clock.advance(JWKS_MAX_AGE);
    node.load().await.unwrap();
    assert_ne!(signer(&node), old);
    clock.advance(DAY);
    node.load().await.unwrap();
    assert!(
        kids(&node.document().unwrap()).contains(&old),
        "its last tokens are still valid"
    );

    let compromised = signer(&node);
    node.rotate(Some(&compromised)).await.unwrap().unwrap();
    assert_ne!(signer(&node), compromised);
    assert!(!kids(&node.document().unwrap()).contains(&compromised));
}

/// A store in which every later insert loses a race.
#[derive(Debug, Default)]
struct ContendedStore(MemoryStore);

impl Store for ContendedStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        match row.created_at > START {
            true => Box::pin(async { Ok(false) }),
            false => self.0.insert(row),
        }
    }
    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        self.0.get(id)
    }
    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.0.list(owner, kind, limit)
    }
    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        self.0.page(after, limit)
    }
    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.0.swap(row)
    }
    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: Unix,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.0.end(owner, kinds, now)
    }
    fn touch(&self, id: TokenId, used_at: Unix) -> BoxFuture<'_, Result<(), StoreError>> {
        self.0.touch(id, used_at)
    }
    fn sweep<'a>(&'a self, what: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.0.sweep(what, limit)
    }
}

#[tokio::test]
async fn keys_stay_in_use_if_the_next_one_cannot_be_added() {
    let store: Arc<dyn Store> = Arc::new(ContendedStore::default());
    let clock = clock(START);
    let running = node(&store, &clock, &[2]);
    running.load().await.unwrap();
    clock.advance(31 * DAY);
    let started = node(&store, &clock, &[2]);
    started.load().await.unwrap();
    running.load().await.unwrap();
    assert_eq!(signer(&started), signer(&running));
}

/// The ring has lost the key that sealed the present signing key.
#[tokio::test]
async fn undecryptable_signing_key_is_published_and_replaced() {
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let clock = clock(START);
    let before = node(&store, &clock, &[2]);
    before.load().await.unwrap();
    let old = signer(&before);

    let after = node(&store, &clock, &[3]);
    after.load().await.unwrap();
    let new = signer(&after);
    assert_ne!(new, old);
    assert_eq!(
        kids(&after.document().unwrap()).len(),
        2,
        "tokens of the old key are still valid"
    );
    // Nodes with different rings do not replace each other's keys.
    for _ in 0..20 {
        clock.advance(HOUR);
        before.load().await.unwrap();
        after.load().await.unwrap();
    }
    assert_eq!((signer(&before), signer(&after)), (old, new));
    assert_eq!(kids(&after.document().unwrap()).len(), 2);
}
