//! Injects the fault of a phase, and ends it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::mock_provider::{MockBehavior, MockProvider};
use authmesh_test_support::redis_cluster::NODES as REDIS_NODES;
use tokio::time::sleep;

use super::Run;
use super::budgets::PastFault;
use super::plan::{FaultKind, Phase};
use crate::database::Availability;
use crate::deployment::Deployment;
use crate::runner::evidence_if;
use crate::scenarios::await_failover;

/// The time between a node's last new request and its SIGTERM: the chart's `preStopSeconds`.
const PRE_STOP: Duration = Duration::from_secs(5);
const FAILED_STARTS: usize = 4;
const MAX_LIFE_IN_CRASH_LOOP: Duration = Duration::from_secs(3);
/// The writes in the phase `many-writes`, as a multiple of the usual ones.
const WRITE_FACTOR: u32 = 5;

impl Run<'_> {
    pub(super) async fn inject(&mut self, Phase { fault: kind, length }: Phase) -> PastFault {
        let running = self.scenario.begin_fault(kind.name());
        let began = Instant::now();
        let mut fault = PastFault {
            kind,
            during: began..began,
            crashed: Vec::new(),
            starts: Vec::new(),
            last_loss_ended_at: self.last_loss_ended_at(),
        };

        let evidence = match kind {
            FaultKind::Deploy => self.deploy(&mut fault).await,
            FaultKind::CrashLoop => self.crash_repeatedly(&mut fault).await,
            FaultKind::Failover => self.fail_over().await,
            FaultKind::EmptiedRedis => self.empty_redis().await,
            FaultKind::NoRedis => self.cut_redis(length).await,
            FaultKind::NoProvider => self.stop_providers(length).await,
            FaultKind::NoDatabase => self.stop_databases(length).await,
            FaultKind::ManyWrites => self.flood_with_writes(length).await,
        };

        self.scenario.end_fault(running, evidence);
        fault.during.end = Instant::now();
        for node in &fault.crashed {
            self.site.resume_traffic_to(*node);
        }
        fault
    }

    fn last_loss_ended_at(&self) -> Option<Instant> {
        let may_lose_writes = |fault: &&PastFault| matches!(fault.kind, FaultKind::Failover | FaultKind::EmptiedRedis);
        self.faults.iter().rfind(may_lose_writes).map(|fault| fault.during.end)
    }

    async fn deploy(&mut self, fault: &mut PastFault) -> String {
        for node in self.site.nodes() {
            self.site.stop_traffic_to(node);
            sleep(PRE_STOP).await;
            self.scenario.deployment.leave(node).await;
            self.replace(node, fault).await;
            self.site.resume_traffic_to(node);
        }
        "every node was replaced".to_owned()
    }

    async fn crash_repeatedly(&mut self, fault: &mut PastFault) -> String {
        let victims =
            [&self.site.servers, &self.site.services].map(|nodes| self.site.pick(nodes, &mut self.scenario.rng));
        fault.crashed = victims.into();
        for node in victims {
            self.site.stop_traffic_to(node);
            self.scenario.deployment.kill(node);
        }

        for _ in 0..FAILED_STARTS {
            for node in victims {
                self.prepare_new_pod(node);
                self.scenario.deployment.fleet.relaunch(node);
            }
            sleep(MAX_LIFE_IN_CRASH_LOOP.mul_f64(self.scenario.rng.sample())).await;
            for node in victims {
                self.scenario.deployment.kill(node);
            }
        }

        for node in victims {
            self.replace(node, fault).await;
        }
        format!("a server and a service were killed {} times", FAILED_STARTS + 1)
    }

    fn prepare_new_pod(&mut self, node: usize) {
        self.diagnostics.save_log(&mut self.scenario.deployment.fleet, node);
        let has_seeds = true;
        self.scenario.deployment.renew_identity(node, has_seeds);
        self.scenario.deployment.declare_existing(node);
    }

    /// Starts a stopped node under a new name, and waits until it is ready.
    async fn replace(&mut self, node: usize, fault: &mut PastFault) {
        self.prepare_new_pod(node);
        let began = Instant::now();
        self.scenario.deployment.restart(node).await;
        fault.starts.push((node, began..Instant::now()));
    }

    async fn fail_over(&mut self) -> String {
        let slot = 0;
        let primary = self.scenario.deployment.redis().primary_of(slot).await;
        self.scenario.deployment.redis().kill(primary);
        let successor = await_failover(self.scenario, slot, primary).await;
        self.scenario.deployment.redis().revive().await;
        evidence_if(
            successor.is_some(),
            "a replica took over from a killed primary".to_owned(),
        )
    }

    async fn empty_redis(&self) -> String {
        let redis = self.scenario.deployment.redis();
        (0..REDIS_NODES).for_each(|n| redis.kill(n));
        redis.revive().await;
        "all servers of Redis were killed, and keep nothing on disk".to_owned()
    }

    async fn cut_redis(&self, outage: Duration) -> String {
        let redis = self.scenario.deployment.redis();
        (0..REDIS_NODES).for_each(|n| redis.relay(n).disconnect());
        sleep(outage).await;

        let mut subscribers = 0;
        for n in 0..REDIS_NODES {
            let clients = redis.cli(n, &["CLIENT", "LIST", "TYPE", "pubsub"]).await;
            subscribers += clients.expect("Redis runs").trim().lines().count();
        }
        (0..REDIS_NODES).for_each(|n| redis.relay(n).route_to(&[redis.address(n)]));
        evidence_if(subscribers == 0, "Redis had no subscribers".to_owned())
    }

    async fn stop_providers(&self, outage: Duration) -> String {
        let deployment = &self.scenario.deployment;
        providers(deployment).for_each(|provider| provider.behave(MockBehavior::Silent));
        sleep(outage / 2).await;

        for provider in providers(deployment) {
            provider.down().await;
        }
        sleep(outage / 2).await;

        for provider in providers(deployment) {
            provider.behave(MockBehavior::Normal);
            provider.up().await;
        }
        "the providers hung, and then closed their ports".to_owned()
    }

    async fn stop_databases(&mut self, outage: Duration) -> String {
        let deployment = &mut self.scenario.deployment;
        let postgres = &mut deployment
            .token_database
            .as_mut()
            .expect("the spec has token records")
            .postgres;
        deployment.database.set_availability(Availability::Failing);
        postgres.stop().await;
        sleep(outage).await;

        postgres.restart().await;
        deployment.database.set_availability(Availability::Up);
        "PostgreSQL was stopped, and the database of the cached data returned errors".to_owned()
    }

    async fn flood_with_writes(&mut self, length: Duration) -> String {
        let began = Instant::now();
        let writes = self.traffic.multiply_writes(WRITE_FACTOR, length).await;
        let evidence = format!("{writes} further writes ended within {:.0?}", began.elapsed());
        evidence_if(writes > 0, evidence)
    }
}

pub(super) fn providers(deployment: &Deployment) -> impl Iterator<Item = &Arc<MockProvider>> {
    deployment.idps.iter().chain(&deployment.opaque_idp)
}
