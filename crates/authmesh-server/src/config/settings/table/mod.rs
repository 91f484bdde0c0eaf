//! The table of settings, which declares the type, default, limits and description of each.
//!
//! | file | settings of |
//! | --- | --- |
//! | `node` | the node: `cluster`, `server`, `tls`, `possession`, `admin`, `logout`, `redis`, `gossip`, `revocations`, `cache`, `cache_api` |
//! | `issuers` | issuers: their identity, requests to them, and their keys |
//! | `tokens` | token records |
//! | `rest` | `routes`, `log`, `audit`, `telemetry`, `danger` |

mod issuers;
mod node;
mod rest;
mod tokens;

use std::path::PathBuf;
use std::time::Duration;

use crate::config::base::problem::ConfigProblem;
use crate::config::base::rules;
use crate::config::base::secret::Secret;
use crate::config::engine::declare::{FromSettings, HasSection, settings};
use crate::config::engine::kind::ValueKind;
use crate::config::engine::schema::Fallback::{self, Computed, Fixed, Required, Unset};
use crate::config::engine::schema::{Section, Setting};
use crate::config::engine::value_map::ValueMap;

pub(crate) use issuers::PRESET;
pub use issuers::{Issuer, IssuerHttp, IssuerKeys, IssuerLogout, IssuerOwn, IssuerSignOut, IssuerUpstream};
pub use node::{Admin, Cache, CacheApi, Cluster, Gossip, Headers, Logout, Possession, Redis, Revocations, Server, Tls};
pub use rest::{Audit, Danger, Log, Route, Telemetry};
pub use tokens::Tokens;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// In seconds.
const HOUR: u64 = 3600;

const fn count(min: u64, max: u64) -> ValueKind {
    ValueKind::Count { min, max }
}

const fn size(min: u64, max: u64) -> ValueKind {
    ValueKind::Size { min, max }
}

const fn seconds(min: u64, max: u64) -> ValueKind {
    millis(min * 1000, max * 1000)
}

const fn millis(min: u64, max: u64) -> ValueKind {
    ValueKind::Duration {
        min: Duration::from_millis(min),
        max: Duration::from_millis(max),
    }
}

/// A string that must pass `rule`. `description` names the value in messages.
const fn text(description: &'static str, rule: fn(&str) -> rules::ValidationResult) -> ValueKind {
    ValueKind::Text { description, rule }
}

/// A list of `min` to `max` strings, each of which must pass `rule`.
const fn list(
    description: &'static str,
    min: usize,
    max: usize,
    rule: fn(&str) -> rules::ValidationResult,
) -> ValueKind {
    ValueKind::List {
        description,
        min,
        max,
        rule,
        allow_spaces: false,
    }
}
