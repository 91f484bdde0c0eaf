//! Nodes that share a table, each at its own distance from it. Node 0 signs users out.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::sign_out::{RecordSelector, RecordSet, SignOutRequest, Wait};
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{Builder, RevocationRequest, SignOutReceipt, Subject};
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::internal::Access;
use authmesh_tokens::{Error, IssuedToken, NewToken, Row, Store as _, Table, TokenId, Tokens, WithTokens as _};
use tokio::time::sleep;

use crate::faulty_store::FaultyStore;
use crate::setup::{AUDIENCE, ISSUER, rarely_polling};

pub(crate) const API_KEYS: &str = "https://auth.example.com/api-keys";

pub(crate) struct Site {
    pub(crate) mesh: TestMesh,
    pub(crate) tokens: Vec<Tokens>,
    /// The table as each node reaches it.
    pub(crate) stores: Vec<FaultyStore>,
    /// The table without latency.
    pub(crate) table: FaultyStore,
}

impl Site {
    pub(crate) async fn start(nodes: usize, gossip: bool, latency: Duration, build: fn(Builder) -> Builder) -> Self {
        Self::at_distances(&vec![latency; nodes], gossip, build).await
    }

    pub(crate) async fn at_distances(latencies: &[Duration], gossip: bool, build: fn(Builder) -> Builder) -> Self {
        let clock = Arc::new(TestClock::at(1_800_000_000));
        let table = FaultyStore::default();
        let stores: Vec<_> = latencies.iter().map(|latency| table.at_distance(*latency)).collect();
        let tables: Arc<[Table]> = stores
            .iter()
            .map(|store| Table::new(store.clone()).ring(key_ring()).clock(clock.clone()))
            .collect();

        let builder = TestMesh::builder().nodes(tables.len()).gossip(gossip).clock(clock);
        let builder = builder.customize({
            let tables = Arc::clone(&tables);
            move |node, builder| build(builder.log_reader(rarely_polling())).tokens(&tables[node], ISSUER, AUDIENCE)
        });
        let mesh = builder.start().await;
        let mut tokens = Vec::new();
        for (node, table) in tables.iter().enumerate() {
            tokens.push(table.tokens(&mesh[node]).await.unwrap());
        }

        let site = Self {
            mesh,
            tokens,
            stores,
            table,
        };
        site.mesh.wait_until_coherent().await;
        let token = access_token(&site.tokens[0], &site.sign_in("first", "first").await).unwrap();
        for node in 0..latencies.len() {
            site.mesh.wait_until_accepted(node, &token).await;
        }
        site
    }

    pub(crate) async fn sign_in(&self, user: &str, client: &str) -> IssuedToken {
        let access = Access {
            audience: Some(AUDIENCE.to_owned()),
            client: Some(client.to_owned()),
            ..Access::default()
        };
        let session = NewToken::session(user).access(access);
        self.tokens[0].create(session).await.unwrap()
    }

    pub(crate) async fn sign_out(&self, request: SignOutRequest) -> SignOutReceipt {
        let receipts = self.mesh[0].sign_outs().sign_out(vec![request], Wait::default()).await;
        receipts.unwrap().remove(0)
    }

    /// Inserts copies of a row, which is much faster than creating as many tokens.
    pub(crate) async fn copy_row(&self, id: TokenId, count: usize, owner: impl Fn(usize) -> String) {
        let row = self.table.get(id).await.unwrap().unwrap();
        let id = id.to_string();
        for n in 0..count {
            let copy = Row {
                id: format!("{}{n:08x}", &id[..id.len() - 8]).parse().unwrap(),
                owner: owner(n),
                ..row.clone()
            };
            assert!(self.table.insert(&copy).await.unwrap());
        }
    }

    pub(crate) async fn sleep_until_next_second(&self) {
        let second = self.mesh.clock().unix();
        while self.mesh.clock().unix() == second {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Whether node 0 rejects the key whatever its `iat` is.
    pub(crate) fn is_key_revoked_by_id(&self, id: TokenId) -> bool {
        let id = id.to_string();
        let values = [(ScopeKind::JwtId, id.as_bytes())];
        self.mesh[0]
            .revoked_by(API_KEYS, self.mesh.clock().unix() + 60, &values)
            .is_some()
    }

    pub(crate) async fn has_ended(&self, id: TokenId) -> bool {
        self.table.get(id).await.unwrap().unwrap().ended_at.is_some()
    }
}

pub(crate) fn access_token(tokens: &Tokens, session: &IssuedToken) -> Result<String, Error> {
    tokens.sign(session.access.as_ref().unwrap().apply(session.claims(AUDIENCE)))
}

/// As the admin API builds it.
pub(crate) fn request(issuer: &str, order: RevocationRequest, selector: RecordSelector) -> SignOutRequest {
    SignOutRequest {
        issuer: Some(issuer.to_owned()),
        records: Some(RecordSet {
            issuer: Some(issuer.to_owned()),
            selectors: vec![selector],
        }),
        ..SignOutRequest::new(order)
    }
}

pub(crate) fn user(id: &str) -> SignOutRequest {
    user_at(ISSUER, id)
}

pub(crate) fn user_at(issuer: &str, id: &str) -> SignOutRequest {
    let order = Subject::exact(issuer, id).into();
    request(issuer, order, RecordSelector::Subject(id.to_owned()))
}

pub(crate) fn with_cutoff(mut request: SignOutRequest, cutoff: u64) -> SignOutRequest {
    request.order = request.order.not_before(cutoff);
    request
}
