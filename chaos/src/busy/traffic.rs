//! Which requests the site gets, and how many of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::rng::Rng;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

use super::auth::AuthClient;
use super::data::DataClient;
use super::plan::Plan;
use super::schedule::{run_all, run_at_rate, spread_over};
use super::site::Site;
use super::users::{FIRST_ID, USERS};
use super::values::{CHECK_AGES, FURTHER_WRITES_PER_ROUND, HotKey, ValueClient};
use crate::database::{LISTS, ROWS};
use crate::deployment::Deployment;

const SIGN_INS_PER_SECOND: u32 = 10;
const SIGN_OUTS_PER_SECOND: u32 = 2;
/// The share of the requests with tokens that come from idle users, whose tokens are not cached.
const IDLE_PERCENT: u32 = 2;

/// The overwrites of each hot key, as a share of the writes to the cache API. The first key causes over an eighth of
/// all invalidations, so its log (4,096 entries) forgets some that gossip (32,768) still offers to a new node.
const OVERWRITE_PERCENTS: [u32; 3] = [45, 2, 2];
/// The new locks, as a share of the writes to the cache API.
const LOCK_PERCENT: u32 = 7;
/// The default number of entries that a log keeps.
const LOG_ENTRIES: u32 = 4_096;

/// How often a busy lock is released before it is taken. Its log then forgets some releases that gossip still has.
const BUSY_LOCK_RELEASES: u32 = LOG_ENTRIES + 1_000;
const BUSY_LOCK_RELEASE_TIME: Duration = Duration::from_secs(20);

/// Values that are cached at once would also expire at once, which would look like the cost of a later fault.
const FILL_TIME: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(super) struct Traffic {
    auth: Arc<AuthClient>,
    data: Arc<DataClient>,
    values: Arc<ValueClient>,
    hot_keys: [Arc<Mutex<HotKey>>; OVERWRITE_PERCENTS.len()],
    writes_per_second: u32,
    running: watch::Sender<bool>,
    /// Each returns the longest time by which it fell behind.
    schedules: JoinSet<Duration>,
    second_callers: JoinSet<()>,
    rng: Rng,
}

impl Traffic {
    /// Signs all users in, fills the caches, and starts the traffic.
    pub(super) async fn start(site: &Arc<Site>, deployment: &Deployment, plan: &Plan, seed: u64) -> Self {
        let running = watch::Sender::new(true);
        let mut rng = Rng::new(seed, &[]);
        let mut traffic = Self {
            auth: Arc::new(AuthClient::new(site, deployment)),
            data: Arc::new(DataClient::new(site)),
            values: Arc::new(ValueClient::new(site, deployment, running.subscribe())),
            hot_keys: OVERWRITE_PERCENTS.map(|_| Arc::new(Mutex::new(HotKey::new(&mut rng)))),
            writes_per_second: plan.writes_per_second,
            running,
            schedules: JoinSet::new(),
            second_callers: JoinSet::new(),
            rng,
        };

        let users = FIRST_ID..FIRST_ID + USERS;
        run_all(users.map(|user| Arc::clone(&traffic.auth).add_user(user, Rng::new(seed, &[user.into()])))).await;
        traffic.fill_caches().await;
        traffic.schedule_all(site, plan);
        traffic
    }

    /// Brings the site into the state of one that has run for long: its records and the tokens of its active users are
    /// cached, and the log of its hottest key is full.
    async fn fill_caches(&mut self) {
        let seed = self.rng.next_u64();
        let tokens = self.auth.active_tokens().into_iter();
        let overwrites = (0..LOG_ENTRIES).map(|number| {
            Arc::clone(&self.values).overwrite(Arc::clone(&self.hot_keys[0]), Rng::new(seed, &[number.into()]))
        });
        tokio::join!(
            spread_over(FILL_TIME, tokens.map(|token| Arc::clone(&self.auth).sweep(token))),
            spread_over(FILL_TIME, ROWS.map(|row| Arc::clone(&self.data).sweep(row))),
            spread_over(FILL_TIME, LISTS.map(|list| Arc::clone(&self.data).sweep(list))),
            spread_over(FILL_TIME, overwrites),
        );
    }

    fn schedule_all(&mut self, site: &Arc<Site>, plan: &Plan) {
        let began = Instant::now();
        let (auth, data, values) = (Arc::clone(&self.auth), Arc::clone(&self.data), Arc::clone(&self.values));

        let idle_requests = plan.verifications_per_second * IDLE_PERCENT / 100;
        let active_requests = plan.verifications_per_second - idle_requests;
        self.schedule(began, SIGN_INS_PER_SECOND, &auth, AuthClient::sign_in);
        self.schedule(began, SIGN_OUTS_PER_SECOND, &auth, AuthClient::sign_out);
        self.schedule(began, idle_requests, &auth, AuthClient::verify_idle);
        self.schedule(began, active_requests, &auth, AuthClient::verify_active);

        let (sdk_writes, api_writes) = split_writes(plan.writes_per_second);
        let locks = api_writes * LOCK_PERCENT / 100;
        let mut new_values = api_writes - locks;
        for (hot_key, percent) in self.hot_keys.clone().into_iter().zip(OVERWRITE_PERCENTS) {
            let overwrites = api_writes * percent / 100;
            new_values = new_values.saturating_sub(overwrites + FURTHER_WRITES_PER_ROUND);
            self.schedule(began, 1, &values, move |values, rng| {
                values.run_round(Arc::clone(&hot_key), overwrites, rng)
            });
        }
        self.schedule(began, locks, &values, ValueClient::lock_and_check);
        self.schedule(began, new_values, &values, ValueClient::store_and_check);
        self.schedule(began, sdk_writes, &data, DataClient::write);

        let api_reads = new_values * CHECK_AGES.len() as u32;
        let sdk_reads = plan.reads_per_second.saturating_sub(api_reads);
        self.schedule(began, sdk_reads, &data, DataClient::read_any);

        for target in site.targets() {
            self.schedule(
                began,
                1,
                site,
                move |site, _| async move { site.check_health(target).await },
            );
        }
    }

    fn schedule<C, F>(
        &mut self,
        began: Instant,
        per_second: u32,
        client: &Arc<C>,
        request: impl Fn(Arc<C>, Rng) -> F + Send + 'static,
    ) where
        C: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let client = Arc::clone(client);
        let running = self.running.subscribe();
        let seed = self.rng.next_u64();
        let next_request = move |number| Some(request(Arc::clone(&client), Rng::new(seed, &[number])));
        self.schedules
            .spawn(run_at_rate(began, per_second, move || *running.borrow(), next_request));
    }

    /// Releases one lock more often than its log records, and then holds it against a second caller for a minute.
    ///
    /// Returns whether it got the lock.
    pub(super) async fn hold_busy_lock(&mut self) -> bool {
        let key = self.rng.next_u64();
        let releases = (0..BUSY_LOCK_RELEASES)
            .map(|number| Arc::clone(&self.values).release(key, Rng::new(key, &[number.into()])));
        spread_over(BUSY_LOCK_RELEASE_TIME, releases).await;

        let second_caller = Arc::clone(&self.values).hold_busy_lock(key, Rng::new(key, &[])).await;
        second_caller.map(|checks| self.second_callers.spawn(checks)).is_some()
    }

    /// Sends `factor` times the usual writes for a while. Returns the number of further writes.
    pub(super) async fn multiply_writes(&mut self, factor: u32, time: Duration) -> u32 {
        let total = self.writes_per_second * (factor - 1) * time.as_secs() as u32;
        let (sdk_writes, api_writes) = split_writes(total);
        let seed = self.rng.next_u64();

        let changes = (0..sdk_writes).map(|number| Arc::clone(&self.data).write(Rng::new(seed, &[0, number.into()])));
        let imports =
            (0..api_writes).map(|number| Arc::clone(&self.values).import(Rng::new(seed, &[1, number.into()])));
        tokio::join!(spread_over(time, changes), spread_over(time, imports));
        total
    }

    /// Waits for the pending responses. Returns the longest time by which a request started late.
    pub(super) async fn stop(&mut self) -> Duration {
        self.running.send_replace(false);
        std::mem::take(&mut self.second_callers).join_all().await;
        let lags = std::mem::take(&mut self.schedules).join_all().await;
        lags.into_iter().max().unwrap_or_default()
    }

    /// Sends each revoked token, and reads each record.
    pub(super) async fn sweep(&self) {
        let tokens = self.auth.revoked_tokens().into_iter();
        run_all(tokens.map(|token| Arc::clone(&self.auth).sweep(token))).await;
        run_all(ROWS.chain(LISTS).map(|record| Arc::clone(&self.data).sweep(record))).await;
    }
}

/// Returns the writes through the SDK, and those through the cache API.
fn split_writes(writes: u32) -> (u32, u32) {
    (writes - writes / 2, writes / 2)
}
