//! `authmesh observe`: checks that a node is consistent with L2, Redis and the other members.

use std::io::{self, Write};
use std::time::Duration;

use clap::Args;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, format_duration, row, sanitize};

/// Added to the request's timeout, because the node waits to see whether a difference persists.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(30);

const AFTER_HELP: &str = "\
The node makes two comparisons:
  - a random sample of its L1 (in-process) cache against its revocations, the L2 cache in Redis,
    and a few other members
  - its revocation table against the tables of Redis and of those members

A difference counts only if it persists, so the command takes 5 to 10 s while updates are in flight.
The command changes nothing. It prints keyed hashes instead of IDs and cache keys.

Exit codes:
  0  everything is consistent
  1  an inconsistency was found, or the node is blind (it cannot prove that it has every revocation)
  2  usage error, or the request to the node failed

Examples:
  authmesh observe
  authmesh observe --sample 1000 --peers 16 --channels 64
  authmesh observe --json | jq .found";

/// Check a node's cache and revocations for consistency with Redis and the other nodes
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ObserveArgs {
    /// Number of cached tokens to check, and number of data entries to check, at most 1000 [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=1000))]
    sample: Option<u16>,
    /// Number of other members to compare with, at most 16 [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=16))]
    peers: Option<u16>,
    /// Number of revocation channels to compare with Redis, at most 64 [default: 8]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(0..=64))]
    channels: Option<u16>,
    /// Print the node's report as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

/// The response of `POST /v1/observations`.
#[derive(Deserialize)]
struct ObservationResponse {
    node: String,
    coherent: bool,
    took_ms: u64,
    checked: CheckCounts,
    /// Number of differences that disappeared, because an update was still in transit.
    in_flight: u64,
    /// Number of comparisons that failed, because Redis or a member was unavailable.
    #[serde(rename = "could_not_ask")]
    skipped: u64,
    inconsistent: u64,
    found: Vec<InconsistencyGroup>,
}

/// How many items of each kind were checked.
#[derive(Deserialize)]
struct CheckCounts {
    verdicts: u64,
    entries: u64,
    /// Number of checked data entries that L2 also had.
    in_l2: u64,
    channels: u64,
    #[serde(rename = "peers")]
    members: u64,
    /// Number of checked entries that other members also had.
    #[serde(rename = "at_peers")]
    at_members: u64,
}

/// The inconsistencies of one kind.
#[derive(Deserialize)]
struct InconsistencyGroup {
    kind: String,
    count: u64,
    oldest_seconds: u64,
    first: Inconsistency,
}

#[derive(Deserialize)]
struct Inconsistency {
    /// A description of what is wrong.
    what: String,
    /// The keyed hash of the entry or revocation.
    name: String,
    channel: u64,
    /// The member that differs from the node, if any.
    #[serde(rename = "peer")]
    member: Option<String>,
}

pub(crate) fn run(args: &ObserveArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let options = [
        ("sample", args.sample),
        ("peers", args.peers),
        ("channels", args.channels),
    ];
    let request: Map<String, Value> = options
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.into())))
        .collect();
    let response = admin.post_slow("v1/observations", &Value::Object(request), EXTRA_TIMEOUT)?;
    let report: ObservationResponse = response.check_status(&[])?.parse()?;
    if args.json {
        writeln!(io.stdout, "{}", response.parse::<Value>()?)?;
    } else {
        print(io.stdout, &report)?;
    }
    Ok(if report.inconsistent == 0 && report.coherent {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn print(out: &mut dyn Write, report: &ObservationResponse) -> io::Result<()> {
    let counts = &report.checked;
    let summary = match (report.inconsistent, report.coherent) {
        (0, true) => "consistent".to_owned(),
        (0, false) => "blind: the node compared its L1 cache only with its own revocations".to_owned(),
        (number, _) => count(number, "inconsistency", "inconsistencies"),
    };
    writeln!(out, "{}   {summary}", sanitize(&report.node))?;

    let verdicts = count(counts.verdicts, "cached token", "cached tokens");
    let entries = count(counts.entries, "data entry", "data entries");
    let l1_summary = format!(
        "{verdicts} checked against revocations, {entries} checked ({} also in L2)",
        counts.in_l2
    );
    let channels = counts.channels;
    let members = count(counts.members, "member", "members");
    let values = count(counts.at_members, "value", "values");
    let transient_count = count(report.in_flight, "transient difference", "transient differences");

    row(out, "L1", &l1_summary)?;
    row(out, "redis", &format!("{channels} of 64 channels compared"))?;
    row(out, "members", &format!("{members} and {values} compared"))?;
    row(out, "resolved", &transient_count)?;
    if report.skipped > 0 {
        let skipped_count = count(
            report.skipped,
            "comparison could not be made",
            "comparisons could not be made",
        );
        row(out, "skipped", &skipped_count)?;
    }
    let seconds = report.took_ms / 1000;
    let tenths = report.took_ms % 1000 / 100;
    row(out, "took", &format!("{seconds}.{tenths} s"))?;

    for group in &report.found {
        let first = &group.first;
        writeln!(out)?;
        writeln!(
            out,
            "{}   {}, the oldest has lasted {}",
            sanitize(&group.kind),
            count(group.count, "occurrence", "occurrences"),
            format_duration(group.oldest_seconds)
        )?;
        row(out, "first", &sanitize(&first.what))?;
        let name = format!("{}, channel {}", sanitize(&first.name), first.channel);
        row(out, "hash", &name)?;
        if let Some(member) = &first.member {
            row(out, "member", &sanitize(member))?;
        }
    }
    Ok(())
}
