//! Disables individual mechanisms that keep revocations from being lost, so that tests can show that the chaos suite
//! detects a broken node.
//!
//! The product has no switches for defences. Instead, wrappers around the node's Redis and gossip adapters hide the
//! events that a defence would react to.

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use authmesh_core::Builder;
use authmesh_core::ports::BusEvent;
use authmesh_core::proto::gossip::message::Response;
use authmesh_gossip::SwimGossip;
use authmesh_redis::RedisAdapter;
use authmesh_testkit::{Action, Call, Faults, Faulty, Op, Reply};
use parking_lot::Mutex;

use crate::forgetful::ForgetfulLog;

/// The environment variable that lists the disabled defences, separated by commas.
const DISABLED_DEFENCES_VAR: &str = "AUTHMESH_CHAOS_WITHOUT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defence {
    /// Members compare what they have applied, so they notice lost datagrams.
    AntiEntropy,
    /// A node subscribes again after a broken connection, and reads what it missed.
    Resubscribe,
    /// Nodes poll the head of each log, so they notice lost notifications.
    PollHeads,
    /// When Redis has lost revocations, nodes commit them again.
    Recommit,
}

impl FromStr for Defence {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(match name {
            "anti-entropy" => Self::AntiEntropy,
            "subscribing-again" => Self::Resubscribe,
            "comparing-heads" => Self::PollHeads,
            "committing-again" => Self::Recommit,
            _ => return Err(format!("{DISABLED_DEFENCES_VAR}: unknown defence {name:?}")),
        })
    }
}

/// Wraps a node's adapters to disable some defences.
#[derive(Debug)]
pub(crate) struct DisabledDefences {
    faults: Faults,
    no_recommit: bool,
}

impl DisabledDefences {
    /// Reads the environment. `None` if no defence is disabled.
    pub(crate) fn from_env() -> Result<Option<Self>, String> {
        let names = std::env::var(DISABLED_DEFENCES_VAR).unwrap_or_default();
        if names.is_empty() {
            return Ok(None);
        }
        let defences: Vec<Defence> = names.split(',').map(str::parse).collect::<Result<_, _>>()?;
        let faults = Faults::new();
        let has_broken = Arc::new(AtomicBool::new(false));
        let broken_flag = Arc::clone(&has_broken);
        faults.on(Op::Bell).decide(move |call| {
            if matches!(call, Call::Bell(BusEvent::Broken)) {
                broken_flag.store(true, Ordering::Relaxed);
            }
            Action::Forward
        });
        for defence in &defences {
            disable(*defence, &faults, &has_broken);
        }
        let no_recommit = defences.contains(&Defence::Recommit);
        Ok(Some(Self { faults, no_recommit }))
    }

    pub(crate) fn add_redis(&self, builder: Builder, adapter: RedisAdapter) -> Builder {
        let adapter = Faulty::with(Arc::new(adapter), self.faults.clone());
        if !self.no_recommit {
            return builder.join(adapter);
        }
        // `ForgetfulLog` drops the repeated commits. Pub/sub, L2 and the member list use the adapter directly.
        let log = Arc::new(ForgetfulLog(Arc::clone(&adapter)));
        builder.join_with_adapters(log, Arc::clone(&adapter) as _, Arc::clone(&adapter) as _, adapter)
    }

    pub(crate) fn add_gossip(&self, builder: Builder, adapter: SwimGossip) -> Builder {
        builder.gossip(Faulty::with(Arc::new(adapter), self.faults.clone()))
    }
}

/// `has_broken` says whether the subscription has broken at least once.
fn disable(defence: Defence, faults: &Faults, has_broken: &Arc<AtomicBool>) {
    let has_broken = Arc::clone(has_broken);
    match defence {
        Defence::AntiEntropy => {
            faults.on([Op::Ask, Op::Pull]).alter(|_, reply| {
                if let Reply::Bytes(Ok(response)) = reply {
                    hide_revocations(response);
                }
            });
        }
        Defence::Resubscribe => {
            // After the first break, the node gets no more events and mistakes the silence for an idle log.
            faults
                .when(move |call| call.op() == Op::Bell && has_broken.load(Ordering::Relaxed))
                .lose();
        }
        Defence::PollHeads => freeze_heads(faults, has_broken),
        // `add_redis` disables this defence.
        Defence::Recommit => {}
    }
}

/// Rewrites a member's gossip response, so that it reports no revocations.
fn hide_revocations(bytes: &mut Vec<u8>) {
    let Ok(mut response) = Response::decode(bytes) else {
        return;
    };
    match &mut response {
        Response::Poll(poll) => {
            (poll.changes, poll.state.created) = (Some(Vec::new()), 0);
            poll.statements.clear();
        }
        Response::Changes {
            changes, statements, ..
        } => {
            *changes = Some(Vec::new());
            statements.clear();
        }
        Response::FullSync {
            state,
            statements,
            next,
            differing,
            ..
        } => {
            (state.created, *next) = (0, None);
            statements.clear();
            differing.clear();
        }
        Response::Buckets { revocations, next } => {
            *next = None;
            revocations.clear();
        }
        Response::View { .. } => return,
    }
    *bytes = response.encode();
}

/// Once the subscription has broken, all logs appear unchanged.
fn freeze_heads(faults: &Faults, has_broken: Arc<AtomicBool>) {
    let last_heads = Mutex::new(None);
    faults.on(Op::Heads).alter(move |_, reply| {
        if let Reply::Heads(Ok(heads)) = reply {
            let mut last_heads = last_heads.lock();
            match &*last_heads {
                Some(frozen) if has_broken.load(Ordering::Relaxed) => heads.clone_from(frozen),
                _ => *last_heads = Some(heads.clone()),
            }
        }
    });
}
