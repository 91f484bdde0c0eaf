//! The nodes, and all clocks.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::proto::log_reader::LogReaderConfig;
use authmesh_core::{AuthMesh, Builder};
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::{Table, Tokens, WithTokens as _};
use tokio::time::{advance, sleep};

use super::Safeguard;
use super::database::{Database, Link};
use crate::setup::{AUDIENCE, ISSUER};

const START_TIME: u64 = 1_800_000_000;
/// How long nodes need after a sleep, until all are coherent and have read the signing keys.
const WAKES_WITHIN: u64 = 2;

/// How the next start of a node is configured.
#[derive(Debug, Clone, Copy)]
struct Settings {
    brand: &'static str,
    longest: Duration,
}

pub(crate) struct Cluster {
    mesh: TestMesh,
    pub(crate) database: Arc<Database>,
    pub(crate) links: Vec<Link>,
    clocks: Vec<Arc<TestClock>>,
    /// By how many seconds the clocks are wrong.
    pub(crate) skew: Vec<i64>,
    settings: Arc<Mutex<Settings>>,
    /// The table of each node that was built last.
    tables: Arc<Mutex<Vec<Option<Table>>>>,
    /// `None`: the node is down.
    tokens: Vec<Option<Tokens>>,
}

impl Cluster {
    pub(crate) async fn new(nodes: usize, without: Option<Safeguard>) -> Self {
        let clock = || TestClock::at(START_TIME);
        let database = Arc::new(Database::new(clock(), without));
        let link = |_| Link {
            database: Arc::clone(&database),
            is_cut: Arc::new(AtomicBool::new(false)),
        };
        let links: Vec<Link> = (0..nodes).map(link).collect();
        let clocks: Vec<_> = (0..nodes).map(|_| Arc::new(clock())).collect();
        let settings = Arc::new(Mutex::new(Settings {
            brand: "authmesh",
            longest: Duration::from_secs(86_400),
        }));
        let tables: Arc<Mutex<Vec<Option<Table>>>> = Arc::new(Mutex::new(vec![None; nodes]));
        let build = {
            let links = links.clone();
            let clocks = clocks.clone();
            let settings = settings.clone();
            let tables = tables.clone();
            move |node: usize, builder: Builder| {
                let Settings { brand, longest } = *settings.lock().unwrap();
                let table = Table::new(links[node].clone()).ring(key_ring()).prefix(brand).unwrap();
                let table = table.clock(clocks[node].clone());
                tables.lock().unwrap()[node] = Some(table.clone());
                let builder = builder.clock(clocks[node].clone()).max_token_lifetime(longest);
                builder
                    .log_reader(LogReaderConfig::default())
                    .tokens(&table, ISSUER, AUDIENCE)
            }
        };
        let mesh = TestMesh::builder()
            .nodes(nodes)
            .gossip(false)
            .clock(Arc::new(clock()))
            .customize(build)
            .start()
            .await;
        let mut cluster = Self {
            mesh,
            database,
            links,
            clocks,
            skew: vec![0; nodes],
            settings,
            tables,
            tokens: vec![None; nodes],
        };
        for node in 0..nodes {
            cluster.open(node).await;
        }
        cluster
    }

    async fn open(&mut self, node: usize) {
        let table = self.tables.lock().unwrap()[node].clone().unwrap();
        self.tokens[node] = Some(table.tokens(&self.mesh[node]).await.unwrap());
    }

    /// The true time, in seconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.mesh.clock().unix()
    }

    /// Seconds since the month began.
    pub(crate) fn age(&self) -> u64 {
        self.now() - START_TIME
    }

    /// Sleeps, if there is time for it, and wakes up shortly before this second of the month.
    pub(crate) async fn sleep_until(&self, second: u64) {
        let left = second.saturating_sub(self.age());
        if left > 3 * WAKES_WITHIN {
            advance(Duration::from_secs(left - WAKES_WITHIN)).await;
        }
        sleep(Duration::from_secs(second.saturating_sub(self.age()))).await;
    }

    /// Lets so many seconds pass.
    pub(crate) async fn pass(&self, seconds: u64) {
        self.sleep_until(self.age() + seconds).await;
    }

    pub(crate) fn node(&self, node: usize) -> (&AuthMesh, &Tokens) {
        (&self.mesh[node], self.tokens[node].as_ref().unwrap())
    }

    /// The nodes that run.
    pub(crate) fn up(&self) -> Vec<usize> {
        (0..self.tokens.len())
            .filter(|node| self.tokens[*node].is_some())
            .collect()
    }

    pub(crate) async fn stop(&mut self, node: usize, is_graceful: bool) {
        if self.tokens[node].take().is_none() {
            return;
        }
        match is_graceful {
            true => self.mesh.stop(node).await,
            false => self.mesh.crash(node).await,
        }
    }

    pub(crate) async fn start(&mut self, node: usize) {
        if self.tokens[node].is_none() {
            self.mesh.restart(node).await;
            self.open(node).await;
        }
    }

    /// All nodes start again with other settings.
    pub(crate) fn change_settings(&self) {
        let mut settings = self.settings.lock().unwrap();
        settings.brand = if settings.brand == "authmesh" {
            "shop"
        } else {
            "authmesh"
        };
        settings.longest = if settings.longest.as_secs() == 86_400 { 7 } else { 1 } * Duration::from_secs(86_400);
    }

    pub(crate) fn lose_cache(&self) {
        self.mesh.cluster().wipe();
    }

    pub(crate) fn set_clock(&mut self, node: usize, skew: i64) {
        self.clocks[node].jump_to(self.now().saturating_add_signed(skew));
        self.skew[node] = skew;
    }

    pub(crate) fn cut(&self, node: usize, is_cut: bool) {
        self.links[node].is_cut.store(is_cut, Ordering::SeqCst);
    }
}
