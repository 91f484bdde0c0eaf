//! Executes the planned events of the JWKS simulation: key changes, faults, and the arrival of tokens.

use super::cache::{CacheId, JwksCache};
use super::callers::Goal;
use super::issuer::{Key, Kid};
use super::limits::POLICY;
use super::plan::{Forgery, PlanEvent};
use super::{BUSY_PERIOD, KeyEvent, KeyWorld};
use crate::clock::{MS, Nanos, SECOND};
use crate::trace::Topic;

/// How long nodes need to notice that Redis was emptied, and to recreate its log.
const NEW_EPOCH_DELAY: Nanos = 2 * SECOND;
/// The time between the restarts of two nodes in a deployment.
const RESTART_INTERVAL: Nanos = 20 * SECOND;
const RESTART_DOWNTIME_SECS: u64 = 5;
const FLOOD_DURATION: Nanos = 30 * SECOND;
/// Key IDs are indexes, and no issuer has this many keys.
pub(super) const FIRST_FORGED_KID: Kid = 10_000;

impl KeyWorld {
    /// Executes a planned event, and tells the checker which faults it must allow for.
    pub(super) fn play_event(&mut self, event: PlanEvent) {
        // The number 2 only tells this kind of event apart in the trace's hash.
        self.trace
            .record(self.now, &[Topic::World], 2, || format!("== {event:?}"));
        self.busy_until = self.now + BUSY_PERIOD;
        let now = self.now;
        let after_seconds = |seconds: u64| self.now + seconds * SECOND;
        match event {
            PlanEvent::Publish(issuer) => {
                self.issuers[issuer].publish(now);
                self.checker.on_key_change(issuer, now);
            }
            PlanEvent::Sign(issuer) => self.issuers[issuer].sign_with_newest(),
            PlanEvent::Withdraw(issuer) => {
                self.issuers[issuer].withdraw_others(now);
                self.checker.on_key_change(issuer, now);
            }
            PlanEvent::Replace(issuer) => {
                self.issuers[issuer].replace(now);
                self.checker.on_key_change(issuer, now);
            }
            // An operator runs `authmesh warm`, which fetches the JWKS at once.
            PlanEvent::Warm(issuer) => {
                if let Some(node) = self.pick_node() {
                    self.call(CacheId { node, issuer }, Goal::Warm);
                }
            }
            PlanEvent::Fault(issuer, behavior, seconds) => {
                let until = after_seconds(seconds);
                let provider = &mut self.issuers[issuer];
                provider.set_behavior(behavior, until);
                self.checker.on_fault(issuer, provider.max_age, now, until);
            }
            PlanEvent::Lag(issuer, responses) => self.issuers[issuer].lag(now, responses),
            PlanEvent::FreezeHttpCache(issuer) => self.issuers[issuer].freeze_http_cache(),
            PlanEvent::Flood(issuer, forgery) => {
                // Forged signatures excuse nothing: they must leave enough of the rate limit for a real new key.
                if forgery == Forgery::KeyId {
                    self.checker.on_flood(issuer, now + FLOOD_DURATION);
                }
                self.send_forged_token(issuer, forgery, now + FLOOD_DURATION);
            }
            PlanEvent::Restart(node, seconds) => self.stop_node(node, seconds),
            PlanEvent::Deployment => {
                for node in 0..self.nodes.len() {
                    let restart = PlanEvent::Restart(node, RESTART_DOWNTIME_SECS);
                    self.after(RESTART_INTERVAL * (node as Nanos + 1), KeyEvent::Planned(restart));
                }
            }
            PlanEvent::CutOff(node, seconds) => {
                let until = after_seconds(seconds);
                self.nodes[node].cut_off_until = until;
                self.allow_for_unreachable_issuers(until);
            }
            PlanEvent::Stall(node, seconds) => {
                let until = after_seconds(seconds);
                self.nodes[node].stalled_until = until;
                self.allow_for_unreachable_issuers(until);
            }
            PlanEvent::RedisDown(seconds) => {
                let until = after_seconds(seconds);
                self.redis_down_until = self.redis_down_until.max(until);
                self.checker.on_disruption(until);
                self.after(seconds * SECOND + MS, KeyEvent::Recommit);
            }
            PlanEvent::RepliesLost(seconds) => {
                let until = after_seconds(seconds);
                self.replies_lost_until = self.replies_lost_until.max(until);
                self.checker.on_disruption(until);
            }
            PlanEvent::RedisFull(seconds) => {
                let until = after_seconds(seconds);
                self.l2.iter_mut().for_each(|state| state.full_until = until);
                self.checker.on_disruption(until);
            }
            PlanEvent::RedisEmptied => {
                // L2 accepts no writes until the log is recreated.
                self.l2.iter_mut().for_each(|state| state.empty(now + NEW_EPOCH_DELAY));
                self.lose_announcements();
            }
            PlanEvent::Backup => self.backup.clone_from(&self.l2),
            PlanEvent::Restored => {
                for (state, backup) in self.l2.iter_mut().zip(&self.backup) {
                    state.restore(backup);
                }
                self.lose_announcements();
            }
            PlanEvent::Clock(node, seconds) => {
                self.nodes[node].clock.jump(seconds);
                self.nodes[node].clock_error_secs += seconds;
                self.checker.on_clock_error(self.nodes[node].clock_error_secs);
            }
            PlanEvent::FixClocks => {
                for node in &mut self.nodes {
                    node.clock.jump(-core::mem::take(&mut node.clock_error_secs));
                }
                self.checker.on_clocks_fixed(now);
            }
        }
    }

    /// Tells the checker that some node completes no fetch until then.
    fn allow_for_unreachable_issuers(&mut self, until: Nanos) {
        self.checker.on_disruption(until);
        for (issuer, provider) in self.issuers.iter().enumerate() {
            self.checker.on_fault(issuer, provider.max_age, self.now, until);
        }
    }

    pub(super) fn pick_node(&mut self) -> Option<usize> {
        let live_nodes: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].is_up).collect();
        live_nodes.get(self.rng.index(live_nodes.len())).copied()
    }

    /// Handles a data loss in Redis. Running nodes write back the newest generation that they know.
    fn lose_announcements(&mut self) {
        self.checker.on_disruption(self.now + NEW_EPOCH_DELAY);
        for issuer in 0..self.issuers.len() {
            // Clears the generation and its expiry in Redis first, because `newest_announced` reads them too.
            self.announced[issuer] = (0, 0);
            let include_nodes = true;
            self.announced[issuer] = self.newest_announced(issuer, include_nodes);
        }
    }

    fn stop_node(&mut self, node: usize, seconds: u64) {
        if !self.nodes[node].is_up {
            return;
        }
        self.nodes[node].is_up = false;
        self.after(seconds * SECOND, KeyEvent::Start(node));
        for issuer in 0..self.issuers.len() {
            // No other running node has this issuer's JWKS.
            if self
                .newest_member_jwks(CacheId { node, issuer }, 0..self.nodes.len())
                .is_none()
            {
                self.checker.on_jwks_lost(issuer, self.now);
            }
        }
    }

    /// Starts these nodes at the same instant, without any JWKS. Before they serve, they learn the newest generations
    /// from Redis or by gossip.
    pub(super) fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            let now = self.local_time(node).boot;
            let state = &mut self.nodes[node];
            state.is_up = true;
            state.run += 1;
            state.started = self.now;
            self.checker.on_node_start(self.now);
            state.caches = self.issuers.iter().map(|_| JwksCache::new(POLICY, now)).collect();
        }
        for &node in nodes {
            for issuer in 0..self.issuers.len() {
                let id = CacheId { node, issuer };
                self.cache_mut(id).announced = self.newest_announced(issuer, self.has_gossip);
                self.tick(id);
            }
        }
    }

    /// Sends a token to a random node. Most tokens use the current signing key, and some use an old or unused key.
    pub(super) fn send_token(&mut self) {
        // Traffic is dense after a planned event, and sparse otherwise, so that 30 days are quick to simulate.
        let wait = match self.now < self.busy_until {
            true => self.rng.between(50 * MS, 500 * MS),
            false => self.rng.between(30 * SECOND, 600 * SECOND),
        };
        // Schedules the next call of this function.
        self.after(wait, KeyEvent::User);
        let Some(node) = self.pick_node() else { return };
        let issuer = self.rng.index(self.issuers.len());
        let provider = &self.issuers[issuer];
        let random = self.rng.index(provider.keys.len());
        let signing = usize::from(provider.signing.index);
        let index = match self.rng.below(20) {
            0..=14 => signing,
            15..=18 => random.clamp(signing.saturating_sub(2), signing),
            _ => random,
        };
        // After a replacement, tokens with older key IDs would cause fetches that find the new key by chance.
        let first_with_kid = usize::from(provider.signing.kid);
        let oldest = if first_with_kid < signing { first_with_kid } else { 0 };
        let key = provider.keys[index.max(oldest)].key;
        self.step(KeyEvent::Token(CacheId { node, issuer }, key));
    }

    pub(super) fn send_forged_token(&mut self, issuer: usize, forgery: Forgery, until: Nanos) {
        if self.now >= until {
            return;
        }
        let wait = self.rng.between(10 * MS, 200 * MS);
        self.after(wait, KeyEvent::ForgedToken(issuer, forgery, until));
        let kid = match forgery {
            Forgery::KeyId => FIRST_FORGED_KID + self.rng.below(50_000) as Kid,
            Forgery::Signature => self.issuers[issuer].signing.kid,
        };
        if let Some(node) = self.pick_node() {
            self.step(KeyEvent::Token(CacheId { node, issuer }, Key::forged(kid)));
        }
    }
}
