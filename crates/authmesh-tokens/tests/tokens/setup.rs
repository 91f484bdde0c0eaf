//! Nodes that share a table.

use std::sync::Arc;

use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Builder, KeyRing};
use authmesh_test_support::eventually;
#[cfg(feature = "sql")]
use authmesh_test_support::postgres::Postgres;
use authmesh_testkit::{TestClock, TestMesh, fast_log_reader, key_ring};
#[cfg(feature = "sql")]
use authmesh_tokens::SqlStore;
use authmesh_tokens::{MemoryStore, Row, Store, Table, Tokens, WithTokens as _};

pub(crate) const ISSUER: &str = "https://auth.example.com";
pub(crate) const AUDIENCE: &str = "orders-api";

/// A row that expired long ago, with an ID and an owner for each `n`.
pub(crate) fn row(n: u8) -> Row {
    Row {
        id: format!("ffffffff-ffff-8000-8000-0000000000{n:02x}").parse().unwrap(),
        owner: format!("user-{n}"),
        kind: "reset".into(),
        version: 1,
        created_at: 10,
        expires_at: 100,
        used_at: 0,
        ended_at: None,
        secret: vec![n],
        data: "{}".into(),
    }
}

/// Retries quickly, but polls the log as seldom as in production. Polling would take most of the CPU time of tests
/// with many nodes, or in which minutes pass.
pub(crate) fn rarely_polling() -> LogReaderConfig {
    let production = LogReaderConfig::default();
    LogReaderConfig {
        watermark_period: production.watermark_period,
        audit_period: production.audit_period,
        ..fast_log_reader()
    }
}

/// Nodes in memory whose table is in a database, or in memory too.
pub(crate) struct TokenCluster {
    pub(crate) mesh: TestMesh,
    pub(crate) tokens: Vec<Tokens>,
}

impl TokenCluster {
    /// Nodes with a table in memory.
    pub(crate) async fn in_memory(nodes: usize) -> Self {
        Self::on(nodes, MemoryStore::default()).await
    }

    /// Nodes with a table in this database. Every node has connections of its own.
    #[cfg(feature = "sql")]
    pub(crate) async fn on_postgres(nodes: usize, server: &Postgres) -> Self {
        Table::migrate(&server.url()).await.unwrap();
        Self::on_url(nodes, &server.url()).await
    }

    /// The same for any database that has the table already.
    #[cfg(feature = "sql")]
    pub(crate) async fn on_url(nodes: usize, url: &str) -> Self {
        // The machine may be busy.
        let timeout = std::time::Duration::from_secs(120);
        Self::with(nodes, |_| {
            Table::new(SqlStore::new(url).unwrap().statement_timeout(timeout))
        })
        .await
    }

    pub(crate) async fn on(nodes: usize, store: impl Store + 'static) -> Self {
        Self::on_table(nodes, Table::new(store)).await
    }

    pub(crate) async fn on_table(nodes: usize, table: Table) -> Self {
        Self::with(nodes, move |_| table.clone()).await
    }

    /// Every node has the table that the function returns for its number.
    pub(crate) async fn with(nodes: usize, table: impl Fn(usize) -> Table) -> Self {
        Self::at(TestClock::new(), nodes, table).await
    }

    /// Nodes with this clock.
    pub(crate) async fn at(clock: TestClock, nodes: usize, table: impl Fn(usize) -> Table) -> Self {
        Self::built(clock, &key_ring(), nodes, table).await
    }

    /// Nodes with this clock, whose tables have this key ring.
    pub(crate) async fn built(clock: TestClock, ring: &KeyRing, nodes: usize, table: impl Fn(usize) -> Table) -> Self {
        let clock = Arc::new(clock);
        let tables = (0..nodes).map(|node| table(node).ring(ring.clone()).clock(clock.clone()));
        let tables: Arc<[Table]> = tables.collect();
        let of_nodes = Arc::clone(&tables);
        let build = move |node: usize, builder: Builder| {
            let builder = builder.log_reader(rarely_polling());
            builder.tokens(&of_nodes[node], ISSUER, AUDIENCE)
        };
        let mesh = TestMesh::builder()
            .nodes(nodes)
            // Redis alone is enough here, and half the work.
            .gossip(false)
            .clock(clock)
            .customize(build)
            .start()
            .await;
        let mut tokens = Vec::new();
        for (node, table) in tables.iter().enumerate() {
            tokens.push(table.tokens(&mesh[node]).await.unwrap());
        }
        Self { mesh, tokens }
    }

    pub(crate) fn node(&self, node: usize) -> &AuthMesh {
        &self.mesh[node]
    }

    /// Waits until a node refuses the token. `what` names the wait if it fails.
    pub(crate) async fn until_refused(&self, node: usize, token: &str, what: &str) {
        let verifier = self.node(node).verifier();
        eventually(what, async || verifier.verify(token).await.is_err()).await;
    }
}
