//! Raises the limit on open files, and divides it between the listeners and the node's own needs.

use rustix::process::{Resource, Rlimit, setrlimit};

/// The soft limit to try if the system rejects the hard limit, as macOS does if that is unlimited.
const FALLBACK_SOFT_LIMIT: u64 = 10_240;

/// Raises the soft limit to the hard limit. Returns the resulting limit, or `usize::MAX` if it is unknown.
///
/// Containers and shells often have a soft limit of 1,024, for the sake of programs that call `select`.
pub(crate) fn raise_limit() -> usize {
    let Some(Rlimit { current, maximum }) = read_limit() else {
        return usize::MAX;
    };

    [maximum, Some(FALLBACK_SOFT_LIMIT), current]
        .into_iter()
        .find(|soft| {
            let rlimit = Rlimit {
                current: *soft,
                maximum,
            };
            // Skip the call if it would change nothing, because a sandbox may forbid it.
            *soft == current || setrlimit(Resource::Nofile, rlimit).is_ok()
        })
        .flatten()
        .map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX))
}

/// Reads `/proc`, because rustix's `getrlimit` cannot report that a sandbox forbids the call.
#[cfg(target_os = "linux")]
fn read_limit() -> Option<Rlimit> {
    parse(&std::fs::read_to_string("/proc/self/limits").ok()?)
}

#[cfg(not(target_os = "linux"))]
fn read_limit() -> Option<Rlimit> {
    Some(rustix::process::getrlimit(Resource::Nofile))
}

#[cfg(any(target_os = "linux", test))]
fn parse(limits: &str) -> Option<Rlimit> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    let mut values = line.split_whitespace().map(|value| match value {
        "unlimited" => Some(None),
        number => number.parse().ok().map(Some),
    });
    Some(Rlimit {
        current: values.next()??,
        maximum: values.next()??,
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// Connections to the forward-auth listener.
    pub(crate) forward: usize,
    /// Additional connections to the forward-auth listener, for health checks.
    pub(crate) overflow: usize,
    /// Connections to each of the other listeners.
    pub(crate) other: usize,
}

impl ConnectionLimits {
    /// Divides the limit of `files` open files, and reserves some for Redis, databases, providers, other nodes and
    /// logs. `listeners` does not count the forward-auth listener.
    pub(crate) fn new(files: usize, listeners: usize) -> Self {
        let reserved = (files / 4).min(1024);
        let other = files / 16;
        let overflow = (files / 16).min(512);
        Self {
            forward: (files - reserved - overflow).saturating_sub(other * listeners).max(1),
            overflow,
            other: other.max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_the_kernels_table() {
        let table = |values| {
            format!(
                "Limit                     Soft Limit           Hard Limit           Units     \nMax open files            {values} files     \n"
            )
        };
        for (values, current, maximum) in [
            ("1024                 1048576             ", Some(1024), Some(1_048_576)),
            ("1024                 unlimited           ", Some(1024), None),
        ] {
            assert_eq!(parse(&table(values)).unwrap(), Rlimit { current, maximum });
        }
        assert_eq!(parse(&table("what")), None);
        assert_eq!(parse(""), None);
    }

    #[test]
    fn connection_limits_reserve_file_descriptors_for_the_node() {
        for files in [0, 1, 64, 256, 1024, 4096, 65_536, 1 << 20, usize::MAX] {
            for listeners in 0..=4 {
                let ConnectionLimits {
                    forward,
                    overflow,
                    other,
                } = ConnectionLimits::new(files, listeners);
                let clients = forward + overflow + other * listeners;
                assert!(files < 64 || clients <= files - (files / 4).min(1024), "{files} files");
                assert!(forward >= files / 4, "{files} files");
            }
        }
    }
}
