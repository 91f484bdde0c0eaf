//! `authmesh status`: shows the state of a node and its cluster.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use super::cache::describe_limit;
use super::members::{Member, MemberList};
use super::problems::Problem;
use super::services::{Service, ServiceList, services_table};
use crate::cli::common::client::{AdminClient, ClientArgs};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{
    TextTable, count, format_duration, format_percent, format_size, or_dash, row, sanitize, sanitize_up_to, thousands,
    yes_or_no,
};

/// A node shortens causes to this length.
const MAX_CAUSE_CHARS: usize = 1024;

const AFTER_HELP: &str = "\
A node is coherent while it can prove that it has every revocation, and blind while it cannot.

The admin credential comes from AUTHMESH_ADMIN_TOKEN or --token-file.

Exit codes:
  0  the node has no problems, or only warnings
  1  the node is degraded or blind
  2  usage error, or the request to the node failed

Examples:
  authmesh status
  authmesh status --admin-url https://authmesh-0.prod.example:8500 --token-file /run/secrets/authmesh-admin
  authmesh status --json | jq .health.issuers";

/// Show the problems and the state of a node, its issuers, its services and the members of its cluster
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct StatusArgs {
    /// Print the node's responses as one JSON object with the fields `stats`, `health`, `members` and `services`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) fn run(args: &StatusArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let admin = AdminClient::new(&args.client, io)?;
    let [stats, health, members, followers] = admin.get_all(["v1/stats", "v1/health", "v1/members", "v1/followers"])?;
    stats.check_status(&[])?;
    // A node may not know its members while Redis is unavailable. The rest of its state matters even more then.
    let members_error = (members.status == 503).then(|| members.problem(&[]));
    if members_error.is_none() {
        members.check_status(&[])?;
    }
    // An unhealthy node may respond with status 503.
    if health.status != 503 {
        health.check_status(&[])?;
    }
    followers.check_status(&[])?;
    let state: Health = health.parse()?;

    if args.json {
        let output = json!({
            "stats": stats.parse::<Value>()?,
            "health": health.parse::<Value>()?,
            "members": match &members_error {
                Some(_) => None,
                None => members.parse::<Value>()?.get("members").cloned(),
            },
            "services": followers.parse::<Value>()?.get("services"),
        });
        writeln!(io.stdout, "{output}")?;
    } else {
        let members = match members_error {
            Some(reason) => Err(reason),
            None => Ok(members.parse()?),
        };
        let ServiceList { services } = followers.parse()?;
        print(io.stdout, &stats.parse()?, &state, members.as_ref(), &services)?;
    }

    Ok(if state.status == "ok" {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

/// The response of `GET /v1/stats`.
#[derive(Deserialize)]
struct Stats {
    node: String,
    version: String,
    uptime_seconds: u64,
    counts: Counts,
    hit_rate: Option<f64>,
    /// Number of cached tokens.
    verdicts: u64,
    verdict_bytes: u64,
    /// Number of entries of the user's own cached data.
    entries: u64,
    entry_bytes: u64,
    verdict_age_limit: Option<AgeLimit>,
    follower_age_limit: Option<AgeLimit>,
    #[serde(rename = "marks")]
    revocations: u64,
    invalidated_tags: u64,
    /// Number of revocations and cache invalidations that are waiting to be committed.
    outbox: u64,
    gossip: Option<GossipStats>,
}

/// A temporary limit on the age of cached verdicts, set by `authmesh cache limit` or `authmesh cache off`.
#[derive(Deserialize)]
struct AgeLimit {
    max_age_seconds: u64,
    ends_in_seconds: u64,
}

#[derive(Deserialize, Default)]
struct GossipStats {
    /// Number of members that gossip reaches.
    up: u64,
    /// Number of recent statements kept for other members.
    #[serde(rename = "ring")]
    recent_statements: u64,
    /// Number of cache invalidations that the node has applied, but has not yet seen in the revocation log.
    unpositioned: u64,
    /// Number of statements that the node missed and that no member could resend.
    lost_statements: u64,
}

/// Token checks since the node started. Accepted tokens were cache `hits`, or `verified` after a miss.
#[derive(Deserialize)]
struct Counts {
    hits: u64,
    verified: u64,
    /// The same two outcomes while the node was blind.
    blind_hits: u64,
    blind_verified: u64,
    /// Hits in the caches of services.
    follower_hits: u64,
    #[serde(rename = "refused")]
    rejected: u64,
    revoked: u64,
    #[serde(rename = "could_not_ask")]
    issuer_unavailable: u64,
}

/// The response of `GET /v1/health`.
#[derive(Deserialize)]
pub(crate) struct Health {
    /// `ok` if the node is healthy.
    status: String,
    pub(crate) problems: Vec<Problem>,
    coherent: bool,
    blind_for_seconds: Option<u64>,
    /// Set while Redis is unavailable and the node is still coherent.
    blind_in_seconds: Option<u64>,
    ready: bool,
    pub(crate) issuers: Vec<IssuerHealth>,
    pub(crate) upstreams: Vec<UpstreamHealth>,
    pub(crate) rechecks: Vec<RecheckHealth>,
    pub(crate) gossip: Option<GossipHealth>,
    /// Whether the node reaches Redis: connected, unavailable or not_used.
    pub(crate) redis: String,
    /// The files that the node reloads when they change.
    pub(crate) files: Vec<FileHealth>,
}

#[derive(Deserialize)]
pub(crate) struct FileHealth {
    /// Why the last reload failed.
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct GossipHealth {
    /// Whether all other members have added this node to their member lists. `waits_for` names those that have not.
    joined: bool,
    coherent_by_redis: bool,
    pub(crate) coherent_by_gossip: bool,
    /// Number of other members.
    pub(crate) members: u64,
    waits_for: Vec<String>,
    /// Age of the oldest proof that this node has a member's revocations. `None` if the node is alone or lacks a proof.
    evidence_age_ms: Option<u64>,
    /// Age of the newest proof from Redis that the node has every revocation. Another member may have relayed it.
    redis_proof_age_seconds: Option<u64>,
}

/// The state of an issuer's JWKS. `failures` counts consecutive failed fetches.
#[derive(Deserialize)]
pub(crate) struct IssuerHealth {
    pub(crate) issuer: String,
    /// Number of usable keys.
    keys: u64,
    /// The keys of the JWKS that the node cannot use.
    skipped: Vec<Value>,
    /// The version number of the JWKS.
    generation: Option<u64>,
    age_seconds: Option<u64>,
    /// Source of the JWKS: issuer, l2, member or local.
    source: Option<String>,
    trusted: bool,
    /// How much longer the keys are trusted if the issuer stays unreachable.
    trusted_seconds: Option<u64>,
    failures: u64,
    circuit_open: bool,
    #[serde(rename = "trouble")]
    pub(crate) last_error: Option<String>,
}

/// An issuer whose tokens are validated by introspection or userinfo. `failures` counts failed calls.
#[derive(Deserialize)]
pub(crate) struct UpstreamHealth {
    pub(crate) issuer: String,
    failures: u64,
    #[serde(rename = "open")]
    circuit_open: bool,
}

/// An issuer whose signed tokens the node also confirms with the provider, every `lifetime_seconds`.
#[derive(Deserialize)]
pub(crate) struct RecheckHealth {
    #[serde(flatten)]
    pub(crate) calls: UpstreamHealth,
    lifetime_seconds: u64,
    /// The longest recent delay of a recheck.
    lag_seconds: u64,
    /// Number of times that a token was accepted by its signature alone, because the provider cannot check it.
    unsupported: u64,
}

/// `members` is an error message if the node could not list them.
fn print(
    out: &mut dyn Write,
    stats: &Stats,
    health: &Health,
    members: Result<&MemberList, &String>,
    services: &[Service],
) -> io::Result<()> {
    print_health(out, stats, health, members)?;
    print_usage(out, stats, services)?;
    print_age_limits(out, stats)?;

    if stats.outbox > 0 {
        let update_count = count(stats.outbox, "update is", "updates are");
        row(out, "outbox", &format!("{update_count} waiting to be committed"))?;
    }

    if let Some(gossip) = &health.gossip {
        // Nodes in development mode share their revocation log in memory.
        let log = if health.redis == "not_used" {
            "shared memory"
        } else {
            "Redis"
        };
        print_gossip(
            out,
            log,
            gossip,
            stats.gossip.as_ref().unwrap_or(&GossipStats::default()),
        )?;
    }

    match members {
        Ok(MemberList { members }) if !members.is_empty() => {
            writeln!(out)?;
            members_table(members).print(out)?;
        }
        Ok(_) => {}
        Err(reason) => row(out, "members", reason)?,
    }
    if !services.is_empty() {
        writeln!(out)?;
        services_table(services).print(out)?;
    }
    if !health.issuers.is_empty() {
        writeln!(out)?;
        issuers_table(&health.issuers).print(out)?;
    }
    if !health.upstreams.is_empty() {
        writeln!(out)?;
        upstreams_table(&health.upstreams).print(out)?;
    }
    if !health.rechecks.is_empty() {
        writeln!(out)?;
        rechecks_table(&health.rechecks).print(out)?;
    }
    Ok(())
}

/// Prints the headline and the node's problems.
fn print_health(
    out: &mut dyn Write,
    stats: &Stats,
    health: &Health,
    members: Result<&MemberList, &String>,
) -> io::Result<()> {
    let coherence = match (health.coherent, health.blind_for_seconds) {
        (true, _) => "coherent".to_owned(),
        (false, Some(seconds)) => format!("blind for {}", format_duration(seconds)),
        (false, None) => "blind since startup".to_owned(),
    };
    let member_summary = members.map_or_else(
        |_| "members unknown".to_owned(),
        |MemberList { members }| {
            let live = members.iter().filter(|member| member.live).count();
            format!("{live} of {} live", count(members.len() as u64, "node", "nodes"))
        },
    );

    let problems = &health.problems;
    let has_problem = |issuer: &String| problems.iter().any(|problem| problem.subject.as_ref() == Some(issuer));
    // An issuer with introspection is in both lists if it also needs a JWKS, to verify its logout tokens.
    let mut is_ok: BTreeMap<&str, bool> = BTreeMap::new();
    for issuer in &health.issuers {
        // The list of problems is bounded, and a node can have thousands of issuers.
        let has_current_keys = issuer.trusted && issuer.last_error.is_none();
        is_ok.insert(&issuer.issuer, has_current_keys && !has_problem(&issuer.issuer));
    }
    for upstream in &health.upstreams {
        *is_ok.entry(&upstream.issuer).or_insert(true) &= !has_problem(&upstream.issuer);
    }

    let deadline = health
        .blind_in_seconds
        .map(|seconds| format!(", blind in {}", format_duration(seconds)));
    writeln!(
        out,
        "node {}   {}, {coherence}, {}{}   {member_summary}   issuers {} of {} ok",
        sanitize(&stats.node),
        sanitize(&health.status),
        if health.ready { "ready" } else { "not ready" },
        deadline.unwrap_or_default(),
        is_ok.values().filter(|is_ok| **is_ok).count(),
        is_ok.len(),
    )?;

    for problem in problems {
        row(out, &sanitize(&problem.severity), &sanitize(&problem.title()))?;
        for (label, text) in [("cause", &problem.cause), ("remedy", &problem.remedy)] {
            if !text.is_empty() {
                row(out, "", &format!("{label}: {}", sanitize_up_to(text, MAX_CAUSE_CHARS)))?;
            }
        }
    }
    Ok(())
}

/// Prints the uptime, the request counts and the memory use.
fn print_usage(out: &mut dyn Write, stats: &Stats, services: &[Service]) -> io::Result<()> {
    let counts = &stats.counts;
    let requests = format!(
        "{}, {} verified, {} rejected, {} revoked, {} while blind, {} failed (issuer unavailable)",
        count(counts.hits, "hit", "hits"),
        thousands(counts.verified),
        thousands(counts.rejected),
        thousands(counts.revoked),
        thousands(counts.blind_hits.saturating_add(counts.blind_verified)),
        thousands(counts.issuer_unavailable),
    );
    let mut memory = format!(
        "{} ({}), {} ({}), {}",
        count(stats.verdicts, "cached token", "cached tokens"),
        format_size(stats.verdict_bytes),
        count(stats.entries, "data entry", "data entries"),
        format_size(stats.entry_bytes),
        count(stats.revocations, "revocation", "revocations"),
    );
    if stats.invalidated_tags > 0 {
        memory += ", ";
        memory += &count(stats.invalidated_tags, "invalidated tag", "invalidated tags");
    }
    let uptime = format!(
        "{}, version {}",
        format_duration(stats.uptime_seconds),
        sanitize(&stats.version)
    );
    row(out, "uptime", &uptime)?;

    let mut hit_rate = vec![format_percent(stats.hit_rate)];
    if counts.follower_hits > 0 {
        hit_rate.push(format!(
            "with {} in services",
            count(counts.follower_hits, "hit", "hits")
        ));
    }
    if services.iter().any(Service::is_silent) {
        hit_rate.push("without the hits of services that do not report".to_owned());
    }
    row(out, "hit rate", &hit_rate.join(", "))?;
    row(out, "requests", &requests)?;
    row(out, "memory", &memory)
}

fn print_age_limits(out: &mut dyn Write, stats: &Stats) -> io::Result<()> {
    let place = if stats.verdict_age_limit.is_some() {
        ""
    } else {
        " at the node that set the limit"
    };
    for (who, limit) in [
        ("this node", &stats.verdict_age_limit),
        ("every follower", &stats.follower_age_limit),
    ] {
        let Some(limit) = limit else { continue };
        let time_left = format_duration(limit.ends_in_seconds);
        let effect = describe_limit(who, limit.max_age_seconds);
        let message = format!("for the next {time_left}, {effect}. Run `authmesh cache on`{place} to cancel");
        row(out, "cache", &message)?;
    }
    Ok(())
}

/// `log` names the place of the revocation log.
fn print_gossip(out: &mut dyn Write, log: &str, health: &GossipHealth, stats: &GossipStats) -> io::Result<()> {
    let transports = match (health.coherent_by_redis, health.coherent_by_gossip) {
        (true, true) => format!("held through {log} and gossip"),
        (true, false) => format!("held through {log}"),
        (false, true) => "held through gossip".to_owned(),
        (false, false) => "none".to_owned(),
    };
    let proof = health.redis_proof_age_seconds.map_or_else(String::new, |age| {
        format!(", last proof from {log} {} ago", format_duration(age))
    });
    row(out, "lease", &format!("{transports}{proof}"))?;

    let evidence = match health.evidence_age_ms {
        Some(age) => format!(", oldest evidence {age} ms old"),
        None if health.members > 0 => ", evidence incomplete".to_owned(),
        None => String::new(),
    };
    let admission = if health.joined {
        ""
    } else {
        ", this node is not admitted yet"
    };
    let members = count(health.members, "other member", "other members");
    let view = format!("{members}, {} reachable{evidence}{admission}", thousands(stats.up));
    row(out, "view", &view)?;
    if !health.waits_for.is_empty() {
        let names: Vec<String> = health.waits_for.iter().map(|name| sanitize(name)).collect();
        row(out, "waiting", &format!("to be admitted by {}", names.join(", ")))?;
    }

    let recent_updates = format!(
        "{}, {} not yet in the revocation log, {} lost",
        count(stats.recent_statements, "update", "updates"),
        thousands(stats.unpositioned),
        thousands(stats.lost_statements),
    );
    row(out, "recent", &recent_updates)
}

fn members_table(members: &[Member]) -> TextTable<5> {
    let mut table = TextTable::new(["node", "live", "seen", "version", "address"]);
    for member in members {
        table.row([
            member.node.clone(),
            yes_or_no(member.live),
            member.last_seen(),
            or_dash(member.version.as_ref()),
            or_dash(member.address.as_ref()),
        ]);
    }
    table
}

fn issuers_table(issuers: &[IssuerHealth]) -> TextTable<10> {
    let mut table = TextTable::new([
        "issuer",
        "trusted",
        "trusted for",
        "keys",
        "ignored",
        "JWKS age",
        "source",
        "generation",
        "circuit",
        "failures",
    ]);

    for issuer in issuers {
        let keys_expire = issuer.source.as_deref() != Some("local");
        let trusted_seconds = issuer.trusted_seconds.filter(|_| issuer.trusted && keys_expire);
        table.row([
            issuer.issuer.clone(),
            yes_or_no(issuer.trusted),
            or_dash(trusted_seconds.map(format_duration).as_ref()),
            thousands(issuer.keys),
            thousands(issuer.skipped.len() as u64),
            or_dash(issuer.age_seconds.map(format_duration).as_ref()),
            or_dash(issuer.source.as_ref()),
            or_dash(issuer.generation.map(|number| number.to_string()).as_ref()),
            describe_circuit(issuer.circuit_open),
            thousands(issuer.failures),
        ]);
    }
    table
}

fn upstreams_table(upstreams: &[UpstreamHealth]) -> TextTable<3> {
    let mut table = TextTable::new(["issuer (remote validation)", "circuit", "failures"]);
    for upstream in upstreams {
        table.row([
            upstream.issuer.clone(),
            describe_circuit(upstream.circuit_open),
            thousands(upstream.failures),
        ]);
    }
    table
}

fn rechecks_table(rechecks: &[RecheckHealth]) -> TextTable<5> {
    let mut table = TextTable::new(["issuer (rechecks)", "every", "behind", "circuit", "unsupported"]);
    for recheck in rechecks {
        table.row([
            recheck.calls.issuer.clone(),
            format_duration(recheck.lifetime_seconds),
            format_duration(recheck.lag_seconds),
            describe_circuit(recheck.calls.circuit_open),
            thousands(recheck.unsupported),
        ]);
    }
    table
}

fn describe_circuit(is_open: bool) -> String {
    if is_open { "open" } else { "closed" }.to_owned()
}
