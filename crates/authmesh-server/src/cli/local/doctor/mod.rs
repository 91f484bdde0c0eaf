//! `authmesh doctor`: checks a configuration against its Redis, gossip seeds and issuers.

mod database;
mod gossip;
mod issuers;
mod keyring;
mod node;
mod redis;
mod report;
mod snapshot;
mod tls;

use std::path::PathBuf;

use clap::Args;

use self::report::Findings;
use crate::cli::common::io::{Exit, Failure, Io, runtime};
use crate::cli::common::local_node::LocalNode;

const AFTER_HELP: &str = "\
The checks change no data of your nodes. To test Redis, the command runs the scripts of a node on a few
scratch keys, which it then deletes. To test the database, it writes a record in a transaction that it
rolls back. If a node with this configuration is running, the command also shows its problems.

Exit codes:
  0  no check failed
  1  a check failed
  2  the configuration could not be read, or a check could not run

Examples:
  authmesh doctor --config authmesh.toml
  authmesh doctor --config authmesh.toml --json | jq '.checks[] | select(.level == \"fail\")'";

const SKEW_WARNING_SECONDS: u64 = 5;
/// With a larger clock skew, the guarantees in docs/guarantees.md do not hold.
const MAX_SKEW_SECONDS: u64 = 30;

/// Check a configuration against the live Redis, gossip seeds, issuers and database, and suggest fixes
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DoctorArgs {
    /// Configuration file [env: AUTHMESH_CONFIG] [default: use environment variables only]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Find the node and its configuration through the directory that was passed to `authmesh serve --state-dir`
    /// [env: AUTHMESH_STATE_DIR, unless another node's configuration file is given]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Print one JSON object: {"result": "ok" | "fail" | "unknown", "checks": [{"level", "topic", "what", "advice"}]}
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &DoctorArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let local_node = LocalNode::find(args.state_dir.as_deref(), args.config.as_deref(), None, io)?;
    let loaded = match &local_node {
        Some(node) => node.load_config(args.config.as_deref(), io),
        None => io.load_config(args.config.as_deref()),
    };
    let loaded = loaded.map_err(|failure| match failure {
        Failure::Message(problems) => Failure::new(format!("the configuration has problems:\n{problems}")),
        other => other,
    })?;

    let mut report = Findings::new("configuration");
    for warning in &loaded.warnings {
        report.warn(warning.to_string(), "");
    }
    runtime()?.block_on(async {
        let ring = keyring::check(&loaded.config, &mut report);
        snapshot::check(&loaded.config, &mut report);
        tls::check(&loaded.config, io.now, &mut report);
        redis::check(&loaded.config, ring.as_ref(), io.now, &mut report).await;
        gossip::check(&loaded.config, &mut report).await;
        issuers::check(&loaded.config, &mut report).await;
        database::check(&loaded.config, &mut report).await;
    });
    node::check(local_node.as_ref(), &loaded, io, &mut report)?;

    if args.json {
        writeln!(io.stdout, "{}", report.json())?;
    } else {
        report.print(io.stdout)?;
    }
    Ok(report.exit())
}

/// Reports how far the clock of `server` (Redis or an issuer) is ahead of ours or behind it. The measurement error,
/// `uncertainty_millis`, is subtracted before the skew is compared with the limits.
fn check_clock(server: &str, ahead_millis: i64, uncertainty_millis: u64, report: &mut Findings) {
    let min_skew = ahead_millis.unsigned_abs().saturating_sub(uncertainty_millis) / 1000;
    let seconds = (ahead_millis.unsigned_abs() + 500) / 1000;
    let direction = if ahead_millis < 0 { "behind" } else { "ahead of" };
    let message = format!("clock of {server} is {seconds} s {direction} this machine's (limit {MAX_SKEW_SECONDS} s)");
    let advice = "Synchronize both clocks with NTP.";
    if min_skew > MAX_SKEW_SECONDS {
        report.fail(message, advice);
    } else if min_skew >= SKEW_WARNING_SECONDS {
        report.warn(message, advice);
    } else {
        report.ok(format!("clock of {server} agrees with this machine's"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_checks_allow_for_the_uncertainty() {
        for (ahead, uncertainty, level) in [
            (0, 0, "ok"),
            (4_999, 0, "ok"),
            (-4_999, 0, "ok"),
            (5_000, 0, "warn"),
            (-6_000, 500, "warn"),
            (5_400, 500, "ok"),
            (30_999, 0, "warn"),
            (31_000, 0, "fail"),
            (-3_600_000, 1_000, "fail"),
            (i64::MIN, 0, "fail"),
        ] {
            let mut report = Findings::default();
            check_clock("r", ahead, uncertainty, &mut report);
            assert_eq!(report.json()["checks"][0]["level"], level, "{ahead} {uncertainty}");
        }
    }
}
