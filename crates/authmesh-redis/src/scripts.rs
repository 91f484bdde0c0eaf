//! The scripts that run inside Redis.

use crate::link::Script;

/// For scripts that must run above `maxmemory` too: a rejected revocation is worse than a slightly fuller server.
const ALLOW_OOM: &str = "#!lua flags=allow-oom\n";
/// Above `maxmemory`, Redis rejects these scripts before they start, so an OOM error means that nothing has changed.
const WRITES: &str = "#!lua\n";
/// For read-only scripts.
const READS: &str = "#!lua flags=no-writes\n";

// Lua functions that several scripts share.
const COUNTERS: &str = include_str!("scripts/counters.lua");
const HOLDERS: &str = include_str!("scripts/holders.lua");
const LIB: &str = include_str!("scripts/lib.lua");
const APPEND: &str = include_str!("scripts/append.lua");
const LOG_ONLY_ENTRIES: &str = include_str!("scripts/log_only_entries.lua");

/// Each script is described at the top of its file in `scripts/`.
pub(crate) struct Scripts {
    // The revocation log and table.
    pub(crate) commit: Script,
    pub(crate) log_only: Script,
    pub(crate) start_epoch: Script,
    pub(crate) purge: Script,
    pub(crate) reseal: Script,
    pub(crate) slice: Script,
    pub(crate) load: Script,
    pub(crate) head: Script,
    pub(crate) stamp: Script,
    // L2.
    pub(crate) lock: Script,
    pub(crate) renew: Script,
    pub(crate) store: Script,
    pub(crate) release: Script,
    pub(crate) hold: Script,
    pub(crate) unhold: Script,
    pub(crate) insert: Script,
    pub(crate) replace: Script,
    pub(crate) increment: Script,
    pub(crate) counter: Script,
    pub(crate) clear_counters: Script,
    // Registrations and statistics.
    pub(crate) register: Script,
    pub(crate) list: Script,
    pub(crate) publish_statistics: Script,
    pub(crate) statistics: Script,
}

impl Scripts {
    pub(crate) fn new() -> Self {
        let script = |parts: &[&str]| Script::new(parts.concat());
        Self {
            commit: script(&[ALLOW_OOM, LIB, APPEND, include_str!("scripts/commit.lua")]),
            log_only: script(&[ALLOW_OOM, LIB, APPEND, include_str!("scripts/log_only.lua")]),
            start_epoch: script(&[ALLOW_OOM, LIB, APPEND, include_str!("scripts/start_epoch.lua")]),
            purge: script(&[ALLOW_OOM, include_str!("scripts/purge.lua")]),
            reseal: script(&[ALLOW_OOM, include_str!("scripts/reseal.lua")]),
            slice: script(&[READS, include_str!("scripts/slice.lua")]),
            load: script(&[READS, LIB, LOG_ONLY_ENTRIES, include_str!("scripts/load.lua")]),
            head: script(&[READS, LIB, LOG_ONLY_ENTRIES, include_str!("scripts/head.lua")]),
            // `ALLOW_OOM`, because an outdated stamp makes the next node that starts flush the channel.
            stamp: script(&[ALLOW_OOM, include_str!("scripts/stamp.lua")]),
            lock: script(&[WRITES, LIB, include_str!("scripts/lock.lua")]),
            renew: script(&[WRITES, LIB, include_str!("scripts/renew.lua")]),
            store: script(&[WRITES, LIB, include_str!("scripts/store.lua")]),
            release: script(&[WRITES, LIB, include_str!("scripts/release.lua")]),
            hold: script(&[WRITES, LIB, HOLDERS, include_str!("scripts/hold.lua")]),
            unhold: script(&[WRITES, LIB, HOLDERS, include_str!("scripts/unhold.lua")]),
            insert: script(&[WRITES, LIB, include_str!("scripts/insert.lua")]),
            replace: script(&[WRITES, LIB, include_str!("scripts/replace.lua")]),
            increment: script(&[WRITES, COUNTERS, include_str!("scripts/increment.lua")]),
            // `ALLOW_OOM`, because these scripts can delete counters, which frees memory.
            counter: script(&[ALLOW_OOM, COUNTERS, include_str!("scripts/counter.lua")]),
            clear_counters: script(&[ALLOW_OOM, include_str!("scripts/clear_counters.lua")]),
            // `ALLOW_OOM`, because a node that cannot register cannot prove that it has every revocation.
            register: script(&[ALLOW_OOM, include_str!("scripts/register.lua")]),
            list: script(&[READS, include_str!("scripts/list.lua")]),
            // `ALLOW_OOM`, because the statistics tell starting nodes that the tables are incomplete.
            publish_statistics: script(&[ALLOW_OOM, include_str!("scripts/publish_statistics.lua")]),
            statistics: script(&[READS, include_str!("scripts/statistics.lua")]),
        }
    }
}
