//! PostgreSQL with the table of token records, behind a relay that counts requests.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::mock_provider::AUDIENCE;
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::relay::{Chunk, Direction, Relay};
use authmesh_tokens::Table;

/// The `iss` of the tokens that the nodes sign.
pub const ISSUER: &str = "https://auth.test";

#[derive(Debug)]
pub struct TokenDatabase {
    pub postgres: Postgres,
    relay: Relay,
    requests: Arc<AtomicU64>,
    key_ring_file: PathBuf,
}

impl TokenDatabase {
    /// Creates the table, and its key ring below `folder`.
    pub async fn start(folder: &Path) -> Self {
        let postgres = Postgres::start().await;
        Table::migrate(&postgres.url()).await.expect("a new table");

        let requests = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&requests);
        let count_requests = move |chunk: &mut Chunk| {
            counter.fetch_add(u64::from(chunk.direction == Direction::Request), Ordering::Relaxed);
        };

        let folder = folder.join("tokens");
        std::fs::create_dir(&folder).expect("a folder for the key ring");
        Self {
            relay: Relay::filtered(postgres.address(), count_requests).await,
            postgres,
            requests,
            key_ring_file: key_ring(&folder),
        }
    }

    /// The section for a node's configuration.
    pub fn config(&self) -> String {
        format!(
            "\n[tokens]\ndatabase = \"postgres://postgres@{}/postgres\"\nkey_ring_file = {:?}\n\
             issuer = {ISSUER:?}\naudience = [{AUDIENCE:?}]\n",
            self.relay.address(),
            self.key_ring_file
        )
    }

    /// Number of round trips from the nodes.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}
