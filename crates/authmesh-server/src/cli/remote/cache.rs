//! `authmesh cache`: clears, limits or disables the token cache.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::common::args;
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, format_duration};

const CLEANUP_HELP: &str = "\
Every node also does this automatically once a minute. Valid entries are not removed.

Exit codes:
  0  done
  2  usage error, or the request to the node failed

Example:
  authmesh cache cleanup";

const CLEAR_HELP: &str = "\
Use this command in an emergency. Every node and every follower drops its cached tokens, and verifies
each token again on its next use. Users stay signed in, and revocations stay in effect. A provider that
validates tokens by introspection or userinfo receives a burst of requests.

Exit codes:
  0  cleared on all nodes
  2  usage error, the request to the node failed, or the other nodes have not confirmed yet

Example:
  authmesh cache clear";

const LIMIT_HELP: &str = "\
Use `cache off` and `cache limit` for debugging. They affect one node and the followers of all nodes,
and expire automatically. That node's `authmesh status` and status page show an active limit, and
`cache on` must go to the same node. While a limit is active, stale results are not served during an
outage of the provider.

Exit codes:
  0  done
  2  usage error, or the request to the node failed

Examples:
  authmesh cache off --for 10m
  authmesh cache limit 30s --for 1h
  authmesh cache on";

/// `authmesh cache ...`
#[derive(Subcommand)]
pub(crate) enum CacheCommand {
    Cleanup(CleanupArgs),
    Clear(ClearArgs),
    Off(OffArgs),
    Limit(LimitArgs),
    On(OnArgs),
}

/// Remove expired entries from a node's L1 (in-process) cache
#[derive(Args)]
#[command(after_help = CLEANUP_HELP)]
pub(crate) struct CleanupArgs {
    #[command(flatten)]
    client: ClientArgs,
}

/// Clear the token cache on all nodes and followers
#[derive(Args)]
#[command(after_help = CLEAR_HELP)]
pub(crate) struct ClearArgs {
    #[command(flatten)]
    client: ClientArgs,
}

/// Temporarily disable the token cache of a node and of all followers
#[derive(Args)]
#[command(after_help = LIMIT_HELP)]
pub(crate) struct OffArgs {
    #[command(flatten)]
    duration_args: DurationArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Temporarily limit how long a node and all followers cache tokens
#[derive(Args)]
#[command(after_help = LIMIT_HELP)]
pub(crate) struct LimitArgs {
    /// Verify a cached token again after this time, 1s to 24h
    #[arg(value_name = "AGE", value_parser = args::cache_duration)]
    age: Duration,
    #[command(flatten)]
    duration_args: DurationArgs,
    #[command(flatten)]
    client: ClientArgs,
}

/// Cancel `cache off` or `cache limit`
#[derive(Args)]
#[command(after_help = LIMIT_HELP)]
pub(crate) struct OnArgs {
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Args)]
struct DurationArgs {
    /// How long the change lasts, 1s to 24h
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = args::cache_duration)]
    lasting: Duration,
}

#[derive(Deserialize)]
struct ChangeResponse {
    /// `committed` if the change is certain to reach the other nodes.
    state: String,
}

#[derive(Deserialize)]
struct LimitResponse {
    followers: ChangeResponse,
}

#[derive(Deserialize)]
struct CleanupResponse {
    /// Number of cached tokens that were removed.
    verdicts: u64,
    /// Number of entries of the user's own cached data that were removed.
    entries: u64,
}

pub(crate) fn run(command: &CacheCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        CacheCommand::Cleanup(args) => cleanup(&args.client, io),
        CacheCommand::Clear(args) => clear(&args.client, io),
        CacheCommand::Off(args) => limit(Duration::ZERO, &args.duration_args, &args.client, io),
        CacheCommand::Limit(args) => limit(args.age, &args.duration_args, &args.client, io),
        CacheCommand::On(args) => remove_limit(&args.client, io),
    }
}

fn remove_limit(client: &ClientArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let client = AdminClient::new(client, io)?;
    let before: Value = client.get("v1/stats")?.check_status(&[])?.parse()?;
    client.delete("v1/cache/limit")?.check_status(&[])?;
    let result = if before["verdict_age_limit"].is_null() {
        "this node had no limit, and the followers now cache as configured. If another node has a limit, run \
         `authmesh cache on` there"
    } else {
        "the token cache works as configured again"
    };
    writeln!(io.stdout, "{result}")?;
    Ok(Exit::Success)
}

pub(crate) fn describe_limit(who: &str, max_age_seconds: u64) -> String {
    match max_age_seconds {
        0 => format!("{who} verifies the token of every request"),
        age => format!("{who} caches tokens for at most {}", format_duration(age)),
    }
}

fn cleanup(client: &ClientArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let response = AdminClient::new(client, io)?.post("v1/cleanup", &json!({}))?;
    let CleanupResponse { verdicts, entries } = response.check_status(&[])?.parse()?;
    let verdicts = count(verdicts, "expired token", "expired tokens");
    let entries = count(entries, "expired data entry", "expired data entries");
    writeln!(io.stdout, "removed {verdicts} and {entries}")?;
    Ok(Exit::Success)
}

fn clear(client: &ClientArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let response = AdminClient::new(client, io)?.post("v1/clear", &json!({}))?;
    let ChangeResponse { state } = response.check_status(&[])?.parse()?;
    if state == "committed" {
        writeln!(io.stdout, "cleared the token cache on all nodes")?;
        return Ok(Exit::Success);
    }
    writeln!(
        io.stdout,
        "cleared on this node only. The other nodes clear their caches when Redis or the network recovers"
    )?;
    Ok(Exit::Error)
}

fn limit(age: Duration, duration_args: &DurationArgs, client: &ClientArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let age = age.as_secs();
    let for_seconds = duration_args.lasting.as_secs();
    let request = json!({ "max_age_seconds": age, "for_seconds": for_seconds });
    let response = AdminClient::new(client, io)?.post("v1/cache/limit", &request)?;
    let LimitResponse { followers } = response.check_status(&[])?.parse()?;
    let duration = format_duration(for_seconds);
    let effect = describe_limit("this node", age);
    writeln!(io.stdout, "for the next {duration}, {effect}")?;
    let reach = match followers.state.as_str() {
        "committed" => "this also applies to the followers of all nodes",
        _ => "the followers of other nodes get the limit when Redis or the network recovers",
    };
    writeln!(io.stdout, "{reach}")?;
    Ok(Exit::Success)
}
