//! The `Members` port. One Redis hash holds the registrations, and two expiring ones hold the members' statistics of
//! this minute and of the previous one. All three are in one hash slot.
//!
//! Calls that a node's coherence depends on go through [`link`](crate::link), and the others through
//! [`values`](crate::values).

use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, MAX_STATS_BYTES, MemberEntry, Members, PortError, Registry};
use redis::Value;

use crate::RedisAdapter;
use crate::commits::open_slot_message;
use crate::link::{RouteError, SlotId};
use crate::reply::{array, bytes, fields, number, time, unreadable};

const MAX_ID_BYTES: usize = 32;
const MAX_RECORD_BYTES: usize = 16 * 1024;
/// For a server that reports no ID. An empty ID would promise that registrations are never lost.
const UNKNOWN_HISTORY: &[u8] = b"unknown";

impl Members for RedisAdapter {
    fn announce(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<Duration, PortError>> {
        Box::pin(async move { Ok(self.register(id, sealed).await?.0) })
    }

    fn register(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(Duration, bool), PortError>> {
        Box::pin(async move {
            check_length("ID", &id, MAX_ID_BYTES)?;
            check_length("record", &sealed, MAX_RECORD_BYTES)?;

            let max_members = self.link().config().members;
            let register = self
                .scripts()
                .register
                .call()
                .key(self.keys().members())
                .arg(id)
                .arg(sealed)
                .number(max_members);
            let reply = self.link().invoke(SlotId::MEMBERS, &register).await?;
            if number(&reply) == Some(0) {
                return Err(PortError::Full(format!(
                    "{max_members} members are registered: forget those that are gone, or in Rust raise RedisConfig::members"
                )));
            }

            parse_registration(reply).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn is_registered(&self, id: Vec<u8>) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async move {
            let key = self.keys().members();
            let mut lookup = redis::cmd("HEXISTS");
            lookup.arg(&key).arg(id);
            let (reply, _) = self.link().read_key(SlotId::MEMBERS, &key, &lookup).await?;
            let flag = number(&reply).ok_or_else(|| unreadable(self.link().peer()))?;
            Ok(flag == 1)
        })
    }

    fn forget(&self, id: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            let mut forget = redis::cmd("HDEL");
            forget.arg(self.keys().members()).arg(id);
            self.values().command(SlotId::MEMBERS, &forget).await.map(drop)
        })
    }

    fn publish_figures(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move {
            check_length("ID", &id, MAX_ID_BYTES)?;
            check_length("figures", &sealed, MAX_STATS_BYTES)?;
            let publish = self
                .scripts()
                .publish_statistics
                .call()
                .keys(self.keys().statistics())
                .arg(id)
                .arg(sealed)
                .number(self.link().config().members);
            self.values().invoke(SlotId::MEMBERS, &publish).await?;
            Ok(())
        })
    }

    fn figures(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        Box::pin(async move {
            let statistics = self.scripts().statistics.call().keys(self.keys().statistics());
            let reply = match self.link().invoke(SlotId::MEMBERS, &statistics).await {
                Err(RouteError::Migrating) => return Err(PortError::Unavailable(open_slot_message(SlotId::MEMBERS))),
                reply => reply?,
            };

            parse_statistics(reply).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>> {
        Box::pin(async move {
            let list = self.scripts().list.call().key(self.keys().members());
            let reply = self.values().invoke(SlotId::MEMBERS, &list).await?;
            parse_members(reply).ok_or_else(|| unreadable(self.link().peer()))
        })
    }

    fn list_current(&self) -> BoxFuture<'_, Result<Registry, PortError>> {
        Box::pin(async move {
            let list = self.scripts().list.call().key(self.keys().members());
            let reply = self.link().read(SlotId::MEMBERS, &list).await?;
            let server = reply.history_id.map_or_else(|| UNKNOWN_HISTORY.to_vec(), Vec::from);

            // `proven` fails unless the Redis server is still a primary. A former primary may have a stale list.
            let members = parse_members(reply.proven()?.0).ok_or_else(|| unreadable(self.link().peer()))?;
            Ok(Registry { members, server })
        })
    }
}

/// Returns the clock of Redis, and whether the member was already registered.
fn parse_registration(reply: Value) -> Option<(Duration, bool)> {
    let [now, existed] = fields(reply)?;
    Some((time(now)?, number(&existed)? == 1))
}

/// Merges the current and the previous hash of statistics. A member's current entry takes precedence.
fn parse_statistics(reply: Value) -> Option<Vec<MemberEntry>> {
    let [current, previous] = fields(reply)?;
    let mut current = parse_entries(current)?;
    let previous = parse_entries(previous)?;

    let current_ids: BTreeSet<_> = current.iter().map(|entry| entry.id.clone()).collect();
    current.extend(previous.into_iter().filter(|entry| !current_ids.contains(&entry.id)));
    current.sort_by(|a, b| a.id.cmp(&b.id));
    Some(current)
}

fn parse_members(reply: Value) -> Option<Vec<MemberEntry>> {
    let mut members = parse_entries(reply)?;
    members.sort_by(|a, b| a.id.cmp(&b.id));
    Some(members)
}

/// Scripts return a hash as a flat list, in both RESP2 and RESP3.
fn parse_entries(hash: Value) -> Option<Vec<MemberEntry>> {
    let mut flat = array(hash)?.into_iter();
    let mut entries = Vec::new();
    while let Some(id) = flat.next() {
        entries.push(MemberEntry {
            id: bytes(id)?,
            sealed: bytes(flat.next()?)?,
        });
    }
    Some(entries)
}

fn check_length(field: &str, value: &[u8], max: usize) -> Result<(), PortError> {
    match value.len() {
        length if length <= max => Ok(()),
        length => Err(PortError::Refused(format!(
            "a member's {field} may have at most {max} bytes, but this one has {length}"
        ))),
    }
}
