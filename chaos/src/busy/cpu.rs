//! Who uses the CPU, according to `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// `/proc` counts CPU time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

const SUITE: &str = "the suite: load generator, relays and mocks";
const IDLE: &str = "idle";

/// The CPU time of a group of processes in some period.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CpuUse {
    pub user: String,
    /// 100 is one whole core.
    pub percent: f64,
}

/// The CPU time that each group had used at one time.
#[derive(Debug)]
pub(super) struct CpuReading {
    at: Instant,
    ticks: BTreeMap<&'static str, u64>,
}

#[derive(Debug, PartialEq, Eq)]
struct ProcessStat {
    name: String,
    parent: u32,
    ticks: u64,
}

impl CpuReading {
    /// `groups` names the group of some child processes. Their own children belong to the same group.
    pub(super) fn take(groups: &BTreeMap<u32, &'static str>) -> Self {
        let processes = read_processes();
        let mut ticks = BTreeMap::from([(IDLE, read_idle_ticks())]);
        for (id, process) in &processes {
            if let Some(group) = find_group(*id, &processes, groups) {
                *ticks.entry(group).or_default() += process.ticks;
            }
        }
        Self {
            at: Instant::now(),
            ticks,
        }
    }

    /// Omits the time of processes that have ended since `start`.
    pub(super) fn since(&self, start: &Self) -> Vec<CpuUse> {
        let seconds = (self.at - start.at).as_secs_f64();
        let uses = self.ticks.iter().map(|(group, ticks)| {
            let used = ticks.saturating_sub(start.ticks.get(group).copied().unwrap_or_default());
            CpuUse {
                user: (*group).to_owned(),
                percent: used as f64 / TICKS_PER_SECOND / seconds * 100.0,
            }
        });
        uses.collect()
    }
}

/// `None` for a process that the suite has not started.
fn find_group(
    id: u32,
    processes: &BTreeMap<u32, ProcessStat>,
    groups: &BTreeMap<u32, &'static str>,
) -> Option<&'static str> {
    let suite = std::process::id();
    if id == suite {
        return Some(SUITE);
    }

    let process = processes.get(&id)?;
    if process.parent != suite {
        return find_group(process.parent, processes, groups);
    }
    Some(match (groups.get(&id).copied(), process.name.as_str()) {
        (Some(group), _) => group,
        (None, "redis-server") => "Redis",
        (None, "postgres") => "PostgreSQL",
        (None, _) => SUITE,
    })
}

fn read_processes() -> BTreeMap<u32, ProcessStat> {
    let entries = fs::read_dir("/proc").expect("the list of processes").flatten();
    let processes = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.parse().ok()?;
        Some((id, parse_stat(&fs::read_to_string(entry.path().join("stat")).ok()?)?))
    });
    processes.collect()
}

/// `ID (NAME) STATE PARENT`, nine other fields, and the time in user and in kernel mode. The name may contain spaces.
fn parse_stat(line: &str) -> Option<ProcessStat> {
    let (name, fields) = line.split_once('(')?.1.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split(' ').collect();
    let ticks_in = |field: usize| fields.get(field)?.parse::<u64>().ok();
    Some(ProcessStat {
        name: name.to_owned(),
        parent: fields.get(1)?.parse().ok()?,
        ticks: ticks_in(11)? + ticks_in(12)?,
    })
}

/// The first line of `/proc/stat` is `cpu USER NICE SYSTEM IDLE ...`.
fn read_idle_ticks() -> u64 {
    let stat = fs::read_to_string("/proc/stat").expect("the machine's CPU times");
    let idle = stat.split_whitespace().nth(4).and_then(|ticks| ticks.parse().ok());
    idle.expect("the idle time")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_process_is_its_user_and_kernel_time() {
        let line = "7 (a (b) c) S 3 7 7 0 -1 4194304 100 0 0 0 250 50 9 9 20 0 1 0";
        let expected = ProcessStat {
            name: "a (b) c".to_owned(),
            parent: 3,
            ticks: 300,
        };
        assert_eq!(parse_stat(line), Some(expected));
    }
}
