//! Starts requests on a fixed schedule, however long the earlier ones take.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::rng::Rng;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::auth::AuthClient;
use super::data::DataClient;
use super::plan::Plan;
use super::site::Site;
use super::users::{FIRST_ID, USERS};
use crate::database::{LISTS, ROWS};
use crate::deployment::Deployment;

const SIGN_INS_PER_SECOND: u32 = 10;
const SIGN_OUTS_PER_SECOND: u32 = 2;
/// The requests of one tick start together, which saves CPU time.
const TICK: Duration = Duration::from_millis(20);
/// The limit on concurrent requests before and after the traffic.
const MAX_CONCURRENT: usize = 48;

#[derive(Debug)]
pub(super) struct Traffic {
    auth: Arc<AuthClient>,
    data: Arc<DataClient>,
    running: watch::Sender<bool>,
    /// Each returns the longest time by which it fell behind.
    schedules: JoinSet<Duration>,
    began: Instant,
    rng: Rng,
}

impl Traffic {
    /// Signs all users in, and starts the traffic.
    pub(super) async fn start(site: &Arc<Site>, deployment: &Deployment, plan: &Plan, seed: u64) -> Self {
        let auth = Arc::new(AuthClient::new(site, deployment));
        let data = Arc::new(DataClient::new(site, deployment));
        let users = FIRST_ID..FIRST_ID + USERS;
        run_all(users.map(|user| Arc::clone(&auth).add_user(user, Rng::new(seed, &[user.into()])))).await;

        let mut traffic = Self {
            auth: Arc::clone(&auth),
            data: Arc::clone(&data),
            running: watch::Sender::new(true),
            schedules: JoinSet::new(),
            began: Instant::now(),
            rng: Rng::new(seed, &[]),
        };
        traffic.schedule(SIGN_INS_PER_SECOND, &auth, AuthClient::sign_in);
        traffic.schedule(SIGN_OUTS_PER_SECOND, &auth, AuthClient::sign_out);
        traffic.schedule(plan.verifications_per_second, &auth, AuthClient::verify_any);

        // Each write through the cache API is followed by a read.
        let api_writes = plan.writes_per_second / 2;
        traffic.schedule(plan.writes_per_second - api_writes, &data, DataClient::write);
        traffic.schedule(api_writes, &data, DataClient::store_and_fetch);
        traffic.schedule(
            plan.reads_per_second.saturating_sub(api_writes),
            &data,
            DataClient::read_any,
        );
        for target in site.targets() {
            traffic.schedule(1, site, move |site, _| async move { site.check_health(target).await });
        }
        traffic
    }

    fn schedule<C, F>(&mut self, per_second: u32, client: &Arc<C>, request: impl Fn(Arc<C>, Rng) -> F + Send + 'static)
    where
        C: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let client = Arc::clone(client);
        let running = self.running.subscribe();
        let seed = self.rng.next_u64();
        let began = self.began;
        self.schedules.spawn(async move {
            let mut ticks = tokio::time::interval_at(began.into(), TICK);
            let mut in_flight = JoinSet::new();
            let mut started = 0;
            let mut max_lag = Duration::ZERO;
            while *running.borrow() {
                max_lag = max_lag.max(ticks.tick().await.elapsed());
                while started < (began.elapsed() * per_second).as_secs() {
                    in_flight.spawn(request(Arc::clone(&client), Rng::new(seed, &[started])));
                    started += 1;
                }
                while let Some(result) = in_flight.try_join_next() {
                    result.expect("a request does not panic");
                }
            }
            in_flight.join_all().await;
            max_lag
        });
    }

    /// Waits for the pending responses. Returns the longest time by which a request started late.
    pub(super) async fn stop(&mut self) -> Duration {
        self.running.send_replace(false);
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

async fn run_all(requests: impl Iterator<Item = impl Future<Output = ()> + Send + 'static>) {
    let mut in_flight = JoinSet::new();
    for request in requests {
        if in_flight.len() == MAX_CONCURRENT {
            in_flight
                .join_next()
                .await
                .transpose()
                .expect("a request does not panic");
        }
        in_flight.spawn(request);
    }
    in_flight.join_all().await;
}
