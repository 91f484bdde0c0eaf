//! Values and locks in the servers' cache API. Whatever was stored must still be there later.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::client::{Answer, Method, RequestBuilder};
use authmesh_test_support::ports::Port;
use authmesh_test_support::rng::Rng;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, sleep_until};

use super::budgets::{Item, Operation, UNCONFIRMED, is_refusal};
use super::schedule::run_all;
use super::site::{Site, require_success, send};
use crate::deployment::{CACHE_API_TOKEN, Deployment};
use crate::runner::MAX_STALENESS;

/// The ages at which a new value is read, and at which a second caller tries to take a new lock.
pub(super) const CHECK_AGES: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_secs(10),
    Duration::from_secs(60),
];
/// How long a hot key keeps its value, and then its lock. A whole round must fit into a second.
const HOT_HOLD_TIME: Duration = Duration::from_millis(300);
/// Besides its overwrites, a round of a hot key stores a value, deletes it, and takes a lock.
pub(super) const FURTHER_WRITES_PER_ROUND: u32 = 3;
/// A second caller tries to take a busy lock once in each of these seconds, which outlast the starts of a phase.
const BUSY_LOCK_SECONDS: RangeInclusive<u64> = 1..=60;
/// The `ttl` outlasts the last check.
const WRITE_QUERY: &str = "ttl=2m&tag=shop";

/// A key that is overwritten often. Its value is the number of its current round.
#[derive(Debug)]
pub(super) struct HotKey {
    key: u64,
    /// When each round had stored its value.
    stored_at: Vec<Instant>,
}

impl HotKey {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            key: rng.next_u64(),
            stored_at: Vec::new(),
        }
    }

    fn next_value(&self) -> u64 {
        self.stored_at.len() as u64
    }

    /// A node may return a replaced value until the invalidation reaches it.
    fn may_return(&self, value: u64, read_at: Instant) -> bool {
        let replaced_at = self.stored_at.get((value as usize).saturating_add(1));
        value < self.next_value() && replaced_at.is_none_or(|at| read_at <= *at + MAX_STALENESS)
    }
}

/// A write that has succeeded.
#[derive(Clone, Copy, Debug)]
struct Written {
    key: u64,
    server: usize,
    began: Instant,
    /// Whether the server has said that no other node has the value.
    is_local: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteError {
    /// The write had no effect.
    Refused,
    /// The write may still take effect, and then removes a later value of its key.
    Unknown,
}

#[derive(Debug)]
pub(super) struct ValueClient {
    site: Arc<Site>,
    cache_apis: Vec<SocketAddr>,
    /// The checks that are not due when the traffic stops are dropped.
    running: watch::Receiver<bool>,
}

impl ValueClient {
    pub(super) fn new(site: &Arc<Site>, deployment: &Deployment, running: watch::Receiver<bool>) -> Self {
        Self {
            site: Arc::clone(site),
            cache_apis: deployment.cache_api_ports.iter().map(Port::address).collect(),
            running,
        }
    }

    /// Stores a value under a new key, and never reads it.
    pub(super) async fn import(self: Arc<Self>, mut rng: Rng) {
        let key = rng.next_u64();
        let _ = self.store(key, key, &mut rng).await;
    }

    /// Stores a value under a new key, and reads it at each of the [`CHECK_AGES`].
    pub(super) async fn store_and_check(self: Arc<Self>, mut rng: Rng) {
        let key = rng.next_u64();
        let Ok(written) = self.store(key, key, &mut rng).await else {
            return;
        };

        for age in CHECK_AGES {
            let is_right = |value, _| value == key;
            if !self.await_age(written, age).await || !self.check_value(written, age, is_right, &mut rng).await {
                return;
            }
        }
    }

    /// Takes a new lock, which a second caller then tries to take at each of the [`CHECK_AGES`].
    pub(super) async fn lock_and_check(self: Arc<Self>, mut rng: Rng) {
        let key = rng.next_u64();
        let Ok(written) = self.lock(key, key, &mut rng).await else {
            return;
        };

        for age in CHECK_AGES {
            if !self.await_age(written, age).await || self.check_lock(written, age, &mut rng).await != Ok(true) {
                return;
            }
        }
    }

    /// Releases a lock that nobody holds, which still adds an invalidation to its log.
    pub(super) async fn release(self: Arc<Self>, key: u64, mut rng: Rng) {
        let _ = self.delete(key, &mut rng).await;
    }

    /// Takes a lock that has been released often. The returned future tries to take it again, as a second caller.
    pub(super) async fn hold_busy_lock(self: Arc<Self>, key: u64, mut rng: Rng) -> Option<impl Future<Output = ()>> {
        let written = self.lock(key, key, &mut rng).await.ok()?;

        Some(async move {
            for age in BUSY_LOCK_SECONDS.map(Duration::from_secs) {
                if !self.await_age(written, age).await || self.check_lock(written, age, &mut rng).await == Ok(false) {
                    return;
                }
            }
        })
    }

    /// Overwrites a hot key once, without a check.
    pub(super) async fn overwrite(self: Arc<Self>, hot_key: Arc<Mutex<HotKey>>, mut rng: Rng) {
        let (key, value) = {
            let hot_key = hot_key.lock().await;
            (hot_key.key, hot_key.next_value())
        };
        let _ = self.store(key, value, &mut rng).await;
    }

    /// Overwrites a key several times at once. The key must then keep its last value, and after that a lock.
    ///
    /// Does nothing while the previous round runs, because a key may be empty during a write.
    pub(super) async fn run_round(self: Arc<Self>, hot_key: Arc<Mutex<HotKey>>, overwrites: u32, mut rng: Rng) {
        let Ok(mut hot_key) = hot_key.try_lock() else {
            return;
        };
        if self.try_round(&mut hot_key, overwrites, &mut rng).await == Err(WriteError::Unknown) {
            *hot_key = HotKey::new(&mut rng);
        }
    }

    async fn try_round(
        self: &Arc<Self>,
        hot_key: &mut HotKey,
        overwrites: u32,
        rng: &mut Rng,
    ) -> Result<(), WriteError> {
        let (key, value) = (hot_key.key, hot_key.next_value());
        let seed = rng.next_u64();
        let writes = (0..overwrites).map(|number| {
            let client = Arc::clone(self);
            async move {
                client
                    .store(key, value, &mut Rng::new(seed, &[number.into()]))
                    .await
                    .err()
            }
        });
        if run_all(writes).await.contains(&Some(WriteError::Unknown)) {
            return Err(WriteError::Unknown);
        }

        let written = self.store(key, value, rng).await?;
        hot_key.stored_at.push(Instant::now());
        sleep(HOT_HOLD_TIME).await;
        let is_right = |value, read_at| hot_key.may_return(value, read_at);
        self.check_value(written, HOT_HOLD_TIME, is_right, rng).await;

        self.delete(key, rng).await?;
        // Taking a lock invalidates nothing, so the key stays usable after a failure.
        if let Ok(written) = self.lock(key, value, rng).await {
            sleep(HOT_HOLD_TIME).await;
            let _ = self.check_lock(written, HOT_HOLD_TIME, rng).await;
        }
        Ok(())
    }

    /// Returns `false` if the traffic stops first.
    async fn await_age(&self, written: Written, age: Duration) -> bool {
        let mut running = self.running.clone();
        tokio::select! {
            () = sleep_until((written.began + age).into()) => true,
            _ = running.wait_for(|is_running| !is_running) => false,
        }
    }

    async fn store(&self, key: u64, value: u64, rng: &mut Rng) -> Result<Written, WriteError> {
        let attempt = self.begin_write(key, rng);
        let response = send(self.put_request(attempt, value)).await.and_then(require_success);
        let is_local = matches!(&response, Ok(response) if response.header("x-authmesh-stored") == "local");
        self.count_write(Written { is_local, ..attempt }, Operation::Store, response.err())
    }

    /// Takes a lock that nobody holds.
    async fn lock(&self, key: u64, value: u64, rng: &mut Rng) -> Result<Written, WriteError> {
        let attempt = self.begin_write(key, rng);
        let response = send(self.lock_request(attempt, value)).await;
        self.count_write(attempt, Operation::Lock, response.and_then(require_success).err())
    }

    async fn delete(&self, key: u64, rng: &mut Rng) -> Result<Written, WriteError> {
        let attempt = self.begin_write(key, rng);
        let response = send(self.request(attempt.server, Method::DELETE, &key.to_string())).await;
        let failure = match response.and_then(require_success) {
            Ok(response) => (response.json()["state"] != "committed").then(|| UNCONFIRMED.to_owned()),
            Err(reason) => Some(reason),
        };
        self.count_write(attempt, Operation::Delete, failure)
    }

    /// Reads a value at any server that should have it. Returns `false` if it is missing, or no such server is left.
    async fn check_value(
        &self,
        written: Written,
        age: Duration,
        is_right: impl Fn(u64, Instant) -> bool,
        rng: &mut Rng,
    ) -> bool {
        let began = Instant::now();
        let server = match written.is_local {
            false => self.site.pick(&self.site.servers, rng),
            true if self.site.gets_traffic(written.server) => written.server,
            true => return false,
        };
        let response = send(self.request(server, Method::GET, &written.key.to_string())).await;
        if has_status(&response, 404) {
            self.count_missing(written, server, Item::Value, age);
            return false;
        }

        let failure = match response.and_then(require_success) {
            Ok(Answer { body, .. }) if body.trim().parse().is_ok_and(|value| is_right(value, began)) => None,
            Ok(Answer { body, .. }) => Some(format!("a wrong or outdated value: {}", body.trim())),
            Err(reason) => Some(reason),
        };
        self.site.count(began, server, Operation::Fetch, failure);
        true
    }

    /// Tries to take a held lock at any server. Returns whether it was still held.
    async fn check_lock(&self, written: Written, age: Duration, rng: &mut Rng) -> Result<bool, WriteError> {
        let attempt = self.begin_write(written.key, rng);
        let response = send(self.lock_request(attempt, 0)).await;
        if has_status(&response, 412) {
            return self.count_write(attempt, Operation::Lock, None).map(|_| true);
        }

        if let Err(reason) = response.and_then(require_success) {
            self.count_write(attempt, Operation::Lock, Some(reason))?;
        }
        self.count_missing(written, attempt.server, Item::Lock, age);
        Ok(false)
    }

    fn begin_write(&self, key: u64, rng: &mut Rng) -> Written {
        Written {
            key,
            server: self.site.pick(&self.site.servers, rng),
            began: Instant::now(),
            is_local: false,
        }
    }

    fn count_write(
        &self,
        attempt: Written,
        operation: Operation,
        failure: Option<String>,
    ) -> Result<Written, WriteError> {
        let result = match &failure {
            None => Ok(attempt),
            Some(reason) if is_refusal(reason) => Err(WriteError::Refused),
            Some(_) => Err(WriteError::Unknown),
        };
        self.site.count(attempt.began, attempt.server, operation, failure);
        result
    }

    /// The failure lasts from the write until now, because the item may have been lost at any time in between.
    fn count_missing(&self, written: Written, server: usize, item: Item, age: Duration) {
        let reason = format!("stored at node {}", written.server);
        self.site
            .count(written.began, server, Operation::Missing { item, age }, Some(reason));
    }

    fn lock_request(&self, attempt: Written, value: u64) -> RequestBuilder {
        self.put_request(attempt, value).header("If-None-Match", "*")
    }

    fn put_request(&self, Written { key, server, .. }: Written, value: u64) -> RequestBuilder {
        self.request(server, Method::PUT, &format!("{key}?{WRITE_QUERY}"))
            .json(&value)
    }

    fn request(&self, server: usize, method: Method, key: &str) -> RequestBuilder {
        let url = format!("http://{}/v1/cache/carts/{key}", self.cache_apis[server]);
        self.site.http.request(method, url).bearer_auth(CACHE_API_TOKEN)
    }
}

fn has_status(response: &Result<Answer, String>, status: u16) -> bool {
    response.as_ref().is_ok_and(|response| response.status == status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_key_may_return_only_its_last_value_or_one_that_was_just_replaced() {
        let replaced_at = Instant::now();
        let hot_key = HotKey {
            key: 0,
            stored_at: vec![replaced_at; 2],
        };

        for (value, delay, is_allowed) in [
            (0, MAX_STALENESS, true),
            (0, 2 * MAX_STALENESS, false),
            (1, 2 * MAX_STALENESS, true),
            (2, Duration::ZERO, false),
        ] {
            let read_at = replaced_at + delay;
            assert_eq!(
                hot_key.may_return(value, read_at),
                is_allowed,
                "{value} after {delay:?}"
            );
        }
    }
}
