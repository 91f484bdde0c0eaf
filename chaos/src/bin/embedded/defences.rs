//! Disables individual mechanisms that keep revocations from being lost, so that tests can show that the chaos suite
//! detects a broken node.
//!
//! The product has no switches for defences. Instead, wrappers around the node's Redis and gossip adapters hide the
//! events that a defence would react to.

use std::str::FromStr;
use std::sync::Arc;

use authmesh_core::Builder;
use authmesh_core::proto::gossip::message::Response;
use authmesh_gossip::SwimGossip;
use authmesh_redis::RedisAdapter;
use authmesh_testkit::{Faults, Faulty, Op, Reply};

use crate::forgetful::ForgetfulLog;

/// The environment variable that lists the disabled defences, separated by commas.
const DISABLED_DEFENCES_VAR: &str = "AUTHMESH_CHAOS_WITHOUT";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Defence {
    /// Members compare what they have applied, so they notice lost datagrams.
    AntiEntropy,
    /// When Redis has lost revocations, nodes commit them again.
    Recommit,
}

impl FromStr for Defence {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Ok(match name {
            "anti-entropy" => Self::AntiEntropy,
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
        if defences.contains(&Defence::AntiEntropy) {
            faults.on([Op::Ask, Op::Pull]).alter(|_, reply| {
                if let Reply::Bytes(Ok(response)) = reply {
                    hide_revocations(response);
                }
            });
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
